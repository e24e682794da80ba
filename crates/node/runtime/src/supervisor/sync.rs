//! Makes a container's writes to persistent volumes durable before its exit is recorded.
//!
//! The volumes are opened before the container starts, because `syncfs` reports only the write errors that happened since.
//! It runs in a child process: on a mount that hangs it cannot be interrupted, and the shim must still be able to exit.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use shim::clock;
use shim::control::{self, Order};
use shim::record::Exit;

/// The least time that the sync gets when the container has failed or was told to stop. Otherwise it has no limit.
const GRACE_MIN: Duration = Duration::from_secs(10);
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const NO_RESPONSE: &str = "the file system did not respond in time";

pub struct Volumes(Vec<(PathBuf, File)>);

impl Volumes {
    /// Gives up on a mount that hangs, because the agent cannot stop a Pod while its container is being started.
    pub fn open(paths: &[PathBuf]) -> Result<Volumes, String> {
        let open = |path: &PathBuf| {
            let (own, (sender, receiver)) = (path.clone(), mpsc::channel());
            let thread = std::thread::Builder::new().spawn(move || drop(sender.send(open_volume(&own))))?;
            let file = receiver.recv_timeout(OPEN_TIMEOUT).map_err(|_| io::Error::other(NO_RESPONSE))?;
            // No thread may be left that has not blocked the shim's signals.
            let _ = thread.join();
            file
        };
        let named = |path: &PathBuf| match open(path) {
            Ok(file) => Ok((path.clone(), file)),
            Err(error) => Err(format!("cannot open the volume {}: {error}", path.display())),
        };
        paths.iter().map(named).collect::<Result<_, _>>().map(Volumes)
    }

    /// Returns the exit to record. `kill_at` is the end of the container's grace period, and `control` brings later stops.
    pub fn sync(self, exit: Exit, kill_at: Option<u64>, mut control: File) -> Exit {
        let mut deadline = kill_at.or((exit.code != 0).then_some(0)).map(at_least_grace_min);
        let mut problem = None;
        // All at once, so that one that hangs does not cost the others their time.
        let children: Vec<_> = self.0.into_iter().map(|(path, file)| (path, spawn(&file))).collect();
        for (path, child) in children {
            if let Err(error) = child.and_then(|(pid, result)| wait(pid, result, &mut control, &mut deadline)) {
                problem.get_or_insert(format!("syncing {} failed: {error}", path.display()));
            }
        }
        match problem {
            Some(problem) => exit.not_synced(&problem),
            None => exit,
        }
    }
}

/// With `root_squash`, only its owner can open a database's 0700 directory. This changes the calling thread's file system UID.
fn open_volume(path: &Path) -> io::Result<File> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        opened => return opened,
    }
    let handle = File::options().read(true).custom_flags(libc::O_PATH).open(path)?;
    let owner = handle.metadata()?.uid();
    // SAFETY: the path is a C string, and the new descriptor is ours alone.
    unsafe {
        libc::setfsuid(owner);
        match libc::openat(handle.as_raw_fd(), c".".as_ptr(), libc::O_RDONLY | libc::O_CLOEXEC) {
            -1 => Err(io::Error::last_os_error()),
            fd => Ok(File::from_raw_fd(fd)),
        }
    }
}

fn at_least_grace_min(deadline: u64) -> u64 {
    deadline.max(clock::boot_ns() + GRACE_MIN.as_nanos() as u64)
}

/// Forks a process that syncs one file system, and returns its PID and the pipe on which it sends the errno.
fn spawn(volume: &File) -> io::Result<(libc::pid_t, io::PipeReader)> {
    let (reader, writer) = io::pipe()?;
    // SAFETY: the child makes only async-signal-safe calls, and the errno outlives the write.
    unsafe {
        match libc::fork() {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                // Stdin is the lock that says that the shim lives. Replacing it releases this process's share.
                libc::dup2(volume.as_raw_fd(), 0);
                libc::dup2(writer.as_raw_fd(), 1);
                libc::syscall(libc::SYS_close_range, 2, libc::c_uint::MAX, 0);
                libc::signal(libc::SIGTERM, libc::SIG_IGN);
                let errno = if libc::syncfs(0) == 0 { 0 } else { *libc::__errno_location() };
                libc::close(0);
                libc::write(1, (&raw const errno).cast(), size_of::<libc::c_int>());
                libc::_exit(0)
            }
            pid => Ok((pid, reader)),
        }
    }
}

fn wait(
    pid: libc::pid_t,
    mut result: io::PipeReader,
    control: &mut File,
    deadline: &mut Option<u64>,
) -> io::Result<()> {
    let mut pending = Vec::new();
    loop {
        let left_ms = deadline.map(|at| at.saturating_sub(clock::boot_ns()).div_ceil(1_000_000));
        let timeout_ms = left_ms.map_or(-1, |ms| i32::try_from(ms).unwrap_or(i32::MAX));
        let mut polled =
            [result.as_raw_fd(), control.as_raw_fd()].map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
        // SAFETY: the list is valid for its length. After EINTR no event is set, and the loop polls again.
        unsafe { libc::poll(polled.as_mut_ptr(), 2, timeout_ms) };
        if polled[0].revents != 0 {
            let mut errno = [0; size_of::<libc::c_int>()];
            result.read_exact(&mut errno).map_err(|_| io::Error::other("the process was killed"))?;
            // SAFETY: a null status is allowed. The child exits right after its write.
            unsafe { libc::waitpid(pid, std::ptr::null_mut(), 0) };
            return match libc::c_int::from_ne_bytes(errno) {
                0 => Ok(()),
                errno => Err(io::Error::from_raw_os_error(errno)),
            };
        }
        if left_ms == Some(0) {
            return Err(io::Error::other(NO_RESPONSE));
        }
        control::read_orders(control, &mut pending, |order| {
            if let Order::Stop(grace_ms) = order {
                let at = at_least_grace_min(clock::boot_ns().saturating_add(grace_ms.saturating_mul(1_000_000)));
                *deadline = Some(deadline.map_or(at, |earlier| earlier.min(at)));
            }
        });
    }
}
