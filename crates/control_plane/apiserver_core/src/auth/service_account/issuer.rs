//! The issuer of requested tokens, and its OpenID configuration.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Value, json};

use super::claims::ISSUER;

/// `--service-account-issuer` and `--service-account-jwks-uri`.
#[derive(Clone, Debug, Default)]
pub struct Issuer {
    /// The first one is the `iss` of new tokens.
    pub urls: Vec<String>,
    /// By default, [`Issuer::KEY_SET_PATH`] below the issuer.
    pub jwks_uri: Option<String>,
}

impl Issuer {
    /// The path of the OpenID configuration, below the issuer.
    pub const CONFIGURATION_PATH: &str = ".well-known/openid-configuration";
    /// The path of the public keys.
    pub const KEY_SET_PATH: &str = "openid/v1/jwks";

    pub fn current(&self) -> &str {
        self.urls.first().map_or(ISSUER, String::as_str)
    }

    /// The audiences that stand for the API server.
    pub fn audiences(&self) -> Vec<&str> {
        std::iter::once(ISSUER).chain(self.urls.iter().map(String::as_str)).collect()
    }

    /// Whether `token` is a JWT that names the URL of another issuer. Nothing is verified.
    pub fn is_foreign(&self, token: &str) -> bool {
        let payload = token.split('.').nth(1).and_then(|part| BASE64_URL_SAFE_NO_PAD.decode(part).ok());
        let claims: Value = serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default();
        claims["iss"].as_str().is_some_and(|issuer| issuer.contains("://") && !self.audiences().contains(&issuer))
    }

    /// Where verifiers fetch the keys: for the current issuer, then for earlier ones.
    pub fn key_set_urls(&self) -> Vec<String> {
        let below = |issuer: &str| format!("{}/{}", issuer.trim_end_matches('/'), Issuer::KEY_SET_PATH);
        let current = self.jwks_uri.clone().unwrap_or_else(|| below(self.current()));
        std::iter::once(current).chain(self.urls.iter().skip(1).map(|issuer| below(issuer))).collect()
    }

    pub fn configuration(&self) -> Value {
        json!({
            "issuer": self.current(),
            "jwks_uri": self.key_set_urls()[0],
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        })
    }
}
