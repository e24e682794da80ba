//! The OpenID Connect provider. One background task fetches its keys, so only its own tokens ever wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::status::{self, StatusError};
use oidc::{KeySet, Provider, Registration, Rejection, Rules};
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::authenticated;
use super::revocation::{OIDC, jwt_id};
use crate::model::context::{Identity, Proof};

/// A key that the provider has withdrawn is accepted for this long, and an outage goes unnoticed.
const FETCH_EVERY: Duration = Duration::from_secs(45);
const RETRY: Duration = Duration::from_secs(10);
/// Anybody can cause a fetch with a made-up token.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a request waits for a fetch.
const WAIT: Duration = Duration::from_secs(8);

/// The `--oidc-*` flags.
#[derive(Clone, Debug)]
pub struct OidcConfig {
    /// The console's client. Its secret stays on the servers.
    pub registration: Registration,
    /// The client of `raftsman login`, if it has its own.
    pub cli: Option<Registration>,
    /// The same for `raftsman login --device`.
    pub device: Option<Registration>,
    /// Which tokens to accept.
    pub rules: Rules,
}

impl OidcConfig {
    /// The client for `raftsman login`. Anybody may read it.
    pub fn published(&self) -> Registration {
        self.cli.clone().unwrap_or_else(|| Registration { client_secret: None, ..self.registration.clone() })
    }

    /// The settings by flag, for comparing servers. Of a secret it tells only whether there is one.
    pub fn settings(&self) -> BTreeMap<&'static str, String> {
        fn list(items: impl Iterator<Item = String>) -> String {
            Vec::from_iter(items.collect::<BTreeSet<_>>()).join(",")
        }
        let OidcConfig { registration, cli, device, rules } = self;
        let clients = [Some(registration), cli.as_ref(), device.as_ref()];
        let ids = clients.map(|client| client.map(|it| it.client_id.clone()).unwrap_or_default());
        let when = |holds: bool, text: &str| if holds { text.to_owned() } else { String::new() };
        let secrets = clients.map(|client| when(client.is_some_and(|it| it.client_secret.is_some()), "set"));
        let (scopes, ca) = (list(registration.extra_scopes.iter().cloned()), &registration.ca);
        let mut all = BTreeMap::from([
            ("--oidc-issuer-url", rules.issuer.clone()),
            ("--oidc-ca-file", when(!ca.is_empty(), &format!("sha256:{:.16x}", Sha256::digest(ca)))),
            ("--oidc-scope", when(registration.omit_default_scopes, &scopes)),
            ("--oidc-extra-scope", when(!registration.omit_default_scopes, &scopes)),
            ("--oidc-auth-param", list(registration.auth_params.iter().map(|(key, value)| format!("{key}={value}")))),
            ("--oidc-extra-audience", list(rules.audiences.iter().filter(|it| !ids.contains(it)).cloned())),
            ("--oidc-signing-algs", list(rules.algorithms.iter().map(|it| format!("{it:?}")))),
            ("--oidc-username-claim", rules.username_claim.clone()),
            ("--oidc-username-prefix", rules.username_prefix.clone()),
            ("--oidc-groups-claim", rules.groups_claim.clone().unwrap_or_default()),
            ("--oidc-groups-prefix", rules.groups_prefix.clone()),
            ("--oidc-required-claim", list(rules.required_claims.iter().map(|(key, value)| format!("{key}={value}")))),
        ]);
        all.extend(["--oidc-client-id", "--oidc-cli-client-id", "--oidc-device-client-id"].into_iter().zip(ids));
        let files = ["--oidc-client-secret-file", "--oidc-cli-client-secret-file", "--oidc-device-client-secret-file"];
        all.extend(files.into_iter().zip(secrets));
        all
    }
}

#[derive(Default)]
struct Fetched {
    /// The last success. It stays in use through an outage.
    known: Option<(Arc<Provider>, Arc<KeySet>)>,
    /// When the last finished attempt began.
    attempted: Option<Instant>,
    /// Why it failed.
    error: Option<String>,
}

pub struct IdentityProvider {
    pub config: OidcConfig,
    fetched: watch::Sender<Fetched>,
    wanted: Notify,
}

impl IdentityProvider {
    pub fn new(config: OidcConfig) -> Arc<Self> {
        Arc::new(IdentityProvider { config, fetched: watch::Sender::default(), wanted: Notify::new() })
    }

    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        loop {
            let begun = Instant::now();
            let result = self.fetch().await;
            let error = result.as_ref().err().map(ToString::to_string);
            match &error {
                _ if error == self.problem() => {}
                Some(error) => tracing::warn!("{error}; other credentials are not affected"),
                None => tracing::info!("the identity provider is reachable again"),
            }
            let interval = if error.is_some() { RETRY } else { FETCH_EVERY };
            self.fetched.send_modify(|old| {
                *old = Fetched { known: result.ok().or(old.known.take()), attempted: Some(begun), error }
            });
            sleep(PAUSE).await;
            timeout(interval, self.wanted.notified()).await.ok();
        }
    }

    /// Why the last fetch of the discovery document and the keys failed, if it did.
    pub fn problem(&self) -> Option<String> {
        self.fetched.borrow().error.clone()
    }

    async fn fetch(&self) -> Result<(Arc<Provider>, Arc<KeySet>), oidc::Error> {
        let provider = Provider::discover(&self.config.registration).await?;
        let keys = provider.keys().await?;
        Ok((Arc::new(provider), Arc::new(keys)))
    }

    fn known(&self) -> Result<(Arc<Provider>, Arc<KeySet>), StatusError> {
        let message = "this server has not reached the identity provider yet; its log says why";
        self.fetched.borrow().known.clone().ok_or_else(|| status::service_unavailable(message))
    }

    /// 503 before the first fetch.
    pub fn client(&self) -> Result<Arc<Provider>, StatusError> {
        Ok(self.known()?.0)
    }

    /// Fetches the keys again if none of them has signed `token`: the provider may have rotated them. Returns false if the token is
    /// the provider's and its key stays unknown.
    pub async fn learn_key(&self, token: &str) -> bool {
        let rules = &self.config.rules;
        let is_known =
            || self.known().is_ok_and(|(_, keys)| rules.verify(&keys, token, 0) != Err(Rejection::Signature));
        if rules.applies_to(token) && !is_known() {
            let (asked, mut fetched) = (Some(Instant::now()), self.fetched.subscribe());
            self.wanted.notify_one();
            timeout(WAIT, fetched.wait_for(|fetched| fetched.attempted >= asked)).await.ok();
            return is_known();
        }
        true
    }

    /// 401 with the reason, or 503 before the first fetch.
    pub fn identify(&self, token: &str, now: i64) -> Result<Identity, StatusError> {
        let user = self.config.rules.verify(&self.known()?.1, token, now);
        let user = user.map_err(|rejection| {
            let error = status::failure(401, "Unauthorized", rejection.to_string());
            if rejection == Rejection::Expired { error.caused_by(status::TOKEN_EXPIRED) } else { error }
        })?;
        let (id, listed) = (jwt_id(token, &user.token_id), format!("{OIDC}{}", user.name));
        let proof = Proof { id, aliases: vec![listed.clone()], listed, issued: user.authenticated, ..Proof::default() };
        Ok(authenticated(user.name, String::new(), user.groups).proven_by(proof))
    }
}

/// A failure of the provider as a response.
pub fn failed(error: oidc::Error) -> StatusError {
    match error {
        oidc::Error::Refused(_) => status::failure(401, "Unauthorized", error.to_string()),
        oidc::Error::Unavailable(_) => status::service_unavailable(error.to_string()),
    }
}
