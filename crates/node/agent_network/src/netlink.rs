//! A blocking netlink socket. It stays in the network namespace of the thread that opened it.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NlaBuffer, NlasIterator,
};
use netlink_sys::Socket;

const HEADER_BYTES: usize = 16;
/// The kernel sends no larger datagrams.
const DATAGRAM_BYTES: usize = 32 << 10;

pub struct Netlink {
    socket: Socket,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Netlink {
    pub fn open(protocol: isize) -> io::Result<Netlink> {
        let socket = Socket::new(protocol)?;
        // Makes the kernel apply the filters of a dump request.
        socket.set_netlink_get_strict_chk(true)?;
        Ok(Netlink { socket, sequence: 0, buffer: Vec::with_capacity(DATAGRAM_BYTES) })
    }

    /// Sends a request and waits for its acknowledgement. `each` gets the payload of every response.
    pub fn request(&mut self, kind: u16, flags: u16, payload: &[u8], each: impl FnMut(&[u8])) -> io::Result<()> {
        self.exchange(kind, flags | NLM_F_ACK, payload, each)
    }

    /// Calls `each` with every entry of a table. Entries that change meanwhile may be missed.
    pub fn dump(&mut self, kind: u16, payload: &[u8], each: impl FnMut(&[u8])) -> io::Result<()> {
        self.exchange(kind, NLM_F_DUMP, payload, each)
    }

    fn exchange(&mut self, kind: u16, flags: u16, payload: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut request = [&[0; HEADER_BYTES], payload].concat();
        let length = u32::try_from(request.len()).map_err(io::Error::other)?;
        let mut header = NetlinkBuffer::new(&mut request[..]);
        header.set_length(length);
        header.set_message_type(kind);
        header.set_flags(flags | NLM_F_REQUEST);
        header.set_sequence_number(self.sequence);
        self.socket.send(&request, 0)?;
        loop {
            self.buffer.clear();
            match self.socket.recv(&mut self.buffer, 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                received => received?,
            };
            let mut rest = &self.buffer[..];
            while !rest.is_empty() {
                let message = NetlinkBuffer::new_checked(rest).map_err(io::Error::other)?;
                match message.message_type() {
                    _ if message.sequence_number() != self.sequence => {}
                    NLMSG_DONE | NLMSG_ERROR => return outcome(message.payload()),
                    _ => each(message.payload()),
                }
                rest = rest.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

/// The last message of a response starts with a negated error number.
fn outcome(payload: &[u8]) -> io::Result<()> {
    match payload.first_chunk().map(|code| i32::from_ne_bytes(*code)) {
        Some(code @ ..0) => Err(io::Error::from_raw_os_error(-code)),
        _ => Ok(()),
    }
}

/// The value of an attribute. The others are not parsed, so those of a newer kernel do no harm.
pub fn attribute(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    let found = NlasIterator::new(attributes).map_while(Result::ok).find(|attribute| attribute.kind() == kind)?;
    let length = usize::from(NlaBuffer::length(&found));
    found.into_inner().get(4..length)
}

/// The value of an attribute that has a fixed size.
pub fn fixed<const N: usize>(attributes: &[u8], kind: u16) -> Option<[u8; N]> {
    attribute(attributes, kind)?.try_into().ok()
}
