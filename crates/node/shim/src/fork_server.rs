//! Starts shims through the fork server: a process of `raftsman-runtime` that is already loaded, so that a start executes no program.
//!
//! ```text
//!  agent                            fork server        shim, a child of the agent
//!  sends one end of a new socket -> forks ------------> sends its PID on that socket
//!  sends the directory, lock and namespaces ----------> creates the container
//!  reads to the end of the socket <-------------------- "started" or "exited"
//! ```
//!
//! The fork server reads nothing of any Pod, so it can pass nothing on. No shim needs it after the fork.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use crate::socket;

/// The shim's name in messages and process lists.
pub const SHIM: &str = "raftsman-shim";
/// The shim's stderr, in its directory.
pub const ERRORS: &str = "run/shim.err";
/// The container's runtime finds the namespaces that it joins under this descriptor and the following ones.
pub const FIRST_NAMESPACE: RawFd = 3;
/// The room for a shim's command line in process lists. A process cannot enlarge it.
const TITLE_BYTES: usize = 512;
/// A server that takes longer is replaced.
const FORK_TIMEOUT: Duration = Duration::from_secs(30);

pub struct ForkServer {
    runtime: PathBuf,
    running: Mutex<Option<Running>>,
}

struct Running {
    process: Child,
    /// The server exits when this is closed.
    requests: UnixStream,
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

pub struct Shim {
    pub pid: i32,
    pub stdout: UnixStream,
}

impl ForkServer {
    /// The server starts with the first shim, and again whenever it has died.
    pub fn new(runtime: PathBuf) -> ForkServer {
        ForkServer { runtime, running: Mutex::default() }
    }

    /// Starts the shim of the container in `dir`. It holds `lock` for as long as it lives. Blocking.
    pub fn spawn(&self, dir: &Path, lock: File, namespaces: &[RawFd]) -> io::Result<Shim> {
        let errors = File::create(dir.join(ERRORS))?;
        // A shim that does not know its container yet has done nothing, so a second attempt is safe.
        let shim = self.fork().or_else(|_| self.fork())?;
        let descriptors = [&[lock.as_raw_fd(), errors.as_raw_fd()], namespaces].concat();
        match socket::send(&shim.stdout, dir.as_os_str().as_bytes(), &descriptors) {
            Ok(()) => Ok(shim),
            Err(error) => shim.stdout.shutdown(std::net::Shutdown::Both).and_then(|()| shim.wait()).and(Err(error)),
        }
    }

    fn fork(&self) -> io::Result<Shim> {
        let (mut stdout, other_end) = UnixStream::pair()?;
        self.request(other_end)?;
        // A PID, or a negative errno.
        let mut answer = [0; size_of::<i32>()];
        stdout.set_read_timeout(Some(FORK_TIMEOUT))?;
        if let Err(error) = stdout.read_exact(&mut answer) {
            self.running.lock().expect("no holder panics").take_if(|_| error.kind() == io::ErrorKind::WouldBlock);
            return Err(io::Error::other("the fork server did not respond"));
        }
        stdout.set_read_timeout(None)?;
        match i32::from_ne_bytes(answer) {
            pid @ 1.. => Ok(Shim { pid, stdout }),
            errno => Err(io::Error::from_raw_os_error(-errno)),
        }
    }

    fn request(&self, line: UnixStream) -> io::Result<()> {
        let mut running = self.running.lock().expect("no holder panics");
        let send = |server: &Running| socket::send(&server.requests, &[0], &[line.as_raw_fd()]);
        if running.as_ref().is_some_and(|server| send(server).is_ok()) {
            return Ok(());
        }
        let (requests, other_end) = UnixStream::pair()?;
        let process = Command::new(&self.runtime)
            .args(["fork-server", &" ".repeat(TITLE_BYTES)])
            .env_clear()
            .stdin(OwnedFd::from(other_end))
            .stdout(Stdio::null())
            .spawn()?;
        send(running.insert(Running { process, requests }))
    }
}

impl Shim {
    /// Reaps the shim. Blocking.
    pub fn wait(&self) -> io::Result<ExitStatus> {
        let mut status = 0;
        // SAFETY: `status` takes the result.
        while unsafe { libc::waitpid(self.pid, &raw mut status, 0) } < 0 {
            let error = io::Error::last_os_error();
            if error.kind() != io::ErrorKind::Interrupted {
                return Err(error);
            }
        }
        Ok(ExitStatus::from_raw(status))
    }
}
