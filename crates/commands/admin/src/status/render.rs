//! The report as text.

use std::collections::BTreeMap;

use api::findings::Certificate;
use chrono::{DateTime, Utc};
use cli::print::Table;

use super::nodes::Node;
use super::report::{Backup, Member, Report};

/// Rows of the node table without `-o wide`.
const NODES_MAX: usize = 10;
const UNKNOWN: &str = "unknown";

pub fn render(report: &Report, wide: bool, now: DateTime<Utc>) -> String {
    let mut blocks = vec![summary(report, now)];
    blocks.extend(report.members.as_deref().map(members));
    blocks.extend(report.nodes.as_deref().filter(|all| !all.is_empty()).map(|all| nodes(all, wide)));
    if wide && !report.certificates.is_empty() {
        blocks.push(certificates(&report.certificates, now));
    }
    let mut unavailable: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (section, why) in &report.unavailable {
        unavailable.entry(why).or_default().push(section);
    }
    let errors = report.errors.iter().map(|error| format!("Error: {}\n", error.message));
    let warnings = report.warnings.iter().map(|warning| format!("Warning: {}\n", warning.message));
    let gaps = unavailable.iter().map(|(why, sections)| format!("Not checked: {}: {why}\n", sections.join(", ")));
    blocks.push(errors.chain(warnings).chain(gaps).collect());
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n")
}

fn summary(report: &Report, now: DateTime<Utc>) -> String {
    let members = report.members.as_ref().map(|members| {
        let healthy = members.iter().filter(|member| health(member) == "healthy").count();
        format!(
            "{healthy} of {} healthy{}",
            members.len(),
            if report.quorum == Some(false) { ", no quorum" } else { "" }
        )
    });
    let nodes = report.nodes.as_ref();
    let nodes =
        nodes.map(|nodes| format!("{} of {} ready", nodes.iter().filter(|node| node.ready).count(), nodes.len()));
    let alarms = report.alarms.as_ref().map(|alarms| match &alarms[..] {
        [] => "none".to_owned(),
        alarms => alarms.iter().map(|one| format!("{} on {}", one.alarm, one.member)).collect::<Vec<_>>().join(", "),
    });
    let certificates = match report.certificates.first() {
        Some(first) => Some(format!("first expiry {}: {}", when(first.not_after, now), first.describe())),
        None => (!report.unavailable.contains_key("certificates")).then(|| "none".to_owned()),
    };
    let encryption = report.encryption.as_ref().map(|encryption| match &encryption.rewrite {
        _ if !encryption.enabled => "off".to_owned(),
        Some(rewrite) => format!("on, {}; in progress: {}", encryption.describe(), rewrite.step),
        None => format!("on, {}", encryption.describe()),
    });
    let recovery_key = match &report.recovery_key {
        Some(key) => Some(match (key.confirmed_at, &key.confirmed_by) {
            (Some(at), Some(by)) => format!("{}, confirmed by {by} at {}", key.fingerprint, api::time::rfc3339(at)),
            _ => format!("{}, not confirmed", key.fingerprint),
        }),
        None => (!report.unavailable.contains_key("recoveryKey")).then(|| "not needed".to_owned()),
    };
    let mut lines = vec![("Members", members), ("Nodes", nodes), ("Alarms", alarms), ("Certificates", certificates)];
    lines.extend(report.ca_rotation.clone().map(|rotation| ("CA rotation", Some(rotation))));
    lines.extend(report.capacity.as_ref().map(|capacity| ("Capacity", capacity.describe())));
    lines.extend(report.network.as_ref().map(|network| ("Pod network", Some(network.describe()))));
    lines.extend([("Encryption", encryption), ("Recovery key", recovery_key)]);
    lines.push(("Last backup", report.backup.as_ref().map(|last| backup(last, now))));
    lines.extend(report.retirement.as_ref().map(|retirement| ("Retirement", Some(retirement.describe()))));
    let line = |(label, value): (&str, Option<String>)| {
        format!("{:<15}{}\n", format!("{label}:"), value.as_deref().unwrap_or(UNKNOWN))
    };
    lines.into_iter().map(line).collect()
}

fn backup(backup: &Backup, now: DateTime<Utc>) -> String {
    let (Some(time), Some(location)) = (backup.time, &backup.location) else { return "none".to_owned() };
    let state = if backup.complete == Some(false) { " (incomplete)" } else { "" };
    match backup.server.as_ref().filter(|_| !location.contains("://")) {
        Some(server) => format!("{}: {location} on {server}{state}", when(time, now)),
        None => format!("{}: {location}{state}", when(time, now)),
    }
}

fn when(time: DateTime<Utc>, now: DateTime<Utc>) -> String {
    let (shown, distance) = (api::time::rfc3339(time), api::duration::human((time - now).abs()));
    if time > now { format!("{shown} (in {distance})") } else { format!("{shown} ({distance} ago)") }
}

fn health(member: &Member) -> &str {
    if member.problem.is_some() { "impaired" } else { &member.health }
}

fn members(members: &[Member]) -> String {
    let mut table = Table::new(&["MEMBER", "ROLE", "HEALTH", "REVISION", "SIZE", "RELEASE", "CLIENT"]);
    let or_none = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "<none>".to_owned());
    for member in members {
        table.row([
            if member.name.is_empty() { member.id.clone() } else { member.name.clone() },
            member.role.clone(),
            health(member).to_owned(),
            or_none(member.revision.map(|revision| revision.to_string())),
            or_none(member.database_bytes.map(|bytes| format!("{:.1}Mi", bytes as f64 / f64::from(1 << 20)))),
            or_none(member.release.clone()),
            or_none(Some(member.client_urls.join(","))),
        ]);
    }
    table.render()
}

/// Nodes with a problem come first.
fn nodes(nodes: &[Node], wide: bool) -> String {
    let mut sorted: Vec<&Node> = nodes.iter().collect();
    sorted.sort_by_key(|node| (node.ready, !node.needs_attention(), std::cmp::Reverse(node.recently_failed)));
    let shown = if wide { nodes.len() } else { nodes.len().min(NODES_MAX) };
    let mut table = Table::new(&[&["NODE", "STATUS", "VERSION"][..], &api::node_health::COLUMNS[..]].concat());
    for node in &sorted[..shown] {
        table.row([node.name.clone(), node.status.clone(), node.version.clone()].into_iter().chain(node.cells.clone()));
    }
    match nodes.len() - shown {
        0 => table.render(),
        more => format!("{}and {more} more (-o wide lists all)\n", table.render()),
    }
}

fn certificates(certificates: &[Certificate], now: DateTime<Utc>) -> String {
    let mut table = Table::new(&["CERTIFICATE", "EXPIRY"]);
    for certificate in certificates {
        table.row([certificate.describe(), when(certificate.not_after, now)]);
    }
    table.render()
}
