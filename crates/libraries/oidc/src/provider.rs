//! Discovery, and the flows that obtain tokens: authorization code with PKCE, device, and refresh.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, DeviceAuthorizationUrl, EndpointMaybeSet,
    EndpointNotSet, ErrorResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError,
    RevocationUrl, Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse,
    TokenResponse, TokenUrl,
};
use serde::{Deserialize, Serialize};

use crate::claims::TOKEN_MAX;
use crate::error::{Error, Rejection};
use crate::http::Http;
use crate::keys::KeySet;
use crate::request::{Attempt, Registration, Setback};
use crate::tokens::Tokens;

/// For all requests of one refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(15);

/// A sign-in that a browser has to complete at `url`. The other two fields stay with the client.
#[derive(Serialize)]
pub struct Authorization {
    pub url: String,
    pub state: String,
    pub verifier: String,
}

/// An issuer that only signs tokens, such as a CI system, has no endpoints.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<AuthUrl>,
    token_endpoint: Option<TokenUrl>,
    device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
    revocation_endpoint: Option<RevocationUrl>,
    end_session_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    code_challenge_methods_supported: Option<Vec<String>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl oauth2::ExtraTokenFields for IdToken {}

type Response = StandardTokenResponse<IdToken, BasicTokenType>;
type Client<Endpoint> = oauth2::Client<
    BasicErrorResponse,
    Response,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    Endpoint,
    Endpoint,
    EndpointNotSet,
    Endpoint,
    Endpoint,
>;

pub struct Provider {
    http: Http,
    client: Client<EndpointMaybeSet>,
    registration: Registration,
    metadata: Metadata,
}

