//! The values that all layers of the agent share. Nothing here imports another module of the agent.

mod health;
mod node;
mod pod;
mod run;

pub use agent_network::types::{Attachment, NodeNetwork};
pub use api::pod_spec as spec;
pub use health::{Cause, Condemned, Health};
pub use node::{Capacity, EVICTION_SIGNALS, NodeFacts, NodeIp, architecture, meminfo_bytes};
pub use pod::{Member, Restart, Role, SERVICE_ACCOUNT_PATH, container_statuses, ephemeral, is_terminal, members, uid};
pub use run::{CANNOT_RUN, DEADLINE_EXCEEDED, EVICTED, Exit, LAST_GRACE, Run, SHUT_DOWN, StartId, UNHEALTHY};
