//! What a sign-in requests, and what it tries next if that does not suit the provider.
//!
//! Discovery describes the provider, but not what this client or user may have. So a sign-in is a series of attempts:
//!
//! ```text
//!  invalid_scope     --> fewer default scopes
//!  not_allowed       --> no offline_access     Keycloak, for a user without that role
//!  no refresh token  --> prompt=consent        not at first, because Entra ID may then demand an administrator
//!  revoked           --> prompt=login          the provider's session still has the old auth_time
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::error::Error;

const OFFLINE: &str = "offline_access";
/// Requested if the provider lists them.
const DEFAULT_SCOPES: [&str; 4] = [OFFLINE, "email", "profile", "groups"];
/// The default scopes to omit, because a refusal does not name the scope. Each step takes two of a browser's 20 redirects.
const FALLBACKS: [&[&str]; 7] = [
    &[],
    &["groups"],
    &[OFFLINE],
    &["groups", OFFLINE],
    &["groups", "profile"],
    &["groups", "profile", OFFLINE],
    &DEFAULT_SCOPES,
];
/// `max_age` obliges the provider to include `auth_time`, which lets a revocation outlast refreshes.
const MAX_AGE: &str = "86400";
const RESERVED: &str = "client_id client_secret code_challenge code_challenge_method redirect_uri request request_uri \
                        response_mode response_type scope state nonce";

/// A client's registration with a provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Registration {
    pub issuer: String,
    pub client_id: String,
    pub client_secret: Option<String>,
    /// PEM; empty for the system's CAs.
    pub ca: String,
    /// Whether `extra_scopes` replace the default scopes.
    pub omit_default_scopes: bool,
    pub extra_scopes: Vec<String>,
    /// An empty value removes a default parameter.
    pub auth_params: BTreeMap<String, String>,
    /// Empty if the cluster reads no groups. Absent in a sign-in that was saved with a server of release 0.3.
    pub groups_claim: Option<String>,
}

impl std::fmt::Debug for Registration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Registration({} at {})", self.client_id, self.issuer)
    }
}

/// How a request differs from the first. Every value is harmless, so a browser may hold it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// Selects the default scopes to omit.
    pub fallback: u8,
    pub consent: bool,
    pub reauthenticate: bool,
}

/// Why an attempt did not suffice.
#[derive(Clone, Copy)]
pub enum Setback<'a> {
    Failed(&'a Error),
    NoRefreshToken,
    /// The cluster has revoked the user's tokens since they authenticated at the provider.
    Revoked,
}

/// In these methods, `listed` is the discovery document's `scopes_supported`.
impl Registration {
    pub(crate) fn scopes(&self, listed: &[String], attempt: Attempt) -> BTreeSet<String> {
        let omitted = FALLBACKS.get(usize::from(attempt.fallback)).copied().unwrap_or_default();
        let is_wanted = |scope: &str| {
            let is_unused = scope == "groups" && self.groups_claim.as_deref() == Some("");
            DEFAULT_SCOPES.contains(&scope) && !omitted.contains(&scope) && !is_unused
        };
        let defaults = listed.iter().filter(|scope| !self.omit_default_scopes && is_wanted(scope));
        defaults.chain(&self.extra_scopes).cloned().chain(["openid".to_owned()]).collect()
    }

    /// `defaults` are those of one flow.
    pub(crate) fn parameters<'a>(
        &'a self,
        defaults: &[(&'a str, &'a str)],
        attempt: Attempt,
    ) -> BTreeMap<&'a str, &'a str> {
        let mut all: BTreeMap<_, _> = defaults.iter().copied().chain([("max_age", MAX_AGE)]).collect();
        all.extend(self.auth_params.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        if attempt.reauthenticate {
            all.extend([
                ("max_age", "0"),
                ("prompt", if self.asks_consent(attempt) { "login consent" } else { "login" }),
            ]);
        } else if attempt.consent {
            all.insert("prompt", "consent");
        }
        all.retain(|_, value| !value.is_empty());
        all
    }

    fn asks_consent(&self, attempt: Attempt) -> bool {
        attempt.consent || self.auth_params.get("prompt").is_some_and(|prompt| prompt.contains("consent"))
    }

    pub(crate) fn retry(&self, listed: &[String], last: Attempt, setback: Setback<'_>) -> Option<Attempt> {
        let scopes = |fallback| self.scopes(listed, Attempt { fallback, ..last });
        let is_offline = |fallback| scopes(fallback).contains(OFFLINE);
        let is_new = |next: &u8| (0..=last.fallback).all(|earlier| scopes(earlier) != scopes(*next));
        let mut untried = (last.fallback..FALLBACKS.len() as u8).filter(is_new);
        match setback {
            Setback::Failed(error) => {
                let next = match error.code() {
                    "invalid_scope" => untried.next(),
                    "not_allowed" if is_offline(last.fallback) => {
                        untried.find(|next| !is_offline(*next) && scopes(*next).is_subset(&scopes(last.fallback)))
                    }
                    _ => None,
                };
                next.map(|fallback| Attempt { fallback, ..last })
            }
            Setback::NoRefreshToken => {
                // Google has no such scope.
                let was_requested = is_offline(last.fallback) || !listed.iter().any(|scope| scope == OFFLINE);
                let next = Attempt { consent: true, reauthenticate: false, ..last };
                (was_requested && !self.asks_consent(last)).then_some(next)
            }
            Setback::Revoked => (!last.reauthenticate).then_some(Attempt { reauthenticate: true, ..last }),
        }
    }
}

