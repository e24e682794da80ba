//! The endpoints that issue one-time codes, and that create, describe and end sessions.
//!
//! ```text
//!  certificate or token --POST code--> code --POST session--> cookie + key --DELETE session--> ended
//!            \--------------------------------POST session-------^
//!  POST oidc --> the provider --> its code --POST session--------^
//! ```
//!
//! The servers refresh a session from the provider's code. They never get the CLI's refresh token, which two holders cannot share.
//! Instead, the proxy of `raftsman ui` renews its sessions with the CLI's current ID token (`PUT session`).

use std::sync::Arc;

use api::browser::{CODE_PATH, RENEWAL_HEADER, SESSION_PATH};
use api::status::{self, StatusError};
use apiserver_core::auth::session::{self, Kind, OIDC_SEALED_MAX, Origin, Secret, Stored};
use apiserver_core::auth::{AUTHENTICATED, Authenticator, Credential, is_component, provider, revocation};
use apiserver_core::model::context::Identity;
use apiserver_core::storage::records::{Transaction, Update};
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use chrono::DateTime;
use http::header::SET_COOKIE;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use oidc::{Attempt, Provider, Setback};
use serde::{Deserialize, Serialize};
use tokio::time::{Duration, Instant, sleep};

use super::quota;
use crate::frontends::rest::read_body;
use crate::frontends::rest_status::error_response;
use crate::registry::Registry;

const CODE_SECONDS: i64 = 10 * 60;
const SESSION_SECONDS: i64 = 12 * 60 * 60;
/// How long signing out waits for a refresh.
const REFRESH_WAIT: Duration = Duration::from_secs(2);
/// Bytes of a request body. Anybody may send one.
const BODY_MAX: usize = 1024;
/// The same with an identity provider, whose codes can be long.
const OIDC_BODY_MAX: usize = 8 << 10;
/// Bytes of an encrypted credential in the store.
const SEALED_MAX: usize = 8 << 10;
/// GET tells whether there is an identity provider, and POST begins a sign-in there.
const OIDC_PATH: &str = "/ui/auth/oidc";

struct SignIn {
    registry: Arc<Registry>,
    authenticator: Arc<Authenticator>,
    /// Whether cookies get the attribute `Secure`.
    is_tls: bool,
}

/// The body of `POST /ui/auth/session` and `POST /ui/auth/oidc`. Without a code, the request's token signs in.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(deny_unknown_fields)]
struct NewSession {
    code: Option<String>,
    /// Set for a code of the identity provider.
    verifier: Option<String>,
    /// The console's URL, to which the provider returns.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<String>"))]
    redirect: String,
    /// From `OidcRedirect`.
    #[cfg_attr(test, ts(optional, type = "object"))]
    attempt: Option<Attempt>,
    /// The provider's `error` and `error_description`, in place of a code.
    refusal: Option<(String, String)>,
}

/// `GET /ui/auth/session`
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Whoami {
    user: String,
    groups: Vec<String>,
    /// In RFC 3339. Null if the server knows the user without a session.
    expires: Option<String>,
}

/// `POST /ui/auth/session`
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct CreatedSession {
    #[serde(flatten)]
    whoami: Whoami,
    /// The page's half of the session. The other half is a cookie.
    key: String,
    warnings: Vec<String>,
    /// Another attempt, which may get a refresh token.
    retry: Option<OidcRedirect>,
}

/// `GET /ui/auth/oidc`
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct OidcOffer {
    enabled: bool,
}

/// `POST /ui/auth/oidc`: a sign-in that the browser has to complete at `url`.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct OidcRedirect {
    url: String,
    state: String,
    verifier: String,
    #[cfg_attr(test, ts(type = "object"))]
    attempt: Attempt,
}

impl OidcRedirect {
    fn new(client: &Provider, redirect: &str, attempt: Attempt) -> Result<Self, StatusError> {
        let begun = client.begin(redirect, attempt).map_err(provider::failed)?;
        Ok(OidcRedirect { url: begun.url, state: begun.state, verifier: begun.verifier, attempt })
    }
}

/// What a new code or session stands for.
struct Grant {
    origin: Origin,
    user: Arc<Identity>,
    /// Whether it may outlast its present token, because `raftsman ui` can bring the next one.
    is_renewable: bool,
    /// Uses up the code, and deletes the session that this one replaces.
    transaction: Transaction,
}

