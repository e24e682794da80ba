//! The file with a Pod as its worker last knew it, from which the next agent supervises the Pod without a server.

use std::path::Path;
use std::{fs, io};

use atomic_file::{Durability, write_atomic};
use checksum::Checksum;
use proto::core_v1::Pod;

/// No volume's name has a dot, and that of a run ends in a number.
pub const NAME: &str = "pod.checkpoint";

/// A failed write removes the outdated checkpoint.
pub fn write(directory: &Path, checksum: &Checksum, pod: &Pod) -> io::Result<()> {
    let path = directory.join(NAME);
    write_atomic(&path, checksum.encode(pod), 0o600, Durability::Unsynced).inspect_err(|_| drop(fs::remove_file(&path)))
}

pub fn read(directory: &Path, checksum: &Checksum) -> Option<Pod> {
    let path = directory.join(NAME);
    let pod = checksum.decode(&mut &fs::read(&path).ok()?[..]);
    if pod.is_none() {
        tracing::warn!(path = %path.display(), "ignoring a Pod checkpoint that is damaged or was copied");
    }
    pod
}
