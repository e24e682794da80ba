//! The namespaces of the kernel that containers of one Pod share.
//!
//! A namespace lives as long as a process in it. So a container that starts joins one of its Pod that runs, and needs no mount for it.
//! Where there is none, it joins the namespace that its sandbox has pinned, or begins a new one.
//!
//! A namespace of processes ends with its first process, which must outlive all others. So a Pod whose containers see each other's
//! processes has one that only waits: the holder, a container without a program. A Pod that ends with its only container needs
//! none: that container gets an init process instead.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

use nix::unistd::geteuid;
use shim::fork_server::FIRST_NAMESPACE;
use shim::record;

use crate::launch::Launch;
use crate::launch::sharing::{Circle, Sharing};

/// The holder's name among the Pod's containers, none of which can be called so.
pub const HOLDER: &str = "Holder";

/// A rootless init process could not join its container's namespaces. With devices, it would have their hooks in its memory.
pub fn may_have_init(launch: &Launch) -> bool {
    launch.is_whole_pod && launch.limits.devices.is_empty() && geteuid().is_root()
}

/// Open namespaces by their kinds, as an OCI runtime calls them.
#[derive(Default)]
pub struct Joined(Vec<(&'static str, File)>);

impl Joined {
    /// Opens what a container shares with its Pod, in the first of these processes that runs.
    pub fn open(sharing: Sharing, running: &[record::Start]) -> io::Result<Joined> {
        let shared = [("pid", sharing.processes), ("ipc", sharing.ipc)].into_iter();
        let mut kinds: Vec<&str> = shared.filter(|(_, circle)| *circle == Circle::Pod).map(|(kind, _)| kind).collect();
        if !geteuid().is_root() {
            // Only who is root in the same user namespace may join the others.
            kinds.push("user");
        }
        for start in running {
            let open = |kind: &&'static str| Ok((*kind, File::open(format!("/proc/{}/ns/{kind}", start.pid))?));
            let opened: io::Result<Vec<_>> = kinds.iter().map(open).collect();
            // Its number could have become another's before it was opened, but not after.
            if let (Ok(opened), true) = (opened, start.is_alive()) {
                return Ok(Joined(opened));
            }
        }
        match sharing.processes {
            Circle::Pod => {
                Err(io::Error::other("the pause container that holds the Pod's shared PID namespace has exited"))
            }
            _ => Ok(Joined::default()),
        }
    }

    /// The path at which the runtime finds a namespace.
    pub fn path(&self, kind: &str) -> Option<String> {
        let (_, descriptor) = self.0.iter().zip(FIRST_NAMESPACE..).find(|((own, _), _)| *own == kind)?;
        Some(format!("/proc/self/fd/{descriptor}"))
    }

    pub fn descriptors(&self) -> Vec<RawFd> {
        self.0.iter().map(|(_, file)| file.as_raw_fd()).collect()
    }
}
