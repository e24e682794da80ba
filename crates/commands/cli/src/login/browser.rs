//! The authorization code flow, with a redirect to this machine.

use std::collections::HashMap;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::routing::get;
use exit_code::Failure;
use http::StatusCode;
use oidc::{Authorization, Provider, Tokens};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::saved::failure;

const TIMEOUT: Duration = Duration::from_secs(600);

pub async fn sign_in(provider: &Provider, port: u16, opens_browser: bool) -> Result<Tokens, Failure> {
    let unusable =
        |error| Failure::Failed(format!("cannot listen on 127.0.0.1:{port}: {error}; use --port or --device"));
    let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(unusable)?;
    let redirect = format!("http://localhost:{}", listener.local_addr().map_err(unusable)?.port());
    let Authorization { url, state, verifier } = provider.authorize(&redirect).map_err(failure)?;
    let (sender, mut responses) = mpsc::channel(1);
    let receive = async move |Query(query): Query<HashMap<String, String>>| {
        if query.get("state") == Some(&state) && sender.try_send(query).is_ok() {
            (StatusCode::OK, "You can close this page and return to the terminal.")
        } else {
            (StatusCode::BAD_REQUEST, "This is not the sign-in that the terminal is waiting for.")
        }
    };
    threads::spawn(axum::serve(listener, Router::new().route("/", get(receive))).into_future());
    if opens_browser && console_proxy::browser(&url) {
        eprintln!("Sign in with your browser. If it does not open, use this link:\n{url}");
    } else {
        eprintln!("Open this link in a browser on this machine, or use --device:\n{url}");
    }
    let response = tokio::time::timeout(TIMEOUT, responses.recv()).await.ok().flatten();
    let mut response = response.ok_or_else(|| Failure::failed("the sign-in was not completed within 10 minutes"))?;
    let Some(code) = response.remove("code") else {
        let reasons: Vec<String> =
            ["error", "error_description"].iter().filter_map(|key| response.remove(*key)).collect();
        return Err(failure(oidc::Error::Refused(reasons.join(": "))));
    };
    provider.redeem(code, verifier, &redirect).await.map_err(failure)
}
