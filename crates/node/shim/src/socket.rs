//! Passes file descriptors over a Unix socket.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

const DESCRIPTORS_MAX: usize = 8;

/// One `SCM_RIGHTS` control message.
#[repr(C)]
struct Rights {
    header: libc::cmsghdr,
    descriptors: [RawFd; DESCRIPTORS_MAX],
}

impl Rights {
    fn with_room_for(count: usize) -> Rights {
        // SAFETY: all fields are integers.
        let mut rights: Rights = unsafe { std::mem::zeroed() };
        (rights.header.cmsg_level, rights.header.cmsg_type) = (libc::SOL_SOCKET, libc::SCM_RIGHTS);
        rights.header.cmsg_len = size_of::<libc::cmsghdr>() + count * size_of::<RawFd>();
        rights
    }

    /// It points to `self` and `data`.
    fn message(&mut self, data: &mut libc::iovec) -> libc::msghdr {
        // SAFETY: null pointers with zero lengths are valid.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        (message.msg_iov, message.msg_iovlen) = (data, 1);
        (message.msg_controllen, message.msg_control) = (self.header.cmsg_len, std::ptr::from_mut(self).cast());
        message
    }
}

fn uninterrupted(mut call: impl FnMut() -> isize) -> io::Result<usize> {
    loop {
        match usize::try_from(call()).map_err(|_| io::Error::last_os_error()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Sends a short message with up to eight descriptors.
pub fn send(socket: &UnixStream, bytes: &[u8], descriptors: &[RawFd]) -> io::Result<()> {
    let mut rights = Rights::with_room_for(descriptors.len());
    rights.descriptors[..descriptors.len()].copy_from_slice(descriptors);
    let mut data = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let message = rights.message(&mut data);
    // SAFETY: all that the message points to outlives the call, which only reads it.
    let sent = uninterrupted(|| unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const message, libc::MSG_NOSIGNAL) })?;
    if sent == bytes.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}

/// Returns the length of the message, which is 0 at the end of the stream, and its descriptors.
pub fn receive(socket: &UnixStream, bytes: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut rights = Rights::with_room_for(DESCRIPTORS_MAX);
    let mut data = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
    let mut message = rights.message(&mut data);
    // SAFETY: all that the message points to outlives the call, and is as long as it says.
    let length =
        uninterrupted(|| unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, libc::MSG_CMSG_CLOEXEC) })?;
    let filled = rights.header.cmsg_len.min(message.msg_controllen).saturating_sub(size_of::<libc::cmsghdr>());
    let received = rights.descriptors[..filled / size_of::<RawFd>()].iter();
    // SAFETY: the kernel has just created them for this process.
    let descriptors = received.map(|descriptor| unsafe { OwnedFd::from_raw_fd(*descriptor) }).collect();
    match message.msg_flags & libc::MSG_CTRUNC {
        0 => Ok((length, descriptors)),
        _ => Err(io::Error::from_raw_os_error(libc::EMFILE)),
    }
}
