//! Faster forms of the two functions of `prost::encoding` in which decoding an object spends most of its time.
//!
//! The derive of each Kubernetes message sees this module as `prost::encoding`; see `build/codec.rs`.

pub(crate) use prost::encoding::*;

pub(crate) mod string {
    use bytes::Buf;
    use prost::DecodeError;
    pub(crate) use prost::encoding::string::{
        encode, encode_repeated, encoded_len, encoded_len_repeated, merge_repeated,
    };
    use prost::encoding::{DecodeContext, WireType};

    /// Allocates a short string in one step. Long strings and all errors are left to prost.
    pub(crate) fn merge(
        wire_type: WireType,
        value: &mut String,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        if wire_type == WireType::LengthDelimited
            && let [length @ 0..0x80, rest @ ..] = buf.chunk()
            && let Some(bytes) = rest.get(..usize::from(*length))
            && let Ok(text) = str::from_utf8(bytes)
        {
            *value = text.to_owned();
            buf.advance(1 + value.len());
            return Ok(());
        }
        prost::encoding::string::merge(wire_type, value, buf, ctx)
    }
}

pub(crate) mod message {
    use bytes::Buf;
    pub(crate) use prost::encoding::message::{encode, encoded_len, encoded_len_repeated, merge};
    use prost::encoding::{DecodeContext, WireType};
    use prost::{DecodeError, Message};

    /// Lists of larger messages, such as containers and their statuses, mostly have one element. A `Vec` would make room for four.
    const SMALL_BYTES: usize = 256;

    /// Decodes the element in its place, instead of moving it there.
    pub(crate) fn merge_repeated<M: Message + Default>(
        wire_type: WireType,
        messages: &mut Vec<M>,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        if messages.is_empty() && size_of::<M>() > SMALL_BYTES {
            messages.reserve_exact(1);
        }
        merge(wire_type, messages.push_mut(M::default()), buf, ctx)
    }
}
