//! Who is it (authentication), and may it do that (authorization).

mod attributes;
pub mod audit;
mod authorizer;
mod certificate;
pub(crate) mod door;
pub(crate) mod impersonation;
mod nodes;
pub mod rbac;
pub(crate) mod request_info;
pub(crate) mod service_account;
pub(crate) mod session;
mod streams;
mod subprotocol;
mod tokens;
mod trust;
mod user_token;

use std::sync::Arc;

use api::status::{self, StatusError};
use chrono::{DateTime, Utc};

pub use attributes::{Attributes, Deed, OWN_GROUP};
pub(crate) use authorizer::everything;
pub use authorizer::{Authorizer, Decision, Permit, Rules};
pub use certificate::Certificate;
pub use service_account::{Account, Claims, ISSUER, KeyError, Named, ServiceAccountKeys};
pub(crate) use streams::Permissions;
pub(crate) use subprotocol::authorization;
pub(crate) use tokens::FileTokens;
pub use tokens::{TokenFile, TokenFileError};
pub(crate) use trust::TrustBundle;
pub use user_token::UserToken;

use self::session::{Origin, Secret};
use crate::model::context::Identity;
use crate::storage::cache::Caches;
use crate::storage::client::Storage;

/// The group of all who showed a valid credential.
pub const AUTHENTICATED: &str = "system:authenticated";
/// Members of this group may do everything.
pub const MASTERS: &str = "system:masters";
/// Controllers and scheduler.
pub const CONTROL_PLANE: &str = "system:control-plane";
/// Who may read the metrics, and nothing else.
pub const MONITORING: &str = "system:monitoring";
/// Agents.
pub const NODES: &str = "system:nodes";
/// The agent of many simulated nodes.
pub const SIMULATED_NODES: &str = "system:simulated-nodes";

/// Turns a request's credentials into an identity.
pub struct Authenticator {
    /// Bearer tokens by their hash.
    pub tokens: TokenFile,
    /// Service accounts' signed tokens.
    pub keys: Arc<ServiceAccountKeys>,
    /// Where the accounts themselves are looked up.
    pub(crate) caches: Arc<Caches>,
    /// By its clock tokens are made, and end.
    pub(crate) storage: Arc<Storage>,
    /// Knows which CA is retired.
    pub(crate) trust: Arc<TrustBundle>,
    /// Whether the identity of simulated nodes is accepted.
    pub allow_simulated_nodes: bool,
}

/// What a request shows of its sender.
#[derive(Clone, Debug, Default)]
pub struct Credential {
    /// The header `Authorization`.
    pub authorization: Option<String>,
    /// A console session. It is not set together with `authorization`.
    pub session: Option<Secret>,
    /// The certificate of its connection.
    pub certificate: Option<Arc<Certificate>>,
}

impl Credential {
    /// Whether there is any.
    pub fn is_shown(&self) -> bool {
        self.authorization.is_some() || self.session.is_some() || self.certificate.is_some()
    }

    /// What a sign-in with this credential would stand for. `None` for a session, which must not be able to renew itself.
    pub(crate) fn origin(&self) -> Option<Origin> {
        match (&self.authorization, &self.session) {
            (Some(_), _) => self.bearer_token().map(|token| Origin::Token(token.to_owned())),
            (None, Some(_)) => None,
            (None, None) => self.certificate.as_deref().map(Origin::of_certificate),
        }
    }

    fn bearer_token(&self) -> Option<&str> {
        let (scheme, token) = self.authorization.as_ref()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    }
}

impl Authenticator {
    /// Identifies the sender of a new request. Unlike [`Authenticator::identify`], it accepts a credential that was created a moment
    /// ago through another server.
    ///
    /// # Errors
    /// 401 as [`Authenticator::identify`]; 503 or 504 if the answer depends on a store that is unavailable.
    pub async fn authenticate(&self, credential: &Credential) -> Result<Arc<Identity>, StatusError> {
        let ready = self.caches.ready();
        let identity = self.identify(credential);
        let needs_fresh = match (&identity, credential.bearer_token()) {
            _ if credential.session.is_some() => !ready || identity.is_err(),
            // The store may hold the revocation of a token from the tokens file. Scrapers must work without quorum.
            (Ok(identity), Some(_)) => !ready && !only_monitors(identity),
            (Ok(_), None) => false,
            (Err(_), Some(token)) => token.starts_with(UserToken::SECRET_PREFIX) || self.keys.verify(token).is_some(),
            (Err(_), None) => credential.certificate.as_ref().is_some_and(|shown| shown.node_uid().is_some()),
        };
        if !needs_fresh {
            return identity;
        }
        self.caches.consistent().await?;
        self.identify(credential)
    }

