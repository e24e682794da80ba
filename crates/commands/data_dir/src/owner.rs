//! Keeps a data directory usable by its daemon's user when root works on it.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd;
use walkdir::{DirEntry, WalkDir};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot act as user {uid}, who owns the data directory: {source}; run this as that user")]
    Switch { uid: u32, source: Errno },
    #[error("cannot open {}: {source}; {fix}", path.display())]
    Unreadable { path: PathBuf, source: io::Error, fix: String },
}

impl From<Error> for exit_code::Failure {
    fn from(error: Error) -> Self {
        Self::failed(error)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    pub fn of(path: &Path) -> Option<Owner> {
        path.metadata().ok().map(|metadata| Owner { uid: metadata.uid(), gid: metadata.gid() })
    }

    pub fn of_this_process() -> Owner {
        Owner { uid: unistd::geteuid().as_raw(), gid: unistd::getegid().as_raw() }
    }

    /// The owner of `path`, if this process is root and that is another user.
    pub fn other_than_root(path: &Path) -> Option<Owner> {
        Owner::of(path).filter(|owner| owner.uid != 0 && unistd::geteuid().is_root())
    }

    /// Gives this owner every file that the calling thread, or a thread that it starts, creates from now on. Unlike a `chown`
    /// afterwards, that holds if the process is killed. Root keeps its access to all files.
    #[cfg(target_os = "linux")]
    pub fn own_new_files(self) -> Result<(), Error> {
        use nix::libc;

        // SAFETY: these calls take only numbers, and change only the credentials of this thread.
        let kept = unsafe {
            let bits = libc::prctl(libc::PR_GET_SECUREBITS) | libc::SECBIT_NO_SETUID_FIXUP;
            libc::prctl(libc::PR_SET_SECUREBITS, libc::c_ulong::from(bits.cast_unsigned()))
        };
        Errno::result(kept).map_err(|source| Error::Switch { uid: self.uid, source })?;
        unistd::setfsgid(self.gid.into());
        unistd::setfsuid(self.uid.into());
        Ok(())
    }

    /// Makes this process, and those that it starts, run as this owner for good.
    #[cfg(target_os = "linux")]
    pub fn switch_to(self) -> Result<(), Error> {
        unistd::setgroups(&[])
            .and_then(|()| unistd::setgid(self.gid.into()))
            .and_then(|()| unistd::setuid(self.uid.into()))
            // The embedded binaries are started through /proc/PID/fd, which a change of user closes.
            .and_then(|()| nix::sys::prctl::set_dumpable(true))
            .map_err(|source| Error::Switch { uid: self.uid, source })
    }

    /// The daemon's files in `data_dir` that belong to another user.
    pub fn foreign_files(self, data_dir: &Path) -> impl Iterator<Item = (PathBuf, std::fs::Metadata)> {
        // Further down in `agent` are the files of Pods and images, which have any owner.
        let parts = [
            ("", 1),
            ("store", STORE_DEPTH),
            ("pki", 1),
            ("log-archive", 2),
            ("files", 3),
            ("agent", 1),
            ("agent/images", 2),
        ];
        let entries = parts.into_iter().flat_map(move |(part, depth)| walk(&data_dir.join(part), depth).skip(1));
        let files = entries.filter_map(|entry| Some((entry.path().to_owned(), entry.path().metadata().ok()?)));
        files.filter(move |(_, metadata)| metadata.uid() != self.uid)
    }

    pub fn chown_advice(self, data_dir: &Path) -> String {
        format!("run `sudo chown -R {}:{} {}`", self.uid, self.gid, data_dir.display())
    }
}

const STORE_DEPTH: usize = 4;

/// Fails if this process may not read a part of the store or the PKI directory. It would look missing or damaged later.
pub fn require_readable(data_dir: &Path) -> Result<(), Error> {
    // RocksDB never reads its own diagnostic logs.
    let is_needed = |entry: &DirEntry| !entry.file_name().to_string_lossy().starts_with("LOG");
    let store = walk(&data_dir.join("store"), STORE_DEPTH).filter(is_needed).map(DirEntry::into_path);
    for path in [data_dir.join("pki/ca.crt")].into_iter().chain(store) {
        if let Some(source) = File::open(&path).err().filter(|error| error.kind() == ErrorKind::PermissionDenied) {
            let fix = match Owner::of(data_dir).filter(|owner| owner.uid == Owner::of_this_process().uid) {
                Some(owner) => owner.chown_advice(data_dir),
                None => format!("run this as root or as the owner of {}", data_dir.display()),
            };
            return Err(Error::Unreadable { path, source, fix });
        }
    }
    Ok(())
}

fn walk(root: &Path, depth: usize) -> impl Iterator<Item = DirEntry> + use<> {
    WalkDir::new(root).max_depth(depth).into_iter().filter_entry(|entry| entry.file_name() != "lost+found").flatten()
}
