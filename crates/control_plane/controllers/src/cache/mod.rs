//! The shared informers, their indices, and the reduced objects that they hold.

pub mod cluster_version;
pub mod informers;
pub mod job_indices;
pub mod job_view;
pub mod object_view;
pub mod packed;
pub mod pod_address;
pub mod pod_claims;
pub mod pod_queue;
pub mod pod_rank;
mod pod_status;
pub mod pod_usage;
pub mod pod_view;
pub mod policies;
pub mod queue_informers;
pub mod stall_clocks;
pub mod storage_informers;
