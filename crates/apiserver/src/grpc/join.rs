//! `JoinService`, `JoinTokenService` and `MemberService`. The rules are in `crate::join`.

use std::sync::Arc;

use tonic::service::Routes;

use crate::registry::Registry;

// SKELETON
pub(super) fn add_to(routes: Routes, _registry: &Arc<Registry>) -> Routes {
    routes
}
