//! From the collected facts to the report, with its errors and warnings. No I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::findings::{self, Certificate, Finding, Kind, Observed, names};
use api::snapshot_status as backup;
use chrono::{DateTime, Utc};
use cli::encryption;
use data_dir::known_members::KnownMember;
use proto::raftsman_v1::{CaRotation, ClusterStatus, MemberHealth, RecoveryKeyState};
use serde::Serialize;

use super::capacity::Capacity;
use super::keys;
use super::network::Network;
use super::nodes::Node;
use super::retirement::Retirement;

/// What could be found out.
#[derive(Debug, Default)]
pub struct Facts {
    /// The API server's URL, or "store".
    pub source: Option<String>,
    pub cluster: Option<ClusterStatus>,
    pub api_error: Option<String>,
    /// Why the server on this machine cannot be reached, if its address is gone.
    pub lost_address: Option<String>,
    /// If no member responds: those that were tried, each with its error.
    pub silent_members: Vec<(KnownMember, String)>,
    /// `raftsman dev` advertises no URL.
    pub is_unadvertised: bool,
    /// This machine's time when `cluster` arrived.
    pub received: Option<DateTime<Utc>>,
    pub certificates: Vec<Certificate>,
    pub ca_rotation: Option<CaRotation>,
    pub key_sets: keys::KeySets,
    pub api_ports: Vec<findings::api_ports::Probe>,
    pub tenancy: Vec<String>,
    /// The newest snapshot file on this machine.
    pub local_snapshot: Option<(DateTime<Utc>, PathBuf)>,
    /// Why a section is missing.
    pub unavailable: BTreeMap<String, String>,
}

