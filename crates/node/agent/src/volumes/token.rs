//! Tokens that a volume holds, by which a Pod shows the API server who it is. The file itself tells when the next is due.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chrono::{DateTime, TimeDelta, Utc};
use proto::authentication_v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use proto::core_v1::{Pod, ServiceAccountTokenProjection};
use serde::Deserialize;
use tokio::time::{Duration, Instant};

const SIGNER_CACHED: Duration = Duration::from_secs(15);
/// A node that is cut off must not hold up its Pods for this.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(2);

/// What is asked of the API server. The token ends with the Pod.
pub fn request(pod: &Pod, token: &ServiceAccountTokenProjection) -> TokenRequest {
    let metadata = pod.metadata.clone().unwrap_or_default();
    let bound = BoundObjectReference {
        kind: "Pod".to_owned(),
        api_version: "v1".to_owned(),
        name: metadata.name,
        u_id: metadata.uid,
    };
    let spec = TokenRequestSpec {
        audiences: [&token.audience].into_iter().filter(|audience| !audience.is_empty()).cloned().collect(),
        expiration_seconds: token.expiration_seconds,
        bound_object_ref: Some(bound),
    };
    TokenRequest { spec: Some(spec), ..TokenRequest::default() }
}

/// What concerns us of a token's claims.
#[derive(Deserialize)]
struct Life {
    iat: i64,
    exp: i64,
}

/// Whether less than four fifths of the token's life have passed, as with a kubelet.
pub fn is_fresh(token: &str, now: DateTime<Utc>) -> bool {
    let claims = token.split('.').nth(1).and_then(|claims| URL_SAFE_NO_PAD.decode(claims).ok());
    let life = claims.and_then(|claims| serde_json::from_slice::<Life>(&claims).ok());
    let renew_at = |life: Life| {
        DateTime::from_timestamp(life.iat, 0)?
            .checked_add_signed(TimeDelta::try_seconds(life.exp.saturating_sub(life.iat) / 5 * 4)?)
    };
    life.and_then(renew_at).is_some_and(|at| now < at)
}

/// The ID of the key that signs tokens, and when it was requested. All Pods of a node share it.
#[derive(Default)]
pub struct Signer(tokio::sync::Mutex<Option<(Option<String>, Instant)>>);

impl Signer {
    /// Whether another key signs by now. The token's own key may soon be retired.
    pub async fn supersedes(&self, client: &client::Client, token: &str) -> bool {
        let mut known = self.0.lock().await;
        if known.as_ref().is_none_or(|(_, at)| at.elapsed() >= SIGNER_CACHED) {
            let issuer = tokio::time::timeout(SIGNER_TIMEOUT, client.token_issuer()).await.ok().and_then(Result::ok);
            *known = Some((issuer.map(|issuer| issuer.key_id), Instant::now()));
        }
        let header = token.split('.').next().and_then(|header| URL_SAFE_NO_PAD.decode(header).ok());
        let header: serde_json::Value = serde_json::from_slice(&header.unwrap_or_default()).unwrap_or_default();
        matches!(&*known, Some((Some(id), _)) if header["kid"] != *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_alone_decides_how_long_a_token_may_live() {
        let asked = ServiceAccountTokenProjection { expiration_seconds: Some(604_800), ..Default::default() };
        let spec = request(&Pod::default(), &asked).spec.unwrap();
        assert_eq!(spec.expiration_seconds, Some(604_800));
    }

    #[test]
    fn a_token_is_renewed_before_it_ends() {
        let token = format!("x.{}.y", URL_SAFE_NO_PAD.encode(r#"{"iat":1000,"exp":2000,"sub":"a"}"#));
        let fresh = |token: &str, second| is_fresh(token, DateTime::from_timestamp(second, 0).unwrap());
        assert!(fresh(&token, 1799) && !fresh(&token, 1800));
        assert!(!fresh("", 0) && !fresh("a.b.c", 0));
    }
}
