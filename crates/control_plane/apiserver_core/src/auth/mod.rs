//! Who is it (authentication), and may it do that (authorization).

mod attributes;
pub mod audit;
mod authorizer;
pub mod block;
mod certificate;
pub mod door;
pub mod impersonation;
mod nodes;
pub mod provider;
pub mod rbac;
mod refresh;
pub mod request_info;
pub mod revocation;
pub mod service_account;
pub mod session;
mod streams;
mod subprotocol;
mod tokens;
mod trust;
mod user_token;
pub mod uses;

use std::sync::Arc;

use api::status::{self, StatusError};
use chrono::{DateTime, Utc};

pub use attributes::{Attributes, Deed, OWN_GROUP};
pub use authorizer::everything;
pub use authorizer::{Authorizer, Decision, Permit, Rules};
pub use certificate::Certificate;
pub use certificate::StoredCertificate;
pub use provider::OidcConfig;
pub use service_account::{Account, Claims, ISSUER, Issuer, KeyError, Named, ServiceAccountKeys};
pub use streams::Permissions;
pub use subprotocol::authorization;
pub use tokens::FileTokens;
pub use tokens::{TokenFile, TokenFileError};
pub use trust::TrustBundle;
pub use user_token::UserToken;

use self::provider::IdentityProvider;
use self::refresh::Refresher;
use self::session::{Origin, Secret};
use crate::model::context::{Identity, Proof};
use crate::storage::cache::Caches;
use crate::storage::client::Storage;
use crate::storage::records::Records;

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
    pub caches: Arc<Caches>,
    /// By its clock tokens are made, and end.
    pub storage: Arc<Storage>,
    /// Knows which CA is retired.
    pub trust: Arc<TrustBundle>,
    pub provider: Option<Arc<IdentityProvider>>,
    /// Where refreshed sessions are written.
    pub records: Records,
    pub uses: Arc<uses::Uses>,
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
    pub fn bearer(token: &str) -> Credential {
        Credential { authorization: Some(format!("Bearer {token}")), ..Credential::default() }
    }

    /// Whether there is any.
    pub fn is_shown(&self) -> bool {
        self.authorization.is_some() || self.session.is_some() || self.certificate.is_some()
    }

    /// What a sign-in with this credential would stand for. `None` for a session, which must not be able to renew itself.
    pub fn origin(&self) -> Option<Origin> {
        match (&self.authorization, &self.session) {
            (Some(_), _) => self.bearer_token().map(|token| Origin::Token(token.to_owned())),
            (None, Some(_)) => None,
            (None, None) => self.certificate.as_deref().map(|shown| Origin::Certificate(shown.into())),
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
        let identity = self.identify_new(credential).await?;
        self.uses.note(&identity, credential.certificate.as_ref(), self.storage.clock.now().timestamp());
        Ok(identity)
    }

    async fn identify_new(&self, credential: &Credential) -> Result<Arc<Identity>, StatusError> {
        if let (Some(provider), Some(secret)) = (&self.provider, &credential.session) {
            if !self.caches.ready() {
                self.caches.consistent().await?;
            }
            let (caches, records, now) = (self.caches.clone(), self.records.clone(), self.storage.clock.now());
            let refresher = Refresher { provider: provider.clone(), caches, records, secret: secret.clone(), now };
            Box::pin(refresher.keep_fresh()).await?;
        }
        let ready = self.caches.ready();
        let mut identity = self.identify(credential);
        if let (Err(_), Some(provider), Some(token)) = (&identity, &self.provider, credential.bearer_token()) {
            provider.learn_key(token).await;
            identity = self.identify(credential);
        }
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
    /// 401 for a token that is unknown, expired or malformed, and for a certificate that has expired or was revoked,
    /// and for a blocked user.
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
        revocation::check(&self.caches, &identity.proof)?;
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
        let id = session::id(&secret.store_key());
        let ended =
            || status::unauthorized_because(status::CREDENTIAL_INVALID, format!("{id} has ended; sign in again"));
        let stored = secret.find(&self.caches).ok_or_else(ended)?;
        revocation::check(&self.caches, &stored.proof)?;
        let identity = match secret.open(&stored, now).ok_or_else(status::unauthorized)? {
            Origin::Token(token) => self.bearer(&token, now)?,
            Origin::Oidc(tokens) => self.bearer(&tokens.id_token, now)?,
            Origin::Certificate(stored) => self.holder(stored, now).ok_or_else(status::unauthorized)?,
        };
        // The proof in a session from release 0.2 names nobody.
        block::check(&self.caches, &identity.name, &id)?;
        let proof = Proof { session: id, ..identity.proof.clone() };
        Ok(Arc::new(identity.proven_by(proof)))
    }

    /// Whom a certificate from the store names, if it is still valid apart from revocations.
    pub fn holder(&self, stored: StoredCertificate, now: DateTime<Utc>) -> Option<Identity> {
        let certificate = Certificate::from(stored);
        // No handshake has verified the CA, and `accepts` knows only the one that was retired last.
        let is_trusted = self.trust.keyring().is_none_or(|keys| certificate.is_from(&keys.api.bundle()));
        (is_trusted && self.accepts(&certificate, now)).then(|| Arc::unwrap_or_clone(certificate.identity))
    }

    /// 412 if there is none.
    pub fn require_provider(&self) -> Result<&IdentityProvider, StatusError> {
        let message = "this server has no identity provider; an administrator sets one with --oidc-issuer-url";
        self.provider.as_deref().ok_or_else(|| status::failure(412, "PreconditionFailed", message))
    }

    fn bearer(&self, token: &str, now: DateTime<Utc>) -> Result<Identity, StatusError> {
        if let Some(provider) = self.provider.as_ref().filter(|provider| provider.config.rules.applies_to(token)) {
            return provider.identify(token, now.timestamp());
        }
        let hash = UserToken::hash(token);
        let found = match (UserToken::find(&self.caches, &hash), self.tokens.find(&hash)) {
            (None, None)
                if self.keys.issuer.is_foreign(token) && self.keys.is_loaded() && self.keys.verify(token).is_none() =>
            {
                let message = "this server does not accept ID tokens of that issuer; an administrator sets the same \
                               --oidc-issuer-url on every server, which `raftsman status` checks";
                return Err(status::failure(401, "Unauthorized", message));
            }
            (None, None) => {
                return match UserToken::id_in(token) {
                    Some(id) => Err(UserToken { id: id.to_owned(), ..UserToken::default() }.rejection(&self.caches)),
                    None => service_account::identify(&self.keys, &self.caches, token, now),
                };
            }
            (Some(stored), _) if stored.revoked => Some(stored),
            (_, Some(listed)) => Some(listed),
            // The store's copy of this server's own file does not count: the file has changed, or cannot be read.
            (Some(stored), None) => Some(stored).filter(|it| it.files.iter().all(|file| file != self.tokens.source())),
        };
        let found = found.ok_or_else(status::unauthorized)?;
        if found.is_valid(now) { Ok(found.into_identity()) } else { Err(found.rejection(&self.caches)) }
    }
}

fn only_monitors(identity: &Identity) -> bool {
    identity.in_group(MONITORING) && identity.groups.iter().all(|group| group == MONITORING || group == AUTHENTICATED)
}

/// Adds what every authenticated identity is a member of.
pub fn authenticated(name: String, uid: String, mut groups: Vec<String>) -> Identity {
    groups.push(AUTHENTICATED.to_string());
    Identity { name, uid, groups, ..Identity::default() }
}

/// Whether this is an agent, for whom these rules hold.
pub fn is_agent(identity: &Identity) -> bool {
    (identity.in_group(NODES) || identity.in_group(SIMULATED_NODES)) && !everything(identity)
}

/// Whether the caller is the control plane or an agent, not a user.
pub fn is_component(identity: &Identity) -> bool {
    is_agent(identity) || identity.in_group(CONTROL_PLANE)
}
