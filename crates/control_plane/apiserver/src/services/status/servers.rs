//! What each API server records about itself for `raftsman status`.
//!
//! The record shares the lease of the server's registration, so it ends with the process. It is written only when it changes.

use std::collections::BTreeMap;
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::auth::Authenticator;
use apiserver_core::model::keys;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{self, Transaction};
use parking_lot::Mutex;
use proto::mvccpb::KeyValue;
use proto::raftsman_v1::{MemberHealth, ServerReport};
use serde::{Deserialize, Serialize};

use super::disks::{Disks, LowDisk};
use super::monitor::Findings;

pub(super) const RECORDS: &str = "/registry/raftsman.io/server-reports/";
const INTERVAL: Duration = Duration::from_secs(1);
const PROBLEM_BYTES_MAX: usize = 1024;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    name: String,
    member: bool,
    settings: BTreeMap<String, String>,
    provider_problem: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    low_disks: Vec<LowDisk>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unreachable_servers: Vec<String>,
}

impl Report {
    pub(crate) fn new(name: &str, member: bool, settings: BTreeMap<String, String>) -> Report {
        // Only the names of members are unique.
        let host = nix::unistd::gethostname().unwrap_or_default();
        let name = if member { name.to_owned() } else { format!("{name} ({})", host.display()) };
        Report {
            name,
            member,
            settings,
            provider_problem: String::new(),
            low_disks: Vec::new(),
            unreachable_servers: Vec::new(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(
        &self,
        authenticator: &Authenticator,
        registration: &str,
        disks: Disks,
        findings: &Findings,
    ) {
        let latest = Mutex::new(Vec::new());
        // Apart from the publishing, because a disk that hangs must not hold back the rest of the report.
        let measuring = disks.follow(|low| *latest.lock() = low);
        let publishing = async {
            let mut reconciler = Reconciler::periodic("publish this server's settings", INTERVAL).quiet();
            loop {
                let unreachable_servers = findings.unreachable_servers();
                let report = Report { low_disks: latest.lock().clone(), unreachable_servers, ..self.clone() };
                reconciler.pass(report.publish(authenticator, registration)).await;
            }
        };
        tokio::join!(measuring, publishing);
    }

    pub(crate) async fn publish(&self, authenticator: &Authenticator, registration: &str) -> Result<(), StatusError> {
        let (caches, key) = (&authenticator.caches, format!("{RECORDS}{registration}"));
        let Some(registered) = caches.side.get(&format!("{}{registration}", keys::SERVERS)) else { return Ok(()) };
        let problem = authenticator.provider.as_ref().and_then(|provider| provider.problem()).unwrap_or_default();
        let own = Report { provider_problem: api::text::line(&problem, PROBLEM_BYTES_MAX), ..self.clone() };
        if records::get::<Report>(caches, &key)?.is_some_and(|stored| stored.value == own) {
            return Ok(());
        }
        authenticator.records.commit(Transaction::default().put_leased(&key, &own, registered.lease)).await.map(drop)
    }
}

/// Leaves out removed members and the earlier processes of restarted servers, whose leases last a few seconds longer.
pub(super) fn current(mut stored: Vec<KeyValue>, members: &[MemberHealth]) -> Vec<ServerReport> {
    stored.sort_by_key(|kv| kv.create_revision);
    let mut by_name = BTreeMap::new();
    for report in stored.iter().filter_map(|kv| serde_json::from_slice(&kv.value).ok()) {
        let Report { name, member, settings, provider_problem, low_disks, unreachable_servers } = report;
        let low_disks = low_disks.into_iter().map(Into::into).collect();
        if !member || members.iter().any(|member| member.name == name) {
            by_name.insert(
                name.clone(),
                ServerReport { name, settings, provider_problem, low_disks, unreachable_servers },
            );
        }
    }
    by_name.into_values().collect()
}
