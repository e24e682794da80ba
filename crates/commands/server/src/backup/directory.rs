//! Snapshots in a directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use tempfile::NamedTempFile;

use super::name::Name;
use super::{Entry, Error};

const PARTIAL: &str = ".part";
/// Left free on the store's disk, in addition to what the store needs to stay without an alarm.
const MARGIN_BYTES: u64 = 128 << 20;
/// The `f_type` in statfs(2) of NFS, SMB, CIFS, SMB2, Ceph, FUSE, 9P, Lustre, GPFS, GFS2 and OCFS2.
const NETWORK_FILE_SYSTEMS: [u32; 11] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x00c3_6400,
    0x6573_5546,
    0x0102_1997,
    0x0bd0_0bd0,
    0x4750_4653,
    0x0116_1970,
    0x7461_636f,
];

/// Runs `work` off the runtime's threads, because a network file system can block for a long time.
async fn blocking<T: Send + 'static>(
    verb: &'static str,
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let owned = path.to_owned();
    let done = threads::blocking(move || work(&owned)).await;
    done.map_err(io::Error::other).flatten().map_err(Error::file(verb, path))
}

pub(crate) async fn list(directory: &Path) -> Result<Vec<Entry>, Error> {
    blocking("list", directory, |directory| {
        let mut entries = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let Some(name) = entry.file_name().to_str().and_then(Name::parse) else { continue };
            match entry.metadata() {
                Ok(metadata) if metadata.is_file() => entries.push(Entry { name, bytes: metadata.len() }),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(entries)
    })
    .await
}

pub(crate) async fn exists(path: &Path) -> Result<bool, Error> {
    blocking("read", path, Path::try_exists).await
}

pub(crate) async fn open(path: &Path) -> Result<File, Error> {
    blocking("read", path, |path| File::open(path)).await
}

pub(crate) async fn revision(path: &Path) -> Result<i64, Error> {
    blocking("read", path, |path| store::backup::revision(File::open(path)?)).await
}

pub(crate) async fn delete(path: &Path) -> Result<(), Error> {
    blocking("delete", path, remove).await
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Creates the directory if it is missing. Returns whether it is on a disk of this machine.
pub(crate) async fn prepare(directory: &Path) -> Result<bool, Error> {
    blocking("create", directory, |directory| {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let kind = nix::sys::statfs::statfs(directory)?.filesystem_type();
        Ok(!NETWORK_FILE_SYSTEMS.contains(&(kind.0 as u32)))
    })
    .await
}

/// Creates a private temporary file, and removes those that killed servers of this cluster left behind.
pub(crate) async fn begin(directory: &Path, cluster: u64) -> Result<NamedTempFile, Error> {
    blocking("write to", directory, move |directory| {
        let prefix = format!(".raftsman-{cluster:016x}-");
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.starts_with(&prefix) && name.ends_with(PARTIAL)) {
                remove(&entry.path())?;
            }
        }
        tempfile::Builder::new().prefix(&prefix).suffix(PARTIAL).tempfile_in(directory)
    })
    .await
}

/// The free bytes on the disk of `file`, and how many of them must stay free because the store is on it too.
pub(crate) fn space(file: &File, data_dir: &Path, quota: i64) -> io::Result<(u64, u64)> {
    let disk = nix::sys::statvfs::fstatvfs(file)?;
    let total = disk.blocks() * disk.fragment_size();
    let free = disk.blocks_available() * disk.fragment_size();
    if total == 0 {
        // Some FUSE file systems report no size.
        return Ok((u64::MAX, 0));
    }
    let shares_disk = file.metadata()?.dev() == data_dir.join("store").metadata()?.dev();
    Ok((free, if shares_disk { store::space_needed(quota, total).0 + MARGIN_BYTES } else { 0 }))
}

/// Gives a complete file its final name, durably.
pub(crate) async fn publish(file: NamedTempFile, directory: &Path, name: Name) -> Result<(), Error> {
    blocking("write to", directory, move |directory| {
        file.persist(directory.join(name.to_string()))?;
        atomic_file::sync_dir(directory)
    })
    .await
}
