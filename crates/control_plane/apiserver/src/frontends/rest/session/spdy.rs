//! The frames of SPDY/3, as far as clients of Kubernetes use them. They stand in WebSocket messages (port-forward), or on the
//! bare connection (clients from before WebSockets).
//!
//! ```text
//! control   1 | version (15 bits) | type (16) | flags (8) | length (24) | ...
//! data      0 | stream (31)                   | flags (8) | length (24) | ...
//! ```
//!
//! The headers of all streams are one compressed text, which begins with a dictionary that both sides know.

use std::collections::HashMap;

use bytes::{Buf, Bytes, BytesMut};
use flate2::{Decompress, FlushDecompress, Status};

use super::wire::{End, Incoming};

/// A client sends what it has read at once, and that is less. Nobody may make us hold more.
const FRAME_MAX: usize = 1 << 20;
/// Of the headers of one stream.
const HEADERS_MAX: usize = 16 << 10;
const CONTROL: u32 = 1 << 31;
const VERSION: u32 = 3 << 16;
/// Flag of the last frame of a stream.
const LAST: u8 = 1;

const SYN_STREAM: u32 = 1;
const SYN_REPLY: u32 = 2;
const RST_STREAM: u32 = 3;
const PING: u32 = 6;
const GOAWAY: u32 = 7;

/// What a client says.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// A new stream; the names of its headers are in lower case.
    Open { stream: u32, headers: HashMap<String, String> },
    /// An empty one without `is_last` says nothing.
    Data { stream: u32, data: Bytes, is_last: bool },
    /// The client wants nothing more of the stream.
    Reset { stream: u32 },
    /// To be answered with the same. Clients count in odd numbers.
    Ping { id: u32 },
    /// The client leaves.
    Leave,
}

/// These bytes are no SPDY, or more than anybody needs.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

/// Takes frames out of the bytes of a connection.
pub struct Decoder {
    bytes: BytesMut,
    headers: Decompress,
}

impl Default for Decoder {
    fn default() -> Decoder {
        Decoder { bytes: BytesMut::new(), headers: Decompress::new(true) }
    }
}

