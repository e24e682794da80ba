//! Responds to a host's authentication challenge with the credentials for that host.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_auth::parse_challenges;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Response, StatusCode, Url};
use serde::Deserialize;

use super::host;
use super::http::{Problem, Route, read, rejection};
use crate::credentials::Login;

const TOKEN_BYTES_MAX: usize = 1 << 20;

/// One host that has responded with 401.
pub struct Challenge<'a> {
    pub route: &'a Route<'a>,
    pub response: &'a Response,
    pub login: Option<&'a Login>,
    /// The repository, for a challenge that names no scope.
    pub path: &'a str,
}

impl Challenge<'_> {
    /// The `Authorization` header for this host: the password, or a token from the service that the host names.
    pub async fn answer(&self) -> Result<HeaderValue, Problem> {
        let headers = self.response.headers().get_all(WWW_AUTHENTICATE);
        let asked = headers.iter().filter_map(|header| header.to_str().ok()).collect::<Vec<_>>().join(", ");
        let challenges = parse_challenges(&asked).unwrap_or_default();
        let find = |scheme: &str| challenges.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case(scheme));
        match (find("Bearer"), find("Basic"), self.login) {
            (Some(bearer), _, _) => {
                let value = |name: &str| {
                    let mut params = bearer.params.iter();
                    params.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_unescaped())
                };
                let scope = value("scope").unwrap_or_else(|| format!("repository:{}:pull", self.path));
                let token = self.token(&value("realm").unwrap_or_default(), value("service"), &scope).await?;
                self.header(&format!("Bearer {token}"))
            }
            (None, Some(_), Some(login)) => self.header(&basic(login)),
            _ => Err(unauthorized(self.response.url(), self.login)),
        }
    }

    async fn token(&self, realm: &str, service: Option<String>, scope: &str) -> Result<String, Problem> {
        /// Some registries use one name, some the other, some both.
        #[derive(Deserialize)]
        struct Token {
            token: Option<String>,
            access_token: Option<String>,
        }
        let realm: Url =
            realm.parse().map_err(|error| self.wrong(&format!("invalid token realm {realm:?}: {error}")))?;
        let response = self.request_token(&realm, service, scope).await?;
        let has_identity_token = self.login.is_some_and(|login| login.identity_token.is_some());
        match response.status() {
            StatusCode::OK => {}
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                return Err(unauthorized(self.response.url(), self.login));
            }
            // OAuth 2 rejects an expired token with 400.
            StatusCode::BAD_REQUEST if has_identity_token => return Err(unauthorized(self.response.url(), self.login)),
            _ => return Err(rejection(response, &format!("{}{}", host(&realm), realm.path())).await),
        }
        let bytes = read(response, TOKEN_BYTES_MAX).await?;
        let token: Token =
            serde_json::from_slice(&bytes).map_err(|error| self.wrong(&format!("invalid token response: {error}")))?;
        let mut tokens = token.token.into_iter().chain(token.access_token);
        tokens.find(|token| !token.is_empty()).ok_or_else(|| self.wrong("the token response contains no token"))
    }

    /// An identity token is traded in by an OAuth 2 POST, a password by a GET. Neither follows a redirect to another host.
    async fn request_token(&self, realm: &Url, service: Option<String>, scope: &str) -> Result<Response, Problem> {
        let mut parameters = vec![("scope", scope)];
        parameters.extend(service.as_deref().map(|service| ("service", service)));
        let mut url = realm.clone();
        if let Some(token) = self.login.and_then(|login| login.identity_token.as_deref()) {
            parameters.extend([("grant_type", "refresh_token"), ("client_id", "raftsman"), ("refresh_token", token)]);
            url.query_pairs_mut().clear().extend_pairs(parameters);
            let form = url.query().unwrap_or_default().to_owned();
            let post = |client: &reqwest::Client, url: Url| {
                let body = if url.origin() == realm.origin() { form.clone() } else { String::new() };
                client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(body)
            };
            return self.route.send(realm.clone(), post).await;
        }
        url.query_pairs_mut().extend_pairs(parameters);
        let password = self.login.map(|login| self.header(&basic(login))).transpose()?;
        let get = |client: &reqwest::Client, url: Url| match password.clone().filter(|_| url.origin() == realm.origin())
        {
            Some(password) => client.get(url).header(AUTHORIZATION, password),
            None => client.get(url),
        };
        self.route.send(url, get).await
    }

    fn header(&self, value: &str) -> Result<HeaderValue, Problem> {
        let mut header =
            HeaderValue::from_str(value).map_err(|_| self.wrong("the token is not a valid HTTP header value"))?;
        header.set_sensitive(true);
        Ok(header)
    }

    fn wrong(&self, problem: &str) -> Problem {
        Problem::lasting(format!("{}: {problem}", host(self.response.url())))
    }
}

pub fn unauthorized(url: &Url, login: Option<&Login>) -> Problem {
    let host = host(url);
    Problem::lasting(match login {
        Some(Login { identity_token: Some(_), .. }) => {
            format!("unauthorized: {host} rejected the identity token, which may have expired; log in again")
        }
        Some(login) => format!("unauthorized: {host} rejected the credentials of user {:?}", login.user),
        None => format!("unauthorized: {host} requires credentials, and none are configured for it"),
    })
}

fn basic(login: &Login) -> String {
    format!("Basic {}", STANDARD.encode(format!("{}:{}", login.user, login.password)))
}
