//! An OpenID Connect client: discovery, the flows that obtain ID tokens, and their verification by kube-apiserver's rules.

mod claims;
mod error;
mod http;
mod keys;
mod provider;
#[cfg(test)]
mod tests;

pub use self::http::parse_issuer;
pub use claims::{Rules, User};
pub use error::{Error, Rejection};
pub use jsonwebtoken::Algorithm;
pub use keys::{KeySet, parse_algorithm};
pub use provider::{Authorization, Provider, Registration, Tokens};
