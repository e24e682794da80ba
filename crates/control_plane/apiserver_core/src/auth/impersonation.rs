//! Impersonation: a request that acts as another user (`kubectl --as`), under the rules of Kubernetes 1.36.
//!
//! The caller needs the permissions of one mode. The modes are tried in this order, and the first denial is reported:
//!
//! | Mode | Applies to | Verb on the identity | Verb on the request |
//! |---|---|---|---|
//! | `associated-node` | the node that the caller's Pod runs on | `impersonate:MODE` | `impersonate-on:MODE:VERB` |
//! | `arbitrary-node` | a node | the same | the same |
//! | `serviceaccount` | a service account | the same | the same |
//! | `user-info` | any other user | the same | the same |
//! | unconstrained | anyone | `impersonate` | none |

use std::sync::Arc;

use api::field::quote;
use api::status::{self, StatusError, Subject};
use http::{HeaderMap, HeaderValue};

use super::{AUTHENTICATED, Attributes, Authorizer, CONTROL_PLANE, Deed, MASTERS, NODES, service_account};
use crate::model::context::{Identity, Impersonation};

const AUTHENTICATION: &str = "authentication.k8s.io";
const UNAUTHENTICATED: &str = "system:unauthenticated";
const EXTRA_HEADER: &str = "impersonate-extra-";

/// Authorizes one action of the impersonator.
type Authorize<'a> = &'a dyn Fn(&Attributes<'_>) -> Result<(), StatusError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Unconstrained,
}

/// The identity that a request acts as: the caller, or the user that its `Impersonate-*` headers name.
///
/// # Errors
/// 400 for malformed headers, 403 if the caller may not impersonate that user for this request.
pub fn acting(
    authorizer: &Authorizer,
    caller: Arc<Identity>,
    headers: &HeaderMap,
    asked: &Attributes<'_>,
) -> Result<Arc<Identity>, StatusError> {
    let Some(requested) = requested(headers)? else { return Ok(caller) };
    let authorize = |asked: &Attributes<'_>| authorizer.authorize(&caller, asked);
    let mode = first_allowed(modes(&caller, &requested), &requested, asked, &authorize)?;
    let identity = Identity { groups: mode.groups(&requested), ..requested.clone() };
    Ok(Arc::new(Identity { impersonation: Some(Arc::new(Impersonation { caller, requested })), ..identity }))
}

/// Checks that the caller may impersonate `identity` for this request. Passes for an identity that is not impersonated.
/// [`acting`] is not enough, because a gRPC call names its namespace and object only in its body.
///
/// # Errors
/// 403, naming the impersonator and the missing permission.
pub fn require(authorizer: &Authorizer, identity: &Identity, asked: &Attributes<'_>) -> Result<(), StatusError> {
    let Some(Impersonation { caller, requested }) = identity.impersonation.as_deref() else { return Ok(()) };
    // A mode that would not have granted the identity's groups cannot vouch for it.
    let modes = modes(caller, requested).filter(|mode| mode.groups(requested) == identity.groups);
    first_allowed(modes, requested, asked, &|asked| authorizer.authorize(caller, asked)).map(drop)
}

/// Parses the headers. A value that cannot be read is an error: ignoring it would run the request with the caller's permissions.
fn requested(headers: &HeaderMap) -> Result<Option<Identity>, StatusError> {
    let text = |value: &HeaderValue| {
        let text = String::from_utf8(value.as_bytes().to_vec());
        text.map_err(|_| status::bad_request("the value of an Impersonate-* header is not valid UTF-8"))
    };
    let mut wanted = Identity::default();
    for name in headers.keys().filter(|name| name.as_str().starts_with("impersonate-")) {
        let values = headers.get_all(name).iter().map(text).collect::<Result<Vec<String>, StatusError>>()?;
        match name.as_str() {
            "impersonate-user" => wanted.name = values.into_iter().next().unwrap_or_default(),
            "impersonate-uid" => wanted.uid = values.into_iter().next().unwrap_or_default(),
            "impersonate-group" => wanted.groups = values,
            other => {
                let Some(key) = other.strip_prefix(EXTRA_HEADER) else { continue };
                let decoded = percent_encoding::percent_decode_str(key).decode_utf8();
                wanted.extra.entry(decoded.unwrap_or(key.into()).into_owned()).or_default().extend(values);
            }
        }
    }
    if !wanted.name.is_empty() {
        return Ok(Some(wanted));
    }
    if has_only_name(&wanted) {
        return Ok(None);
    }
    Err(status::bad_request("requested a group, uid or extra without impersonating a user name; set Impersonate-User"))
}

fn has_only_name(wanted: &Identity) -> bool {
    wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty()
}

fn node_name(user: &str) -> Option<&str> {
    user.strip_prefix("system:node:").filter(|node| api::names::dns_subdomain(node).is_empty())
}

