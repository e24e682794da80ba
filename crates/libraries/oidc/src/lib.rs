//! An OpenID Connect client: discovery, the flows that obtain ID tokens, and their verification by kube-apiserver's rules.

mod claims;
mod error;
mod http;
mod keys;
mod provider;
mod request;
#[cfg(test)]
mod tests;
mod tokens;

pub use self::http::parse_issuer;
pub use claims::{Rules, TOKEN_MAX, User};
pub use error::{Error, Refusal, Rejection};
pub use jsonwebtoken::Algorithm;
pub use keys::{KeySet, parse_algorithm};
pub use provider::{Authorization, Provider};
pub use request::{Attempt, Registration, Setback, parse_parameter, parse_scope};
pub use tokens::Tokens;