impl Grant {
    fn new(origin: Origin, user: Arc<Identity>) -> Grant {
        Grant { origin, user, is_renewable: false, transaction: Transaction::default() }
    }
}

/// The response to `raftsman ui`.
#[derive(Default, Serialize)]
struct IssuedCode {
    code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    /// When its ID token expires, if it stands for one.
    #[serde(rename = "tokenExpires", skip_serializing_if = "Option::is_none")]
    token_expires: Option<String>,
}

pub(super) fn router(registry: Arc<Registry>, authenticator: Arc<Authenticator>, is_tls: bool) -> Router {
    type This = State<Arc<SignIn>>;
    let code = async |State(this): This, request: Parts| respond(this.issue_code(&request).await);
    let create = async |State(this): This, request: Parts, body: Body| respond(this.create(&request, body).await);
    let describe = async |State(this): This, request: Parts| respond(this.describe(&request));
    let renew = async |State(this): This, request: Parts| respond(this.renew(&request).await);
    let end = async |State(this): This, request: Parts| respond(this.end(&request).await);
    let offered = async |State(this): This| Json(OidcOffer { enabled: this.authenticator.provider.is_some() });
    let begin = async |State(this): This, body: Body| respond(this.begin_oidc(body).await);
    Router::new()
        .route(OIDC_PATH, post(begin).get(offered))
        .route(CODE_PATH, post(code))
        .route(SESSION_PATH, post(create).get(describe).put(renew).delete(end))
        .with_state(Arc::new(SignIn { registry, authenticator, is_tls }))
}

fn respond(result: Result<Response, StatusError>) -> Response {
    result.unwrap_or_else(|error| error_response(&error))
}

impl SignIn {
    async fn issue_code(&self, request: &Parts) -> Result<Response, StatusError> {
        let caller = caller(request)?;
        reject_impersonation(request)?;
        if session_of(request).is_some() {
            return Err(forbidden("a session cannot create sign-in codes; run `raftsman ui`"));
        }
        // With `--insecure` the caller has no credential, and a browser needs none either.
        let Some(origin) = origin_of(request) else { return Ok(Json(IssuedCode::default()).into_response()) };
        let code = Secret::random(&mut rand::rng());
        let is_renewable = has_id_token(caller);
        let token_expires = rfc3339(self.authenticator.end_of(&origin)).filter(|_| is_renewable);
        let stored =
            self.store(&Secret::code(&code), Grant { is_renewable, ..Grant::new(origin, caller.clone()) }).await?;
        let issued = IssuedCode { code: Some(code), expires: rfc3339(stored.expires), token_expires };
        Ok((StatusCode::CREATED, Json(issued)).into_response())
    }

    /// A session that the request presents does not authenticate it. It is replaced.
    async fn create(&self, request: &Parts, body: Body) -> Result<Response, StatusError> {
        reject_impersonation(request)?;
        let limit = if self.authenticator.provider.is_some() { OIDC_BODY_MAX } else { BODY_MAX };
        let new = parse(&read_body(limit, body).await?)?;
        let grant = match (&new.code, &new.verifier, &new.refusal) {
            (Some(_), Some(_), _) | (_, _, Some(_)) => return self.complete_oidc(request, new).await,
            (Some(code), None, None) => self.redeem(request, &Secret::code(code)).await?,
            (None, _, None) => {
                let missing = || unauthorized("sign in with a link from `raftsman ui`, or with a token");
                Grant::new(origin_of(request).ok_or_else(missing)?, caller(request)?.clone())
            }
        };
        self.open(request, grant, Vec::new(), None).await
    }

    async fn open(
        &self,
        request: &Parts,
        mut grant: Grant,
        warnings: Vec<String>,
        retry: Option<OidcRedirect>,
    ) -> Result<Response, StatusError> {
        let (replaced, user) = (session::presented(&request.headers), grant.user.clone());
        if let Some((old, _)) = &replaced {
            // Its refresh token is not revoked, because some providers would end the new one with it.
            grant.transaction = grant.transaction.delete(&old.store_key());
        }
        let (key, cookie) = (Secret::random(&mut rand::rng()), Secret::random(&mut rand::rng()));
        let stored = self.store(&Secret::session(&key, &cookie), grant).await?;

        let created = CreatedSession { whoami: whoami(&user, Some(stored.expires)), key: key.clone(), warnings, retry };
        let mut response = (StatusCode::CREATED, Json(created)).into_response();
        self.set_cookie(&mut response, &session::cookie_name(&key), &cookie, SESSION_SECONDS);
        if let Some((_, name)) = replaced {
            self.set_cookie(&mut response, &name, "", 0);
        }
        Ok(response)
    }

