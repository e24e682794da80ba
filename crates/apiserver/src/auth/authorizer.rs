//! Who may do what: the one place that both faces ask. Roles will be further rules here.
//!
//! It is asked twice for a request.
//! First with what the request's line tells, before any of the body is read (`door.rs`).
//! Then with the object's name, before the object is read or changed. That answer is a [`Permit`].
//!
//! | who | may |
//! |---|---|
//! | `system:masters`, `system:control-plane` | everything |
//! | `system:nodes`, `system:simulated-nodes` | what is theirs (`nodes.rs`) |
//! | `system:monitoring` | read the metrics |
//! | all who are authenticated | read what kinds there are |
//! | everybody | read health and version, and ask about themselves |

use std::sync::Arc;

use api::status::{self, StatusError, Subject};
use proto::rbac_v1::PolicyRule;

use super::nodes::{self, Agent};
use super::{AUTHENTICATED, Attributes, CONTROL_PLANE, Deed, MASTERS, MONITORING};
use crate::cache::{CachedObject, Caches, Filter};
use crate::context::Identity;
use crate::registry::Target;

/// Paths that everybody may read, also without a credential. The last two describe the gRPC services.
const PUBLIC: [&str; 6] = ["/healthz", "/livez", "/readyz", "/version", "/grpc.health.v1.Health", "/grpc.reflection."];
/// Paths that all who are authenticated may read.
const DISCOVERY: [&str; 4] = ["/api", "/apis", "/openapi", "/raftsman.v1.WatchService"];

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
    pub(crate) fn one<'b>(&self, name: &'b str, namespace: &'b str) -> Permit<'b>
    where
        'a: 'b,
    {
        Permit { target: Target { resource: self.target.resource, namespace, name }, ..*self }
    }

    fn deed(&self) -> Deed<'a> {
        deed(self.verb, self.target, self.subresource)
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

/// Decides whether an identity may make a request.
#[derive(Clone, Debug, Default)]
pub struct Authorizer;

impl Authorizer {
    /// An authorizer that reads roles and bindings from `caches`.
    pub(crate) fn new(_caches: Arc<Caches>) -> Self {
        Authorizer // SKELETON
    }

    /// The decision with its reason. `asked` is taken literally, as in a SubjectAccessReview.
    ///
    /// # Errors
    /// 503 until the roles have been loaded.
    pub fn decide(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<Decision, StatusError> {
        Ok(Decision { allowed: self.authorize(identity, asked).is_ok(), reason: String::new() }) // SKELETON
    }

    /// Whether `identity` holds every verb on every resource, cluster-wide.
    pub fn is_cluster_admin(&self, identity: &Identity) -> bool {
        everything(identity) // SKELETON
    }

    /// All rules that apply to `identity` in `namespace`; if that is empty, cluster-wide.
    ///
    /// # Errors
    /// 503 until the roles have been loaded.
    pub fn rules(&self, identity: &Identity, _namespace: &str) -> Result<Rules, StatusError> {
        Ok(Rules { incomplete: identity.node().is_some(), ..Rules::default() }) // SKELETON
    }

    /// Whether `identity` may do this at all, as far as it is known what is asked.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub(crate) fn authorize(&self, identity: &Identity, asked: &Attributes<'_>) -> Result<(), StatusError> {
        match *asked {
            Attributes::Resource(deed) => reach(identity, &deed).map(|_| ()),
            Attributes::Path { verb, path } if may_read(identity, path) && verb == "get" => Ok(()),
            Attributes::Path { verb, path } => {
                let (user, path) = (api::field::quote(&identity.name), api::field::quote(path));
                let cause = format!("User {user} cannot {verb} path {path}");
                Err(status::forbidden(Subject { group: "", resource: "" }, "", &cause))
            }
        }
    }

    /// Leave for `identity` to do `verb` to this target.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub(crate) fn permit<'a>(
        &self,
        identity: &Identity,
        verb: &'a str,
        target: Target<'a>,
        subresource: &'a str,
    ) -> Result<Permit<'a>, StatusError> {
        let reach = reach(identity, &deed(verb, target, subresource))?;
        Ok(Permit { target, verb, subresource, reach })
    }

    /// As [`Authorizer::permit`], for an object that is requested through another API group than it is stored in:
    /// `events.k8s.io` or `metrics.k8s.io`.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub fn permit_in<'a>(
        &self,
        identity: &Identity,
        _group: &'a str,
        verb: &'a str,
        target: Target<'a>,
        subresource: &'a str,
    ) -> Result<Permit<'a>, StatusError> {
        self.permit(identity, verb, target, subresource) // SKELETON
    }

    /// Checks a permit to create again, now that the object has a name. A node may create only objects of its own name.
    ///
    /// # Errors
    /// 403 Forbidden in Kubernetes' words.
    pub fn require_name(&self, identity: &Identity, permit: &Permit<'_>, name: &str) -> Result<(), StatusError> {
        self.permit(identity, "create", Target { name, ..permit.target }, "").map(drop) // SKELETON
    }

    /// Whether the permit holds for the object as it is stored; `None` where there is none.
    ///
    /// # Errors
    /// 403. An agent is told the same of an object of another node and of one that does not exist.
    pub(crate) fn require(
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
    pub(crate) fn require_all(
        &self,
        identity: &Identity,
        permit: &Permit<'_>,
        filter: &Filter,
    ) -> Result<(), StatusError> {
        let exact = |field| filter.fields.as_ref().and_then(|fields| fields.exact(field));
        let own = || Agent::of(identity).is_some_and(|agent| nodes::owns_all(agent, permit.target, exact));
        match permit.reach == Reach::All || own() {
            true => Ok(()),
            false => Err(refused(identity, &permit.deed())),
        }
    }
}

