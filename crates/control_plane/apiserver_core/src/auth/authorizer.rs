//! The authorizer that REST and gRPC share.
//!
//! It is asked twice for a request: with what the request line tells, before the body is read (`door.rs`), and with the object's
//! namespace and name, before the object is read or changed. The second call returns a [`Permit`].
//!
//! A request is allowed if any of these allows it:
//!
//! | Source | Allows |
//! |---|---|
//! | `system:masters`, `system:control-plane` | everything |
//! | [`PUBLIC`], [`INFRASTRUCTURE`] | a few paths that must work whatever the roles say |
//! | `nodes.rs` | a node's own objects |
//! | `rbac/` | what roles and bindings grant |

use std::sync::Arc;

use api::field::quote;
use api::status::{self, StatusError, Subject};
use proto::rbac_v1::PolicyRule;

use super::nodes::{self, Agent};
use super::rbac::{self, Index};
use super::streams::Permissions;
use super::{AUTHENTICATED, Attributes, CONTROL_PLANE, Deed, MASTERS, audit, block, impersonation};
use crate::model::context::Identity;
use crate::model::resource::Target;
use crate::storage::cache::{CachedObject, Caches, Filter};

/// Paths that need no credential, with everything under them. The last two carry their own in the request's body.
const PUBLIC: &[&str] = &[
    "/healthz",
    "/livez",
    "/readyz",
    "/version",
    "/grpc.health.v1.Health",
    "/grpc.reflection.",
    "/raftsman.v1.CredentialService/GetProvider",
    "/raftsman.v1.JoinService",
    "/raftsman.v1.CertificateService/Readmit",
];
/// RPCs that every authenticated caller may use, because nodes and clients cannot work without them.
const INFRASTRUCTURE: &[&str] = &[
    "/raftsman.v1.WatchService",
    "/raftsman.v1.ClusterService",
    "/raftsman.v1.CertificateService/Check",
    "/raftsman.v1.CertificateService/Renew",
    "/raftsman.v1.KeyService/GetIssuer",
];

/// How far a permission goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// To all objects that were asked about.
    All,
    /// To those among them that belong to the caller's node.
    Own,
}

/// Leave to do one thing to one target. Only the authorizer gives it, and what reads or changes objects for somebody
/// takes one. So a question that was forgotten does not compile.
#[derive(Clone, Copy, Debug)]
pub struct Permit<'a> {
    target: Target<'a>,
    group: &'a str,
    verb: &'a str,
    subresource: &'a str,
    reach: Reach,
}

impl<'a> Permit<'a> {
    /// What it is for.
    pub fn target(&self) -> Target<'a> {
        self.target
    }

    /// For one object of the collection that it is for.
    pub fn one<'b>(&self, name: &'b str, namespace: &'b str) -> Permit<'b>
    where
        'a: 'b,
    {
        Permit { target: Target { resource: self.target.resource, namespace, name }, ..*self }
    }

    /// For the stored objects from which its own are computed: the Jobs of Workloads.
    pub fn for_source(self, target: Target<'a>) -> Permit<'a> {
        Permit { target, ..self }
    }

    fn deed(&self) -> Deed<'a> {
        deed(self.group, self.verb, self.target, self.subresource)
    }
}

/// The result of an access review.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// The binding that allows it, or the roles that could not be found. May be empty.
    pub reason: String,
}

/// The result of a rules review.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rules {
    /// Resource rules and non-resource rules, in the order of their bindings.
    pub rules: Vec<PolicyRule>,
    /// The caller is a node, whose permissions depend on each object.
    pub incomplete: bool,
    /// The roles that could not be found; empty if none.
    pub evaluation_error: String,
}

/// Decides whether an identity may make a request. Cheap to clone.
#[derive(Clone)]
pub struct Authorizer {
    index: Arc<Index>,
    caches: Arc<Caches>,
}

impl Authorizer {
    /// An authorizer that reads roles and bindings from `caches`.
    pub fn new(caches: Arc<Caches>) -> Self {
        Authorizer { index: Arc::new(Index::new(caches.clone())), caches }
    }

