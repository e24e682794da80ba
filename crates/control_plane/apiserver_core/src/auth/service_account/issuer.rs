//! The issuer of requested tokens, and its OpenID configuration.

use serde_json::{Value, json};

use super::claims::ISSUER;
use crate::storage::cache::Caches;
use crate::storage::version;

/// Servers below this cluster version reject any issuer but [`ISSUER`].
const SINCE: u32 = 3;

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

    pub fn current(&self, caches: &Caches) -> &str {
        self.urls.first().filter(|_| version::current(caches) >= SINCE).map_or(ISSUER, String::as_str)
    }

    /// The audiences that stand for the API server.
    pub fn audiences(&self) -> Vec<&str> {
        std::iter::once(ISSUER).chain(self.urls.iter().map(String::as_str)).collect()
    }

    pub fn configuration(&self, caches: &Caches) -> Value {
        let issuer = self.current(caches);
        let below = || format!("{}/{}", issuer.trim_end_matches('/'), Issuer::KEY_SET_PATH);
        json!({
            "issuer": issuer,
            "jwks_uri": self.jwks_uri.clone().unwrap_or_else(below),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        })
    }
}
