//! Discovery, and the flows that obtain tokens: authorization code with PKCE, device, and refresh.

use std::borrow::Cow;
use std::fmt::Display;

use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, DeviceAuthorizationUrl, EndpointMaybeSet,
    EndpointNotSet, ErrorResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError,
    RevocationUrl, Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse,
    TokenResponse, TokenUrl,
};
use serde::{Deserialize, Serialize};

use crate::claims::{seconds, unverified};
use crate::error::Error;
use crate::http::Http;
use crate::keys::KeySet;

/// Requested if the provider lists them.
const SCOPES: [&str; 4] = ["offline_access", "email", "profile", "groups"];
/// Asking for a maximum age obliges the provider to include `auth_time`, which lets a revocation outlast refreshes.
const MAX_AGE: &str = "86400";

/// A client's registration with a provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registration {
    pub issuer: String,
    pub client_id: String,
    pub client_secret: Option<String>,
    /// PEM; empty for the system's CAs.
    pub ca: String,
    pub extra_scopes: Vec<String>,
}

impl std::fmt::Debug for Registration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Registration({} at {})", self.client_id, self.issuer)
    }
}

/// The result of a sign-in or a refresh. Nothing in it has been verified.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tokens {
    pub id_token: String,
    pub refresh_token: Option<String>,
}

impl Tokens {
    /// When the ID token expires, in Unix seconds.
    pub fn expires(&self) -> i64 {
        seconds(&unverified(&self.id_token)["exp"]).unwrap_or_default()
    }

    /// Halfway through the ID token's life, which leaves the other half for an outage of the provider.
    pub fn refresh_at(&self) -> i64 {
        let issued = seconds(&unverified(&self.id_token)["iat"]).filter(|_| self.refresh_token.is_some());
        issued.map_or(self.expires(), |issued| issued.midpoint(self.expires()))
    }
}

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
    scopes_supported: Option<Vec<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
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
    jwks_uri: String,
    scopes: Vec<Scope>,
}

