//! PID 1 beside a Pod's only container, in place of a pause container. The program is PID 2, so signals have their default effect.
//!
//! Both are children of the shim, which therefore signals the program and gets its exit status directly. The init process only lets
//! the kernel reap orphans. Before anything of the image runs, it joins the container's cgroup and namespaces, and gives up its
//! descriptors, its capabilities and nearly all system calls. A container that may trace it can read its own configuration there.

use std::error::Error;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use libcontainer::oci_spec::runtime::{LinuxNamespace, LinuxNamespaceType, Spec};
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};

use crate::{bpf, forked, groups, process};

/// The annotation of `config.json` that asks for an init process.
pub const ANNOTATION: &str = "raftsman.io/init";
const PROGRAM_PID: libc::pid_t = 2;
const CONFINED: &str = "confined";
/// `_LINUX_CAPABILITY_VERSION_3`
const CAPABILITY_VERSION: u32 = 0x2008_0522;

pub struct Init {
    pub pid: i32,
    line: UnixStream,
}

impl Init {
    /// Creates the container's PID namespace, and makes `spec` join it. `gate` is a pipe whose other end only the shim has.
    pub fn start(spec: &mut Spec, gate: RawFd) -> Result<Init, String> {
        let (line, its_end) = UnixStream::pair().map_err(|error| error.to_string())?;
        let pid = process::make(spec, || run(spec, its_end.as_raw_fd(), gate))?;
        let namespaces = spec.linux_mut().iter_mut().flat_map(|linux| linux.namespaces_mut().iter_mut().flatten());
        for namespace in namespaces.filter(|namespace| namespace.typ() == LinuxNamespaceType::Pid) {
            namespace.set_path(Some(format!("/proc/{pid}/ns/pid").into()));
        }
        Ok(Init { pid, line })
    }

    /// The container's first process calls this once it is in all its namespaces.
    pub fn confine(&self) -> Result<(), String> {
        let mut answer = String::new();
        match (&self.line).write_all(b"1").and_then(|()| (&self.line).read_to_string(&mut answer)) {
            Ok(_) if answer == CONFINED => Ok(()),
            Ok(1..) => Err(format!("cannot confine the container's init process: {answer}")),
            _ => Err("the container's init process has died".to_owned()),
        }
    }
}

/// Returns only if it fails.
fn run(spec: &Spec, line: RawFd, gate: RawFd) {
    let mut shim = libc::pollfd { fd: gate, events: 0, revents: 0 };
    // SAFETY: the list has one element, and this process never returns to the owners of its descriptors.
    let mut line = unsafe {
        // The shim may have died before the signal was set.
        let has_shim = prctl::set_pdeathsig(Signal::SIGKILL).is_ok() && libc::poll(&raw mut shim, 1, 0) == 0;
        if !has_shim || forked::keep_only(&[line]).is_err() {
            return;
        }
        UnixStream::from_raw_fd(0)
    };
    forked::set_title("raftsman-init", b"");
    if let Err(error) = line.read_exact(&mut [0]).map_err(Into::into).and_then(|()| confine(spec)) {
        // The first process fails with or without this reason.
        let _ = write!(line, "{error}");
        return;
    }
    // SAFETY: the text is valid for its length, and `line` is not used again. The filter allows only these calls.
    unsafe {
        libc::write(0, CONFINED.as_ptr().cast(), CONFINED.len());
        libc::close(0);
        loop {
            libc::ppoll(std::ptr::null_mut(), 0, std::ptr::null(), std::ptr::null());
        }
    }
}

fn confine(spec: &Spec) -> Result<(), Box<dyn Error>> {
    prctl::set_dumpable(false)?;
    groups::enter(spec)?;
    let kind = |namespace: &LinuxNamespace| match namespace.typ() {
        LinuxNamespaceType::Network => CloneFlags::CLONE_NEWNET,
        LinuxNamespaceType::Ipc => CloneFlags::CLONE_NEWIPC,
        LinuxNamespaceType::Uts => CloneFlags::CLONE_NEWUTS,
        LinuxNamespaceType::Cgroup => CloneFlags::CLONE_NEWCGROUP,
        _ => CloneFlags::empty(),
    };
    let kinds: CloneFlags =
        spec.linux().iter().flat_map(|linux| linux.namespaces().iter().flatten()).map(kind).collect();
    SigSet::all().thread_block()?;
    // SAFETY: the descriptor is new. `capset` reads a header and two sets of three words.
    unsafe {
        let program = RawFd::try_from(Errno::result(libc::syscall(libc::SYS_pidfd_open, PROGRAM_PID, 0))?)?;
        setns(OwnedFd::from_raw_fd(program), kinds | CloneFlags::CLONE_NEWNS)?;
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
        Errno::result(libc::syscall(libc::SYS_capset, [CAPABILITY_VERSION, 0].as_mut_ptr(), [0_u32; 6].as_ptr()))?;
    }
    prctl::set_no_new_privs()?;
    Ok(bpf::install(&bpf::allowing(&[libc::SYS_write, libc::SYS_close, libc::SYS_ppoll]), 0)?)
}
