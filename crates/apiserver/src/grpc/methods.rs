//! The methods of this port by their path, `/raftsman.v1.JobService/Create`: what each asks for, before its body is read.

use http::request::Parts;

use crate::auth::{Attributes, Deed};
use crate::context::RequestContext;
use crate::door;
use crate::registry::{Registry, StatusError};

const APPLY: &str = "/raftsman.v1.ManifestService/Apply";

/// Authorizes a call before its body is read. A manifest may hold any kind, so its sender must be allowed to create some kind.
pub(super) fn enter(registry: &Registry, request: &Parts) -> Result<RequestContext, StatusError> {
    let path = request.uri.path();
    if path != APPLY {
        return door::enter(registry, request, &asked(path));
    }
    let create = |group, resource| {
        door::enter(
            registry,
            request,
            &Attributes::Resource(Deed { verb: "create", group, resource, ..Deed::default() }),
        )
    };
    let allowed = registry.resources().iter().find_map(|kind| create(kind.info.group, kind.info.resource).ok());
    allowed.map_or_else(|| create("batch", "jobs"), Ok)
}

/// What the authorizer is asked. Namespace and name stand in the body, so they are asked about later.
fn asked(path: &str) -> Attributes<'_> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let own = |verb, resource| Deed { verb, group: "raftsman.io", resource, ..Deed::default() };
    Attributes::Resource(match service {
        "raftsman.v1.CommitService" => own("create", "commits"),
        "raftsman.v1.ElectionService" => own("update", "claims"),
        "raftsman.v1.AgentService" => own("create", "agents"),
        "raftsman.v1.OutputService" => Deed { verb: "get", resource: "pods", subresource: "log", ..Deed::default() },
        _ => match of_kind(service, method) {
            Some(deed) => deed,
            // Health, descriptions, progress; and what does not exist.
            None => return Attributes::Path { verb: "get", path },
        },
    })
}

/// `raftsman.v1.JobService` and the like.
fn of_kind(service: &str, method: &str) -> Option<Deed<'static>> {
    let kind = service.strip_prefix("raftsman.v1.")?.strip_suffix("Service")?;
    let info = crate::strategy::resources().iter().map(|resource| resource.info).find(|info| info.kind == kind)?;
    let (verb, subresource) = match method {
        "Create" => ("create", ""),
        "Update" => ("update", ""),
        "UpdateStatus" => ("update", "status"),
        "Get" => ("get", ""),
        "List" => ("list", ""),
        "Watch" | "Follow" => ("watch", ""),
        "Delete" => ("delete", ""),
        "CreateToken" => ("create", "token"),
        "Peers" => ("get", "peers"),
        "Retry" => ("create", "retry"),
        _ => return None,
    };
    Some(Deed { verb, group: info.group, resource: info.resource, subresource, ..Deed::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_asks_for_a_verb_of_its_kind() {
        let Attributes::Resource(deed) = asked("/raftsman.v1.JobService/UpdateStatus") else { panic!("a kind") };
        assert_eq!((deed.verb, deed.group, deed.resource, deed.subresource), ("update", "batch", "jobs", "status"));
        let path = "/raftsman.v1.JobService/Fly";
        assert_eq!(asked(path), Attributes::Path { verb: "get", path });
    }
}
