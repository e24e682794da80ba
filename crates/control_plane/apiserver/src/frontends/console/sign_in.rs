//! The endpoints that issue one-time codes, and that create, describe and end sessions.
//!
//! ```text
//!  certificate or token --POST code--> code --POST session--> cookie + key --DELETE session--> ended
//!            \--------------------------------POST session-------^
//!  POST oidc --> the provider --> its code --POST session--------^
//! ```

use std::sync::Arc;

use api::browser::{CODE_PATH, SESSION_PATH};
use api::status::{self, StatusError};
use apiserver_core::auth::session::{self, Kind, Origin, Secret, Stored};
use apiserver_core::auth::{AUTHENTICATED, Authenticator, Credential, is_component, provider};
use apiserver_core::model::context::Identity;
use apiserver_core::storage::records::Transaction;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use chrono::DateTime;
use http::header::SET_COOKIE;
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};

use super::quota;
use crate::frontends::rest::read_body;
use crate::frontends::rest_status::error_response;
use crate::registry::Registry;

const CODE_SECONDS: i64 = 10 * 60;
const SESSION_SECONDS: i64 = 12 * 60 * 60;
/// Bytes of a request body. Anybody may send one.
const BODY_MAX: usize = 1024;
/// The same with an identity provider, whose codes can be long.
const OIDC_BODY_MAX: usize = 8 << 10;
/// Bytes of an encrypted credential in the store.
const SEALED_MAX: usize = 8 << 10;
const OIDC_SEALED_MAX: usize = 32 << 10;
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
}

/// The response to `raftsman ui`.
#[derive(Default, Serialize)]
struct IssuedCode {
    code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
}

pub(super) fn router(registry: Arc<Registry>, authenticator: Arc<Authenticator>, is_tls: bool) -> Router {
    type This = State<Arc<SignIn>>;
    let code = async |State(this): This, request: Parts| respond(this.issue_code(&request).await);
    let create = async |State(this): This, request: Parts, body: Body| respond(this.create(&request, body).await);
    let describe = async |State(this): This, request: Parts| respond(this.describe(&request));
    let end = async |State(this): This, request: Parts| respond(this.end(&request).await);
    let offered = async |State(this): This| Json(OidcOffer { enabled: this.authenticator.provider.is_some() });
    let begin = async |State(this): This, body: Body| respond(this.begin_oidc(body).await);
    Router::new()
        .route(OIDC_PATH, post(begin).get(offered))
        .route(CODE_PATH, post(code))
        .route(SESSION_PATH, post(create).get(describe).delete(end))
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
        let stored = self.store(&Secret::code(&code), &origin, caller, Transaction::default()).await?;
        Ok((StatusCode::CREATED, Json(IssuedCode { code: Some(code), expires: rfc3339(stored.expires) }))
            .into_response())
    }

    /// A session that the request presents does not authenticate it. It is replaced.
    async fn create(&self, request: &Parts, body: Body) -> Result<Response, StatusError> {
        reject_impersonation(request)?;
        let limit = if self.authenticator.provider.is_some() { OIDC_BODY_MAX } else { BODY_MAX };
        let NewSession { code, verifier, redirect } = parse(&read_body(limit, body).await?)?;
        let (origin, user, mut transaction) = match (code, verifier) {
            (Some(code), None) => self.redeem(&Secret::code(&code)).await?,
            (Some(code), Some(verifier)) => {
                let client = self.authenticator.require_provider()?.client()?;
                let tokens = client.redeem(code, verifier, &redirect).await.map_err(provider::failed)?;
                let user = self.authenticator.authenticate(&Credential::bearer(&tokens.id_token)).await?;
                (Origin::Oidc(tokens), user, Transaction::default())
            }
            (None, _) => {
                let missing = || unauthorized("sign in with a link from `raftsman ui`, or with a token");
                (origin_of(request).ok_or_else(missing)?, caller(request)?.clone(), Transaction::default())
            }
        };
        let replaced = session::presented(&request.headers);
        if let Some((old, _)) = &replaced {
            transaction = transaction.delete(&old.store_key());
        }
        let (key, cookie) = (Secret::random(&mut rand::rng()), Secret::random(&mut rand::rng()));
        let stored = self.store(&Secret::session(&key, &cookie), &origin, &user, transaction).await?;

        let created = CreatedSession { whoami: whoami(&user, Some(&stored)), key: key.clone() };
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
        let begun = client.authorize(&redirect).map_err(provider::failed)?;
        Ok(Json(OidcRedirect { url: begun.url, state: begun.state, verifier: begun.verifier }).into_response())
    }

    /// What a code stands for, and the transaction that uses it up.
    async fn redeem(&self, code: &Secret) -> Result<(Origin, Arc<Identity>, Transaction), StatusError> {
        let key = code.store_key();
        let record = self.registry.records().get::<Stored>(&key).await?.ok_or_else(invalid_code)?;
        let origin = code.open(&record.value, self.registry.now()).ok_or_else(invalid_code)?;
        let user = self.authenticator.identify(&Credential { session: Some(code.clone()), ..Credential::default() });
        let user = user.map_err(|error| if error.code() == 401 { invalid_code() } else { error })?;
        Ok((origin, user, Transaction::default().require(&key, record.revision).delete(&key)))
    }

    /// Adds a code or session to `transaction`, and commits that.
    async fn store(
        &self,
        secret: &Secret,
        origin: &Origin,
        user: &Identity,
        transaction: Transaction,
    ) -> Result<Stored, StatusError> {
        apiserver_core::auth::audit::name(&user.name);
        if is_component(user) {
            return Err(forbidden("the credential of a node or of the control plane cannot sign in to the console"));
        }
        let now = self.registry.now().timestamp();
        let expires = now + if secret.kind() == Kind::Code { CODE_SECONDS } else { SESSION_SECONDS };
        let (expires, sealed_max) = match origin {
            Origin::Certificate(certificate) => (expires.min(certificate.ends), SEALED_MAX),
            Origin::Token(_) => (expires, SEALED_MAX),
            Origin::Oidc(_) => (expires, OIDC_SEALED_MAX),
        };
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
        let stored = session_of(request).and_then(|secret| secret.find(&self.registry.caches));
        Ok(Json(whoami(caller(request)?, stored.as_ref())).into_response())
    }

    /// Both halves suffice. The credential behind them may be invalid now, and could become valid again.
    async fn end(&self, request: &Parts) -> Result<Response, StatusError> {
        let (secret, cookie) = session::presented(&request.headers).ok_or_else(status::unauthorized)?;
        let records = self.registry.records();
        let record = records.get::<Stored>(&secret.store_key()).await?.ok_or_else(status::unauthorized)?;
        apiserver_core::auth::audit::name(&record.value.user);
        records.commit(Transaction::default().delete(&record.key)).await?;
        let mut response = Json(serde_json::Map::new()).into_response();
        self.set_cookie(&mut response, &cookie, "", 0);
        Ok(response)
    }

    fn set_cookie(&self, response: &mut Response, name: &str, value: &str, seconds: i64) {
        let secure = if self.is_tls { "; Secure" } else { "" };
        let line = format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
        response.headers_mut().append(SET_COOKIE, HeaderValue::from_str(&line).expect("names and values are hex"));
    }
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

fn whoami(user: &Identity, session: Option<&Stored>) -> Whoami {
    let expires = session.and_then(|stored| rfc3339(stored.expires));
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