impl Provider {
    pub async fn discover(registration: &Registration) -> Result<Provider, Error> {
        let Registration { issuer, client_id, client_secret, ca, .. } = registration.clone();
        let http = Http::new(&ca)?;
        let found = http.get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))).await;
        let found: Metadata = found.map_err(|error| match error {
            Error::Unavailable(why) => Error::Unavailable(format!(
                "{why}; if the provider is up, check the network and HTTPS_PROXY, and the servers' --oidc-issuer-url and --oidc-ca-file"
            )),
            refused @ Error::Refused(_) => refused,
        })?;
        if found.issuer != issuer {
            let message = format!("its issuer is {:?}, not {issuer:?}; correct --oidc-issuer-url", found.issuer);
            return Err(Error::Unavailable(message));
        }
        let mut client = Client::<EndpointNotSet>::new(ClientId::new(client_id))
            .set_auth_uri_option(found.authorization_endpoint.clone().filter(|url| url.url().scheme() == "https"))
            .set_token_uri_option(found.token_endpoint.clone())
            .set_device_authorization_url_option(found.device_authorization_endpoint.clone())
            .set_revocation_url_option(found.revocation_endpoint.clone());
        if let Some(secret) = client_secret {
            client = client.set_client_secret(ClientSecret::new(secret));
        }
        Ok(Provider { http, client, registration: registration.clone(), metadata: found })
    }

    pub async fn keys(&self) -> Result<KeySet, Error> {
        let url = &self.metadata.jwks_uri;
        let keys = Some(KeySet::parse(&self.http.get(url).await?)).filter(|keys| !keys.is_empty());
        keys.ok_or_else(|| Error::Unavailable(format!("{url} has no usable key")))
    }

    /// What to try after `last`, if anything.
    pub fn retry(&self, last: Attempt, setback: Setback<'_>) -> Option<Attempt> {
        self.registration.retry(self.metadata.scopes_supported.as_deref().unwrap_or_default(), last, setback)
    }

    fn scopes(&self, attempt: Attempt) -> BTreeSet<String> {
        self.registration.scopes(self.metadata.scopes_supported.as_deref().unwrap_or_default(), attempt)
    }

    /// The remedy if the provider has ignored a request to reauthenticate.
    pub fn sign_out_advice(&self) -> String {
        let url = self.metadata.end_session_endpoint.as_ref().unwrap_or(&self.metadata.issuer);
        format!(
            "the provider has reused its session, so sign out at {url} or use a private browser window, and sign in again"
        )
    }

    /// See [`Tokens::warnings`].
    pub fn warnings(&self, tokens: &Tokens) -> Vec<String> {
        tokens.warnings(self.registration.groups_claim.as_deref())
    }

    /// Begins the authorization code flow.
    pub fn begin(&self, redirect: &str, attempt: Attempt) -> Result<Authorization, Error> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let request = self.client.authorize_url(CsrfToken::new_random).map_err(no_endpoint)?;
        let mut request = request.add_scopes(self.scopes(attempt).into_iter().map(Scope::new));
        // Google has this parameter in place of the scope `offline_access`.
        for (key, value) in self.registration.parameters(&[("access_type", "offline")], attempt) {
            request = request.add_extra_param(key, value);
        }
        let (url, state) = request.set_pkce_challenge(challenge).set_redirect_uri(redirect_url(redirect)?).url();
        Ok(Authorization { url: url.into(), state: state.into_secret(), verifier: verifier.into_secret() })
    }

    /// Completes it.
    pub async fn complete(
        &self,
        code: String,
        verifier: String,
        redirect: &str,
        attempt: Attempt,
    ) -> Result<Tokens, Error> {
        let (code, verifier) = (&code, &verifier);
        let response = self.authenticated(AuthType::BasicAuth, |client| async move {
            let request = client.exchange_code(AuthorizationCode::new(code.clone())).map_err(no_endpoint)?;
            let request = request.set_pkce_verifier(PkceCodeVerifier::new(verifier.clone()));
            request.set_redirect_uri(redirect_url(redirect)?).request_async(&self.http).await.map_err(failed)
        });
        tokens(&response.await?, self.scopes(attempt))
    }

    /// The device flow. `show` gets the URL to visit, and the code to enter there.
    pub async fn device(&self, attempt: Attempt, show: impl FnOnce(&str, &str)) -> Result<Tokens, Error> {
        // Keycloak requires PKCE here too, if it does for the client. Others ignore it.
        let has_pkce = may_support(self.metadata.code_challenge_methods_supported.as_deref(), "S256");
        let (challenge, verifier) = &PkceCodeChallenge::new_random_sha256();
        let pkce = [("code_challenge", challenge.as_str()), ("code_challenge_method", "S256")];
        let parameters = &self.registration.parameters(if has_pkce { &pkce } else { &[] }, attempt);
        // Dex reads only the form here, and fails only later, in the browser.
        let begun = self.authenticated(AuthType::RequestBody, |client| async move {
            let missing = |_| Error::refused("it does not offer the device flow; sign in without --device");
            let mut request = client.exchange_device_code().map_err(missing)?;
            for (key, value) in parameters {
                request = request.add_extra_param(*key, *value);
            }
            let request = request.add_scopes(self.scopes(attempt).into_iter().map(Scope::new));
            request.request_async(&self.http).await.map_err(failed)
        });
        let begun: StandardDeviceAuthorizationResponse = begun.await?;
        let url = begun.verification_uri_complete().map_or(begun.verification_uri().as_str(), |url| url.secret());
        show(url, begun.user_code().secret());
        let begun = &begun;
        let response = self.authenticated(AuthType::BasicAuth, |client| async move {
            let mut polling = client.exchange_device_access_token(begun).map_err(no_endpoint)?;
            if has_pkce {
                polling = polling.add_extra_param("code_verifier", verifier.secret());
            }
            polling.request_async(&self.http, tokio::time::sleep, None).await.map_err(failed)
        });
        tokens(&response.await?, self.scopes(attempt))
    }

    /// The provider may invalidate `old`, so the caller must save the result, and must not refresh twice at once.
    pub async fn refresh(&self, old: &Tokens) -> Result<Tokens, Error> {
        let token = old.refresh_token.clone().ok_or_else(|| Error::refused("it has issued no refresh token"))?;
        let (token, scopes) =
            (&RefreshToken::new(token), &old.scopes.clone().unwrap_or_else(|| self.scopes(Attempt::default())));
        let response = self.authenticated(AuthType::BasicAuth, |client| async move {
            let request = || client.exchange_refresh_token(token).map_err(no_endpoint);
            // Without the scopes, Okta omits the groups or the ID token. Others refuse a scope that they did not grant.
            let scoped = request()?.add_scopes(scopes.clone().into_iter().map(Scope::new));
            match scoped.request_async(&self.http).await.map_err(failed) {
                Err(error) if matches!(error.code(), "invalid_scope" | "invalid_request") => {
                    Ok((request()?.request_async(&self.http).await.map_err(failed)?, BTreeSet::new()))
                }
                result => Ok((result?, scopes.clone())),
            }
        });
        let (response, scopes) =
            tokio::time::timeout(REFRESH_TIMEOUT, response).await.map_err(Error::unavailable)??;
        let refresh_token = Some(response.refresh_token().unwrap_or(token).secret().clone());
        let is_valid = UNIX_EPOCH.elapsed().is_ok_and(|now| now.as_secs().cast_signed() < old.expires());
        if response.extra_fields().id_token.is_none() && is_valid {
            return Ok(Tokens { refresh_token, is_reused: true, ..old.clone() });
        }
        Ok(Tokens { refresh_token, ..tokens(&response, scopes)? })
    }

    /// Ends the refresh token, if there is one.
    pub async fn revoke(&self, tokens: &Tokens) -> Result<(), Error> {
        let Some(token) = &tokens.refresh_token else { return Ok(()) };
        let revoked = self.authenticated(AuthType::BasicAuth, |client| async move {
            let request = client.revoke_token(RefreshToken::new(token.clone()).into());
            let missing = |_| Error::refused("it does not offer revocation; end the session in your account there");
            request.map_err(missing)?.request_async(&self.http).await.map_err(failed)
        });
        revoked.await
    }

    /// Sends the client secret as `preferred` unless discovery excludes that. If the provider does not recognize the client,
    /// tries the other method, because a client may be registered for only one.
    async fn authenticated<T, F>(
        &self,
        preferred: AuthType,
        send: impl Fn(Client<EndpointMaybeSet>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (name, other) = match preferred {
            AuthType::BasicAuth => ("client_secret_basic", AuthType::RequestBody),
            _ => ("client_secret_post", AuthType::BasicAuth),
        };
        let is_supported = may_support(self.metadata.token_endpoint_auth_methods_supported.as_deref(), name);
        let (first, second) = if is_supported { (preferred, other) } else { (other, preferred) };
        match send(self.client.clone().set_auth_type(first)).await {
            Err(error) if error.code() == "invalid_client" && self.registration.client_secret.is_some() => {}
            result => return result,
        }
        send(self.client.clone().set_auth_type(second)).await
    }
}