    /// The page keeps the state and the verifier, so any server can complete the sign-in.
    async fn begin_oidc(&self, body: Body) -> Result<Response, StatusError> {
        let client = self.authenticator.require_provider()?.client()?;
        let redirect = parse(&read_body(BODY_MAX, body).await?)?.redirect;
        Ok(Json(OidcRedirect::new(&client, &redirect, Attempt::default())?).into_response())
    }

    /// If another attempt may do better, the response has it as `retry`, whether that is a session or an error.
    async fn complete_oidc(&self, request: &Parts, new: NewSession) -> Result<Response, StatusError> {
        let NewSession { code, verifier, redirect, attempt, refusal } = new;
        let (client, attempt) = (self.authenticator.require_provider()?.client()?, attempt.unwrap_or_default());
        let retry = |setback: Setback<'_>| OidcRedirect::new(&client, &redirect, client.retry(attempt, setback)?).ok();
        let tokens = match refusal {
            Some((error, description)) => Err(oidc::Error::response(&error, &description)),
            None => client.complete(code.unwrap_or_default(), verifier.unwrap_or_default(), &redirect, attempt).await,
        };
        let tokens = match tokens {
            Ok(tokens) => tokens,
            Err(error) => return refuse(retry(Setback::Failed(&error)), provider::failed(error)),
        };
        let user = match self.authenticator.authenticate(&Credential::bearer(&tokens.id_token)).await {
            Err(error) if status::has_cause(error.status(), status::CREDENTIAL_REVOKED) => {
                // As in `raftsman login`, so that authenticating again revives no other sign-in of the provider's session.
                self.revoke(tokens).await.ok();
                let error = unauthorized(&format!("{error}; {}", client.sign_out_advice()));
                return refuse(retry(Setback::Revoked), error.caused_by(status::CREDENTIAL_REVOKED));
            }
            user => user?,
        };
        let next = tokens.refresh_token.is_none().then(|| retry(Setback::NoRefreshToken)).flatten();
        let warnings = client.warnings(&tokens);
        self.open(request, Grant::new(Origin::Oidc(tokens), user), warnings, next).await
    }

    async fn redeem(&self, request: &Parts, code: &Secret) -> Result<Grant, StatusError> {
        let key = code.store_key();
        let record = self.registry.records().get::<Stored>(&key).await?.ok_or_else(invalid_code)?;
        let origin = code.open(&record.value, self.registry.now()).ok_or_else(invalid_code)?;
        let transaction = Transaction::default().require(&key, record.revision).delete(&key);
        if let Some(offer) = self.offer(request).await.ok().filter(|offer| self.renews(offer, code, &record.value)) {
            return Ok(Grant { transaction, ..offer });
        }
        let user = self.authenticator.identify(&Credential { session: Some(code.clone()), ..Credential::default() });
        let is_invalid =
            |error: &StatusError| error.code() == 401 && !status::has_cause(error.status(), status::USER_BLOCKED);
        let user = user.map_err(|error| if is_invalid(&error) { invalid_code() } else { error })?;
        Ok(Grant { transaction, ..Grant::new(origin, user) })
    }

    /// The token in [`RENEWAL_HEADER`].
    async fn offer(&self, request: &Parts) -> Result<Grant, StatusError> {
        let authorization =
            request.headers.get(RENEWAL_HEADER).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let credential = Credential { authorization, ..Credential::default() };
        let origin = credential.origin().ok_or_else(status::unauthorized)?;
        Ok(Grant { is_renewable: true, ..Grant::new(origin, self.authenticator.authenticate(&credential).await?) })
    }

