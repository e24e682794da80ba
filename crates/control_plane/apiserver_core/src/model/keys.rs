//! Every key that the API server uses in the store.
//!
//! ```text
//!  /registry/jobs/default/pi                 objects: Kubernetes' own layout (api::storage)
//!  /registry/raftsman.io/claims/NAME         leadership; value: the holder
//!  /registry/raftsman.io/guards/NAMESPACE    one writer of dependencies at a time
//!  /registry/raftsman.io/limits/...          one writer at a time adds to a quota or a queue (registry::guards)
//!  /registry/raftsman.io/service-ips/IP      one writer of a cluster IP at a time; value: the Service
//!  /registry/raftsman.io/version             the cluster version of the API
//!  /registry/raftsman.io/servers/ID          a running API server; value: the highest version that it supports
//!  /registry/raftsman.io/default-storage-class   the class `local` has been created
//!  /registry/raftsman.io/files/...           the records of uploads and results (model::bundle)
//!  /registry/raftsman.io/file-evictions/...  those that were deleted to make room (apiserver_files)
//!  /registry/raftsman.io/orphaned-logs/...   the Jobs with archived logs that a restore has forgotten (apiserver_files)
//!  /raftsman.io/history/...                  Job records and their templates (job_record::keys)
//!  /raftsman.io/usage/...                    accounting (storage::usage)
//!  /registry/raftsman.io/webhooks/NAME       a webhook
//!  /raftsman.io/webhooks/...                 undelivered events and delivery state (webhooks::outbox)
//!  compact_rev_key                           which API server compacts next
//! ```

use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;

use crate::model::resource::Resource;

/// Everything that the watch cache holds lies under this.
pub const ROOT: &str = "/registry/";
/// Keys that are no objects.
pub const SIDE: &str = "/registry/raftsman.io/";
/// The cluster version of the API.
pub const VERSION: &str = "/registry/raftsman.io/version";
/// The prefix under which API servers register.
pub const SERVERS: &str = "/registry/raftsman.io/servers/";
/// The prefix under which servers advertise their log archives.
pub const LOG_ARCHIVES: &str = "/registry/raftsman.io/log-archives/";
/// The same for their stores of uploads and results.
pub const FILE_STORES: &str = "/registry/raftsman.io/file-stores/";
/// Whether each log archive has logs, and the state of their handover to other servers.
pub const LOG_HANDOVERS: &str = "/registry/raftsman.io/log-handovers/";
/// Whether the logs of each log archive have their second copies.
pub const LOG_COPIES: &str = "/registry/raftsman.io/log-copies/";
/// A Pod that is not retired because the archive lacks its log.
pub const MISSING_LOG: &str = "/registry/raftsman.io/missing-log";

/// The key of one object.
pub fn object(resource: &Resource, namespace: &str, name: &str) -> String {
    api::storage::key(api::storage::DEFAULT_PREFIX, resource.info, namespace, name)
}

/// The key of the claim `name`.
pub fn claim(name: &str) -> String {
    format!("{}{name}", api::storage::CLAIMS)
}

/// The key that orders changes of dependencies, and new retries, with the creation of Jobs in a namespace.
pub fn guard(namespace: &str) -> String {
    format!("{SIDE}guards/{namespace}")
}

/// The first key after all keys with this prefix.
pub fn end_of(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    // Prefixes end in '/', never in 0xff.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// A read that finds nothing: only its header counts, the store's revision.
pub fn nothing() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"/registry/raftsman.io/none"), count_only: true, ..Default::default() }
}
