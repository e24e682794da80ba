//! Finds a file system that should hold a directory, but is not mounted. Files would go to the disk below its mount point.

use std::fs;
use std::path::{Path, PathBuf};

use super::Error;

/// Fails if `/etc/fstab` has a mount point for `directory` that is not mounted. Those of the data directory do not count.
pub(crate) async fn require(directory: &Path, data_dir: &Path) -> Result<(), Error> {
    let (directory, data_dir) = (directory.to_owned(), data_dir.to_owned());
    let find = move || {
        let read = |path| fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let (directory, data_dir) = (resolve(&directory)?, resolve(&data_dir)?);
        let points = unmounted(&read("/etc/fstab")?, &read("/proc/self/mounts")?);
        points.into_iter().find(|point| directory.starts_with(point) && !data_dir.starts_with(point))
    };
    tokio::task::spawn_blocking(find).await.ok().flatten().map_or(Ok(()), |point| Err(Error::NotMounted { point }))
}

/// Follows the symbolic links in the part that exists.
fn resolve(path: &Path) -> Option<PathBuf> {
    path.ancestors().find_map(|base| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?)))
}

fn unmounted(fstab: &str, mounts: &str) -> Vec<PathBuf> {
    let root = entries(mounts).filter(|(point, _)| point == Path::new("/")).last().map_or("", |(_, kind)| kind);
    // systemd's ReadWritePaths= makes a directory of the root file system a mount point.
    let is_mounted = |point: &Path, wanted| {
        let may_be_root = [root, "auto", "none", "bind"].contains(&wanted);
        entries(mounts).any(|(at, kind)| at == point && (kind != root || may_be_root))
    };
    entries(fstab).filter(|(point, kind)| !is_mounted(point, *kind)).map(|(point, _)| point).collect()
}

/// The mount point and type of each line.
fn entries(table: &str) -> impl Iterator<Item = (PathBuf, &str)> {
    table.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        Some((fields.next()?.replace(r"\040", " ").into(), fields.next()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_mount_of_the_root_disk_is_not_the_share() {
        let fstab = "# a /old nfs\nnas:/a\t/a/ nfs defaults\nnas:/b /b nfs\n/dev/c /c ext4\nnas:/d /d\\040e nfs\n\n";
        let mounts = "/dev/r / ext4 rw\nnas:/a /a nfs4 rw\n/dev/r /b ext4 rw\n/dev/c /c ext4 rw";
        assert_eq!(unmounted(fstab, mounts), ["/b", "/d e"].map(PathBuf::from));
    }
}
