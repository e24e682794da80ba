//! Finds a file system that should hold a directory, but is not mounted. Files would go to the disk below its mount point.

use std::fs;
use std::path::{Path, PathBuf};

use super::Error;

/// Fails if a mount is [`missing`].
pub(crate) async fn require(directory: &Path, data_dir: &Path) -> Result<(), Error> {
    let (directory, data_dir) = (directory.to_owned(), data_dir.to_owned());
    let found = threads::blocking(move || missing(&directory, &data_dir)).await;
    found.ok().flatten().map_or(Ok(()), |point| Err(Error::NotMounted { point }))
}

/// A mount point of `directory` in `/etc/fstab` that is not mounted. Those of the data directory do not count.
pub(crate) fn missing(directory: &Path, data_dir: &Path) -> Option<PathBuf> {
    let read = |path| fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let (directory, data_dir) = (resolve(directory)?, resolve(data_dir)?);
    let points = unmounted(&read("/etc/fstab")?, &read("/proc/self/mounts")?);
    points.into_iter().find(|point| directory.starts_with(point) && !data_dir.starts_with(point))
}

/// Follows the symbolic links in the part that exists.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|base| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?)))
}

fn unmounted(fstab: &str, mounts: &str) -> Vec<PathBuf> {
    let root = entries(mounts).filter(|entry| entry.point == Path::new("/")).last().map_or("", |entry| entry.source);
    // systemd's ReadWritePaths= makes a directory of the root file system a mount point.
    let is_mounted = |wanted: &Entry| {
        entries(mounts).any(|entry| entry.point == wanted.point && (entry.source != root || wanted.may_share_source))
    };
    entries(fstab).filter(|entry| !is_mounted(entry)).map(|entry| entry.point).collect()
}

struct Entry<'a> {
    source: &'a str,
    point: PathBuf,
    may_share_source: bool,
}

fn entries(table: &str) -> impl Iterator<Item = Entry<'_>> {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (source, point) = (fields.next()?, fields.next()?.replace(r"\040", " ").into());
        let may_share_source = fields.any(|field| ["bind", "btrfs", "subvol"].iter().any(|word| field.contains(word)));
        Some(Entry { source, point, may_share_source })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_mount_of_the_root_disk_is_not_the_share() {
        let fstab = "# a /old nfs\nnas:/a\t/a/ nfs defaults\n/dev/b /b ext4\n/x /c none bind\nnas:/d /d\\040e nfs\n\n";
        let mounts = "/dev/r / ext4 rw\nnas:/a /a nfs4 rw\n/dev/r /b ext4 rw\n/dev/r /c ext4 rw";
        assert_eq!(unmounted(fstab, mounts), ["/b", "/d e"].map(PathBuf::from));
    }
}