    /// Like [`Authorizer::permit`], and names the target in the request's audit event.
    pub fn permit_audited<'a>(
        &self,
        ctx: &crate::model::context::RequestContext,
        verb: &'a str,
        target: Target<'a>,
        subresource: &'a str,
    ) -> Result<Permit<'a>, StatusError> {
        super::audit::target(verb, target, subresource);
        self.permit(&ctx.identity, verb, target, subresource)
    }

    pub fn index(&self) -> &Arc<Index> {
        &self.index
    }

    /// The decision with its reason. `asked` is taken literally, as in a SubjectAccessReview.
    ///
    /// # Errors
    /// 503 until the roles have been loaded.
    pub fn decide(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<Decision, StatusError> {
        if let Some(reason) = block::denial(&self.caches, &identity.name) {
            return Ok(Decision { allowed: false, reason });
        }
        if everything(identity) {
            return Ok(Decision { allowed: true, reason: String::new() });
        }
        if self.reach(identity, asked)?.is_none() {
            return Ok(Decision { allowed: false, reason: self.denial_reason(identity, asked).unwrap_or_default() });
        }
        Ok(Decision { allowed: true, reason: self.allowed_by(identity, asked) })
    }

    /// Whether the roles of `identity` allow a request, regardless of a block.
    pub fn grants(&self, identity: &Identity, asked: &Attributes<'_>) -> bool {
        self.reach(identity, asked).is_ok_and(|reach| reach.is_some())
    }

    fn allowed_by(&self, identity: &Identity, asked: &Attributes<'_>) -> String {
        let stored = self.index.policy();
        let by_default = || rbac::defaults::unless_stored(&stored)?.allowed_by(identity, asked);
        stored.allowed_by(identity, asked).or_else(by_default).unwrap_or_default()
    }

    /// Whether `identity` holds every verb on every resource, cluster-wide.
    pub fn is_cluster_admin(&self, identity: &Identity) -> bool {
        let all = Deed::cluster_wide("*", "*", "*");
        everything(identity) || self.index.policy().allows(identity, &Attributes::Resource(all))
    }

    /// All rules that apply to `identity` in `namespace`; if that is empty, cluster-wide.
    ///
    /// # Errors
    /// 503 until the roles have been loaded.
    pub fn rules(&self, identity: &Identity, namespace: &str) -> Result<Rules, StatusError> {
        if everything(identity) {
            return Ok(Rules { rules: rbac::full_authority(), ..Rules::default() });
        }
        if !self.index.is_loaded() {
            return Err(not_loaded());
        }
        let stored = self.index.policy();
        let policies = std::iter::once(&*stored).chain(rbac::defaults::unless_stored(&stored));
        Ok(Rules {
            rules: policies.flat_map(|policy| policy.rules_held(identity, namespace)).cloned().collect(),
            incomplete: Agent::of(identity).is_some(),
            evaluation_error: stored.missing_roles(identity, namespace).unwrap_or_default(),
        })
    }

    /// Whether `identity` may do this at all, as far as it is known what is asked.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words, or 503 until the roles have been loaded.
    pub fn authorize(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<(), StatusError> {
        self.admit(identity, asked).map(drop)
    }

    /// Permission for `identity` to do `verb` to this target.
    ///
    /// # Errors
    /// As [`Authorizer::authorize`].
    pub fn permit<'a>(
        &self,
        identity: &Identity,
        verb: &'a str,
        target: Target<'a>,
        subresource: &'a str,
    ) -> Result<Permit<'a>, StatusError> {
        self.permit_in(identity, target.resource.info.group, verb, target, subresource)
    }

    /// As [`Authorizer::permit`], for an object that may be requested through another API group than it is stored in:
    /// `events.k8s.io` or `metrics.k8s.io`.
    pub fn permit_in<'a>(
        &self,
        identity: &Identity,
        group: &'a str,
        verb: &'a str,
        target: Target<'a>,
        subresource: &'a str,
    ) -> Result<Permit<'a>, StatusError> {
        let reach = self.admit(identity, &Attributes::Resource(deed(group, verb, target, subresource)))?;
        Ok(Permit { target, group, verb, subresource, reach })
    }

    /// Permission to create the object that an update or apply did not find. Unlike a plain create, this request has a name.
    pub fn permit_create<'a>(&self, identity: &Identity, update: &Permit<'a>) -> Result<Permit<'a>, StatusError> {
        self.permit_in(identity, update.group, "create", update.target, "")
    }

    /// Checks a permit to create again, now that the object has a name. A node may create only objects of its own name.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub fn require_name(&self, identity: &Identity, permit: &Permit<'_>, name: &str) -> Result<(), StatusError> {
        let named = Deed { name: Some(name), ..permit.deed() };
        if permit.reach == Reach::All || Agent::of(identity).and_then(|agent| nodes::may(agent, &named)).is_some() {
            return Ok(());
        }
        Err(refused(identity, &named))
    }

    /// Checks that the request of an open stream is still allowed, for as many objects as before.
    pub(super) fn require_still(&self, identity: &Identity, deed: &Deed<'_>, before: Reach) -> Result<(), StatusError> {
        match (before, self.evaluate(identity, &Attributes::Resource(*deed))?) {
            (Reach::All, Reach::Own) => Err(refused(identity, deed)),
            _ => Ok(()),
        }
    }

    /// Authorizes a request. If it opens a stream that a change of roles could forbid, notes it.
    fn admit(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<Reach, StatusError> {
        let reach = self.evaluate(identity, asked).inspect_err(|_| audit::denied())?;
        let is_built_in = built_in(identity, asked) == Some(reach);
        let is_complete =
            !matches!(asked, Attributes::Resource(Deed { namespace: None, .. } | Deed { name: None, .. }));
        audit::allowed(is_complete, || if is_built_in { String::new() } else { self.allowed_by(identity, asked) });
        if let Attributes::Resource(deed) = asked
            && (identity.impersonation.is_some() || !is_built_in)
        {
            Permissions::note(self, identity, deed, reach);
        }
        Ok(reach)
    }

    fn evaluate(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<Reach, StatusError> {
        impersonation::require(self, identity, asked)?;
        // An impersonated user has not been authenticated.
        if let Some(denial) = identity.impersonation.as_ref().and_then(|_| block::denial(&self.caches, &identity.name))
        {
            return Err(status::forbidden(Subject { group: "", resource: "users" }, &identity.name, &denial));
        }
        self.reach(identity, asked)?.ok_or_else(|| {
            let denial = match asked {
                Attributes::Resource(deed) => refused(identity, deed),
                Attributes::Path { verb, path } => {
                    let cause = format!("User {} cannot {verb} path {}", quote(&identity.name), quote(path));
                    status::forbidden(Subject { group: "", resource: "" }, "", &cause)
                }
            };
            let mut status = denial.into_status();
            status.message.extend(self.denial_reason(identity, asked).map(|reason| format!(": {reason}")));
            StatusError::from_status(status)
        })
    }

    /// Names the missing roles of the caller's bindings, which are a likely cause of a denial.
    fn denial_reason(&self, identity: &Identity, asked: &Attributes<'_>) -> Option<String> {
        let missing = self.index.policy().missing_roles(identity, asked.namespace().unwrap_or_default())?;
        Some(format!("RBAC: {missing}"))
    }

    /// `None` if the request is not allowed.
    fn reach(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<Option<Reach>, StatusError> {
        let built_in = built_in(identity, asked);
        if built_in == Some(Reach::All) {
            return Ok(built_in);
        }
        // Read first: a policy that was still empty must not be taken for a denial.
        let is_loaded = self.index.is_loaded();
        let stored = self.index.policy();
        let by_default = || rbac::defaults::unless_stored(&stored).is_some_and(|policy| policy.allows(identity, asked));
        if stored.allows(identity, asked) || by_default() {
            return Ok(Some(Reach::All));
        }
        if is_loaded || built_in.is_some() { Ok(built_in) } else { Err(not_loaded()) }
    }

    /// Whether the permit holds for the object as it is stored; `None` where there is none.
    ///
    /// # Errors
    /// 403. An agent is told the same of an object of another node and of one that does not exist.
    pub fn require(
        &self,
        caches: &Caches,
        identity: &Identity,
        permit: &Permit<'_>,
        stored: Option<&CachedObject>,
    ) -> Result<(), StatusError> {
        let own = || Agent::of(identity).is_some_and(|agent| nodes::owns(caches, agent, permit.target, stored));
        match permit.reach == Reach::All || own() {
            true => Ok(()),
            false => Err(refused(identity, &permit.deed())),
        }
    }

    /// Whether the permit holds for all that `filter` selects.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub fn require_all(&self, identity: &Identity, permit: &Permit<'_>, filter: &Filter) -> Result<(), StatusError> {
        let exact = |field| filter.fields.as_ref().and_then(|fields| fields.exact(field));
        let own = || Agent::of(identity).is_some_and(|agent| nodes::owns_all(agent, permit.target, exact));
        match permit.reach == Reach::All || own() {
            true => Ok(()),
            false => Err(refused(identity, &permit.deed())),
        }
    }
}

fn deed<'a>(group: &'a str, verb: &'a str, target: Target<'a>, subresource: &'a str) -> Deed<'a> {
    let info = target.resource.info;
    let namespace = if info.namespaced { target.namespace } else { "" };
    let resource = info.resource;
    Deed { verb, group, resource, subresource, namespace: Some(namespace), name: Some(target.name) }.scoped()
}

/// Whether this identity may do everything, whatever the roles say.
pub fn everything(identity: &Identity) -> bool {
    identity.in_group(MASTERS) || identity.in_group(CONTROL_PLANE)
}

/// What is allowed without any role.
fn built_in(identity: &Identity, asked: &Attributes<'_>) -> Option<Reach> {
    if everything(identity) {
        return Some(Reach::All);
    }
    match *asked {
        Attributes::Resource(deed) => nodes::may(Agent::of(identity)?, &deed),
        Attributes::Path { verb, path } => {
            let is_under = |open: &&str| {
                let rest = path.strip_prefix(open);
                rest.is_some_and(|rest| open.ends_with('.') || rest.is_empty() || rest.starts_with('/'))
            };
            let is_infrastructure = || identity.in_group(AUTHENTICATED) && INFRASTRUCTURE.iter().any(is_under);
            (verb == "get" && (PUBLIC.iter().any(is_under) || is_infrastructure())).then_some(Reach::All)
        }
    }
}

fn not_loaded() -> StatusError {
    let message = "the API server has not read the roles and bindings from the store yet; try again";
    let mut status = status::service_unavailable(message).into_status();
    status.details.get_or_insert_default().retry_after_seconds = 1;
    StatusError::from_status(status)
}

fn refused(identity: &Identity, deed: &Deed<'_>) -> StatusError {
    audit::denied();
    let resource = match deed.subresource {
        "" => deed.resource.to_string(),
        subresource => format!("{}/{subresource}", deed.resource),
    };
    let at = match deed.namespace {
        None => String::new(),
        Some("") => " at the cluster scope".to_string(),
        Some(namespace) => format!(" in the namespace {}", quote(namespace)),
    };
    let cause = format!(
        "User {} cannot {} resource {} in API group {}{at}",
        quote(&identity.name),
        deed.verb,
        quote(&resource),
        quote(deed.group),
    );
    status::forbidden(Subject { group: deed.group, resource: deed.resource }, deed.name.unwrap_or_default(), &cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_paths_need_no_role() {
        let anonymous = Identity::anonymous();
        let user = Identity { name: "u".into(), groups: vec![AUTHENTICATED.into()], ..Identity::default() };
        let may = |identity, verb, path| built_in(identity, &Attributes::Path { verb, path }).is_some();
        for path in ["/version", "/readyz/ping", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"] {
            assert!(may(&anonymous, "get", path), "{path}");
        }
        let progress = "/raftsman.v1.WatchService/Progress";
        assert!(may(&user, "get", progress) && !may(&anonymous, "get", progress));
        assert!(!may(&anonymous, "post", "/version") && !may(&user, "get", "/versions"));
        assert!(!may(&user, "get", "/raftsman.v1.JoinTokenService/Create"));
    }
}
