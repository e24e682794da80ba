//! Repeats a sign-in until both the provider and the cluster accept it. `Provider::retry` decides what to try next.

use std::time::Duration;

use api::status::{CREDENTIAL_REVOKED, TOKEN_EXPIRED, has_cause};
use api::text::printable;
use client::{Config, Identity};
use exit_code::Failure;
use oidc::{Attempt, Provider, Setback, Tokens};

use super::browser::Browser;
use super::saved::failure;
use crate::connection::connect;

pub struct SignedIn {
    pub tokens: Tokens,
    pub user: String,
    pub groups: Vec<String>,
}

/// Without a browser, it uses the device flow.
pub async fn sign_in(
    provider: &Provider,
    cluster: &Config,
    mut browser: Option<&mut Browser>,
) -> Result<SignedIn, Failure> {
    let show = |url: &str, code: &str| eprintln!("Open {} and confirm the code {}", printable(url), printable(code));
    // A sign-in without a refresh token is kept, in case consent is refused.
    let (mut attempt, mut kept) = (Attempt::default(), None);
    loop {
        let result = match &mut browser {
            Some(browser) => browser.sign_in(provider, attempt).await,
            None => provider.device(attempt, show).await,
        };
        let tokens = match result {
            Ok(tokens) => tokens,
            Err(error) => {
                let Some(next) = provider.retry(attempt, Setback::Failed(&error)) else {
                    return kept.ok_or_else(|| failure(error));
                };
                eprintln!("The provider does not allow all default scopes. Trying again with fewer.");
                attempt = next;
                continue;
            }
        };
        let client = connect(Config { identity: Identity::Token(tokens.id_token.clone()), ..cluster.clone() })?;
        match client.whoami().await {
            Ok(user) => {
                let needs_consent = tokens.refresh_token.is_none() && browser.is_some();
                let signed_in = SignedIn { tokens, user: user.username, groups: user.groups };
                let Some(next) = provider.retry(attempt, Setback::NoRefreshToken).filter(|_| needs_consent) else {
                    return Ok(signed_in);
                };
                eprintln!("The provider may need your consent to keep you signed in.");
                (attempt, kept) = (next, Some(signed_in));
            }
            Err(error) if is_revoked(&error) => {
                let next = provider.retry(attempt, Setback::Revoked);
                attempt = next.ok_or_else(|| Failure::from(error).and(&printable(&provider.sign_out_advice())))?;
                eprintln!("Your earlier sign-in was revoked, so you must authenticate again.");
                // At Keycloak this also ends the revoked sign-ins of the same session, which its new auth_time would revive.
                provider.revoke(&tokens).await.ok();
                if browser.is_none() {
                    eprintln!("Use a private browser window, or the provider may reuse its session.");
                }
                // A revocation covers the whole second in which it was made.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Err(client::Error::Api { status }) if has_cause(&status, TOKEN_EXPIRED) => {
                return Err(
                    Failure::Denied(status.message).and("synchronize the clocks of the servers and the provider")
                );
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn is_revoked(error: &client::Error) -> bool {
    error.has_cause(CREDENTIAL_REVOKED)
}
