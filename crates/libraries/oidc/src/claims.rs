//! Which ID tokens are accepted, and whom they name.

use jsonwebtoken::Algorithm;
use serde_json::Value;

use crate::error::Rejection;
use crate::keys::KeySet;

/// Seconds by which `nbf` may be ahead.
const LEEWAY: i64 = 60;
/// Bytes of an ID token.
pub const TOKEN_MAX: usize = 64 << 10;
const NAME_MAX: usize = 1024;
/// Names with built-in permissions start with this.
const RESERVED: &str = "system:";

// The remedies for rejected claims.
const MALFORMED: &str = "an administrator must correct the claim at the provider";
const AUDIENCE: &str =
    "sign in again with `raftsman login`, or ask an administrator to add your client to --oidc-extra-audience";
const REQUIRED: &str = "sign in with an account that satisfies the servers' --oidc-required-claim";
const UNVERIFIED: &str = "verify your email address at the provider and sign in again, or ask an administrator to mark it as \
                          verified or to choose another --oidc-username-claim";
const USERNAME: &str = "an administrator must set it for your account, request its scope with --oidc-extra-scope, or choose \
                        another --oidc-username-claim; a name has at most 1024 bytes and does not start with system:";
const GROUPS: &str = "--oidc-groups-claim must name a string or a list of strings";

/// The values of kube-apiserver's `--oidc-*` flags.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub issuer: String,
    /// A token needs one of them. As in Kubernetes, `azp` is ignored.
    pub audiences: Vec<String>,
    pub algorithms: Vec<Algorithm>,
    pub username_claim: String,
    /// Empty means `ISSUER#`, except for the claim `email`. `-` means none.
    pub username_prefix: String,
    pub groups_claim: Option<String>,
    pub groups_prefix: String,
    pub required_claims: Vec<(String, String)>,
}

/// What a valid token says. Times are Unix seconds.
#[derive(Debug, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub groups: Vec<String>,
    /// Its `jti`, or empty.
    pub token_id: String,
    /// When the user last authenticated at the provider, or else when the token was issued.
    pub authenticated: i64,
}

impl Rules {
    /// Whether a token claims to be from this issuer.
    pub fn applies_to(&self, token: &str) -> bool {
        self.is_issuer(&unverified(token)["iss"])
    }

    pub fn verify(&self, keys: &KeySet, token: &str, now: i64) -> Result<User, Rejection> {
        if token.len() > TOKEN_MAX {
            return Err(Rejection::TooLarge);
        }
        let claims = keys.verify(token, &self.algorithms)?;
        let require = |name: &str, holds: bool, remedy| holds.then_some(()).ok_or_else(|| rejected(name, remedy));
        require("iss", self.is_issuer(&claims["iss"]), MALFORMED)?;
        let audiences = strings(&claims["aud"]).unwrap_or_default();
        require("aud", self.audiences.iter().any(|ours| audiences.contains(&ours.as_str())), AUDIENCE)?;
        require("sub", claims["sub"].is_null() || claims["sub"].is_string(), MALFORMED)?;
        for name in ["nbf", "iat"] {
            require(name, claims[name].is_null() || seconds(&claims[name]).is_some(), MALFORMED)?;
        }
        if seconds(&claims["exp"]).is_none_or(|expiry| expiry <= now) {
            return Err(Rejection::Expired);
        }
        if seconds(&claims["nbf"]).is_some_and(|start| start > now + LEEWAY) {
            return Err(Rejection::Early);
        }
        self.required_claims.iter().try_for_each(|(name, value)| require(name, claims[name] == *value, REQUIRED))?;
        let is_verified = claims.get("email_verified").is_none_or(|verified| *verified == true);
        require("email_verified", is_verified || self.username_claim != "email", UNVERIFIED)?;
        Ok(User {
            name: self.name(&claims).ok_or_else(|| rejected(&self.username_claim, USERNAME))?,
            groups: self.groups(&claims)?,
            token_id: claims["jti"].as_str().unwrap_or_default().to_owned(),
            authenticated: seconds(&claims["auth_time"]).or_else(|| seconds(&claims["iat"])).unwrap_or_default(),
        })
    }

    /// Google sometimes omits the scheme.
    fn is_issuer(&self, claim: &Value) -> bool {
        *claim == self.issuer || (claim == "accounts.google.com" && self.issuer == "https://accounts.google.com")
    }

    /// What every user name starts with.
    pub fn name_prefix(&self) -> String {
        match self.username_prefix.as_str() {
            "" if self.username_claim != "email" => format!("{}#", self.issuer),
            "-" => String::new(),
            prefix => prefix.to_owned(),
        }
    }

    fn name(&self, claims: &Value) -> Option<String> {
        let claim = claims[&self.username_claim].as_str().filter(|name| !name.is_empty())?;
        let name = self.name_prefix() + claim;
        (name.len() <= NAME_MAX && !name.starts_with(RESERVED)).then_some(name)
    }

    fn groups(&self, claims: &Value) -> Result<Vec<String>, Rejection> {
        let Some(claim) = &self.groups_claim else { return Ok(Vec::new()) };
        let names = strings(&claims[claim]).ok_or_else(|| rejected(claim, GROUPS))?;
        let groups = names.iter().map(|name| format!("{}{name}", self.groups_prefix));
        Ok(groups.filter(|group| !group.starts_with(RESERVED)).collect())
    }
}

fn rejected(name: &str, remedy: &'static str) -> Rejection {
    Rejection::Claim { name: name.to_owned(), remedy }
}

/// The claims of any token, or null.
pub(crate) fn unverified(token: &str) -> Value {
    jsonwebtoken::dangerous::insecure_decode_claims(token).unwrap_or_default()
}

pub(crate) fn seconds(claim: &Value) -> Option<i64> {
    claim.as_f64().or_else(|| claim.as_str()?.parse().ok()).map(|seconds| seconds as i64)
}

/// A claim that is absent, a string, or a list of strings.
fn strings(claim: &Value) -> Option<Vec<&str>> {
    match claim {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items.iter().map(Value::as_str).collect(),
        one => Some(vec![one.as_str()?]),
    }
}
