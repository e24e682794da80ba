//! Refreshes the ID token behind a console session. Only a request can do that, because only it has the session's secret.
//!
//! Providers end a sign-in whose refresh token is used twice, so a server first claims the refresh in the session's record.

use std::sync::Arc;
use std::time::Duration;

use api::status::{self, StatusError};
use chrono::{DateTime, Utc};
use futures::TryFutureExt;
use tokio::time::{Instant, sleep};

use super::provider::{self, IdentityProvider};
use super::revocation;
use super::session::{OIDC_SEALED_MAX, Origin, Secret, Stored};
use crate::storage::cache::Caches;
use crate::storage::records::{self, Record, Records, Transaction};

/// Longer than a request to the provider. It is also the pause after a failed one.
const CLAIM_SECONDS: i64 = 20;
/// How long a request whose token has expired waits for a new one.
const WAIT: Duration = Duration::from_secs(5);
/// Attempts to store the result, a second apart. The provider may no longer accept the old refresh token.
const COMMITS: u32 = 10;
const POLL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct Refresher {
    pub provider: Arc<IdentityProvider>,
    pub caches: Arc<Caches>,
    pub records: Records,
    pub secret: Secret,
    pub now: DateTime<Utc>,
}

impl Refresher {
    /// Starts a refresh if one is due. 503 if the token has expired or lost its key, and no new one arrives yet.
    pub async fn keep_fresh(self) -> Result<(), StatusError> {
        let now = self.now.timestamp();
        let (deadline, mut has_begun) = (Instant::now() + WAIT, false);
        while let Some((record, tokens)) = self.read() {
            let is_usable = now < tokens.expires() && self.provider.learn_key(&tokens.id_token).await;
            if !has_begun && (!is_usable || tokens.refresh_at() <= now) && record.value.refreshing_until <= now {
                has_begun = true;
                // In its own task, so that a client that leaves does not lose the new refresh token.
                let refresh = self.clone().refresh(record, tokens);
                threads::spawn(refresh.inspect_err(|error| tracing::warn!(%error, "cannot refresh a console session")));
            }
            if is_usable {
                break;
            }
            if Instant::now() >= deadline {
                return Err(status::service_unavailable("the identity provider has not refreshed this session yet"));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    fn read(&self) -> Option<(Record<Stored>, oidc::Tokens)> {
        let record = records::get::<Stored>(&self.caches, &self.secret.store_key()).ok()??;
        let Origin::Oidc(tokens) = self.secret.open(&record.value, self.now)? else { return None };
        // A new token would outlast the revocation of the first or the current one.
        let current = self.provider.identify(&tokens.id_token, tokens.expires().saturating_sub(1)).unwrap_or_default();
        let is_valid =
            [&record.value.proof, &current.proof].iter().all(|proof| revocation::check(&self.caches, proof).is_ok());
        is_valid.then_some((record, tokens))
    }

    async fn refresh(
        self,
        Record { key, value, revision }: Record<Stored>,
        old: oidc::Tokens,
    ) -> Result<(), StatusError> {
        let (client, unchanged) = (self.provider.client()?, |revision| Transaction::default().require(&key, revision));
        let claim = Stored { refreshing_until: self.now.timestamp() + CLAIM_SECONDS, ..value.clone() };
        let Some(claimed) = self.records.commit(unchanged(revision).put(&key, &claim)).await? else { return Ok(()) };
        let end = |reason: &dyn std::fmt::Display| {
            tracing::info!(user = claim.user, %reason, "ending a console session");
            unchanged(claimed).delete(&key)
        };
        let outcome = match client.refresh(&old).await {
            Ok(new) => match self.secret.seal(&Origin::Oidc(new), Stored { nonce: pki::seal::random(), ..value }) {
                record if record.sealed.len() > OIDC_SEALED_MAX => end(&"its new tokens are too large"),
                record => unchanged(claimed).put(&key, &record),
            },
            Err(error @ oidc::Error::Refused(_)) => end(&error),
            Err(error) => return Err(provider::failed(error)),
        };
        for _ in 1..COMMITS {
            if self.records.commit(outcome.clone()).await.is_ok() {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        self.records.commit(outcome).await.map(drop)
    }
}
