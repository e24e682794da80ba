//! From the collected facts to the report, with its errors and warnings. No I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::capacity::Level;
use api::snapshot_status as backup;
use chrono::{DateTime, Utc};
use cli::encryption;
use data_dir::known_members::KnownMember;
use proto::raftsman_v1::{CaRotation, ClusterStatus, MemberHealth, NodeHealth, RecoveryKeyState};
use serde::Serialize;

use super::capacity::Capacity;
use super::network::Network;
use super::nodes::{self, Node};
use super::retirement::Retirement;
use super::{keys, servers};

/// Names in one message. The rest are counted.
const NAMES_MAX: usize = 5;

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
    pub is_dev: bool,
    /// The machine whose clock counts as right, and those that differ.
    pub skewed_clocks: Option<(String, Vec<String>)>,
    pub certificates: Vec<Certificate>,
    pub ca_rotation: Option<CaRotation>,
    pub key_sets: keys::KeySets,
    pub tenancy: Vec<String>,
    /// The newest snapshot file on this machine.
    pub local_snapshot: Option<(DateTime<Utc>, PathBuf)>,
    /// Why a section is missing.
    pub unavailable: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// CA, Server or Node, as the cluster lists it; File or Kubeconfig, if it was read on this machine.
    pub kind: String,
    pub owner: String,
    pub name: String,
    pub not_after: DateTime<Utc>,
    pub expiring: bool,
    pub renews: Option<bool>,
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
}

#[derive(Debug, Serialize)]
pub struct Finding {
    /// A stable name, for scripts.
    pub reason: &'static str,
    pub message: String,
}

impl Report {
    pub fn new(facts: Facts, now: DateTime<Utc>) -> Report {
        let mut report = Report { source: facts.source, unavailable: facts.unavailable, ..Report::default() };
        if let Some(error) = facts.api_error {
            report.error("APIUnavailable", format!("cannot use the API: {error}"));
        }
        facts.lost_address.into_iter().for_each(|message| report.error("AddressLost", message));
        let has_api = report.source.as_ref().is_some_and(|source| source != "store");
        if !has_api {
            let why = report.unavailable.remove("api").unwrap_or_else(|| "the API could not be used".to_owned());
            report
                .unavailable
                .insert("certificates".to_owned(), format!("only this machine's are shown, because {why}"));
            report.unavailable.insert("tenancy".to_owned(), why);
        }
        if let Some(lost) = facts.cluster.as_ref().map(|cluster| &cluster.lost_files).filter(|lost| !lost.is_empty()) {
            let remedy =
                "restore a server's directory of files, upload them again, or remove them with `raftsman files delete`";
            report.warning(
                "FilesLost",
                format!("no server has these uploads or results: {}; {remedy}", names(lost.clone())),
            );
        }
        match facts.cluster {
            Some(cluster) => {
                report.warnings.extend(servers::warnings(&cluster.servers));
                report.warnings.extend(cluster.keys.iter().flat_map(|state| keys::published(state, &facts.key_sets)));
                report.warnings.extend(keys::rotations(&cluster, facts.ca_rotation.as_ref()));
                report.unavailable.extend(keys::unchecked(&cluster, &facts.key_sets));
                report.add_cluster(cluster, facts.is_dev, now);
            }
            None => {
                report.add_nothing(facts.local_snapshot);
                report.add_silent_members(facts.silent_members);
            }
        }
        if let Some((reference, wrong)) = facts.skewed_clocks {
            let message =
                format!("clocks that differ from that of {reference}: {}; synchronize them with NTP", names(wrong));
            report.warning("ClockSkew", message);
        }
        report.add_certificates(facts.certificates, now);
        report.ca_rotation = facts.ca_rotation.map(|rotation| match &rotation.waiting_for[..] {
            [] => rotation.phase,
            waiting => format!("{}, waiting for {}", rotation.phase, names(waiting.to_vec())),
        });
        facts.tenancy.into_iter().for_each(|warning| report.warning("TenantsNotSeparated", warning));
        report.healthy = report.errors.is_empty();
        report
    }

    fn error(&mut self, reason: &'static str, message: String) {
        self.errors.push(Finding { reason, message });
    }

    fn warning(&mut self, reason: &'static str, message: String) {
        self.warnings.push(Finding { reason, message });
    }

    fn add_nothing(&mut self, local_snapshot: Option<(DateTime<Utc>, PathBuf)>) {
        let why = "no server could be asked";
        for section in ["members", "nodes", "alarms", "encryption", "recoveryKey", "backup"] {
            self.unavailable.insert(section.to_owned(), why.to_owned());
        }
        if let Some((time, path)) = local_snapshot {
            let location = Some(path.display().to_string());
            self.backup = Some(Backup { time: Some(time), location, server: None, only_local: None });
            self.unavailable.insert("backup".to_owned(), format!("only this machine's is shown, because {why}"));
        }
    }

