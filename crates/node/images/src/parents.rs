//! Directories that a layer uses without listing them keep the owner, mode and attributes that they have in the layers below.
//!
//! Overlayfs shows a directory as its topmost layer has it, and a layer with only `tmp/x` has a plain `tmp`. Layers are shared
//! among images, so they cannot be corrected. An image gets one more layer on top instead, with empty directories only.
//!
//! Unpacking gives each listed directory a modification time in whole seconds, and always has. An unlisted one has the time of its
//! last change, with nanoseconds.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use crate::view::is_opaque;

/// A directory that several layers have.
#[derive(Debug)]
struct Shared {
    /// From the image's root.
    path: PathBuf,
    /// Its parent's index in the list.
    parent: Option<usize>,
    /// The copy whose metadata counts.
    source: PathBuf,
    /// The top layer must have it, for itself or for a directory in it.
    is_needed: bool,
}

/// Writes the top layer for `layers`, the topmost first, into the empty directory `top`. Returns whether one is needed. Blocks.
pub fn write(layers: &[PathBuf], top: &Path) -> io::Result<bool> {
    let mut shared = shared(layers)?;
    // Parents come before their children.
    for index in (0..shared.len()).rev() {
        if let Some(parent) = shared[index].parent.filter(|_| shared[index].is_needed) {
            shared[parent].is_needed = true;
        }
    }
    shared.retain(|directory| directory.is_needed);
    shared.iter().try_for_each(|directory| fs::create_dir(top.join(&directory.path)))?;
    shared.iter().rev().try_for_each(|directory| copy_metadata(&directory.source, &top.join(&directory.path)))?;
    Ok(!shared.is_empty())
}

/// Walks only where layers overlap, and follows no symlink.
fn shared(layers: &[PathBuf]) -> io::Result<Vec<Shared>> {
    let mut found: Vec<Shared> = Vec::new();
    let mut pending = vec![(None, layers.to_vec())];
    while let Some((parent, merged)) = pending.pop() {
        let base = parent.map(|parent: usize| found[parent].path.clone()).unwrap_or_default();
        for (name, mut copies) in subdirectories(&merged)? {
            let metadata = match copies.iter().map(fs::symlink_metadata).collect::<io::Result<Vec<_>>>() {
                // Its path is too long to be named from outside of the layer.
                Err(error) if error.kind() == ErrorKind::InvalidFilename => continue,
                metadata => metadata?,
            };
            let listed = metadata.iter().position(is_listed).unwrap_or(0);
            let access = |index: usize| {
                (metadata[index].uid(), metadata[index].gid(), metadata[index].mode(), xattrs(&copies[index]))
            };
            let is_needed = listed > 0 && access(listed) != access(0);
            found.push(Shared { path: base.join(name), parent, source: copies[listed].clone(), is_needed });
            if let Some(opaque) = copies.iter().position(|copy| is_opaque(copy)) {
                copies.truncate(opaque + 1);
            }
            pending.push((Some(found.len() - 1), copies));
        }
    }
    Ok(found)
}

/// The subdirectories that are in more than one of the `merged` directories, each with its copies down to one that is no directory.
fn subdirectories(merged: &[PathBuf]) -> io::Result<Vec<(OsString, Vec<PathBuf>)>> {
    if merged.len() < 2 {
        return Ok(Vec::new());
    }
    let mut by_name: BTreeMap<OsString, Vec<Option<PathBuf>>> = BTreeMap::new();
    for directory in merged {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            by_name.entry(entry.file_name()).or_default().push(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    let copies =
        by_name.into_iter().map(|(name, all)| (name, all.into_iter().map_while(|copy| copy).collect::<Vec<_>>()));
    Ok(copies.filter(|(_, copies)| copies.len() > 1).collect())
}

fn is_listed(directory: &Metadata) -> bool {
    // The mode guards against a copy of the data directory that did not preserve times.
    directory.mtime_nsec() == 0 || directory.mode() & 0o5777 != 0o755
}

/// Without those of overlayfs. A file system may have none.
fn xattrs(path: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let is_own = |name: &OsString| {
        !name.as_bytes().starts_with(b"trusted.overlay.") && !name.as_bytes().starts_with(b"user.overlay.")
    };
    let names = xattr::list(path).into_iter().flatten().filter(is_own);
    names.filter_map(|name| Some((name.clone(), xattr::get(path, name).ok()??))).collect()
}

fn copy_metadata(source: &Path, target: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(source)?;
    File::open(target)?.set_modified(metadata.modified()?)?;
    lchown(target, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(target, metadata.permissions())?;
    for (name, value) in xattrs(source) {
        match xattr::set(target, name, &value) {
            // A security label may be readable and not ours to set.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            set => set?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn unlisted_directories_inherit_unless_the_lower_one_is_hidden() {
        let scene = tempfile::tempdir().unwrap();
        let layers = ["upper", "middle", "lower"].map(|name| scene.path().join(name));
        let unlisted =
            ["a", "a/b", "listed", "replaced", "opaque", "opaque/d", "link", "link/b"].map(|path| (0, path, 0o755));
        let lower = [(2, "a", 0o755), (2, "a/b", 0o1777), (2, "listed", 0o700), (2, "replaced", 0o700)];
        let all =
            [&unlisted[..], &lower[..], &[(2, "opaque", 0o750), (2, "opaque/d", 0o700), (1, "a", 0o755)]].concat();
        for (layer, path, _) in &all {
            fs::create_dir_all(layers[*layer].join(path)).unwrap();
        }
        fs::write(layers[1].join("replaced"), "").unwrap();
        symlink(layers[2].join("a"), layers[1].join("link")).unwrap();
        xattr::set(layers[0].join("opaque"), "user.overlay.opaque", b"y").unwrap();
        for (layer, path, mode) in all {
            let directory = File::open(layers[layer].join(path)).unwrap();
            directory.set_permissions(fs::Permissions::from_mode(mode)).unwrap();
            let nanos = if layer == 2 || path == "listed" { 0 } else { 5 };
            directory.set_modified(SystemTime::UNIX_EPOCH + Duration::new(1000, nanos)).unwrap();
        }
        let top = tempfile::tempdir().unwrap();
        assert!(!write(&layers[..2], top.path()).unwrap());
        assert!(write(&layers, top.path()).unwrap());
        let made = walkdir::WalkDir::new(top.path()).min_depth(1).sort_by_file_name().into_iter().map(|entry| {
            let entry = entry.unwrap();
            format!("{} {:o}", entry.file_name().display(), entry.metadata().unwrap().mode() & 0o7777)
        });
        assert_eq!(made.collect::<Vec<_>>(), ["a 755", "b 1777", "opaque 750"]);
        assert!(!is_opaque(&top.path().join("opaque")));
    }
}
