//! The claims of service account tokens, under Kubernetes' names.

pub use api::names::DEFAULT_ISSUER as ISSUER;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

/// The issuer of tokens that are stored in Secrets.
pub(super) const SECRET_ISSUER: &str = "kubernetes/serviceaccount";
/// The lifetime, in seconds, that agents request for the token that every Pod gets.
const POD_TOKEN_SECONDS: i64 = 3607;

/// The claims of a token from a TokenRequest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Only the signature is checked, so that a change of the issuer ends no token.
    pub iss: String,
    /// `system:serviceaccount:NAMESPACE:NAME`.
    pub sub: String,
    /// The intended recipients.
    pub aud: Vec<String>,
    /// The expiry, in seconds since 1970.
    pub exp: i64,
    /// The time of issue.
    pub iat: i64,
    /// The token's unique id, for audit logs. Release 0.1 sets none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub jti: String,
    /// The account and the bound objects.
    #[serde(rename = "kubernetes.io")]
    pub account: Account,
    /// The user who requested it, directly or with another such token. Blocking that user suspends it.
    #[serde(rename = "raftsman.io/requested-by", default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
}

impl Claims {
    /// Whether this is the token that a Pod finds under `/var/run/secrets`. The agent renews that file, but many clients read
    /// it only once, so the token outlives `exp` while the Pod runs.
    pub(super) fn lasts_while_pod_runs(&self) -> bool {
        self.account.pod.is_some() && self.exp.checked_sub(self.iat) == Some(POD_TOKEN_SECONDS) && self.aud == [ISSUER]
    }
}

/// The account in a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Its namespace.
    pub namespace: String,
    /// Its name and uid.
    pub serviceaccount: Named,
    /// The Pod that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Named>,
    /// The Secret that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Named>,
    /// The Node that the token is bound to. Next to `pod`, it only says where that Pod runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Named>,
}

/// An object by name and uid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// The name.
    pub name: String,
    /// The uid.
    pub uid: String,
}

/// The claims of a token in a Secret of type `kubernetes.io/service-account-token`. It has no expiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretClaims {
    pub iss: String,
    pub sub: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account_name: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub account_uid: String,
}

impl SecretClaims {
    /// What a token claims, whoever has signed it.
    pub fn unverified(token: &str) -> Option<Self> {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
    }

    pub fn new(namespace: &str, secret: &str, account: Named) -> Self {
        SecretClaims {
            iss: SECRET_ISSUER.to_string(),
            sub: super::user_name(namespace, &account.name),
            namespace: namespace.to_string(),
            secret: secret.to_string(),
            account_name: account.name,
            account_uid: account.uid,
        }
    }
}