    fn add_silent_members(&mut self, silent: Vec<(KnownMember, String)>) {
        for (KnownMember { id, name, client_url }, error) in silent {
            if name.is_empty() {
                self.error("StoreUnavailable", format!("cannot reach the store: {error}"));
                continue;
            }
            self.error("MemberDown", format!("member {name} is unreachable: {error}"));
            self.unavailable.insert("members".to_owned(), "the list is as this server last saw it".to_owned());
            let (role, health, client_urls) = ("unknown".to_owned(), "unreachable".to_owned(), vec![client_url]);
            let member = MemberHealth { id, name, role, health, client_urls, error, ..MemberHealth::default() };
            self.members.get_or_insert_default().push(member.into());
        }
    }

    fn add_cluster(&mut self, cluster: ClusterStatus, is_dev: bool, now: DateTime<Utc>) {
        let has = |section: &str| !cluster.unavailable.contains_key(section);
        let servers = Vec::from_iter(cluster.members.iter().map(|member| member.name.clone()));
        self.add_members(cluster.members, cluster.quorum);
        if let Some(problem) = crate::store::uncopied_files(&cluster.uncopied_files) {
            self.warning("FilesUncopied", problem);
        }
        self.capacity = cluster.capacity.as_ref().map(Capacity::new);
        for (level, reason, message) in self.capacity.iter().flat_map(Capacity::findings) {
            let findings = if level == Level::Full { &mut self.errors } else { &mut self.warnings };
            findings.push(Finding { reason, message });
        }
        if has("nodes") {
            self.add_network(Network::new(&cluster.network_settings, &cluster.nodes));
            self.add_nodes(cluster.nodes);
        }
        if let Some(state) = cluster.encryption {
            self.add_encryption(state.into());
        }
        if let Some(state) = cluster.recovery_key {
            self.add_recovery_key(state);
        }
        self.retirement = cluster.retirement.as_ref().map(Retirement::new);
        if let Some(problem) = cluster.retirement.map(|state| state.problem).filter(|problem| !problem.is_empty()) {
            self.warning("RetirementBlocked", format!("some finished Pods are not retired, because {problem}"));
        }
        if has("backup") {
            let summary = backup::summarize(&cluster.snapshot_records, &servers, now);
            let last = summary.last.as_ref();
            self.backup = Some(Backup {
                time: last.map(|last| last.time),
                location: last.map(|last| last.location.clone()),
                server: last.map(|last| last.server.clone()),
                only_local: Some(summary.only_local),
            });
            summary.warnings.into_iter().filter(|_| !is_dev).for_each(|warning| self.warning("Backup", warning));
        }
        for (section, why) in cluster.unavailable {
            self.error("Unreadable", format!("cannot read {section}: {why}"));
            self.unavailable.insert(section, why);
        }
    }

    fn add_members(&mut self, members: Vec<MemberHealth>, quorum: bool) {
        let members: Vec<Member> = members.into_iter().map(Member::from).collect();
        if !quorum {
            let message = "the store has no quorum, so nothing can be written and this report may be out of date; start \
                           the unreachable members, or restore a snapshot";
            self.error("NoQuorum", message.to_owned());
        }
        let mut alarms = Vec::new();
        for member in &members {
            let name = if member.name.is_empty() { &member.id } else { &member.name };
            match (member.role.as_str(), &member.error) {
                ("learner" | "unstarted", _) => {
                    let advice = "remove it if it is not about to join";
                    self.warning("MemberNotVoting", format!("member {name} does not vote yet; {advice}"));
                }
                (_, Some(error)) => self.error("MemberDown", format!("member {name} is unreachable: {error}")),
                _ if quorum && member.health != "healthy" => {
                    self.error(
                        "MemberDown",
                        format!("member {name} cannot serve reads; check its log and its network"),
                    );
                }
                _ => {}
            }
            for alarm in &member.alarms {
                self.error("Alarm", format!("member {name} has the alarm {alarm}; {}", alarm_advice(alarm)));
                alarms.push(Alarm { member: name.clone(), alarm: alarm.clone() });
            }
        }
        (self.quorum, self.members, self.alarms) = (Some(quorum), Some(members), Some(alarms));
    }

    fn add_nodes(&mut self, nodes: Vec<NodeHealth>) {
        let nodes: Vec<Node> = nodes.into_iter().map(Node::from).collect();
        for (reason, text, affected) in nodes::warnings(&nodes) {
            self.warning(reason, format!("{text}: {}", names(affected)));
        }
        self.nodes = Some(nodes);
    }