impl Decoder {
    fn feed(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The next frame that a client sends; `None`: it has left or does not speak SPDY, and `incoming` says which.
    pub async fn read(&mut self, incoming: &mut Incoming) -> Option<Frame> {
        loop {
            let end = match self.next() {
                Ok(Some(Frame::Leave)) => End::Closed,
                Ok(Some(frame)) => return Some(frame),
                Ok(None) => match incoming.next().await {
                    Some(bytes) => {
                        self.feed(&bytes);
                        continue;
                    }
                    None if incoming.end() == End::Fin && !self.bytes.is_empty() => End::Lost,
                    None => return None,
                },
                Err(Malformed) => End::Invalid,
            };
            incoming.stop(end);
            return None;
        }
    }

    /// The next frame; `None`: more bytes are needed.
    ///
    /// # Errors
    /// After one the connection is of no use.
    fn next(&mut self) -> Result<Option<Frame>, Malformed> {
        while let Some((head, flags, length)) = self.head() {
            if length > FRAME_MAX {
                return Err(Malformed);
            }
            if self.bytes.len() < 8 + length {
                return Ok(None);
            }
            self.bytes.advance(8);
            let mut body = self.bytes.split_to(length).freeze();
            let is_last = flags & LAST != 0;
            if head & CONTROL == 0 {
                return Ok(Some(Frame::Data { stream: head, data: body, is_last }));
            }
            let mut word = || body.try_get_u32().map_err(|_| Malformed);
            let frame = match head & 0xffff {
                SYN_STREAM => {
                    let stream = word()? & !CONTROL;
                    // The stream that it belongs to, and a priority.
                    body.try_get_u32().and_then(|_| body.try_get_u16()).map_err(|_| Malformed)?;
                    Frame::Open { stream, headers: self.headers(&body)? }
                }
                RST_STREAM => Frame::Reset { stream: word()? & !CONTROL },
                PING => match word()? {
                    // The answer to one of ours.
                    id if id % 2 == 0 => continue,
                    id => Frame::Ping { id },
                },
                GOAWAY => Frame::Leave,
                // Settings and windows, to which no client of Kubernetes holds itself.
                _ => continue,
            };
            return Ok(Some(frame));
        }
        Ok(None)
    }

    /// First word, flags and length of the frame that comes next.
    fn head(&self) -> Option<(u32, u8, usize)> {
        let (mut head, rest) = (self.bytes.get(..4)?, self.bytes.get(4..8)?);
        Some((head.get_u32(), rest[0], usize::from(rest[1]) << 16 | usize::from(rest[2]) << 8 | usize::from(rest[3])))
    }

    fn headers(&mut self, block: &[u8]) -> Result<HashMap<String, String>, Malformed> {
        let begin = self.headers.total_in();
        let mut text = Vec::with_capacity(HEADERS_MAX);
        loop {
            let read = usize::try_from(self.headers.total_in() - begin).unwrap_or(usize::MAX);
            let Some(rest) = block.get(read..).filter(|rest| !rest.is_empty()) else { break };
            match self.headers.decompress_vec(rest, &mut text, FlushDecompress::Sync) {
                Ok(Status::Ok) if text.len() < text.capacity() => {}
                Err(error) if error.needs_dictionary().is_some() => {
                    self.headers.set_dictionary(&dictionary()).map_err(|_| Malformed)?;
                }
                // Too long, at its end, or no compressed text.
                _ => return Err(Malformed),
            }
        }
        pairs(&text).ok_or(Malformed)
    }
}

/// Headers as they are written out: how many, then each name and value after its length.
fn pairs(mut text: &[u8]) -> Option<HashMap<String, String>> {
    fn word(text: &mut &[u8]) -> Option<String> {
        let length = usize::try_from(text.try_get_u32().ok()?).ok()?;
        let (word, rest) = text.split_at_checked(length)?;
        *text = rest;
        String::from_utf8(word.to_vec()).ok()
    }
    let count = text.try_get_u32().ok()?;
    (0..count).map(|_| Some((word(&mut text)?, word(&mut text)?))).collect()
}

/// A piece of a stream.
pub fn data(stream: u32, data: &[u8]) -> Vec<u8> {
    frame(stream, 0, data)
}

/// The end of a stream on our side.
pub fn end(stream: u32) -> Vec<u8> {
    frame(stream, LAST, &[])
}

pub fn ping(id: u32) -> Vec<u8> {
    frame(CONTROL | VERSION | PING, 0, &id.to_be_bytes())
}

/// Refuses a stream.
pub fn reset(stream: u32) -> Vec<u8> {
    const REFUSED: u32 = 3;
    frame(CONTROL | VERSION | RST_STREAM, 0, &[stream.to_be_bytes(), REFUSED.to_be_bytes()].concat())
}

/// Accepts the streams that a client opens. Our headers are one compressed text, too.
#[derive(Default)]
pub struct Replies {
    begun: bool,
}

impl Replies {
    /// Without any headers, which needs no compressor: a number 0 in a block that is stored as it is, and an empty block, after
    /// which a reader hands out what it has.
    pub fn accept(&mut self, stream: u32) -> Vec<u8> {
        const BEGIN: [u8; 2] = [0x78, 0x01];
        const NO_HEADERS: [u8; 9] = [0, 4, 0, 0xfb, 0xff, 0, 0, 0, 0];
        const FLUSH: [u8; 5] = [0, 0, 0, 0xff, 0xff];
        let begin: &[u8] = if std::mem::replace(&mut self.begun, true) { &[] } else { &BEGIN };
        frame(CONTROL | VERSION | SYN_REPLY, 0, &[&stream.to_be_bytes(), begin, &NO_HEADERS, &FLUSH].concat())
    }
}

fn frame(head: u32, flags: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&head.to_be_bytes()[..], &[flags], &length[1..], body].concat()
}