    /// The identity of a request: its bearer token or session where it shows one, else the connection's certificate.
    ///
    /// # Errors
    /// 401 for a token that is unknown, expired or malformed, and for a certificate that has expired or was revoked.
    pub fn identify(&self, credential: &Credential) -> Result<Arc<Identity>, StatusError> {
        let now = self.storage.clock.now();
        let identity = match (&credential.authorization, &credential.session, &credential.certificate) {
            (Some(_), _, _) => {
                let token = credential.bearer_token().ok_or_else(status::unauthorized)?;
                Arc::new(self.bearer(token, now)?)
            }
            (None, Some(secret), _) => self.behind(secret, now)?,
            (None, None, Some(certificate)) if self.accepts(certificate, now) => certificate.identity.clone(),
            (None, None, Some(_)) => return Err(status::unauthorized()),
            (None, None, None) => return Ok(Arc::new(Identity::anonymous())),
        };
        if identity.in_group(SIMULATED_NODES) && !self.allow_simulated_nodes {
            return Err(status::unauthorized());
        }
        Ok(identity)
    }

    /// Checked on each request, because a connection may outlive its certificate. Deleting a joined Node revokes the certificate
    /// that carries its uid.
    fn accepts(&self, certificate: &Certificate, now: DateTime<Utc>) -> bool {
        let node_exists = |(name, uid): (&str, &str)| {
            let nodes = crate::model::strategy::resources().iter().find(|resource| resource.info.kind == "Node");
            nodes.and_then(|nodes| self.caches.kind(nodes).get(name)).is_some_and(|node| node.uid() == uid)
        };
        let is_retired = certificate.issuer.as_ref().is_some_and(|issuer| self.trust.is_retired(issuer));
        certificate.ends > now && !is_retired && certificate.node_uid().is_none_or(node_exists)
    }

    /// Authenticates the credential that a session or sign-in code stands for.
    fn behind(&self, secret: &Secret, now: DateTime<Utc>) -> Result<Arc<Identity>, StatusError> {
        let origin = secret.find(&self.caches).and_then(|stored| secret.open(&stored, now));
        if let Some(Origin::Token(token)) = &origin {
            return self.bearer(token, now).map(Arc::new);
        }
        // No handshake has verified the CA, and `accepts` knows only the one that was retired last.
        let is_trusted = |it: &Certificate| self.trust.keyring().is_none_or(|keys| it.is_from(&keys.api.bundle()));
        let certificate =
            origin.and_then(Origin::into_certificate).filter(|it| self.accepts(it, now) && is_trusted(it));
        certificate.map(|certificate| certificate.identity).ok_or_else(status::unauthorized)
    }

    fn bearer(&self, token: &str, now: DateTime<Utc>) -> Result<Identity, StatusError> {
        let hash = UserToken::hash(token);
        let found = match (UserToken::find(&self.caches, &hash), self.tokens.find(&hash)) {
            (None, None) => return service_account::identify(&self.keys, &self.caches, token, now),
            (Some(stored), _) if stored.revoked => None,
            (_, Some(listed)) => Some(listed),
            // The store's copy of this server's own file does not count: the file has changed, or cannot be read.
            (Some(stored), None) => Some(stored).filter(|it| it.files.iter().all(|file| file != self.tokens.source())),
        };
        found.filter(|token| token.is_valid(now)).map(UserToken::into_identity).ok_or_else(status::unauthorized)
    }
}

fn only_monitors(identity: &Identity) -> bool {
    identity.in_group(MONITORING) && identity.groups.iter().all(|group| group == MONITORING || group == AUTHENTICATED)
}

/// Adds what every authenticated identity is a member of.
pub(crate) fn authenticated(name: String, uid: String, mut groups: Vec<String>) -> Identity {
    groups.push(AUTHENTICATED.to_string());
    Identity { name, uid, groups, ..Identity::default() }
}

/// Whether this is an agent, for whom these rules hold.
pub(crate) fn is_agent(identity: &Identity) -> bool {
    (identity.in_group(NODES) || identity.in_group(SIMULATED_NODES)) && !everything(identity)
}

/// Whether the caller is the control plane or an agent, not a user.
pub(crate) fn is_component(identity: &Identity) -> bool {
    is_agent(identity) || identity.in_group(CONTROL_PLANE)
}
