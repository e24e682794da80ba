//! Service account tokens: JWTs signed with the cluster's service account key (ES256).
//!
//! | Token | Issued by | Valid |
//! |---|---|---|
//! | [`Claims`] | a TokenRequest | until it expires, or its account or bound object is deleted |
//! | [`Claims`] of a Pod's own token | a TokenRequest for 3607 s, bound to the Pod | also after it expires, while the Pod runs |
//! | [`SecretClaims`] | the token controller, into a Secret | until that Secret or its account is deleted |

mod claims;
mod issuer;
mod keys;
mod validate;

pub use claims::SecretClaims;
pub use claims::{Account, Claims, ISSUER, Named};
pub use issuer::Issuer;
pub use keys::{KeyError, ServiceAccountKeys};
pub use validate::{Rejection, authenticate, identify};

/// The prefix of a service account's user name, which continues with `NAMESPACE:NAME`.
const USER_PREFIX: &str = "system:serviceaccount:";

/// The user name of a service account.
pub fn user_name(namespace: &str, name: &str) -> String {
    format!("{USER_PREFIX}{namespace}:{name}")
}

/// The namespace and name of the service account with this user name.
pub fn split_user_name(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix(USER_PREFIX)?.split_once(':')?;
    (api::names::dns_label(namespace).is_empty() && api::names::dns_subdomain(name).is_empty())
        .then_some((namespace, name))
}

/// The groups of every service account in a namespace.
pub fn groups(namespace: &str) -> Vec<String> {
    vec!["system:serviceaccounts".to_string(), format!("system:serviceaccounts:{namespace}")]
}
