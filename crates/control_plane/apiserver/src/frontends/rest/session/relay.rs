//! Responses that stream over a WebSocket: watches and logs. The client sends nothing but control frames.

use api::status::StatusError;
use apiserver_core::auth::Permit;
use axum::response::Response;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::{Stream, StreamExt, TryStreamExt};

use super::super::Call;
use super::upgrade::{NO_PROTOCOL, Protocols, Upgrade};
use super::wire::Framing;
use crate::frontends::lasting::Lapse;

const FORBIDDEN: &str = "the permission for this stream was removed";
const BROKEN: &str = "the stream ended unexpectedly";
const BASE64_LOG: &str = "base64.binary.k8s.io";
const LOG: Protocols = Protocols::Only { websocket: &["binary.k8s.io", BASE64_LOG, NO_PROTOCOL], spdy: &[] };

/// A WebSocket that the client has requested and that is not accepted yet.
pub struct Relay {
    upgrade: Upgrade,
    is_watch: bool,
}

impl Relay {
    /// For a watch. It has no subprotocols of its own, so it accepts any: a browser must name one next to its bearer token.
    ///
    /// # Errors
    /// 400 for an invalid handshake; 429 if too many are open.
    pub fn requested(call: &mut Call) -> Result<Option<Relay>, StatusError> {
        call.is_websocket()
            .then(|| Upgrade::relay(call, Protocols::Any).map(|upgrade| Relay { upgrade, is_watch: true }))
            .transpose()
    }

    /// Responds with 101, sends each item as one message, and closes. After an error the close code says so.
    pub fn send<S>(self, is_text: bool, messages: S) -> Response
    where
        S: Stream<Item = Result<Vec<u8>, axum::Error>> + Send + 'static,
    {
        let framing = if is_text { Framing::Text } else { Framing::Binary };
        let Relay { mut upgrade, is_watch } = self;
        let (permissions, lapse) = (upgrade.enforced_by_caller(), upgrade.lapse(is_watch));
        upgrade.accept(framing, move |mut wire| async move {
            let disconnected = wire.disconnected();
            let sending = async {
                let mut messages = std::pin::pin!(messages);
                while let Some(message) = messages.try_next().await? {
                    permissions.check().map_err(axum::Error::new)?;
                    if wire.out.send(message).await.is_err() {
                        break;
                    }
                }
                Ok::<(), axum::Error>(())
            };
            let sent = tokio::select! {
                sent = sending => sent.map_err(|_| permissions.check().map_or(FORBIDDEN, |()| BROKEN)),
                _ = permissions.clone().removed() => Err(FORBIDDEN),
                Ok(lapse) = lapse => match lapse {
                    Lapse::Expired if is_watch => Ok(()),
                    _ => Err("the credential has expired or was revoked"),
                },
                () = async { while wire.incoming.next().await.is_some() {} } => Ok(()),
                () = disconnected.cancelled() => Ok(()),
            };
            match sent {
                Ok(()) => wire.close().await,
                Err(reason) => wire.fail(reason).await,
            }
        })
    }
}

/// `pods/log` over a WebSocket: the body of the HTTP response in messages, after an empty one.
pub async fn log(mut call: Call, permit: Permit<'_>) -> Result<Response, StatusError> {
    let upgrade = Upgrade::relay(&mut call, LOG)?;
    let response = super::super::log::serve(call, permit).await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    let is_base64 = upgrade.protocol() == BASE64_LOG;
    let encode = move |chunk: bytes::Bytes| if is_base64 { BASE64_STANDARD.encode(chunk).into() } else { chunk.into() };
    let chunks = response.into_body().into_data_stream().map_ok(encode);
    Ok(Relay { upgrade, is_watch: false }.send(is_base64, futures::stream::iter([Ok(Vec::new())]).chain(chunks)))
}
