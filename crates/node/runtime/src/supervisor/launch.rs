//! Has a fork of the shim make the container, up to its program, which waits at a gate. [`crate::create`] has the
//! picture. A shim that dies before the gate is open leaves a process that reads its end and exits: without a durable start record
//! no program ever runs, which is what lets an agent start a container again.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use shim::spec::Spec;

use super::reaper;
use crate::program::CannotRun;
use crate::{create, forked};

/// What is kept of the reason why there is no container.
const ANSWER_BYTES_MAX: usize = 4096;

/// A container that stands before the gate.
pub struct Waiting {
    pub pid: i32,
    pub init_pid: Option<i32>,
    gate: File,
    told: File,
    stdout: File,
    stderr: File,
    /// How long its program may take to begin.
    within_ms: u64,
}

/// The container's stdin, for the container and for this shim. While the shim has it open, it does not end with who writes to it.
pub fn input(dir: &Path) -> io::Result<Option<(File, File)>> {
    let path = dir.join("stdin");
    match File::options().read(true).write(true).open(&path) {
        Ok(held) => Ok(Some((File::open(path)?, held))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Makes the container in `dir`; the error says why there is none. Who makes it may still be at it then: a hook of a device's vendor
/// may hang, or a server for files. The inner error is for a container whose own paths are wrong.
pub fn make(
    spec: &Spec,
    dir: &Path,
    stdin: Option<File>,
    namespaces: &[RawFd],
) -> io::Result<Result<Waiting, CannotRun>> {
    let (out_read, out_write) = pipe()?;
    let (err_read, err_write) = pipe()?;
    let (gate_read, gate_write) = pipe()?;
    let (told_read, told_write) = pipe()?;
    let stdin = stdin.map_or_else(|| File::open("/dev/null"), Ok)?;
    let creator = fork_creator(dir, [stdin.into(), out_write, err_write], namespaces, [gate_read, told_write])?;
    let (mut told, within_ms) = (File::from(told_read), spec.begin_within_ms);
    if !is_told(&told, within_ms)? {
        return Err(io::Error::other(too_late("the container was not created", within_ms)));
    }
    // It comes in one piece. Its end may not come: a container that was given up half-way has this open, too.
    let mut answer = [0; ANSWER_BYTES_MAX];
    let length = told.read(&mut answer)?;
    forget(creator);
    let answer = String::from_utf8_lossy(&answer[..length]).trim().to_owned();
    if let Ok(pids) = answer.split(' ').map(str::parse).collect::<Result<Vec<i32>, _>>() {
        let (pid, init_pid) = (pids[0], pids.get(1).copied());
        let (gate, stdout, stderr) = (gate_write.into(), out_read.into(), err_read.into());
        return Ok(Ok(Waiting { pid, init_pid, gate, told, stdout, stderr, within_ms }));
    }
    if let Some(message) = answer.strip_prefix(create::REFUSED) {
        return Ok(Err(CannotRun { code: 128, message: message.to_owned() }));
    }
    // A hook that has failed explains itself on stderr, and so does a runtime that could not respond.
    let (mut stderr, mut printed) = (File::from(err_read), [0; ANSWER_BYTES_MAX]);
    let length = if is_told(&stderr, 0)? { stderr.read(&mut printed)? } else { 0 };
    let printed = String::from_utf8_lossy(&printed[..length]);
    let parts: Vec<&str> = [answer.as_str(), printed.trim()].into_iter().filter(|part| !part.is_empty()).collect();
    Err(io::Error::other(parts.join(": ")))
}

/// Only this fork reads the container's variables and enters its user namespace. The shim closes its copies of `streams` and `pipes`.
fn fork_creator(dir: &Path, streams: [OwnedFd; 3], namespaces: &[RawFd], pipes: [OwnedFd; 2]) -> io::Result<i32> {
    // SAFETY: the shim has one thread, so the child may do anything.
    let pid = unsafe { libc::fork() };
    if pid != 0 {
        return check(pid).map(|()| pid);
    }
    forked::set_title("raftsman-runtime", b"create");
    let kept =
        [&streams.each_ref().map(AsRawFd::as_raw_fd), namespaces, &pipes.each_ref().map(AsRawFd::as_raw_fd)].concat();
    let gate = (streams.len() + namespaces.len()) as RawFd;
    // SAFETY: the child exits without returning to the shim's code.
    unsafe {
        let created = forked::keep_only(&kept).and_then(|()| create::create(dir, gate, gate + 1));
        libc::_exit(created.is_err().into())
    }
}

impl Waiting {
    /// Ends the first process, which has not become the program.
    pub fn abandon(self) {
        let (pid, init_pid) = (self.pid, self.init_pid);
        // Its read of the gate ends, and it leaves.
        drop(self);
        forget(pid);
        init_pid.into_iter().for_each(reaper::end_namespace);
    }

    /// Lets the program run. Gives its stdout and stderr, or says why it can't be run.
    pub fn release(mut self) -> io::Result<Result<(File, File), CannotRun>> {
        // Where nobody reads it, the first process was killed, for want of memory say. That is told like any other end.
        let _ = self.gate.write_all(b"1");
        if !is_told(&self.told, self.within_ms)? {
            // It is not waited for: who hangs in the kernel does not end even so.
            // SAFETY: no pointers; the process has not been reaped.
            unsafe { libc::kill(self.pid, libc::SIGKILL) };
            return Ok(Err(CannotRun {
                code: 128,
                message: too_late("the container's process did not start", self.within_ms),
            }));
        }
        let mut told = String::new();
        self.told.read_to_string(&mut told)?;
        if told.is_empty() {
            return Ok(Ok((self.stdout, self.stderr)));
        }
        forget(self.pid);
        self.init_pid.into_iter().for_each(reaper::end_namespace);
        let (code, message) = told.split_once(' ').unwrap_or_default();
        Ok(Err(CannotRun { code: code.parse().unwrap_or(128), message: message.to_owned() }))
    }
}

/// Waits until there is something to read, or its end. `false`: not within this time.
fn is_told(told: &File, within_ms: u64) -> io::Result<bool> {
    let mut polled = libc::pollfd { fd: told.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: the list has one element. All signals are blocked or ignored, so none ends the call.
    let ready = unsafe { libc::poll(&raw mut polled, 1, i32::try_from(within_ms).unwrap_or(i32::MAX)) };
    check(ready).map(|()| ready > 0)
}

/// In Go's words, as a kubelet hands them on.
fn too_late(what: &str, within_ms: u64) -> String {
    format!("context deadline exceeded: {what} within {} s", within_ms / 1000)
}

/// Takes a process that ends off the process table.
fn forget(pid: i32) {
    // SAFETY: a child of ours; no status is asked for.
    unsafe { libc::waitpid(pid, std::ptr::null_mut(), 0) };
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A pipe that no program inherits.
fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    io::pipe().map(|(reader, writer)| (reader.into(), writer.into()))
}
