//! What is wrong with a cluster: the one list behind `raftsman status`, `node list`, the console and the alerts.
//!
//! ```text
//!  ClusterStatus, certificates --> evaluate --> Finding --+--> raftsman status
//!                                     ^                   +--> the console
//!  node list <-- nodes::problems -----+                   +--> raftsman_health_findings --> deploy/alerts.yml
//! ```
//!
//! The CLI evaluates the facts itself, so that it also works against the bare store, or nothing.

pub mod api_ports;
pub mod capacity;
mod certificates;
mod clocks;
pub mod disks;
mod keys;
mod kind;
mod members;
pub mod nodes;
mod servers;

use std::collections::BTreeMap;
use std::fmt;

pub use certificates::Certificate;
pub use keys::unreadable_secrets;
pub use kind::{Kind, Severity};
pub use members::{unreachable_member, unreachable_store};
use proto::raftsman_v1::ClusterStatus;
use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use crate::snapshot_status;
use crate::time::Instant;

/// Names in one message. The rest are counted.
const NAMES_MAX: usize = 5;

/// A machine that a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Server(String),
    Node(String),
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Server(name) => write!(formatter, "server/{name}"),
            Subject::Node(name) => write!(formatter, "node/{name}"),
        }
    }
}

/// One problem, which may affect several machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    /// Empty if it concerns the whole cluster.
    pub subjects: Vec<Subject>,
    /// One printable line that says what is wrong, where, and what to do.
    pub message: String,
}

impl Finding {
    pub fn new(kind: Kind, message: impl AsRef<str>) -> Finding {
        Finding { kind, subjects: Vec::new(), message: crate::text::printable(message.as_ref()).into_owned() }
    }

    pub fn is_error(&self) -> bool {
        self.kind.severity() == Severity::Error
    }

    fn about(mut self, subjects: impl IntoIterator<Item = Subject>) -> Finding {
        self.subjects.extend(subjects);
        self.subjects.sort();
        self.subjects.dedup();
        self
    }

    fn about_server(self, name: &str) -> Finding {
        self.about([Subject::Server(name.to_owned())])
    }
}

impl Serialize for Finding {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Finding", 5)?;
        fields.serialize_field("reason", self.kind.reason())?;
        if self.kind.name() != self.kind.reason() {
            fields.serialize_field("kind", self.kind.name())?;
        }
        fields.serialize_field("severity", self.kind.severity().name())?;
        fields.serialize_field("subjects", &Vec::from_iter(self.subjects.iter().map(Subject::to_string)))?;
        fields.serialize_field("message", &self.message)?;
        fields.end()
    }
}

/// What an observer could find out.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed<'a> {
    pub cluster: Option<&'a ClusterStatus>,
    pub certificates: &'a [Certificate],
    pub api_ports: &'a [api_ports::Probe],
    pub is_rotating_ca: bool,
    /// A client's own time when it received `cluster`. A server's clock is among those of the members.
    pub client_time: Option<Instant>,
    /// Whether no API server advertises a URL, as with `raftsman dev`.
    pub is_unadvertised: bool,
}

