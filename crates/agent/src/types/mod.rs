//! The values that all layers of the agent share. Nothing here imports another module of the agent.

mod health;
mod network;
mod node;
mod pod;
mod run;

pub use health::{Cause, Condemned, Health};
pub use network::{Attachment, NodeNetwork, REPAIRED, VNI};
pub use node::{Capacity, EVICTION_SIGNALS, NodeFacts, NodeIp, architecture, meminfo_bytes};
pub use pod::{
    Member, Restart, Role, SERVICE_ACCOUNT_PATH, container_statuses, ephemeral, is_terminal, members, spec, uid,
};
pub use run::{CANNOT_RUN, DEADLINE_EXCEEDED, EVICTED, Exit, LAST_GRACE, Run, SHUT_DOWN, StartId, UNHEALTHY};