impl Provider {
    pub async fn discover(registration: &Registration) -> Result<Provider, Error> {
        let Registration { issuer, client_id, client_secret, ca, extra_scopes } = registration.clone();
        let http = Http::new(&ca)?;
        let found: Metadata =
            http.get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))).await?;
        if found.issuer != issuer {
            let message = format!("its issuer is {:?}, not {issuer:?}; correct --oidc-issuer-url", found.issuer);
            return Err(Error::Unavailable(message));
        }
        let mut client = Client::<EndpointNotSet>::new(ClientId::new(client_id))
            .set_auth_uri_option(found.authorization_endpoint.filter(|url| url.url().scheme() == "https"))
            .set_token_uri_option(found.token_endpoint)
            .set_device_authorization_url_option(found.device_authorization_endpoint)
            .set_revocation_url_option(found.revocation_endpoint);
        if let Some(secret) = client_secret {
            client = client.set_client_secret(ClientSecret::new(secret));
        }
        let mut scopes = found.scopes_supported.unwrap_or_default();
        scopes.retain(|scope| SCOPES.contains(&scope.as_str()));
        scopes.extend(extra_scopes.into_iter().chain(["openid".to_owned()]));
        scopes.sort();
        scopes.dedup();
        Ok(Provider { http, client, jwks_uri: found.jwks_uri, scopes: scopes.into_iter().map(Scope::new).collect() })
    }

    pub async fn keys(&self) -> Result<KeySet, Error> {
        let keys = Some(KeySet::parse(&self.http.get(&self.jwks_uri).await?)).filter(|keys| !keys.is_empty());
        keys.ok_or_else(|| Error::Unavailable(format!("{} has no usable key", self.jwks_uri)))
    }

    /// Begins the authorization code flow.
    pub fn authorize(&self, redirect: &str) -> Result<Authorization, Error> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let request = self.client.authorize_url(CsrfToken::new_random).map_err(refused)?;
        let request = request.add_scopes(self.scopes.clone()).set_pkce_challenge(challenge);
        // The standard grants offline access only with consent. Google has a parameter in place of the scope.
        let request = request.add_extra_param("prompt", "consent").add_extra_param("access_type", "offline");
        let (url, state) = request.add_extra_param("max_age", MAX_AGE).set_redirect_uri(redirect_url(redirect)?).url();
        Ok(Authorization { url: url.into(), state: state.into_secret(), verifier: verifier.into_secret() })
    }

    /// Completes it.
    pub async fn redeem(&self, code: String, verifier: String, redirect: &str) -> Result<Tokens, Error> {
        let request = self.client.exchange_code(AuthorizationCode::new(code)).map_err(refused)?;
        let request =
            request.set_pkce_verifier(PkceCodeVerifier::new(verifier)).set_redirect_uri(redirect_url(redirect)?);
        tokens(&request.request_async(&self.http).await.map_err(failed)?)
    }

    /// The device flow. `show` gets the URL to visit, and the code to enter there.
    pub async fn device(&self, show: impl FnOnce(&str, &str)) -> Result<Tokens, Error> {
        let request = self.client.exchange_device_code().map_err(|_| refused("it does not offer the device flow"))?;
        // Keycloak requires PKCE here too, if it does for the client. Others ignore it.
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let request = request
            .add_extra_param("code_challenge", challenge.as_str())
            .add_extra_param("code_challenge_method", "S256");
        let request = request.add_scopes(self.scopes.clone()).add_extra_param("max_age", MAX_AGE);
        let begun: StandardDeviceAuthorizationResponse = request.request_async(&self.http).await.map_err(failed)?;
        let url = begun.verification_uri_complete().map_or(begun.verification_uri().as_str(), |url| url.secret());
        show(url, begun.user_code().secret());
        let polling = self.client.exchange_device_access_token(&begun).map_err(refused)?;
        let polling = polling.add_extra_param("code_verifier", verifier.into_secret());
        tokens(&polling.request_async(&self.http, tokio::time::sleep, None).await.map_err(failed)?)
    }

    /// The provider may invalidate `old`, so the caller must save the result, and must not refresh twice at once.
    pub async fn refresh(&self, old: &Tokens) -> Result<Tokens, Error> {
        let token =
            RefreshToken::new(old.refresh_token.clone().ok_or_else(|| refused("it has issued no refresh token"))?);
        let request = self.client.exchange_refresh_token(&token).map_err(refused)?;
        let new = tokens(&request.request_async(&self.http).await.map_err(failed)?)?;
        Ok(Tokens { refresh_token: new.refresh_token.or(Some(token.into_secret())), ..new })
    }

    /// Ends the refresh token, if there is one.
    pub async fn revoke(&self, tokens: &Tokens) -> Result<(), Error> {
        let Some(token) = tokens.refresh_token.clone() else { return Ok(()) };
        let request = self.client.revoke_token(RefreshToken::new(token).into());
        request.map_err(|_| refused("it does not offer revocation"))?.request_async(&self.http).await.map_err(failed)
    }
}

fn redirect_url(text: &str) -> Result<Cow<'static, RedirectUrl>, Error> {
    RedirectUrl::new(text.to_owned()).map(Cow::Owned).map_err(|_| refused("the redirect URI is invalid"))
}

fn tokens(response: &Response) -> Result<Tokens, Error> {
    let id_token = response.extra_fields().id_token.clone().ok_or_else(|| refused("its response has no ID token"))?;
    Ok(Tokens { id_token, refresh_token: response.refresh_token().map(|token| token.secret().clone()) })
}

fn refused(reason: impl Display) -> Error {
    Error::Refused(reason.to_string())
}

fn failed<T: ErrorResponse>(error: RequestTokenError<Error, T>) -> Error {
    match error {
        RequestTokenError::ServerResponse(response) => refused(response),
        RequestTokenError::Request(error) => error,
        // Its cause may quote a token.
        other => Error::Unavailable(other.to_string()),
    }
}
