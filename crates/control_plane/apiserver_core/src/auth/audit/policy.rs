//! Which requests are logged.

use crate::auth::request_info::RequestInfo;
use crate::auth::{OWN_GROUP, is_component};
use crate::model::context::Identity;

/// The resources of Raftsman's own group that are not about management. Components use them all the time.
const ROUTINE: [&str; 5] = ["commits", "claims", "agents", "logarchives", "filestores"];

/// Whether a request with this outcome is logged. `user` is `None` if authentication failed.
pub(super) fn is_logged(user: Option<&Identity>, request: &RequestInfo, code: u16) -> bool {
    let Some(user) = user else { return true };
    if matches!(code, 401 | 403) {
        return true;
    }
    let is_write = !request.is_read() && !is_component(user);
    match (request.group.as_str(), request.resource.as_str(), request.subresource.as_str()) {
        (_, "", _) => false,
        // One transfer has thousands of chunks.
        (OWN_GROUP, "files", subresource) => subresource.is_empty() && !is_component(user),
        (OWN_GROUP, resource, _) if !ROUTINE.contains(&resource) => true,
        ("", "secrets", _) | ("", "serviceaccounts", "token") | ("", "pods", "exec" | "attach" | "portforward") => true,
        // These are POSTs, but they only tell callers about themselves.
        (_, "selfsubjectreviews" | "selfsubjectaccessreviews" | "selfsubjectrulesreviews", _) => false,
        _ => is_write,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{CONTROL_PLANE, NODES};

    #[test]
    fn writes_of_users_secrets_tokens_management_and_denials_are_logged() {
        let member =
            |name: &str, group: &str| Identity { name: name.into(), groups: vec![group.into()], ..Identity::default() };
        let callers = [member("ann", "dev"), member("system:node:n", NODES), member("plane", CONTROL_PLANE)];
        for (verb, group, resource, subresource, code, expected) in [
            ("create", "batch", "jobs", "", 201, [true, false, false]),
            ("update", "coordination.k8s.io", "leases", "", 409, [true, false, false]),
            ("list", "batch", "jobs", "", 200, [false; 3]),
            ("list", "batch", "jobs", "", 403, [true; 3]),
            ("get", "", "", "", 200, [false; 3]),
            ("get", "", "", "", 403, [true; 3]),
            ("watch", "", "secrets", "", 200, [true; 3]),
            ("create", "", "serviceaccounts", "token", 201, [true; 3]),
            ("create", "", "pods", "exec", 101, [true; 3]),
            ("create", "authorization.k8s.io", "selfsubjectaccessreviews", "", 201, [false; 3]),
            ("create", OWN_GROUP, "commits", "", 200, [true, false, false]),
            ("get", OWN_GROUP, "files", "", 200, [true, false, false]),
            ("get", OWN_GROUP, "files", "chunks", 200, [false; 3]),
            ("get", OWN_GROUP, "encryption", "", 200, [true; 3]),
        ] {
            let request = RequestInfo {
                verb: verb.into(),
                group: group.into(),
                resource: resource.into(),
                subresource: subresource.into(),
                ..RequestInfo::default()
            };
            assert_eq!(callers.each_ref().map(|user| is_logged(Some(user), &request, code)), expected, "{request:?}");
            assert!(is_logged(None, &request, 401));
        }
    }
}