/// Discovery documents often omit a list.
fn may_support(listed: Option<&[String]>, name: &str) -> bool {
    listed.is_none_or(|all| all.iter().any(|it| it == name))
}

fn redirect_url(text: &str) -> Result<Cow<'static, RedirectUrl>, Error> {
    RedirectUrl::new(text.to_owned()).map(Cow::Owned).map_err(|_| Error::refused("the redirect URI is invalid"))
}

fn tokens(response: &Response, scopes: BTreeSet<String>) -> Result<Tokens, Error> {
    let missing = || Error::refused("its response has no ID token; check that the client may have the scope openid");
    let id_token = response.extra_fields().id_token.clone().ok_or_else(missing)?;
    if id_token.len() > TOKEN_MAX {
        return Err(Error::Unavailable(Rejection::TooLarge.to_string()));
    }
    let refresh_token = response.refresh_token().map(|token| token.secret().clone());
    Ok(Tokens { id_token, refresh_token, scopes: Some(scopes), is_reused: false })
}

fn no_endpoint(_: oauth2::ConfigurationError) -> Error {
    Error::refused("it lists no HTTPS endpoint for signing in; put one of its ID tokens in a kubeconfig instead")
}

fn failed<T: ErrorResponse>(error: RequestTokenError<Error, T>) -> Error {
    match error {
        RequestTokenError::ServerResponse(response) => {
            let response = serde_json::to_value(response).unwrap_or_default();
            let text = |key: &str| response[key].as_str().unwrap_or_default();
            Error::response(text("error"), text("error_description"))
        }
        RequestTokenError::Request(error) => error,
        // Its cause may quote a token.
        other => Error::Unavailable(format!("{other}; check the client ID and the provider's log")),
    }
}