/// Parses a value of `--oidc-scope`.
pub fn parse_scope(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=256).contains(&text.len()) && text.chars().all(|c| c.is_ascii_graphic() && !"\"\\".contains(c));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected comma-separated scopes of 1 to 256 ASCII characters, without spaces or quotes")
}

/// Parses a value of `--oidc-auth-param`.
pub fn parse_parameter(text: &str) -> Result<(String, String), &'static str> {
    let is_key = |key: &str| !key.is_empty() && key.chars().all(|c| c.is_ascii_graphic());
    match text.split_once('=').filter(|(key, _)| is_key(key) && text.len() <= 1024) {
        None => Err("expected KEY=VALUE, of at most 1024 bytes"),
        Some(("scope", _)) => Err("this parameter is reserved; use --oidc-scope"),
        Some((key, _)) if RESERVED.split(' ').any(|it| it == key) => {
            Err("this parameter is reserved for the sign-in itself; remove it")
        }
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scopes of each attempt, if all fail with `code`.
    fn attempts(registration: &Registration, listed: &str, code: &str) -> Vec<String> {
        let (listed, error): (Vec<_>, _) = (listed.split(' ').map(str::to_owned).collect(), Error::response(code, ""));
        std::iter::successors(Some(Attempt::default()), |last| {
            registration.retry(&listed, *last, Setback::Failed(&error))
        })
        .map(|attempt| Vec::from_iter(registration.scopes(&listed, attempt)).join(" "))
        .collect()
    }

    #[test]
    fn only_default_scopes_are_dropped_and_no_request_is_repeated() {
        let (plain, listed, all) =
            (Registration::default(), "groups offline_access phone", "groups offline_access openid");
        assert_eq!(
            attempts(&plain, listed, "invalid_scope"),
            [all, "offline_access openid", "groups openid", "openid"]
        );
        assert_eq!(attempts(&plain, listed, "not_allowed"), [all, "groups openid"]);
        assert_eq!(attempts(&plain, listed, "access_denied"), [all]);
        let no_groups = Registration { groups_claim: Some(String::new()), ..plain.clone() };
        assert_eq!(attempts(&no_groups, "groups", "invalid_scope"), ["openid"]);
        let fixed = Registration { omit_default_scopes: true, extra_scopes: vec!["groups".into()], ..plain };
        assert_eq!(attempts(&fixed, listed, "invalid_scope"), ["groups openid"]);
    }

    #[test]
    fn parameters_replace_defaults_but_cannot_prevent_reauthentication() {
        let auth_params = ["max_age=", "prompt=consent"].map(|text| parse_parameter(text).unwrap()).into();
        let (registration, first) = (Registration { auth_params, ..Registration::default() }, Attempt::default());
        assert_eq!(registration.parameters(&[], first), [("prompt", "consent")].into());
        assert_eq!(registration.retry(&[], first, Setback::NoRefreshToken), None);
        let next = registration.retry(&[], first, Setback::Revoked).unwrap();
        assert_eq!(registration.parameters(&[], next), [("max_age", "0"), ("prompt", "login consent")].into());
        assert_eq!(registration.retry(&[], next, Setback::Revoked), None);
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for text in ["", "=x", "hd", "state=x", "response_mode=form_post", "scope=a", &"a=".repeat(513)] {
            assert!(parse_parameter(text).is_err(), "{text}");
        }
        assert!(["", "a b", "é"].iter().all(|text| parse_scope(text).is_err()));
    }
}
