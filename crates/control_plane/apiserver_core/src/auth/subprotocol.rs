//! A bearer token in a WebSocket subprotocol, for clients that cannot set headers, such as browsers.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue};

const PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// The `Authorization` header of a request, or else its equivalent from a subprotocol. That subprotocol is removed, so no
/// response can echo it. What is malformed gives an empty string, which authenticates nobody.
pub fn authorization(headers: &mut HeaderMap) -> Option<String> {
    let from_subprotocol = take_token(headers);
    headers.get(AUTHORIZATION).map(|value| value.to_str().unwrap_or_default().to_owned()).or(from_subprotocol)
}

fn take_token(headers: &mut HeaderMap) -> Option<String> {
    headers.get(UPGRADE).filter(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"))?;
    let offered = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let offered = offered.flat_map(|value| value.split(',')).map(str::trim).filter(|protocol| !protocol.is_empty());
    let (tokens, others): (Vec<&str>, Vec<&str>) = offered.partition(|protocol| protocol.starts_with(PREFIX));
    let token = match tokens[..] {
        [] => return None,
        // The response must name one of the offered subprotocols, so there has to be another.
        [token] if !others.is_empty() => decode(&token[PREFIX.len()..]),
        _ => None,
    };
    let others = HeaderValue::from_str(&others.join(",")).expect("they were parts of a header");
    headers.insert(SEC_WEBSOCKET_PROTOCOL, others);
    Some(token.map(|token| format!("Bearer {token}")).unwrap_or_default())
}

fn decode(encoded: &str) -> Option<String> {
    String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}
