//! Attaches Pods to the node's network and detaches them. This is the part that a CNI plugin could replace. All calls block.
//!
//! ```text
//!  network/pods/UID_ADDRESS     the lease, on which the namespace is mounted: created first, removed last
//!  network/released/ADDRESS     its modification time is when the address became free
//! ```
//!
//! The files are empty, so none can be half written. They need no fsync, because a power loss also ends every namespace.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use ipnet::Ipv4Net;
use parking_lot::{Mutex, MutexGuard};

use super::error::{Context, Error};
use super::ipam::{self, Pool};
use super::namespace;
use super::rtnetlink::Rtnetlink;
use super::veth::{self, Uplink};
use crate::conntrack;
use crate::types::Attachment;

/// Pods share this many locks.
const LOCKS: usize = 64;

pub struct Attachments {
    pods: PathBuf,
    released: PathBuf,
    inner: Mutex<Inner>,
    locks: [Mutex<()>; LOCKS],
    hasher: RandomState,
    /// Held while stale addresses are removed from conntrack, so that no Pod uses one of them before that is done.
    flush: Mutex<()>,
    has_detached: AtomicBool,
}

struct Inner {
    pool: Pool,
    /// `None` while no Pod can be attached.
    uplink: Option<Uplink>,
}

impl Attachments {
    /// Reads the leases in the agent's `network` directory, which need not exist.
    pub fn open(directory: &Path) -> io::Result<Attachments> {
        let pods = directory.join("pods");
        let entries = match fs::read_dir(&pods) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?.collect::<io::Result<_>>()?,
        };
        let lease = |entry: &fs::DirEntry| {
            let name = entry.file_name();
            let (uid, address) = name.to_str()?.rsplit_once('_')?;
            Some((uid.to_owned(), address.parse().ok()?))
        };
        let leases: BTreeMap<String, Ipv4Addr> = entries.iter().filter_map(lease).collect();
        Ok(Attachments {
            pods,
            released: directory.join("released"),
            inner: Mutex::new(Inner { pool: Pool::new(leases), uplink: None }),
            locks: std::array::from_fn(|_| Mutex::new(())),
            hasher: RandomState::new(),
            flush: Mutex::new(()),
            has_detached: AtomicBool::new(false),
        })
    }

    /// Allocates from this subnet from now on. Pods with other addresses are detached, because another node may have those now.
    pub fn use_subnet(&self, subnet: Ipv4Net) -> Result<(), Error> {
        if self.inner.lock().pool.subnet() != Some(subnet) {
            for directory in [&self.pods, &self.released] {
                let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
                created.context(format_args!("create {}", directory.display()))?;
            }
            let released = self.release_times();
            let mut inner = self.inner.lock();
            inner.uplink = None;
            inner.pool.set_subnet(subnet, &released);
        }
        let leases = self.inner.lock().pool.leases().clone();
        for (uid, address) in leases.into_iter().filter(|(_, address)| !subnet.contains(address)) {
            tracing::warn!(pod = uid, %address, %subnet, "disconnecting a Pod whose address is outside the node's podCIDR");
            self.detach(&uid)?;
        }
        Ok(())
    }

    fn release_times(&self) -> HashMap<Ipv4Addr, SystemTime> {
        let time = |entry: fs::DirEntry| {
            Some((entry.file_name().to_str()?.parse().ok()?, entry.metadata().ok()?.modified().ok()?))
        };
        fs::read_dir(&self.released).into_iter().flatten().flatten().filter_map(time).collect()
    }

    /// With `None`, no further Pod can be attached.
    pub fn set_uplink(&self, uplink: Option<Uplink>) {
        self.inner.lock().uplink = uplink;
    }

    /// Returns true if no Pod is attached, and then keeps it so until the next [`Attachments::set_uplink`].
    pub fn close_if_empty(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_empty = inner.pool.leases().is_empty();
        inner.uplink.take_if(|_| is_empty);
        is_empty
    }

    pub fn uids(&self) -> Vec<String> {
        self.inner.lock().pool.leases().keys().cloned().collect()
    }

    /// The Pod's lease, whose namespace and link may not exist.
    pub fn get(&self, uid: &str) -> Option<Attachment> {
        let address = *self.inner.lock().pool.leases().get(uid)?;
        Some(self.describe(uid, address))
    }

    fn describe(&self, uid: &str, address: Ipv4Addr) -> Attachment {
        Attachment {
            address,
            namespace: self.pods.join(format!("{uid}_{address}")),
            interface: veth::host_end(address),
        }
    }

    /// While it is held, the Pod is neither attached nor detached.
    pub fn lock(&self, uid: &str) -> MutexGuard<'_, ()> {
        self.locks[self.hasher.hash_one(uid) as usize % LOCKS].lock()
    }

    /// The Pod's attachment, if it is complete. `pid` is a process of the Pod.
    pub fn recover(&self, uid: &str, pid: Option<u32>) -> Result<Option<Attachment>, Error> {
        let _guard = self.lock(uid);
        self.complete(uid, pid)
    }

    fn complete(&self, uid: &str, pid: Option<u32>) -> Result<Option<Attachment>, Error> {
        let Some(attachment) = self.get(uid) else { return Ok(None) };
        let Some((_, id)) = veth::find(&mut Rtnetlink::open()?, uid, attachment.address)? else { return Ok(None) };
        // An agent that was restarted in another mount namespace does not see its predecessor's mounts.
        if namespace::id(&attachment.namespace).is_none()
            && let Some(opened) = pid.and_then(|pid| File::open(format!("/proc/{pid}/ns/net")).ok())
        {
            let source = PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()));
            if namespace::id(&source) == Some(id) {
                namespace::pin(&source, &attachment.namespace)?;
            }
        }
        Ok(Some(attachment).filter(|attachment| namespace::id(&attachment.namespace) == Some(id)))
    }

    /// Returns a complete attachment as it is, and completes a partial one with the same address.
    pub fn attach(&self, uid: &str) -> Result<Attachment, Error> {
        let _guard = self.lock(uid);
        if let Some(attachment) = self.complete(uid, None)? {
            return Ok(attachment);
        }
        let (address, uplink) = self.lease(uid)?;
        let attachment = self.describe(uid, address);
        let pin = &attachment.namespace;
        if !pin.exists() {
            File::create(pin).context(format_args!("create {}", pin.display()))?;
        }
        self.flush_conntrack(address)?;
        veth::connect(&mut Rtnetlink::open()?, uid, address, pin, uplink)?;
        Ok(attachment)
    }

    fn lease(&self, uid: &str) -> Result<(Ipv4Addr, Uplink), Error> {
        let Inner { pool, uplink } = &mut *self.inner.lock();
        let (uplink, subnet) = uplink.zip(pool.subnet()).ok_or(Error::NotReady(None))?;
        // The attempt that took the lease may have ended before it flushed.
        pool.mark_stale(pool.leases().get(uid).copied());
        let address = pool.lease(uid).ok_or_else(|| Error::Exhausted(subnet, ipam::capacity(subnet)))?;
        Ok((address, uplink))
    }

    /// An entry of the address's last Pod would let its peers past the new Pod's NetworkPolicy.
    fn flush_conntrack(&self, address: Ipv4Addr) -> Result<(), Error> {
        let _guard = self.flush.lock();
        let Some(stale) = self.inner.lock().pool.take_stale(address) else { return Ok(()) };
        let deleted = conntrack::delete(|flow| flow.addresses().iter().any(|address| stale.contains(address)));
        if deleted.is_err() {
            self.inner.lock().pool.mark_stale(stale);
        }
        deleted.map(drop).context("delete conntrack entries (this needs the kernel module nf_conntrack_netlink)")
    }

    pub fn detach(&self, uid: &str) -> Result<(), Error> {
        let _guard = self.lock(uid);
        let Some(Attachment { address, namespace: pin, .. }) = self.get(uid) else { return Ok(()) };
        veth::disconnect(&mut Rtnetlink::open()?, uid, address)?;
        namespace::unpin(&pin)?;
        // On a full disk, the address is merely reused sooner after a restart.
        let _ =
            File::create(self.released.join(address.to_string())).and_then(|file| file.set_modified(SystemTime::now()));
        match fs::remove_file(&pin) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed.context(format_args!("remove {}", pin.display()))?,
        }
        self.inner.lock().pool.release(uid);
        self.has_detached.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether a Pod was detached since the last call.
    pub fn take_detached(&self) -> bool {
        self.has_detached.swap(false, Ordering::Relaxed)
    }

    /// Deletes the links without a lease, whose namespaces something still holds open.
    pub fn sweep(&self, host: &mut Rtnetlink) -> Result<(), Error> {
        // Links first: if the address is leased after the check, its new link has another index.
        for (address, link) in veth::list(host)? {
            if !self.inner.lock().pool.leases().values().any(|leased| *leased == address) {
                host.delete_link(&link)?;
            }
        }
        Ok(())
    }
}
