//! One simulated process, and the messages to and from its preloaded library.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use socket2::Socket;

use crate::disk::Version;
use crate::os::{self, WATCHDOG};
use crate::protocol::{Call, Request, Response};
use crate::world::{MachineId, World};

pub struct Process {
    pid: i32,
    socket: Socket,
    /// Readable when one of its threads can continue.
    pub epoll: OwnedFd,
    pub machine: MachineId,
    /// The earliest time at which it is runnable.
    pub until: u64,
    pub is_paused: bool,
    /// What its next waits return: first its seed, then signals.
    pub inbox: VecDeque<u64>,
    /// The fsyncs in progress, by thread.
    pub syncs: BTreeMap<usize, Version>,
}

impl Process {
    /// Waits until a process that is starting a program has connected. `None`: it has ended instead.
    pub fn accept(listener: &Socket, pid: i32, world: &mut World) -> io::Result<Option<Process>> {
        let pidfd = os::pidfd(pid)?;
        if os::wait_readable([listener.as_raw_fd(), pidfd.as_raw_fd()])? == 1 {
            return Ok(None);
        }
        let (socket, _) = listener.accept()?;
        socket.set_read_timeout(Some(WATCHDOG))?;
        let Some(Request { call: Call::Start { epoll }, .. }) = receive(&socket)? else {
            return Err(io::Error::other("the process sent no Start request"));
        };
        Ok(Some(Process {
            pid,
            socket,
            epoll: os::duplicate(&pidfd, epoll)?,
            machine: world.machine(&data_dir(&std::fs::read(format!("/proc/{pid}/cmdline"))?)),
            until: 0,
            is_paused: false,
            inbox: [world.rng.next()].into(),
            syncs: BTreeMap::new(),
        }))
    }

    /// Lets the process run until its next request. `None`: it has ended, or started another program.
    pub fn resume(&self, response: &Response) -> io::Result<Option<Request>> {
        // SAFETY: a response has no padding.
        self.socket
            .send(unsafe { std::slice::from_raw_parts((&raw const *response).cast(), size_of::<Response>()) })?;
        receive(&self.socket)
    }

    /// Returns when its files are closed.
    pub fn kill(self) -> io::Result<()> {
        let pidfd = os::pidfd(self.pid)?;
        // SAFETY: it takes only numbers.
        os::check(unsafe { libc::kill(self.pid, libc::SIGKILL) })?;
        os::wait_readable([pidfd.as_raw_fd()]).map(drop)
    }
}

fn receive(socket: &Socket) -> io::Result<Option<Request>> {
    let mut buffer = [MaybeUninit::uninit(); size_of::<Request>()];
    match socket.recv(&mut buffer) {
        // SAFETY: the library sends only requests.
        Ok(length) => {
            Ok((length == buffer.len()).then(|| unsafe { buffer.as_ptr().cast::<Request>().read_unaligned() }))
        }
        Err(error) if error.kind() == ErrorKind::Interrupted => receive(socket),
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            Err(io::Error::other(format!("stuck for {WATCHDOG:?} in a loop, or in a call that is not simulated")))
        }
        Err(error) => Err(error),
    }
}

/// The value of `--data-dir` in a NUL-separated command line, or an empty path.
fn data_dir(command_line: &[u8]) -> PathBuf {
    let mut words = command_line.split(|byte| *byte == 0).flat_map(|word| word.splitn(2, |byte| *byte == b'='));
    let value = words.find(|word| word == b"--data-dir").and_then(|_| words.next());
    OsStr::from_bytes(value.unwrap_or_default()).into()
}
