//! No message contains a token.

/// Why the provider gave no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The same request will fail again.
    #[error("the identity provider refused: {}", .0.message)]
    Refused(Refusal),
    #[error("cannot use the identity provider: {0}")]
    Unavailable(String),
}

#[derive(Clone, Debug)]
pub struct Refusal {
    /// OAuth's error code, or empty.
    code: String,
    message: String,
}

impl Error {
    /// From the `error` and `error_description` of a response or a redirect.
    pub fn response(code: &str, description: &str) -> Error {
        let reason = format!("{code:.64}: {description:.512}");
        let reason = reason.trim_end_matches([':', ' ', '.']);
        match code {
            "server_error" | "temporarily_unavailable" => Error::Unavailable(format!("{reason}; try again later")),
            _ => Error::Refused(Refusal { code: code.to_owned(), message: format!("{reason}; {}", remedy(code)) }),
        }
    }

    pub(crate) fn refused(reason: impl std::fmt::Display) -> Error {
        Error::Refused(Refusal { code: String::new(), message: reason.to_string() })
    }

    pub(crate) fn code(&self) -> &str {
        if let Error::Refused(refusal) = self { &refusal.code } else { "" }
    }

    /// Includes the innermost cause, because the outer ones say little.
    pub(crate) fn unavailable(error: impl std::error::Error + 'static) -> Error {
        let cause = error.source().map(connection_error::root);
        Error::Unavailable(cause.map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")))
    }
}

fn remedy(code: &str) -> &'static str {
    match code {
        "invalid_scope" => {
            "an administrator must allow the client these scopes, or change --oidc-scope and --oidc-extra-scope on the servers"
        }
        "not_allowed" => {
            "an administrator must allow you offline access, or set --oidc-scope without offline_access on the servers"
        }
        "invalid_client" | "unauthorized_client" | "unsupported_grant_type" | "unsupported_response_type" => {
            "check that the client exists and may use this flow; if it has a secret, pass that to `raftsman login \
             --client-secret`, or for the console, to the servers' --oidc-client-secret-file"
        }
        "access_denied" | "consent_required" => {
            "sign in again and approve the request, or ask an administrator to assign you to the client and consent to it"
        }
        "login_required" | "interaction_required" | "account_selection_required" => {
            "sign in again; the servers must not have --oidc-auth-param prompt=none"
        }
        "invalid_grant" | "expired_token" => "sign in again",
        _ => {
            "an administrator must compare the client's redirect URIs, flows and secret with the servers' --oidc-* flags"
        }
    }
}

/// Why an ID token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error(
        "the ID token's algorithm is not in --oidc-signing-algs; an administrator must add it there, or have the provider use RS256"
    )]
    Algorithm,
    #[error("the ID token is not signed by a key of the identity provider; sign in again")]
    Signature,
    #[error("the ID token has expired")]
    Expired,
    #[error("the ID token is not valid yet; synchronize the clocks of the servers and the identity provider")]
    Early,
    #[error(
        "the ID token is larger than 64 KiB; an administrator must restrict the groups that the provider puts in it"
    )]
    TooLarge,
    #[error("the ID token's claim {name:?} is missing or has a value that is not accepted; {remedy}")]
    Claim { name: String, remedy: &'static str },
}