    /// Whether `offer` may replace the token in `stored`: both are ID tokens of one user, and no revocation would be undone.
    fn renews(&self, offer: &Grant, secret: &Secret, stored: &Stored) -> bool {
        has_id_token(&offer.user)
            && offer.user.proof.listed == stored.proof.listed
            && revocation::check(&self.registry.caches, &stored.proof).is_ok()
            && matches!(secret.open(stored, self.registry.now()), Some(Origin::Token(_)))
    }

    /// The session's end stays as it is, so one that was not opened as renewable gains no time.
    async fn renew(&self, request: &Parts) -> Result<Response, StatusError> {
        let (secret, _) = session::presented(&request.headers).ok_or_else(status::unauthorized)?;
        let offer = self.offer(request).await?;
        apiserver_core::auth::audit::name(&offer.user.name);
        let replace = |old: Option<Stored>| {
            let mut stored = old.filter(|old| self.renews(&offer, &secret, old)).ok_or_else(status::unauthorized)?;
            // Revoking the first token or the current one ends the session.
            stored.proof.aliases = [&offer.user.proof.aliases[..], std::slice::from_ref(&offer.user.proof.id)].concat();
            Ok((Update::Put(secret.seal(&offer.origin, Stored { nonce: pki::seal::random(), ..stored })), ()))
        };
        self.registry.records().update(&secret.store_key(), replace).await?;
        Ok(Json(serde_json::Map::new()).into_response())
    }

    /// Adds a code or session to the grant's transaction, and commits that.
    async fn store(&self, secret: &Secret, grant: Grant) -> Result<Stored, StatusError> {
        let Grant { ref origin, ref user, is_renewable, transaction } = grant;
        apiserver_core::auth::audit::name(&user.name);
        if is_component(user) {
            return Err(forbidden("the credential of a node or of the control plane cannot sign in to the console"));
        }
        let now = self.registry.now().timestamp();
        let expires = now + if secret.kind() == Kind::Code { CODE_SECONDS } else { SESSION_SECONDS };
        let expires = if is_renewable { expires } else { expires.min(self.authenticator.end_of(origin)) };
        let sealed_max = if has_id_token(user) { OIDC_SEALED_MAX } else { SEALED_MAX };
        let record =
            Stored { user: user.name.clone(), proof: user.proof.clone(), created: now, expires, ..Stored::default() };
        let stored = secret.seal(origin, record);
        if stored.sealed.len() > sealed_max {
            let most = (sealed_max / 4 * 3) >> 10;
            return Err(status::bad_request(format!(
                "this credential is larger than {most} KiB; sign in with a smaller token"
            )));
        }
        if secret.kind() == Kind::Session {
            apiserver_core::auth::audit::issued(&session::id(&secret.store_key()));
        }
        let records = self.registry.records();
        let all = records.list::<Stored>(secret.kind().prefix()).await?;
        let obsolete = quota::make_room(&all, &user.name, self.registry.authorizer.is_cluster_admin(user), now)?;
        let transaction = obsolete.into_iter().fold(transaction, Transaction::delete).put(&secret.store_key(), &stored);
        // The only requirement is that a code has not been used meanwhile.
        records.commit(transaction).await?.ok_or_else(invalid_code)?;
        Ok(stored)
    }

    fn describe(&self, request: &Parts) -> Result<Response, StatusError> {
        let expires = session_of(request).and_then(|secret| {
            let stored = secret.find(&self.registry.caches)?;
            // The provider may have turned out to send no new ID tokens.
            let signed_in =
                secret.open(&stored, self.registry.now()).filter(|origin| matches!(origin, Origin::Oidc(_)));
            Some(signed_in.map_or(stored.expires, |origin| stored.expires.min(self.authenticator.end_of(&origin))))
        });
        Ok(Json(whoami(caller(request)?, expires)).into_response())
    }