/// The output of `-o json`. A section that could not be read is `null`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub healthy: bool,
    pub source: Option<String>,
    pub quorum: Option<bool>,
    pub members: Option<Vec<Member>>,
    pub nodes: Option<Vec<Node>>,
    pub network: Option<Network>,
    pub alarms: Option<Vec<Alarm>>,
    pub capacity: Option<Capacity>,
    /// Sorted by expiry.
    pub certificates: Vec<Certificate>,
    pub ca_rotation: Option<String>,
    pub encryption: Option<encryption::Summary>,
    pub retirement: Option<Retirement>,
    pub recovery_key: Option<RecoveryKey>,
    pub backup: Option<Backup>,
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
    pub unavailable: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub name: String,
    pub id: String,
    pub role: String,
    pub health: String,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    pub revision: Option<i64>,
    pub release: Option<String>,
    pub cluster_version: Option<u32>,
    pub database_bytes: Option<i64>,
    pub alarms: Vec<String>,
    pub error: Option<String>,
    /// Why it cannot lead although it responds.
    pub problem: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Alarm {
    pub member: String,
    pub alarm: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryKey {
    pub fingerprint: String,
    pub confirmed: bool,
    pub confirmed_at: Option<DateTime<Utc>>,
    pub confirmed_by: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    pub time: Option<DateTime<Utc>>,
    pub location: Option<String>,
    /// The server that took it.
    pub server: Option<String>,
    pub only_local: Option<bool>,
    /// Whether it has all the files that belong to it, if that is known.
    pub complete: Option<bool>,
}

impl Facts {
    /// What only this machine can see, and what the cluster's own state shows.
    fn findings(&self, now: DateTime<Utc>) -> Vec<Finding> {
        let mut all = Vec::new();
        if let Some(error) = &self.api_error {
            all.push(Finding::new(Kind::APIUnavailable, format!("cannot use the API: {error}")));
        }
        all.extend(self.lost_address.iter().map(|message| Finding::new(Kind::AddressLost, message)));
        for (member, error) in &self.silent_members {
            all.push(match member.name.as_str() {
                "" => findings::unreachable_store(error),
                name => findings::unreachable_member(name, error),
            });
        }
        let observed = Observed {
            cluster: self.cluster.as_ref(),
            certificates: &self.certificates,
            api_ports: &self.api_ports,
            is_rotating_ca: self.ca_rotation.is_some(),
            client_time: self.received,
            is_unadvertised: self.is_unadvertised,
        };
        all.extend(findings::evaluate(observed, now));
        if let Some(state) = self.cluster.as_ref().and_then(|cluster| cluster.keys.as_ref()) {
            all.extend(keys::published(state, &self.key_sets));
        }
        all.extend(self.tenancy.iter().map(|warning| Finding::new(Kind::TenantsNotSeparated, warning)));
        all
    }
}

impl Report {
    pub fn new(facts: Facts, now: DateTime<Utc>) -> Report {
        let (errors, warnings) = facts.findings(now).into_iter().partition(Finding::is_error);
        let mut report = Report {
            source: facts.source,
            certificates: facts.certificates,
            errors,
            warnings,
            unavailable: facts.unavailable,
            ..Report::default()
        };
        let has_api = report.source.as_ref().is_some_and(|source| source != "store");
        if !has_api {
            let why = report.unavailable.remove("api").unwrap_or_else(|| "the API could not be used".to_owned());
            report
                .unavailable
                .insert("certificates".to_owned(), format!("only this machine's are shown, because {why}"));
            report.unavailable.insert("tenancy".to_owned(), why);
        }
        match facts.cluster {
            Some(cluster) => {
                report.unavailable.extend(keys::unchecked(&cluster, &facts.key_sets));
                report.add_cluster(cluster, now);
            }
            None => {
                report.add_nothing(facts.local_snapshot);
                report.add_silent_members(facts.silent_members);
            }
        }
        report.certificates.sort_by_key(|certificate| certificate.not_after);
        report.ca_rotation = facts.ca_rotation.map(|rotation| match &rotation.waiting_for[..] {
            [] => rotation.phase,
            waiting => format!("{}, waiting for {}", rotation.phase, names(waiting.to_vec())),
        });
        report.healthy = report.errors.is_empty();
        report
    }

    fn add_nothing(&mut self, local_snapshot: Option<(DateTime<Utc>, PathBuf)>) {
        let why = "no server could be asked";
        for section in ["members", "nodes", "alarms", "encryption", "recoveryKey", "backup"] {
            self.unavailable.insert(section.to_owned(), why.to_owned());
        }
        if let Some((time, path)) = local_snapshot {
            let location = Some(path.display().to_string());
            self.backup = Some(Backup { time: Some(time), location, server: None, only_local: None, complete: None });
            self.unavailable.insert("backup".to_owned(), format!("only this machine's is shown, because {why}"));
        }
    }

    fn add_silent_members(&mut self, silent: Vec<(KnownMember, String)>) {
        for (KnownMember { id, name, client_url }, error) in silent {
            if name.is_empty() {
                continue;
            }
            self.unavailable.insert("members".to_owned(), "the list is as this server last saw it".to_owned());
            let (role, health, client_urls) = ("unknown".to_owned(), "unreachable".to_owned(), vec![client_url]);
            let member = MemberHealth { id, name, role, health, client_urls, error, ..MemberHealth::default() };
            self.members.get_or_insert_default().push(member.into());
        }
    }

    fn add_cluster(&mut self, cluster: ClusterStatus, now: DateTime<Utc>) {
        let has = |section: &str| !cluster.unavailable.contains_key(section);
        let servers = Vec::from_iter(cluster.members.iter().map(|member| member.name.clone()));
        self.add_members(cluster.members, cluster.quorum);
        self.capacity = cluster.capacity.as_ref().map(Capacity::new);
        if has("nodes") {
            self.network = Network::new(&cluster.network_settings, &cluster.nodes);
            self.nodes = Some(cluster.nodes.into_iter().map(Node::from).collect());
        }
        self.encryption = cluster.encryption.map(Into::into);
        self.recovery_key = cluster.recovery_key.map(Into::into);
        self.retirement = cluster.retirement.as_ref().map(Retirement::new);
        if has("backup") {
            let summary = backup::summarize(&cluster.snapshot_records, &servers, now);
            let last = summary.last.as_ref();
            self.backup = Some(Backup {
                time: last.map(|last| last.time),
                location: last.map(|last| last.location.clone()),
                server: last.map(|last| last.server.clone()),
                only_local: Some(summary.only_local),
                complete: last.and_then(|last| match last.files {
                    backup::FileState::Unknown => None,
                    backup::FileState::Complete => Some(true),
                    backup::FileState::Incomplete(_) => Some(false),
                }),
            });
        }
        self.unavailable.extend(cluster.unavailable);
    }

    fn add_members(&mut self, members: Vec<MemberHealth>, quorum: bool) {
        let members: Vec<Member> = members.into_iter().map(Member::from).collect();
        let alarms = self.alarms.insert(Vec::new());
        for member in &members {
            let name = if member.name.is_empty() { &member.id } else { &member.name };
            alarms.extend(member.alarms.iter().map(|alarm| Alarm { member: name.clone(), alarm: alarm.clone() }));
        }
        self.quorum = Some(quorum);
        self.members = Some(members);
    }
}

impl From<RecoveryKeyState> for RecoveryKey {
    fn from(state: RecoveryKeyState) -> Self {
        let confirmed_at = api::time::opt(&state.confirmed);
        RecoveryKey {
            fingerprint: state.fingerprint,
            confirmed: confirmed_at.is_some(),
            confirmed_at,
            confirmed_by: confirmed_at.map(|_| state.confirmed_by),
        }
    }
}

impl From<MemberHealth> for Member {
    fn from(member: MemberHealth) -> Self {
        let responds = member.error.is_empty();
        Member {
            name: member.name,
            id: format!("{:x}", member.id),
            role: member.role,
            health: member.health,
            client_urls: member.client_urls,
            revision: responds.then_some(member.revision),
            release: Some(member.release).filter(|release| !release.is_empty()),
            cluster_version: Some(member.cluster_version).filter(|version| *version > 0),
            database_bytes: responds.then_some(member.database_bytes),
            alarms: member.alarms,
            error: (!responds).then_some(member.error),
            problem: Some(member.problem).filter(|problem| !problem.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;
    use proto::raftsman_v1::NodeHealth;

    use super::*;

    fn reasons(findings: &[Finding]) -> Vec<&'static str> {
        findings.iter().map(|finding| finding.kind.reason()).collect()
    }

    fn member(name: &str, role: &str, health: &str, error: &str) -> MemberHealth {
        let (name, role, health, error) = (name.into(), role.into(), health.into(), error.into());
        MemberHealth { name, role, health, error, ..MemberHealth::default() }
    }

    #[test]
    fn a_voter_that_is_down_and_an_alarm_are_errors_but_a_learner_is_not() {
        let full = MemberHealth { alarms: vec!["NOSPACE".into()], ..member("a", "leader", "healthy", "") };
        let members =
            vec![full, member("b", "follower", "unhealthy", ""), member("c", "learner", "unreachable", "refused")];
        let nodes = (0..7).map(|index| NodeHealth { name: format!("n{index}"), ..NodeHealth::default() }).collect();
        let cluster = ClusterStatus { quorum: true, members, nodes, ..ClusterStatus::default() };
        let report = Report::new(Facts { cluster: Some(cluster), ..Facts::default() }, Utc::now());
        assert_eq!(reasons(&report.errors), ["Alarm", "MemberDown"]);
        assert_eq!(reasons(&report.warnings), ["MemberNotVoting", "NodeNotReady", "Backup"]);
        assert!(report.warnings[1].message.ends_with("n3, n4 and 2 more") && !report.healthy);
    }

    #[test]
    fn certificates_are_judged_without_any_server() {
        let now = Utc::now();
        let certificate = |name: &str, days, expiring| Certificate {
            kind: "File".into(),
            owner: "pki".into(),
            name: name.into(),
            not_after: now + TimeDelta::days(days),
            expiring,
            renews: None,
        };
        let certificates =
            vec![certificate("ca.crt", 900, false), certificate("peer.crt", 3, true), certificate("api.crt", -1, true)];
        let report = Report::new(Facts { certificates, ..Facts::default() }, now);
        assert!(matches!(&report.errors[..], [expired] if expired.message.contains(": api.crt in pki;")));
        assert!(matches!(&report.warnings[..], [expiring] if expiring.message.contains(": peer.crt in pki;")));
        assert!(report.members.is_none() && report.unavailable.contains_key("members"));
    }
}
