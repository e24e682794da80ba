//! What each RPC must be allowed before its body is read, by its path: `/raftsman.v1.JobService/Create`.

use apiserver_core::auth::{Attributes, Deed, OWN_GROUP, door};
use apiserver_core::model::context::RequestContext;
use http::request::Parts;

use crate::registry::{Registry, StatusError};

const APPLY: &str = "/raftsman.v1.ManifestService/Apply";
pub(super) const COMMIT: &str = "/raftsman.v1.CommitService/Commit";

/// Service, method, verb and resource of the RPCs that are authorized in [`OWN_GROUP`].
const OWN: &[(&str, &str, &str, &str)] = &[
    ("Agent", "Connect", "create", "agents"),
    ("Certificate", "Adopt", "update", "certificateauthorities"),
    ("Certificate", "AllowReadmission", "update", "certificates"),
    ("Certificate", "Configure", "update", "certificates"),
    ("Certificate", "List", "list", "certificates"),
    ("Certificate", "RotateCa", "update", "certificateauthorities"),
    ("Commit", "Commit", "create", "commits"),
    ("Credential", "List", "list", "credentials"),
    ("Credential", "Revoke", "delete", "credentials"),
    ("Election", "Claim", "update", "claims"),
    ("Election", "Release", "update", "claims"),
    ("Election", "Renew", "update", "claims"),
    ("Election", "Watch", "watch", "claims"),
    ("Encryption", "ConfirmRecoveryKey", "update", "encryption"),
    ("Encryption", "Enable", "update", "encryption"),
    ("Encryption", "Get", "get", "encryption"),
    ("Encryption", "Rotate", "update", "encryption"),
    ("File", "Begin", "create", "files"),
    ("File", "CheckJobs", "get", "files"),
    ("File", "Delete", "delete", "files"),
    ("File", "GetIndex", "get", "files"),
    ("File", "List", "list", "files"),
    ("File", "ListResults", "get", "files"),
    ("File", "Put", "create", "files"),
    ("File", "Read", "get", "files"),
    ("File", "Release", "delete", "files"),
    ("File", "Seal", "create", "files"),
    ("File", "SkipCheckpoint", "create", "files"),
    ("FilePeer", "Fetch", "get", "filestores"),
    ("FilePeer", "Replicate", "update", "filestores"),
    ("JoinToken", "Create", "create", "jointokens"),
    ("JoinToken", "List", "list", "jointokens"),
    ("JoinToken", "Revoke", "delete", "jointokens"),
    ("Key", "List", "list", "keys"),
    ("Key", "RecordPublication", "update", "keys"),
    ("Key", "RotateClusterKey", "update", "keys"),
    ("Key", "StepSigningKey", "update", "keys"),
    ("LogArchive", "Upload", "create", "agents"),
    ("LogPeer", "Check", "list", "logarchives"),
    ("LogPeer", "ConfirmPods", "list", "logarchives"),
    ("LogPeer", "Copy", "update", "logarchives"),
    ("LogPeer", "Fetch", "get", "logarchives"),
    ("LogPeer", "List", "list", "logarchives"),
    ("Member", "List", "list", "members"),
    ("Member", "Remove", "delete", "members"),
    ("NetworkView", "Watch", "watch", "networkviews"),
    ("PodFile", "List", "get", "files"),
    ("PodFile", "Read", "get", "files"),
    ("Status", "Get", "get", "clusterstatus"),
    ("Status", "GetNodeUsage", "get", "clusterstatus"),
    ("Usage", "Add", "update", "claims"),
    ("Usage", "GetCursor", "update", "claims"),
    ("User", "Block", "create", "userblocks"),
    ("User", "CreateToken", "create", "usertokens"),
    ("User", "ListBlocks", "list", "userblocks"),
    ("User", "ListTokens", "list", "usertokens"),
    ("User", "RevokeTokens", "delete", "usertokens"),
    ("User", "Tenancy", "get", "tenancy"),
    ("User", "Unblock", "delete", "userblocks"),
    ("Webhook", "Create", "create", "webhooks"),
    ("Webhook", "Delete", "delete", "webhooks"),
    ("Webhook", "List", "list", "webhooks"),
    ("Webhook", "Test", "update", "webhooks"),
    ("Webhook", "Update", "update", "webhooks"),
];

/// Method, group and resource of `ReviewService`.
const REVIEWS: &[(&str, &str, &str)] = &[
    ("LocalSubjectAccessReview", "authorization.k8s.io", "localsubjectaccessreviews"),
    ("SelfSubjectAccessReview", "authorization.k8s.io", "selfsubjectaccessreviews"),
    ("SelfSubjectReview", "authentication.k8s.io", "selfsubjectreviews"),
    ("SelfSubjectRulesReview", "authorization.k8s.io", "selfsubjectrulesreviews"),
    ("SubjectAccessReview", "authorization.k8s.io", "subjectaccessreviews"),
    ("TokenReview", "authentication.k8s.io", "tokenreviews"),
];