    /// Both halves suffice. The credential behind them may be invalid now, and could become valid again.
    async fn end(&self, request: &Parts) -> Result<Response, StatusError> {
        let (secret, cookie) = session::presented(&request.headers).ok_or_else(status::unauthorized)?;
        // A refresh that is under way replaces the token to revoke.
        let is_refreshing = |stored: Stored| self.registry.now().timestamp() < stored.refreshing_until;
        let deadline = Instant::now() + REFRESH_WAIT;
        while secret.find(&self.registry.caches).is_some_and(is_refreshing) && Instant::now() < deadline {
            sleep(REFRESH_WAIT / 40).await;
        }
        let delete = |old: Option<Stored>| Ok((Update::Delete, old.ok_or_else(status::unauthorized)?));
        let stored = self.registry.records().update(&secret.store_key(), delete).await?;
        apiserver_core::auth::audit::name(&stored.user);
        let mut body = serde_json::Map::new();
        if let Some(Origin::Oidc(tokens)) = secret.open(&stored, DateTime::UNIX_EPOCH)
            && let Err(error) = self.revoke(tokens).await
        {
            tracing::warn!(user = stored.user, %error, "cannot revoke the refresh token of a console session");
            let warning = format!("The refresh token was deleted, but not revoked: {error}.");
            body.insert("warning".to_owned(), warning.into());
        }
        let mut response = Json(body).into_response();
        self.set_cookie(&mut response, &cookie, "", 0);
        Ok(response)
    }

    /// In its own task, because the user may close the tab.
    async fn revoke(&self, tokens: oidc::Tokens) -> Result<(), StatusError> {
        let client = self.authenticator.require_provider()?.client()?;
        let revoked = threads::spawn(async move { client.revoke(&tokens).await }).await;
        revoked.map_err(|error| status::internal_error(error.to_string()))?.map_err(provider::failed)
    }

    fn set_cookie(&self, response: &mut Response, name: &str, value: &str, seconds: i64) {
        let secure = if self.is_tls { "; Secure" } else { "" };
        let line = format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
        response.headers_mut().append(SET_COOKIE, HeaderValue::from_str(&line).expect("names and values are hex"));
    }
}

fn refuse(retry: Option<OidcRedirect>, error: StatusError) -> Result<Response, StatusError> {
    let Some(retry) = retry else { return Err(error) };
    let mut body: serde_json::Value = serde_json::from_slice(&proto::json::to_vec(error.status())).unwrap_or_default();
    body["retry"] = serde_json::json!(retry);
    Ok((StatusCode::UNAUTHORIZED, Json(body)).into_response())
}

fn has_id_token(user: &Identity) -> bool {
    user.proof.listed.starts_with(revocation::OIDC)
}

/// The error quotes nothing of the body, which may hold a secret.
fn parse(body: &[u8]) -> Result<NewSession, StatusError> {
    if body.is_empty() {
        return Ok(NewSession::default());
    }
    let expected = r#"the body must be {"code": "CODE"}, or {} with a token in the Authorization header"#;
    serde_json::from_slice(body).map_err(|_| status::bad_request(expected))
}

fn caller(request: &Parts) -> Result<&Arc<Identity>, StatusError> {
    let caller = request.extensions.get::<Arc<Identity>>().filter(|caller| caller.in_group(AUTHENTICATED));
    caller.ok_or_else(status::unauthorized)
}

fn session_of(request: &Parts) -> Option<&Secret> {
    request.extensions.get::<Credential>()?.session.as_ref()
}

fn origin_of(request: &Parts) -> Option<Origin> {
    request.extensions.get::<Credential>()?.origin()
}

/// Ignoring the headers would hand out the caller's own permissions under another name.
fn reject_impersonation(request: &Parts) -> Result<(), StatusError> {
    if request.headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Err(forbidden("cannot sign in to the console by impersonation; use a token of that user"));
    }
    Ok(())
}

fn whoami(user: &Identity, expires: Option<i64>) -> Whoami {
    let expires = expires.and_then(rfc3339);
    Whoami { user: user.name.clone(), groups: user.groups.clone(), expires }
}

fn rfc3339(seconds: i64) -> Option<String> {
    DateTime::from_timestamp(seconds, 0).map(api::time::rfc3339)
}

fn invalid_code() -> StatusError {
    unauthorized("this sign-in link has expired or was already used; run `raftsman ui` for a new one")
}

fn unauthorized(message: &str) -> StatusError {
    status::failure(401, "Unauthorized", message)
}

fn forbidden(message: &str) -> StatusError {
    status::failure(403, "Forbidden", message)
}

#[cfg(test)]
pub(super) fn visit_types(types: &mut impl ts_rs::TypeVisitor) {
    types.visit::<NewSession>();
    types.visit::<Whoami>();
    types.visit::<CreatedSession>();
    types.visit::<OidcOffer>();
    types.visit::<OidcRedirect>();
}
