//! Protobuf entry points that are compiled once, in this crate.
//!
//! prost's methods are generic over the buffer. Each crate that decodes a Pod would compile the decoders of all its nested
//! messages again, once per buffer type. For the messages that `build/codec.rs` selects, the derive therefore implements
//! [`derived::Message`], and `prost::Message` forwards to it:
//!
//! | Method | Compiled |
//! |---|---|
//! | `decode`, `merge` | here, for `&[u8]`, whatever the caller's buffer is |
//! | `encode_to_vec`, `encoded_len` | here |
//! | `merge_field`, `encode_raw`, which an enclosing message calls | here for `&[u8]` and `Vec<u8>`; by the caller for other buffers |

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, decode_key};
use prost::{DecodeError, Message};

/// What the derive of any other Kubernetes message sees as the `prost` crate.
pub(crate) mod nested {
    pub(crate) use prost::{DecodeError, Message, alloc, bytes};

    pub(crate) use crate::merge as encoding;
}

/// What the derive of a selected message sees as the `prost` crate.
pub(crate) mod derived {
    pub(crate) use super::nested::{DecodeError, alloc, bytes, encoding};
    use super::{Buf, BufMut, DecodeContext, WireType};

    /// The required methods of `prost::Message`.
    pub(crate) trait Message {
        fn encode_raw(&self, buf: &mut impl BufMut);
        fn merge_field(
            &mut self,
            tag: u32,
            wire_type: WireType,
            buf: &mut impl Buf,
            ctx: DecodeContext,
        ) -> Result<(), DecodeError>;
        fn encoded_len(&self) -> usize;
        fn clear(&mut self);
    }
}

// An optimized build reuses another crate's instance of a generic function only if it is `inline(never)`.
macro_rules! message {
    ($t:path) => {
        impl Message for $t {
            fn merge(&mut self, mut buf: impl Buf) -> Result<(), DecodeError> {
                #[inline(never)]
                fn merge(message: &mut $t, bytes: &[u8]) -> Result<(), DecodeError> {
                    merge_fields(message, bytes)
                }
                consume(&mut buf, &mut |bytes| merge(self, bytes))
            }

            #[inline(never)]
            fn encode_to_vec(&self) -> Vec<u8> {
                let mut buf = Vec::with_capacity(self.encoded_len());
                self.encode_raw(&mut buf);
                buf
            }

            #[inline(never)]
            fn encode_raw(&self, buf: &mut impl BufMut) {
                derived::Message::encode_raw(self, buf);
            }

            #[inline(never)]
            fn merge_field(
                &mut self,
                tag: u32,
                wire_type: WireType,
                buf: &mut impl Buf,
                ctx: DecodeContext,
            ) -> Result<(), DecodeError> {
                derived::Message::merge_field(self, tag, wire_type, buf, ctx)
            }

            fn encoded_len(&self) -> usize {
                derived::Message::encoded_len(self)
            }

            fn clear(&mut self) {
                derived::Message::clear(self);
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/codec.rs"));

/// prost's own `merge`, which the macro overrides.
fn merge_fields(message: &mut impl Message, mut bytes: &[u8]) -> Result<(), DecodeError> {
    while !bytes.is_empty() {
        let (tag, wire_type) = decode_key(&mut bytes)?;
        message.merge_field(tag, wire_type, &mut bytes, DecodeContext::default())?;
    }
    Ok(())
}

/// Passes the rest of `buf` to `read`. Copies it only if it is not contiguous.
fn consume(buf: &mut impl Buf, read: &mut dyn FnMut(&[u8]) -> Result<(), DecodeError>) -> Result<(), DecodeError> {
    let len = buf.remaining();
    if buf.chunk().len() < len {
        return read(&buf.copy_to_bytes(len));
    }
    read(buf.chunk())?;
    buf.advance(len);
    Ok(())
}
