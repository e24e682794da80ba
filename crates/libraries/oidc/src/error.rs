//! No message contains a token.

/// Why the provider gave no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The same request will fail again.
    #[error("the identity provider refused: {0}")]
    Refused(String),
    #[error("cannot use the identity provider: {0}")]
    Unavailable(String),
}

impl Error {
    /// Includes the innermost cause, because the outer ones say little.
    pub(crate) fn unavailable(error: impl std::error::Error + 'static) -> Error {
        let cause = error.source().map(connection_error::root);
        Error::Unavailable(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
    }
}

/// Why an ID token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the ID token's algorithm is not in --oidc-signing-algs")]
    Algorithm,
    #[error("the ID token is not signed by a key of the identity provider")]
    Signature,
    /// Clients of release 0.3 recognize this text, and wait for their next token.
    #[error("the ID token has expired")]
    Expired,
    #[error("the ID token is not valid yet")]
    Early,
    #[error("the ID token's claim {0:?} is missing or has a value that is not accepted")]
    Claim(String),
}
