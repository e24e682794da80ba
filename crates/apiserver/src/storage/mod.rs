//! Everything that knows the store: its client, Commit, the watch cache, and the records that are not Kubernetes objects.

pub(crate) mod api_servers;
pub(crate) mod cache;
pub(crate) mod client;
pub(crate) mod cluster_keys;
pub(crate) mod commit;
pub(crate) mod compactor;
pub(crate) mod election;
pub(crate) mod encryption;
pub mod job_record;
pub(crate) mod network;
pub(crate) mod node_volumes;
pub(crate) mod records;
pub(crate) mod secrets;
pub(crate) mod usage;
pub(crate) mod version;
pub(crate) mod webhook_event;