/// The modes in which `caller` could impersonate `wanted`, in the order in which they are tried.
fn modes(caller: &Identity, wanted: &Identity) -> impl Iterator<Item = Mode> + use<> {
    let (node, only_name) = (node_name(&wanted.name), has_only_name(wanted));
    let is_account = service_account::split_user_name(&wanted.name).is_some();
    let runs_on = |node: &str| {
        service_account::split_user_name(&caller.name).is_some()
            && caller.extra.get("authentication.kubernetes.io/node-name").is_some_and(|names| *names == [node])
    };
    let applies = [
        (Mode::AssociatedNode, only_name && node.is_some_and(runs_on)),
        (Mode::ArbitraryNode, only_name && node.is_some()),
        (Mode::ServiceAccount, only_name && is_account),
        (Mode::UserInfo, node.is_none() && !is_account),
        (Mode::Unconstrained, true),
    ];
    applies.into_iter().filter_map(|(mode, applies)| applies.then_some(mode))
}

fn first_allowed(
    modes: impl Iterator<Item = Mode>,
    wanted: &Identity,
    asked: &Attributes<'_>,
    authorize: Authorize<'_>,
) -> Result<Mode, StatusError> {
    let mut denial = None;
    for mode in modes {
        match mode.check(wanted, asked, authorize) {
            Ok(()) => return Ok(mode),
            Err(error) if error.code() == 403 => denial = denial.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    Err(denial.unwrap_or_else(|| status::internal_error("no impersonation mode applies")))
}

impl Mode {
    /// Its name in verbs; `None` for the unconstrained mode.
    fn name(self) -> Option<&'static str> {
        match self {
            Mode::AssociatedNode => Some("associated-node"),
            Mode::ArbitraryNode => Some("arbitrary-node"),
            Mode::ServiceAccount => Some("serviceaccount"),
            Mode::UserInfo => Some("user-info"),
            Mode::Unconstrained => None,
        }
    }

    fn check(self, wanted: &Identity, asked: &Attributes<'_>, authorize: Authorize<'_>) -> Result<(), StatusError> {
        let Some(mode) = self.name() else { return self.check_identity(wanted, "impersonate", "", authorize) };
        let constrained = |verb: &str| format!("impersonate-on:{mode}:{verb}");
        match *asked {
            Attributes::Resource(deed) => {
                authorize(&Attributes::Resource(Deed { verb: &constrained(deed.verb), ..deed }))?;
            }
            Attributes::Path { verb, path } => authorize(&Attributes::Path { verb: &constrained(verb), path })?,
        }
        self.check_identity(wanted, &format!("impersonate:{mode}"), AUTHENTICATION, authorize)?;
        require_constrainable(wanted)
    }

    /// Authorizes `verb` on each part of the identity. `group` is the API group of users, groups, service accounts and nodes.
    fn check_identity(
        self,
        wanted: &Identity,
        verb: &str,
        group: &str,
        authorize: Authorize<'_>,
    ) -> Result<(), StatusError> {
        let require = |group: &str, resource: &str, subresource: &str, namespace: &str, name: &str| {
            let (namespace, name) = (Some(namespace), Some(name));
            authorize(&Attributes::Resource(Deed { verb, group, resource, subresource, namespace, name }))
        };
        match (self, node_name(&wanted.name), service_account::split_user_name(&wanted.name)) {
            // The permission is for whichever node the caller runs on, so it cannot be limited to one name.
            (Mode::AssociatedNode, _, _) => require(group, "nodes", "", "", "*")?,
            (Mode::ArbitraryNode, Some(node), _) => require(group, "nodes", "", "", node)?,
            (_, _, Some((namespace, name))) => require(group, "serviceaccounts", "", namespace, name)?,
            _ => require(group, "users", "", "", &wanted.name)?,
        }
        if !wanted.uid.is_empty() {
            require(AUTHENTICATION, "uids", "", "", &wanted.uid)?;
        }
        for name in &wanted.groups {
            require(group, "groups", "", "", name)?;
        }
        for (key, values) in &wanted.extra {
            values.iter().try_for_each(|value| require(AUTHENTICATION, "userextras", key, "", value))?;
        }
        Ok(())
    }

    /// The groups of the impersonated user.
    fn groups(self, wanted: &Identity) -> Vec<String> {
        let mut groups = match service_account::split_user_name(&wanted.name) {
            _ if matches!(self, Mode::AssociatedNode | Mode::ArbitraryNode) => vec![NODES.to_string()],
            Some((namespace, _)) if wanted.groups.is_empty() => service_account::groups(namespace),
            _ => wanted.groups.clone(),
        };
        let implied = if wanted.name == "system:anonymous" { UNAUTHENTICATED } else { AUTHENTICATED };
        if !groups.iter().any(|group| group == implied || group == UNAUTHENTICATED) {
            groups.push(implied.to_string());
        }
        groups
    }
}

/// Rejects what only the unconstrained mode allows: groups that bypass RBAC, and malformed groups and extras.
fn require_constrainable(wanted: &Identity) -> Result<(), StatusError> {
    let deny = |resource, name: &str, why: &str| {
        let cause = format!("impersonating {why} is not allowed without the verb \"impersonate\"");
        Err(status::forbidden(Subject { group: AUTHENTICATION, resource }, name, &cause))
    };
    if let Some(group) = wanted.groups.iter().find(|group| ["", MASTERS, CONTROL_PLANE].contains(&group.as_str())) {
        return deny("groups", group, &format!("the group {}", quote(group)));
    }
    for (key, values) in &wanted.extra {
        let has_domain =
            |(domain, path): (&str, &str)| api::names::dns_subdomain(domain).is_empty() && !path.is_empty();
        if !key.split_once('/').is_some_and(has_domain) || *key != key.to_lowercase() {
            return deny("userextras", "", &format!("the key {}, which is not a lowercase DOMAIN/PATH,", quote(key)));
        }
        if values.iter().any(String::is_empty) {
            return deny("userextras", "", "an empty value in extra");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(headers: &[(&'static str, &[u8])]) -> Result<Option<Identity>, u16> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        requested(&map).map_err(|error| error.code())
    }

    fn user(name: &str, groups: &[&str]) -> Identity {
        Identity { name: name.into(), groups: groups.iter().map(|g| g.to_string()).collect(), ..Identity::default() }
    }

    /// The mode in which a caller with these grants (`verb resource name`) lists Pods as `wanted`, or the first denial.
    fn mode(caller: &Identity, wanted: &Identity, grants: &[&str]) -> Result<Mode, String> {
        let authorize = |asked: &Attributes<'_>| {
            let Attributes::Resource(deed) = asked else { panic!("only resources are requested") };
            let action = format!("{} {} {}", deed.verb, deed.resource, deed.name.unwrap_or_default());
            let action = action.trim();
            grants.contains(&action).then_some(()).ok_or_else(|| status::failure(403, "Forbidden", action))
        };
        let asked = Attributes::Resource(Deed { verb: "list", resource: "pods", ..Deed::default() });
        first_allowed(modes(caller, wanted), wanted, &asked, &authorize).map_err(|error| error.message().to_string())
    }

    #[test]
    fn headers_are_parsed_or_rejected_but_never_ignored() {
        assert_eq!(parse(&[("accept", b"*/*"), ("impersonate-user", b"")]), Ok(None));
        for orphan in ["impersonate-group", "impersonate-uid", "impersonate-extra-a"] {
            assert_eq!(parse(&[(orphan, b"x")]), Err(400), "{orphan}");
        }
        assert_eq!(parse(&[("impersonate-user", b"\xff")]), Err(400));
        let extra = "impersonate-extra-example.com%2fscopes";
        let parsed = parse(&[("impersonate-user", "zoë".as_bytes()), (extra, b"a"), (extra, b"b")]).unwrap().unwrap();
        assert_eq!((parsed.name.as_str(), parsed.extra["example.com/scopes"].len()), ("zoë", 2));
    }

    #[test]
    fn every_part_of_the_identity_needs_a_permission() {
        let (caller, bob) = (user("ci", &[]), user("bob", &["dev"]));
        assert_eq!(mode(&caller, &bob, &["impersonate users bob", "impersonate groups dev"]), Ok(Mode::Unconstrained));
        assert_eq!(mode(&caller, &bob, &["impersonate users bob"]).unwrap_err(), "impersonate-on:user-info:list pods");
        let mut grants = vec!["impersonate-on:user-info:list pods", "impersonate:user-info users bob"];
        assert_eq!(mode(&caller, &bob, &grants).unwrap_err(), "impersonate:user-info groups dev");
        grants.extend(["impersonate:user-info groups dev", "impersonate:user-info groups system:masters"]);
        assert_eq!(mode(&caller, &bob, &grants), Ok(Mode::UserInfo));
        assert!(mode(&caller, &user("bob", &[MASTERS]), &grants).unwrap_err().contains("is not allowed"));
    }

    #[test]
    fn a_pod_may_be_allowed_to_impersonate_its_own_node() {
        let mut pod = user("system:serviceaccount:a:b", &[]);
        pod.extra.insert("authentication.kubernetes.io/node-name".into(), vec!["n1".into()]);
        let grants = ["impersonate-on:associated-node:list pods", "impersonate:associated-node nodes *"];
        assert_eq!(mode(&pod, &user("system:node:n1", &[]), &grants), Ok(Mode::AssociatedNode));
        assert!(mode(&pod, &user("system:node:n2", &[]), &grants).is_err());
    }

    #[test]
    fn implied_groups_follow_the_user_name() {
        let groups = |mode: Mode, name, groups: &[&str]| mode.groups(&user(name, groups)).join(" ");
        let account = "system:serviceaccount:a:b";
        assert_eq!(
            groups(Mode::Unconstrained, account, &[]),
            "system:serviceaccounts system:serviceaccounts:a system:authenticated"
        );
        assert_eq!(groups(Mode::Unconstrained, account, &["dev"]), "dev system:authenticated");
        assert_eq!(groups(Mode::ArbitraryNode, "system:node:n1", &[]), "system:nodes system:authenticated");
        assert_eq!(groups(Mode::Unconstrained, "system:node:n1", &[]), AUTHENTICATED);
        assert_eq!(groups(Mode::UserInfo, "system:anonymous", &[]), UNAUTHENTICATED);
        assert_eq!(groups(Mode::UserInfo, "bob", &[UNAUTHENTICATED]), UNAUTHENTICATED);
    }
}