fn deed<'a>(verb: &'a str, target: Target<'a>, subresource: &'a str) -> Deed<'a> {
    let info = target.resource.info;
    Deed {
        verb,
        group: info.group,
        resource: info.resource,
        subresource,
        namespace: Some(target.namespace),
        name: Some(target.name).filter(|name| !name.is_empty()),
    }
}

/// Whether no rule holds for this identity.
pub(crate) fn everything(identity: &Identity) -> bool {
    identity.in_group(MASTERS) || identity.in_group(CONTROL_PLANE)
}

fn reach(identity: &Identity, deed: &Deed<'_>) -> Result<Reach, StatusError> {
    if everything(identity) || about_oneself(deed) {
        return Ok(Reach::All);
    }
    Agent::of(identity).and_then(|agent| nodes::may(agent, deed)).ok_or_else(|| refused(identity, deed))
}

/// `kubectl auth whoami` and `kubectl auth can-i`.
fn about_oneself(deed: &Deed<'_>) -> bool {
    let review = matches!(deed.group, "authentication.k8s.io" | "authorization.k8s.io");
    review && deed.resource.starts_with("selfsubject") && deed.verb == "create"
}

/// The paths that an identity may read, for which not everything is allowed anyway. What lies under them it may read too.
pub(crate) fn readable(identity: &Identity) -> Vec<&'static str> {
    let mut paths = PUBLIC.to_vec();
    if identity.in_group(AUTHENTICATED) {
        paths.extend(DISCOVERY);
    }
    if identity.in_group(MONITORING) {
        paths.push("/metrics");
    }
    paths
}

fn may_read(identity: &Identity, path: &str) -> bool {
    let is_under = |open: &str| {
        let rest = path.strip_prefix(open);
        rest.is_some_and(|rest| open.ends_with('.') || rest.is_empty() || rest.starts_with('/'))
    };
    everything(identity) || readable(identity).into_iter().any(is_under)
}

fn refused(identity: &Identity, deed: &Deed<'_>) -> StatusError {
    let resource = match deed.subresource {
        "" => deed.resource.to_string(),
        subresource => format!("{}/{subresource}", deed.resource),
    };
    let at = match deed.namespace {
        None => String::new(),
        Some("") => " at the cluster scope".to_string(),
        Some(namespace) => format!(" in the namespace {}", api::field::quote(namespace)),
    };
    let cause = format!(
        "User {} cannot {} resource {} in API group {}{at}",
        api::field::quote(&identity.name),
        deed.verb,
        api::field::quote(&resource),
        api::field::quote(deed.group),
    );
    status::forbidden(Subject { group: deed.group, resource: deed.resource }, deed.name.unwrap_or_default(), &cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(name: &str, groups: &[&str]) -> Identity {
        Identity {
            name: name.into(),
            groups: groups.iter().map(|group| group.to_string()).collect(),
            ..Identity::default()
        }
    }

    fn may(identity: &Identity, verb: &str, path: &str) -> bool {
        Authorizer.authorize(identity, &Attributes::Path { verb, path }).is_ok()
    }

    #[test]
    fn paths_are_for_everybody_for_the_known_or_for_monitoring() {
        let anonymous = Identity::anonymous();
        let account = identity("system:serviceaccount:a:b", &[AUTHENTICATED]);
        let scraper = identity("prometheus", &[AUTHENTICATED, MONITORING]);
        for path in ["/version", "/readyz/ping", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"] {
            assert!(may(&anonymous, "get", path), "{path}");
        }
        for path in ["/apis/batch/v1", "/openapi/v3"] {
            assert!(!may(&anonymous, "get", path) && may(&account, "get", path), "{path}");
        }
        assert!(!may(&anonymous, "post", "/version") && !may(&account, "get", "/apisx"));
        assert!(may(&scraper, "get", "/metrics") && !may(&account, "get", "/metrics"));
        assert!(!may(&scraper, "get", "/x"), "and nothing else");
    }

    #[test]
    fn the_anonymous_ask_about_themselves_and_do_nothing_else() {
        let deed = |verb, group, resource| Deed { verb, group, resource, ..Deed::default() };
        let may = |deed| Authorizer.authorize(&Identity::anonymous(), &Attributes::Resource(deed));
        assert!(may(deed("create", "authorization.k8s.io", "selfsubjectaccessreviews")).is_ok());
        for verb in ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"] {
            let refused = may(deed(verb, "", "secrets")).expect_err(verb);
            let text = format!(r#"User "system:anonymous" cannot {verb} resource "secrets" in API group """#);
            assert_eq!((refused.code(), refused.message()), (403, format!("secrets is forbidden: {text}").as_str()));
        }
    }
}
