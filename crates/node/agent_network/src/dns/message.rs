//! DNS messages on the wire.

use std::io;

use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::{BinDecodable, BinEncodable, BinEncoder};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::sockets::Transport;

/// The largest query that is read.
pub const QUERY_BYTES_MAX: u16 = 1232;
/// The largest UDP response from the zone. It needs no fragmentation.
pub const UDP_BYTES_MAX: u16 = 1232;

/// A query with exactly one question.
pub struct Request {
    pub message: Message,
    pub bytes: Vec<u8>,
    pub transport: Transport,
}

impl Request {
    /// The error is the response to send, if there is one.
    pub fn parse(bytes: Vec<u8>, transport: Transport) -> Result<Request, Option<Vec<u8>>> {
        let header = Header::from_bytes(&bytes).map_err(|_| None)?;
        let error = |code| Message::error_msg(header.id, header.op_code, code).to_vec().ok();
        // A response to a response could start an endless exchange.
        if header.message_type == MessageType::Response {
            return Err(None);
        }
        if header.op_code != OpCode::Query {
            return Err(error(ResponseCode::NotImp));
        }
        match Message::from_vec(&bytes) {
            Ok(message) if message.queries.len() == 1 => Ok(Request { message, bytes, transport }),
            _ => Err(error(ResponseCode::FormErr)),
        }
    }

    /// A response without records.
    pub fn response(&self, code: ResponseCode) -> Message {
        let mut response = Message::response(self.message.id, OpCode::Query);
        response.metadata.recursion_desired = self.message.recursion_desired;
        response.metadata.checking_disabled = self.message.checking_disabled;
        response.metadata.recursion_available = true;
        response.metadata.response_code = code;
        response.queries.clone_from(&self.message.queries);
        if let Some(requested) = &self.message.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_BYTES_MAX).set_dnssec_ok(requested.flags().dnssec_ok);
            response.edns = Some(edns);
        }
        response
    }

    /// The size of the largest response that the client accepts.
    pub fn accepted_bytes(&self) -> u16 {
        if self.transport == Transport::Udp { self.message.max_payload() } else { u16::MAX }
    }

    /// A truncated response keeps the records that fit, because musl before 1.2.4 does not retry over TCP.
    pub fn encode(&self, mut response: Message) -> Option<Vec<u8>> {
        let limit = if self.transport == Transport::Udp { self.accepted_bytes().min(UDP_BYTES_MAX) } else { u16::MAX };
        let encode = |response: &Message| {
            let mut bytes = Vec::with_capacity(512);
            let mut encoder = BinEncoder::new(&mut bytes);
            encoder.set_max_size(limit);
            response.emit(&mut encoder).ok()?;
            Some(bytes)
        };
        let bytes = encode(&response)?;
        if response.additionals.is_empty() || !Header::from_bytes(&bytes).ok()?.truncation {
            return Some(bytes);
        }
        // Additional records are optional, and not worth a retry over TCP.
        response.additionals.clear();
        encode(&response)
    }
}

/// `None`: a label is empty or too long.
pub fn name(dotted: &str) -> Option<Name> {
    Name::from_labels(dotted.split('.').map(str::as_bytes)).ok()
}

/// Reads one message from a TCP connection.
pub async fn read_frame(stream: &mut TcpStream, bytes_max: u16) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    if length > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

pub async fn write_frame(stream: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), bytes].concat()).await
}
