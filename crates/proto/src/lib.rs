//! Everything generated from `proto/`: messages, services, descriptors and the Kubernetes JSON of the kinds.

mod bytes_codec;
mod codec;
pub mod etcd;
pub mod json;
pub mod member_fault;
mod merge;
pub mod quantity;
pub mod schema;
mod unary;

#[allow(clippy::all, missing_docs)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/modules.rs"));
}

pub use bytes_codec::BytesCodec;
pub use generated::{authpb, etcdserverpb, k8s, mvccpb, raftsman, v3electionpb, v3lockpb};
pub use k8s::io::api::authentication::v1 as authentication_v1;
pub use k8s::io::api::authorization::v1 as authorization_v1;
pub use k8s::io::api::batch::v1 as batch_v1;
pub use k8s::io::api::coordination::v1 as coordination_v1;
pub use k8s::io::api::core::v1 as core_v1;
pub use k8s::io::api::discovery::v1 as discovery_v1;
pub use k8s::io::api::events::v1 as events_v1;
pub use k8s::io::api::kueue::v1beta1 as kueue_v1beta1;
pub use k8s::io::api::kueue::v1beta2 as kueue_v1beta2;
pub use k8s::io::api::networking::v1 as networking_v1;
pub use k8s::io::api::policy::v1 as policy_v1;
pub use k8s::io::api::rbac::v1 as rbac_v1;
pub use k8s::io::api::scheduling::v1 as scheduling_v1;
pub use k8s::io::api::storage::v1 as storage_v1;
pub use k8s::io::apimachinery::pkg::api::resource;
pub use k8s::io::apimachinery::pkg::apis::meta::v1 as meta_v1;
pub use k8s::io::apimachinery::pkg::runtime;
pub use k8s::io::apimachinery::pkg::util::intstr;
pub use raftsman::store::v1 as raftsman_store_v1;
pub use raftsman::v1 as raftsman_v1;

/// The header in which an answer says the time, in microseconds since 1970. Members of the store and API servers have it.
pub const TIME_HEADER: &str = "raftsman-time";

/// The gRPC metadata in which a client states the [`CLUSTER_VERSION`] of its messages. Its updates leave newer fields unchanged.
pub const SCHEMA_HEADER: &str = "raftsman-schema-version";

/// The gRPC metadata with which a node marks the calls of a Lease renewal, so that they do not queue behind others.
pub const LEASE_RENEWAL_HEADER: &str = "raftsman-lease-renewal";

/// The highest cluster version that this release supports. It gates everything that the previous release would misread.
pub const CLUSTER_VERSION: u32 = 6;

/// The cluster version of the previous release. Nothing below it has a gate, so the API is served only from this version on.
pub const BASELINE_CLUSTER_VERSION: u32 = 5;

/// The release whose cluster version is [`BASELINE_CLUSTER_VERSION`]. It is the oldest whose programs can run beside this one.
pub const BASELINE_RELEASE: &str = "0.5.0";

/// Response header of the store's `MemberList` and `Status`: the cluster version in effect.
pub const CLUSTER_VERSION_HEADER: &str = "raftsman-cluster-version";

/// Response header of the store's `MemberList` below [`BASELINE_CLUSTER_VERSION`], once for each member that holds the version
/// back: its ID in decimal.
pub const HELD_BACK_BY_HEADER: &str = "raftsman-held-back-by";

/// Response header of the store's `Status`: the member's release.
pub const RELEASE_HEADER: &str = "raftsman-release";

/// Request header of the store's `Txn` and `LeaseGrant`: apply the write even while an alarm is raised. etcd ignores it.
pub const ESSENTIAL_HEADER: &str = "raftsman-essential";

/// The alarm of a member whose disk is nearly full, as `Status` lists it among its errors. It is local to that member.
pub const LOW_DISK_ALARM: &str = "LOWDISK";

/// All of `proto/` as an encoded FileDescriptorSet, comments included; what server reflection serves.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// A kind with apiVersion, kind and metadata.
pub trait Root: prost::Message + json::Json + Default + Clone + PartialEq + Send + Sync + 'static {
    /// "batch"; empty for core.
    const GROUP: &'static str;
    const VERSION: &'static str;
    const KIND: &'static str;
    fn metadata(&self) -> Option<&meta_v1::ObjectMeta>;
    /// The metadata; an absent one is made.
    fn metadata_mut(&mut self) -> &mut meta_v1::ObjectMeta;
}

/// A list of objects of one kind.
pub trait RootList: prost::Message + json::Json + Default + Clone + Send + Sync + 'static {
    type Item;
    fn new(metadata: meta_v1::ListMeta, items: Vec<Self::Item>) -> Self;
    fn metadata(&self) -> Option<&meta_v1::ListMeta>;
    fn items(&self) -> &[Self::Item];
    fn into_items(self) -> Vec<Self::Item>;
}
