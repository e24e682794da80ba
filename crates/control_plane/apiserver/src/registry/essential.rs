//! Which writes go on while the store has raised an alarm.
//!
//! Running Pods must survive it, and users must be able to delete. So only what adds work or data is rejected.

use api::kind::Kind;
use apiserver_core::auth::CONTROL_PLANE;
use apiserver_core::model::context::Identity;
use proto::coordination_v1::Lease;
use proto::core_v1::Node;

use super::Ask;

/// Deletions, Lease renewals, a node's registration, and updates by agents and controllers.
pub(super) fn is_essential(identity: &Identity, ask: &Ask<'_>) -> bool {
    let resource = ask.target().resource;
    let is_agent = apiserver_core::auth::is_agent(identity);
    let is_lease = resource.info.kind == Lease::INFO.kind;
    match ask {
        Ask::Delete { .. } => true,
        Ask::Update { .. } => is_lease || (!resource.expires && (is_agent || identity.in_group(CONTROL_PLANE))),
        Ask::Create { .. } => is_agent && (is_lease || resource.info.kind == Node::INFO.kind),
    }
}