    fn add_network(&mut self, network: Option<Network>) {
        let Some(network) = network else { return };
        for (reason, message) in network.problems.iter().take(NAMES_MAX) {
            self.warning(reason, message.clone());
        }
        if network.is_mixed() {
            let message = format!(
                "nodes without the Pod network: {}; NetworkPolicy does not apply to their Pods, which cannot reach Pod \
                 addresses or cluster IPs",
                names(network.on_host_network.clone())
            );
            self.warning("MixedNetworkModes", message);
        }
        self.network = Some(network);
    }

    fn add_encryption(&mut self, summary: encryption::Summary) {
        if let Some(message) = summary.unreadable() {
            self.error("SecretUnreadable", message);
        }
        let unencrypted = summary.secrets.as_ref().map_or(0, |counts| counts.unencrypted);
        let unfinished = match &summary.rewrite {
            Some(rewrite) => rewrite.error.as_ref().map(|error| format!("rewriting the Secrets is held up: {error}")),
            None if summary.enabled && unencrypted > 0 => {
                Some(format!("Secrets stored in clear text: {unencrypted}; run `raftsman encryption enable`"))
            }
            None => None,
        };
        unfinished.into_iter().for_each(|message| self.warning("EncryptionIncomplete", message));
        self.encryption = Some(summary);
    }

    fn add_recovery_key(&mut self, state: RecoveryKeyState) {
        let confirmed_at = api::time::opt(&state.confirmed);
        if confirmed_at.is_none() {
            let message = "the recovery key is not confirmed, and without it a restore loses the encrypted Secrets and the \
                           CA; keep a copy off the servers (`raftsman recovery-key export`), and run `raftsman \
                           recovery-key confirm COPY`";
            self.warning("RecoveryKeyUnconfirmed", message.to_owned());
        }
        self.recovery_key = Some(RecoveryKey {
            fingerprint: state.fingerprint,
            confirmed: confirmed_at.is_some(),
            confirmed_at,
            confirmed_by: confirmed_at.map(|_| state.confirmed_by),
        });
    }

    fn add_certificates(&mut self, mut certificates: Vec<Certificate>, now: DateTime<Utc>) {
        certificates.sort_by_key(|certificate| certificate.not_after);
        let (expired, valid): (Vec<_>, Vec<_>) = certificates.iter().partition(|one| one.not_after <= now);
        let expiring: Vec<&Certificate> = valid.into_iter().filter(|one| one.expiring).collect();
        let describe = |certificates: &[&Certificate]| names(certificates.iter().map(|one| one.describe()).collect());
        if let Some(first) = expired.first() {
            let since = api::time::rfc3339(first.not_after);
            let message = format!("expired certificates, the first since {since}: {}", describe(&expired));
            self.error("CertificateExpired", format!("{message}; {}", first.advice()));
        }
        if let Some(first) = expiring.first() {
            let at = api::time::rfc3339(first.not_after);
            let message = format!("certificates that expire soon, the first at {at}: {}", describe(&expiring));
            self.warning("CertificateExpiring", format!("{message}; {}", first.advice()));
        }
        self.certificates = certificates;
    }
}

impl Certificate {
    pub fn describe(&self) -> String {
        match self.kind.as_str() {
            "File" => format!("{} in {}", self.name, self.owner),
            "Kubeconfig" => format!("this kubeconfig ({})", self.owner),
            "CA" => format!("CA {}", self.owner),
            "Node" => format!("node {}", self.owner),
            _ => format!("server {} ({})", self.owner, self.name),
        }
    }

    fn advice(&self) -> &'static str {
        match (self.kind.as_str(), self.renews) {
            ("CA", _) => "see `raftsman certificate rotate-ca --help`",
            (_, Some(false)) => "see `raftsman pki adopt --help`",
            ("Node", _) => "check that the agent runs, and see `raftsman certificate readmit --help`",
            _ => "see `raftsman certificate renew --help`",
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
        }
    }
}

fn alarm_advice(alarm: &str) -> &'static str {
    match alarm {
        "NOSPACE" => "delete objects, free disk space, or raise --quota-backend-bytes",
        "LOWDISK" => "free space on its disk",
        _ => "see `raftsman member --help`",
    }
}

pub fn names(mut names: Vec<String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    if more > 0 { format!("{} and {more} more", names.join(", ")) } else { names.join(", ") }
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;

    use super::*;

    fn reasons(findings: &[Finding]) -> Vec<&'static str> {
        findings.iter().map(|finding| finding.reason).collect()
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
