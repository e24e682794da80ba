//! What each API server records about itself for `raftsman status`.
//!
//! The record shares the lease of the server's registration, so it ends with the process. It is written only when it changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::findings::disks::{Content, warning_bytes};
use api::status::StatusError;
use apiserver_core::auth::Authenticator;
use apiserver_core::model::keys;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::records::{self, Transaction};
use apiserver_files::blobs::Space;
use apiserver_files::files::Files;
use apiserver_files::log_archive::LogArchive;
use nix::sys::statvfs::{FsFlags, statvfs};
use parking_lot::Mutex;
use proto::mvccpb::KeyValue;
use proto::raftsman_v1::{self as wire, MemberHealth, ServerReport};
use serde::{Deserialize, Serialize};

pub(super) const RECORDS: &str = "/registry/raftsman.io/server-reports/";
const INTERVAL: Duration = Duration::from_secs(1);
const DISK_INTERVAL: Duration = Duration::from_secs(5);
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
}

/// It omits the free space, with which the record would change all the time.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LowDisk {
    content: String,
    directory: String,
    floor_bytes: u64,
    full: bool,
}

impl From<LowDisk> for wire::LowDisk {
    fn from(LowDisk { content, directory, floor_bytes, full }: LowDisk) -> Self {
        wire::LowDisk { content, directory, floor_bytes, full }
    }
}

/// The stores that may be on this server's disks.
#[derive(Clone)]
pub(crate) struct Disks {
    pub files: Arc<Files>,
    pub logs: Arc<LogArchive>,
}

impl Disks {
    fn low(&self) -> Vec<LowDisk> {
        let low = |content: Content, space: Option<Space>| {
            let space = space?;
            let file_system = space.directory.ancestors().find_map(|path| statvfs(path).ok())?;
            let is_read_only = file_system.flags().contains(FsFlags::ST_RDONLY);
            (is_read_only || space.free_bytes < warning_bytes(space.floor_bytes)).then(|| LowDisk {
                content: content.name().to_owned(),
                directory: space.directory.display().to_string(),
                floor_bytes: if is_read_only { 0 } else { space.floor_bytes },
                full: is_read_only || space.free_bytes < space.floor_bytes,
            })
        };
        low(Content::Files, self.files.space()).into_iter().chain(low(Content::Logs, self.logs.space())).collect()
    }
}

impl Report {
    pub(crate) fn new(name: &str, member: bool, settings: BTreeMap<String, String>) -> Report {
        // Only the names of members are unique.
        let host = nix::unistd::gethostname().unwrap_or_default();
        let name = if member { name.to_owned() } else { format!("{name} ({})", host.display()) };
        Report { name, member, settings, provider_problem: String::new(), low_disks: Vec::new() }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self, authenticator: &Authenticator, registration: &str, disks: Disks) {
        let latest = Mutex::new(Vec::new());
        // Apart from the publishing, because a disk that hangs must not hold back the rest of the report.
        let measuring = async {
            loop {
                let disks = disks.clone();
                if let Ok(low) = threads::blocking(move || disks.low()).await {
                    *latest.lock() = low;
                }
                tokio::time::sleep(DISK_INTERVAL).await;
            }
        };
        let publishing = async {
            let mut reconciler = Reconciler::periodic("publish this server's settings", INTERVAL).quiet();
            loop {
                let report = Report { low_disks: latest.lock().clone(), ..self.clone() };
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
        let Report { name, member, settings, provider_problem, low_disks } = report;
        let low_disks = low_disks.into_iter().map(Into::into).collect();
        if !member || members.iter().any(|member| member.name == name) {
            by_name.insert(name.clone(), ServerReport { name, settings, provider_problem, low_disks });
        }
    }
    by_name.into_values().collect()
}
