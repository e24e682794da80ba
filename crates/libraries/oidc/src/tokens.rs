//! The tokens of a sign-in, and what they lack.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::claims::{seconds, unverified};

/// The result of a sign-in or a refresh. Nothing in it has been verified.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tokens {
    pub id_token: String,
    pub refresh_token: Option<String>,
    /// What a refresh requests: the scopes of the sign-in, or none once those were refused. Release 0.3 did not record it.
    pub scopes: Option<BTreeSet<String>>,
    /// The last refresh returned no ID token, so the next one waits until this one expires.
    #[serde(default)]
    pub is_reused: bool,
}

impl Tokens {
    /// When the ID token expires, in Unix seconds.
    pub fn expires(&self) -> i64 {
        seconds(&unverified(&self.id_token)["exp"]).unwrap_or_default()
    }

    /// Halfway through the ID token's life, which leaves the other half for an outage of the provider.
    pub fn refresh_at(&self) -> i64 {
        let issued =
            seconds(&unverified(&self.id_token)["iat"]).filter(|_| self.refresh_token.is_some() && !self.is_reused);
        issued.map_or(self.expires(), |issued| issued.midpoint(self.expires()))
    }

    /// What the user has to know about a sign-in that works, each with its remedy.
    pub fn warnings(&self, groups_claim: Option<&str>) -> Vec<String> {
        let unrefreshed = "the provider has issued no refresh token, so this sign-in ends with its ID token; an administrator \
                           can allow the client refresh tokens and the scope offline_access, and include that in any --oidc-scope";
        let unrefreshed = self.refresh_token.is_none().then(|| unrefreshed.to_owned());
        unrefreshed.into_iter().chain(self.missing_groups(groups_claim)).collect()
    }

    fn missing_groups(&self, groups_claim: Option<&str>) -> Option<String> {
        let (claims, name) = (unverified(&self.id_token), groups_claim.unwrap_or("groups"));
        let is_overage =
            !claims["_claim_names"][name].is_null() || (name == "groups" && !claims["hasgroups"].is_null());
        if name.is_empty() || !claims[name].is_null() || (groups_claim.is_none() && !is_overage) {
            return None;
        }
        let remedy = if is_overage {
            "you are in too many groups (overage; Entra ID's limit is 200), so an administrator must restrict the claim to \
             the groups assigned to the application"
        } else {
            "if you are in a group, an administrator must add the claim to this client's ID tokens, request its scope with \
             --oidc-extra-scope, or correct --oidc-groups-claim"
        };
        Some(format!("the ID token has no claim {name:?}, so roles bound to your groups do not apply; {remedy}"))
    }
}
