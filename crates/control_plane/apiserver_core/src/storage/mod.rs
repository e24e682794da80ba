//! Everything that knows the store: its client, Commit, the watch cache, and the records that are not Kubernetes objects.

pub mod api_servers;
pub mod baseline;
pub mod cache;
pub mod client;
pub mod cluster_keys;
pub mod commit;
pub mod compactor;
pub mod election;
pub mod encryption;
pub mod handles;
pub mod job_record;
pub mod network;
pub(crate) mod node_volumes;
pub mod records;
pub mod secrets;
pub mod usage;
pub mod version;
