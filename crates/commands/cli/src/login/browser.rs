//! The authorization code flow, with a redirect to this machine.

use std::collections::HashMap;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use exit_code::Failure;
use http::StatusCode;
use oidc::{Attempt, Authorization, Provider, Tokens};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

const TIMEOUT: Duration = Duration::from_secs(600);
/// How long a redirected tab has to return before its link is printed.
const QUIET: Duration = Duration::from_secs(10);

type Parameters = HashMap<String, String>;

pub struct Browser {
    redirect: String,
    opens: bool,
    requests: mpsc::Receiver<(Parameters, oneshot::Sender<Response>)>,
    /// The tab that has returned from the provider. It waits, because another attempt redirects it.
    tab: Option<oneshot::Sender<Response>>,
    server: tokio::task::JoinHandle<std::io::Result<()>>,
}

impl Browser {
    pub async fn listen(port: u16, opens: bool) -> Result<Browser, Failure> {
        let unusable = |error| {
            Failure::Failed(format!(
                "cannot listen on 127.0.0.1:{port}: {error}; free that port, or use --device, or a --port that the provider allows as a redirect URI"
            ))
        };
        let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(unusable)?;
        let redirect = format!("http://localhost:{}", listener.local_addr().map_err(unusable)?.port());
        let (sender, requests) = mpsc::channel(1);
        let watched = sender.clone();
        let receive = async move |Query(query): Query<Parameters>| {
            let (tab, response) = oneshot::channel::<Response>();
            sender.send((query, tab)).await.ok();
            response
                .await
                .map_err(|_| (StatusCode::BAD_REQUEST, "This is not the sign-in that the terminal is waiting for."))
        };
        let server = axum::serve(listener, Router::new().route("/", get(receive)));
        let server = threads::spawn(server.with_graceful_shutdown(async move { watched.closed().await }).into_future());
        Ok(Browser { redirect, opens, requests, tab: None, server })
    }

    pub async fn sign_in(&mut self, provider: &Provider, attempt: Attempt) -> Result<Tokens, oidc::Error> {
        let Authorization { url, state, verifier } = provider.begin(&self.redirect, attempt)?;
        let is_redirected = self.tab.take().is_some_and(|tab| tab.send(Redirect::to(&url).into_response()).is_ok());
        let early = if is_redirected { self.response(&state, QUIET).await } else { None };
        let mut response = match early {
            Some(response) => response,
            None => self.show(&url, &state).await?,
        };
        let Some(code) = response.remove("code") else {
            let [code, description] =
                ["error", "error_description"].map(|key| response.remove(key).unwrap_or_default());
            return Err(oidc::Error::response(&code, &description));
        };
        provider.complete(code, verifier, &self.redirect, attempt).await
    }

    /// Prints the link, and opens it the first time.
    async fn show(&mut self, url: &str, state: &String) -> Result<Parameters, oidc::Error> {
        if std::mem::take(&mut self.opens) && console_proxy::browser(url) {
            eprintln!("Sign in with your browser. If it does not open, use this link:\n{url}");
        } else {
            eprintln!("Open this link in a browser on this machine, or use --device:\n{url}");
        }
        let late = "the sign-in was not completed within 10 minutes; check that the client has the redirect URI";
        self.response(state, TIMEOUT).await.ok_or_else(|| oidc::Error::Unavailable(format!("{late} {}", self.redirect)))
    }

    async fn response(&mut self, state: &String, within: Duration) -> Option<Parameters> {
        let deadline = Instant::now() + within;
        loop {
            let (query, tab) = timeout_at(deadline, self.requests.recv()).await.ok()??;
            if query.get("state") == Some(state) {
                self.tab = Some(tab);
                return Some(query);
            }
        }
    }

    /// Sends the last page before the process exits.
    pub async fn close(self, is_signed_in: bool) {
        let page = if is_signed_in {
            "You can close this page and return to the terminal."
        } else {
            "The sign-in failed. The terminal shows why."
        };
        if let Some(tab) = self.tab {
            tab.send(page.into_response()).ok();
        }
        drop(self.requests);
        timeout(Duration::from_secs(1), self.server).await.ok();
    }
}
