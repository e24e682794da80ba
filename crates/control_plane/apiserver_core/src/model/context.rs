//! Who asks, and when: what every registry call gets from the face that received the request.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::status::StatusError;
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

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
    /// The credential that was shown. Empty for callers within this process.
    pub proof: Proof,
}

/// What is known of a credential, without its secret. Times are Unix seconds, and 0 means unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proof {
    /// Such as `TOKEN=k3v9x2mq`.
    pub id: String,
    /// The ID under which it is listed, together with its renewals. Empty if it is too short-lived for that.
    pub listed: String,
    /// Further IDs whose revocation ends it.
    pub aliases: Vec<String>,
    /// When the first of its line of renewals was issued.
    pub issued: i64,
    /// The ID of the console session through which it was used.
    #[serde(skip)]
    pub session: String,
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

    /// Sets the credential, and names it in the attributes that the audit log shows.
    pub(crate) fn proven_by(mut self, proof: Proof) -> Self {
        let ids = [
            ("authentication.kubernetes.io/credential-id", proof.id.as_str()),
            ("raftsman.io/original-credential-id", if proof.listed == proof.id { "" } else { &proof.listed }),
            ("raftsman.io/session-id", &proof.session),
        ];
        let known = ids.into_iter().filter(|(_, id)| !id.is_empty());
        self.extra.extend(known.map(|(key, id)| (key.to_owned(), vec![id.to_owned()])));
        Identity { proof, ..self }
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
