//! The connection between agent and server. An agent talks to the server of an earlier release, so this must stay compatible.
//!
//! It starts with a handover: from the agent to a server that it has spawned, or from a running server to an agent that connects.
//! Then the agent sends one-byte commands, and the server echoes each when it is done. Each side learns of the other's exit from
//! the end of the connection.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::net::{
    self, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{UnixListener, UnixStream};

use super::sockets::Socket;
use super::state::CONTROL;

/// The server's `argv[0]`, by which the executable knows its role.
pub const PROCESS_NAME: &str = "raftsman-dns";

/// Read the configuration and the zone again.
pub const LOAD: u8 = b'l';
/// Stop listening, and exit when the open connections have ended.
pub const DRAIN: u8 = b'd';
/// Exit now. The end of the connection is the response.
pub const EXIT: u8 = b'x';

const SOCKETS_MAX: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Identifies the file that a server was started from.
pub type Build = [u8; 32];

pub fn build_of(program: &Path) -> Build {
    let mut build = Build::default();
    if let Ok(file) = fs::metadata(program) {
        let fields = [file.dev(), file.ino(), file.size(), file.mtime().cast_unsigned()];
        build.copy_from_slice(fields.map(u64::to_le_bytes).as_flattened());
    }
    build
}

pub struct Connection(UnixStream);

impl Connection {
    pub fn new(stream: UnixStream) -> Connection {
        Connection(stream)
    }

    /// Connects to the running server.
    pub async fn open(directory: &Path) -> io::Result<(Connection, Build, Vec<Socket>)> {
        let directory = File::open(directory)?;
        let connection = Connection(UnixStream::connect(short_path(&directory, CONTROL)).await?);
        let (build, sockets) = tokio::time::timeout(TIMEOUT, connection.take_over()).await??;
        Ok((connection, build, sockets))
    }

    pub async fn hand_over(&self, build: &Build, sockets: &[Socket]) -> io::Result<()> {
        let send = || {
            let fds: Vec<_> = sockets.iter().map(|socket| socket.fd.as_fd()).collect();
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
            let mut ancillary = SendAncillaryBuffer::new(&mut space);
            if !ancillary.push(SendAncillaryMessage::ScmRights(&fds)) {
                return Err(io::Error::other("too many sockets"));
            }
            Ok(net::sendmsg(&self.0, &[IoSlice::new(build)], &mut ancillary, SendFlags::NOSIGNAL)?)
        };
        self.0.async_io(Interest::WRITABLE, send).await.map(drop)
    }

    pub async fn take_over(&self) -> io::Result<(Build, Vec<Socket>)> {
        let receive = || {
            let mut build = Build::default();
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_MAX))];
            let mut ancillary = RecvAncillaryBuffer::new(&mut space);
            let flags = RecvFlags::CMSG_CLOEXEC;
            if net::recvmsg(&self.0, &mut [IoSliceMut::new(&mut build)], &mut ancillary, flags)?.bytes < build.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let mut sockets = Vec::new();
            for message in ancillary.drain() {
                if let RecvAncillaryMessage::ScmRights(fds) = message {
                    sockets = fds.map(Socket::adopt).collect::<io::Result<_>>()?;
                }
            }
            Ok((build, sockets))
        };
        self.0.async_io(Interest::READABLE, receive).await
    }

    /// Sends a command and waits until it is done.
    pub async fn command(&mut self, command: u8) -> io::Result<()> {
        self.send(command).await?;
        match tokio::time::timeout(TIMEOUT, self.receive()).await? {
            Some(echo) if echo == command => Ok(()),
            None if command == EXIT => Ok(()),
            _ => Err(io::Error::other("the process has exited")),
        }
    }

    pub async fn send(&mut self, byte: u8) -> io::Result<()> {
        self.0.write_u8(byte).await
    }

    /// `None`: the other side is gone. Cancel-safe.
    pub async fn receive(&mut self) -> Option<u8> {
        self.0.read_u8().await.ok()
    }
}

/// Takes the place of the previous server's socket. Returns the inode of the new one.
pub fn listen(directory: &Path) -> io::Result<(UnixListener, u64)> {
    let directory = File::open(directory)?;
    let unfinished = short_path(&directory, "control.new");
    // Left by a crash, if it exists.
    fs::remove_file(&unfinished).ok();
    let listener = UnixListener::bind(&unfinished)?;
    let inode = fs::metadata(&unfinished)?.ino();
    fs::rename(&unfinished, short_path(&directory, CONTROL))?;
    Ok((listener, inode))
}

/// A socket's path has at most 107 bytes, and the data directory's may be longer.
fn short_path(directory: &File, name: &str) -> PathBuf {
    format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()).into()
}
