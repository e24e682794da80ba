//! Who asks, and when: what every registry call gets from the face that received the request.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::status::StatusError;
use chrono::{DateTime, Utc};

/// The authenticated caller. The faces find it in the request's extensions, where the listener put it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user's name, e.g. `admin`, `system:node:n1`, `system:serviceaccount:default:default`.
    pub name: String,
    /// The user's unique id, where the credential has one (service accounts).
    pub uid: String,
    /// Groups, `system:authenticated` among them for all but the anonymous user.
    pub groups: Vec<String>,
    /// Further attributes, such as the Pod that a token is bound to. RBAC ignores them.
    pub extra: BTreeMap<String, Vec<String>>,
    /// Set if this identity comes from `Impersonate-*` headers, not from a credential.
    pub impersonation: Option<Arc<Impersonation>>,
}

/// How an impersonated identity came about.
#[derive(Debug, PartialEq, Eq)]
pub struct Impersonation {
    /// The authenticated user who sent the headers.
    pub caller: Arc<Identity>,
    /// What the headers ask for, without the groups that the server adds.
    pub requested: Identity,
}

impl Identity {
    /// Whether the caller is a member of `group`.
    pub fn in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }

    /// The user who showed the credential: the impersonator, if there is one.
    pub fn authenticated_as(&self) -> &Identity {
        self.impersonation.as_ref().map_or(self, |impersonation| &impersonation.caller)
    }

    /// The caller that showed no credential.
    pub fn anonymous() -> Self {
        Identity { name: "system:anonymous".into(), groups: vec!["system:unauthenticated".into()], ..Self::default() }
    }

    /// The API server itself: its own bootstrap objects are written as this.
    pub fn internal() -> Self {
        Identity {
            name: "system:apiserver".into(),
            groups: vec!["system:masters".into(), "system:authenticated".into()],
            ..Self::default()
        }
    }

    /// The node whose agent this is (`system:node:NAME` in the group `system:nodes`).
    pub fn node(&self) -> Option<&str> {
        if !self.in_group("system:nodes") {
            return None;
        }
        self.name.strip_prefix("system:node:")
    }
}

/// One request's surroundings. `now` is an argument so that what the registry decides can be tested.
#[derive(Clone)]
pub struct RequestContext {
    /// The caller.
    pub identity: Arc<Identity>,
    /// When the request arrived.
    pub now: DateTime<Utc>,
    /// `None` if the caller is exempt from fairness.
    pub event_budget: Option<Arc<dyn EventBudget>>,
}

/// A caller's rate limit for writing Events.
pub trait EventBudget: Send + Sync {
    /// Charges the caller for an Event of `bytes`.
    ///
    /// # Errors
    /// 429 if the caller has exceeded its rate.
    fn charge(&self, bytes: usize) -> Result<(), StatusError>;
}

impl RequestContext {
    /// A request of `identity` that arrives at `now`.
    pub fn new(identity: Arc<Identity>, now: DateTime<Utc>) -> Self {
        RequestContext { identity, now, event_budget: None }
    }
}