/// Authorizes a call before its body is read. A Commit or a manifest may hold any kind, and each of its writes is authorized
/// later. So here its sender only has to be allowed some write.
pub(super) fn enter(registry: &Registry, request: &Parts) -> Result<RequestContext, StatusError> {
    let path = request.uri.path();
    let entered = door::enter(&registry.authorizer, registry.now(), request, &asked(path));
    let writes: &[&str] = match path {
        APPLY => &["Create", "Patch"],
        COMMIT => &["Create", "Update", "UpdateStatus", "Delete", "Bind"],
        _ => &[],
    };
    entered.or_else(|error| {
        let kinds = registry.resources().iter().map(|resource| resource.info.kind);
        let mut deeds = kinds.flat_map(|kind| writes.iter().filter_map(move |write| of_kind(kind, write)));
        deeds
            .find_map(|deed| {
                door::enter(&registry.authorizer, registry.now(), request, &Attributes::Resource(deed)).ok()
            })
            .ok_or(error)
    })
}

/// What the authorizer is asked. A namespace or name that is in the body is `None`, and is asked about later.
pub(crate) fn asked(path: &str) -> Attributes<'_> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let Some(service) = service.strip_prefix("raftsman.v1.").and_then(|name| name.strip_suffix("Service")) else {
        // Health and reflection.
        return Attributes::Path { verb: "get", path };
    };
    let deed = match (service, method) {
        ("Cluster" | "Join" | "Watch", _)
        | ("Certificate", "Check" | "Readmit" | "Renew")
        | ("Credential", "GetProvider")
        | ("Key", "GetIssuer") => {
            return Attributes::Path { verb: "get", path };
        }
        ("History", _) | ("Usage", "Get") => of_kind("Job", "Get"),
        ("Queue", _) => of_kind("LocalQueue", method),
        ("CronJob", "ListBackfills") => of_kind("Job", "List"),
        ("CronJob", "CancelBackfill") => of_kind("Job", "Cancel"),
        ("Explain" | "Task", _) => of_kind("Job", "Get"),
        ("Manifest", _) | ("CronJob", "Run" | "Backfill") => of_kind("Job", "Create"),
        ("Output", _) | ("LogArchive", "ListRuns" | "ReadRun") => {
            Some(Deed { verb: "get", resource: "pods", subresource: "log", ..Deed::default() })
        }
        ("Review", _) => review(method),
        _ => own(service, method).or_else(|| of_kind(service, method)),
    };
    // An RPC that is missing from these tables is for cluster admins only.
    Attributes::Resource(deed.unwrap_or(Deed::cluster_wide("*", "*", "*")))
}

fn own(service: &str, method: &str) -> Option<Deed<'static>> {
    let (_, _, verb, resource) = OWN.iter().find(|row| (row.0, row.1) == (service, method))?;
    let deed = Deed::cluster_wide(verb, OWN_GROUP, resource);
    if matches!(service, "File" | "PodFile") {
        return Some(Deed { namespace: None, name: None, ..deed });
    }
    // An agent names its nodes in its first message.
    Some(if matches!(service, "Agent" | "LogArchive" | "NetworkView") { Deed { name: None, ..deed } } else { deed })
}

fn review(method: &str) -> Option<Deed<'static>> {
    let (_, group, resource) = REVIEWS.iter().find(|row| row.0 == method)?;
    let deed = Deed::cluster_wide("create", group, resource);
    Some(if method.starts_with("Local") { Deed { namespace: None, ..deed } } else { deed })
}

/// A method of a kind's own service, or the like operation of a Commit or a manifest.
fn of_kind(kind: &str, method: &str) -> Option<Deed<'static>> {
    let info = apiserver_core::model::strategy::resources()
        .iter()
        .map(|resource| resource.info)
        .find(|info| info.kind == kind)?;
    let (verb, subresource) = match (kind, method) {
        (_, "Create") => ("create", ""),
        (_, "UpdateStatus") if info.status => ("update", "status"),
        (_, "Update" | "UpdateStatus") => ("update", ""),
        (_, "Patch") => ("patch", ""),
        (_, "Get") => ("get", ""),
        (_, "List") => ("list", ""),
        (_, "Watch") | ("Job", "Follow") => ("watch", ""),
        (_, "Delete") => ("delete", ""),
        ("Job", "Cancel") => ("create", "cancel"),
        ("Job", "Retry" | "RetryWith" | "PlanRetry") => ("create", "retry"),
        ("Pod", "Bind") => ("create", "binding"),
        ("Pod", "UpdateEphemeralContainers") => ("update", "ephemeralcontainers"),
        ("Pod", "Peers") => ("get", "peers"),
        ("ServiceAccount", "CreateToken") => ("create", "token"),
        _ => return None,
    };
    let (namespace, name) = ((!info.namespaced).then_some(""), (method == "Create").then_some(""));
    Some(Deed { verb, group: info.group, resource: info.resource, subresource, namespace, name }.scoped())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deed(method: &str) -> String {
        let path = format!("/raftsman.v1.{method}");
        let Attributes::Resource(Deed { verb, resource, subresource, namespace, .. }) = asked(&path) else { panic!() };
        format!("{verb} {resource}/{subresource} {namespace:?}")
    }

    #[test]
    fn only_a_namespace_that_is_in_the_body_is_unknown() {
        assert_eq!(deed("JobService/UpdateStatus"), "update jobs/status None");
        assert_eq!(deed("SecretService/UpdateStatus"), "update secrets/ None");
        assert_eq!(deed("NamespaceService/Get"), "get namespaces/ None");
        assert_eq!(deed("NamespaceService/List"), r#"list namespaces/ Some("")"#);
        assert_eq!(deed("NodeService/Get"), r#"get nodes/ Some("")"#);
        assert_eq!(deed("UserService/CreateToken"), r#"create usertokens/ Some("")"#);
        assert_eq!(deed("JobService/Fly"), r#"* */ Some("")"#);
    }
}