/// What SPDY/3 gives to every compressor: the usual headers, each after its length, and words that stand in their values.
fn dictionary() -> Vec<u8> {
    const NAMES: &str = "options head post put delete trace accept accept-charset accept-encoding accept-language accept-ranges \
        age allow authorization cache-control connection content-base content-encoding content-language content-length \
        content-location content-md5 content-range content-type date etag expect expires from host if-match \
        if-modified-since if-none-match if-range if-unmodified-since last-modified location max-forwards pragma \
        proxy-authenticate proxy-authorization range referer retry-after server te trailer transfer-encoding upgrade \
        user-agent vary via warning www-authenticate method get status 200_OK version HTTP/1.1 url public set-cookie \
        keep-alive origin";
    const WORDS: &str = "100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505\
        203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 Forbidden\
        404 Not Found500 Internal Server Error501 Not Implemented503 Service Unavailable\
        Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT\
        chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,\
        publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";
    let mut bytes = Vec::new();
    for name in NAMES.split_ascii_whitespace() {
        bytes.extend_from_slice(&u32::try_from(name.len()).unwrap_or(0).to_be_bytes());
        bytes.extend_from_slice(name.replace('_', " ").as_bytes());
    }
    bytes.extend_from_slice(WORDS.as_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use flate2::{Compress, Compression, FlushCompress};

    use super::*;

    /// A client: it opens streams as kubectl does.
    struct Client(Compress);

    impl Client {
        fn new() -> Client {
            let mut compress = Compress::new(Compression::best(), true);
            // The number by which SPDY/3 names its dictionary.
            assert_eq!(compress.set_dictionary(&dictionary()).expect("taken"), 0xe3c6_a7c2);
            Client(compress)
        }

        fn open(&mut self, stream: u32, headers: &[(&str, &str)]) -> Vec<u8> {
            let mut text = u32::try_from(headers.len()).expect("few").to_be_bytes().to_vec();
            for word in headers.iter().flat_map(|(name, value)| [name, value]) {
                text.extend(u32::try_from(word.len()).expect("short").to_be_bytes());
                text.extend(word.as_bytes());
            }
            let mut block = Vec::with_capacity(4096);
            self.0.compress_vec(&text, &mut block, FlushCompress::Sync).expect("compressed");
            frame(CONTROL | VERSION | SYN_STREAM, 0, &[&stream.to_be_bytes()[..], &[0; 6], &block].concat())
        }
    }

    #[test]
    fn frames_are_read_however_the_bytes_come() {
        let mut client = Client::new();
        let headers = [("streamtype", "data"), ("port", "8080")];
        let sent = [
            client.open(1, &headers),
            client.open(3, &headers),
            data(3, b"hello"),
            frame(CONTROL | VERSION | 4, 0, &[0; 4]),
            end(3),
            ping(2),
            ping(5),
            reset(1),
        ];
        let mut decoder = Decoder::default();
        let mut frames = Vec::new();
        for byte in sent.concat() {
            decoder.feed(&[byte]);
            frames.extend(decoder.next().expect("well formed"));
        }
        let headers: HashMap<_, _> = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let expected = [
            Frame::Open { stream: 1, headers: headers.clone() },
            Frame::Open { stream: 3, headers },
            Frame::Data { stream: 3, data: Bytes::from_static(b"hello"), is_last: false },
            Frame::Data { stream: 3, data: Bytes::new(), is_last: true },
            Frame::Ping { id: 5 },
            Frame::Reset { stream: 1 },
        ];
        assert_eq!(frames, expected);
    }

    #[test]
    fn what_is_too_much_or_no_spdy_is_refused() {
        let refused = |bytes: &[u8]| {
            let mut decoder = Decoder::default();
            decoder.feed(bytes);
            assert_eq!(decoder.next(), Err(Malformed), "{bytes:?}");
        };
        refused(b"GET / HTTP/1.1\r\n");
        refused(&frame(CONTROL | VERSION | SYN_STREAM, 0, b"short"));
        refused(&frame(CONTROL | VERSION | SYN_STREAM, 0, b"0123456789no compressed text"));
        refused(&Client::new().open(1, &[("port", &"8".repeat(HEADERS_MAX))]));
        refused(&frame(CONTROL | VERSION | PING, 0, &[]));
    }
}
