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