/// The findings, errors first.
pub fn evaluate(observed: Observed<'_>, now: Instant) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(cluster) = observed.cluster {
        if !cluster.upgrade_blocked.is_empty() {
            let meanwhile =
                "Meanwhile nodes cannot report, and by default they stop their Pods after about four minutes";
            findings.push(Finding::new(Kind::UpgradeBlocked, format!("{}. {meanwhile}", cluster.upgrade_blocked)));
        }
        findings.extend(members::findings(&cluster.members, cluster.quorum));
        findings.extend(api_ports::findings(observed.api_ports, &cluster.servers));
        findings.extend(disks::findings(&cluster.servers));
        findings.extend(servers::findings(&cluster.servers));
        findings.extend(files(cluster));
        findings.extend(cluster.capacity.iter().flat_map(capacity::findings));
        findings.extend(nodes::findings(&cluster.nodes));
        findings.extend(nodes::mixed_network_modes(cluster));
        findings.extend(keys::findings(cluster, observed.is_rotating_ca));
        if let Some(retirement) = cluster.retirement.as_ref().filter(|state| !state.problem.is_empty()) {
            let message = format!("some finished Pods are not retired, because {}", retirement.problem);
            findings.push(Finding::new(Kind::RetirementBlocked, message));
        }
        let is_dev = observed.is_unadvertised && matches!(&cluster.members[..], [member] if member.name == "dev");
        if !is_dev && !cluster.unavailable.contains_key("backup") {
            findings.extend(backups(cluster, now));
        }
        for (section, why) in &cluster.unavailable {
            findings.push(Finding::new(Kind::Unreadable, format!("cannot read {section}: {why}")));
        }
        findings.extend(clocks::finding(cluster, observed.client_time));
    }
    findings.extend(certificates::findings(observed.certificates, now));
    findings.sort_by_key(|finding| !finding.is_error());
    findings
}

fn files(cluster: &ClusterStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !cluster.lost_files.is_empty() {
        let message = format!(
            "no server has these uploads or results: {}; restore a server's directory of files, upload them again, or \
             remove them with `raftsman files delete`",
            names(cluster.lost_files.clone())
        );
        findings.push(Finding::new(Kind::FilesLost, message));
    }
    if !cluster.jobs_without_room.is_empty() {
        let message = format!(
            "tasks of these Jobs wait for room for their files: {}; `raftsman job why` names the limit that is reached",
            names(cluster.jobs_without_room.clone())
        );
        findings.push(Finding::new(Kind::FilesFull, message));
    }
    if let Some(message) = uncopied_files(&cluster.uncopied_files) {
        let servers = cluster.uncopied_files.keys().cloned().map(Subject::Server);
        findings.push(Finding::new(Kind::FilesUncopied, message).about(servers));
    }
    if let Some(message) = uncopied_logs(&cluster.uncopied_logs) {
        let servers = cluster.uncopied_logs.keys().cloned().map(Subject::Server);
        findings.push(Finding::new(Kind::LogsUncopied, message).about(servers));
    }
    findings
}

/// Describes the `uncopied_logs` of the cluster's status, if there are any.
pub fn uncopied_logs(by_server: &BTreeMap<String, u64>) -> Option<String> {
    let describe = |(server, count): (&String, &u64)| match count {
        0 => format!("an unknown number on {server}"),
        count => format!("{count} on {server}"),
    };
    let counts = by_server.iter().map(describe).collect::<Vec<_>>().join(", ");
    let advice = "if they are not copied soon, check that the servers run and have room (--log-archive-max-size, \
                  --log-archive-min-free)";
    (!counts.is_empty()).then(|| format!("archived logs have no second copy: {counts}; {advice}"))
}

/// Describes the `uncopied_files` of the cluster's status, if there are any.
pub fn uncopied_files(by_server: &BTreeMap<String, u64>) -> Option<String> {
    let counts = Vec::from_iter(by_server.iter().map(|(server, count)| format!("{count} on {server}"))).join(", ");
    let advice = "if the other servers do not copy these files soon, check their logs and free disk (--files-min-free)";
    (!counts.is_empty()).then(|| format!("uploads or results have only one copy: {counts}; {advice}"))
}

fn backups(cluster: &ClusterStatus, now: Instant) -> impl Iterator<Item = Finding> {
    let servers = Vec::from_iter(cluster.members.iter().map(|member| member.name.clone()));
    let backups = snapshot_status::assess(&cluster.snapshot_records, &servers, now);
    let failures = backups.failures.into_iter().map(|failure| Finding::new(Kind::BackupFailing, failure));
    failures.chain(backups.advice.map(|advice| Finding::new(Kind::BackupNotConfigured, advice)))
}

/// `a, b, c, d, e and 2 more`
pub fn names(mut names: Vec<String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    if more > 0 { format!("{} and {more} more", names.join(", ")) } else { names.join(", ") }
}
