//! Writes a volume's files so that a reader sees them all as they were, or all as they are now.
//!
//! ```text
//!   key                      ──▶ ..data/key
//!   ..data                   ──▶ ..8c1f0e9a2b3d4c5e      replaced in one step
//!   ..8c1f0e9a2b3d4c5e/key       the text
//! ```
//!
//! A folder is named by what is in it. So it is known without reading whether anything has changed, and a write that was cut off
//! is found by the name that nothing leads to.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::Path;

use super::executable;
use super::files::{File, Files};

/// What leads to the files as they are.
pub const CURRENT: &str = "..data";

/// Makes `volume`, a folder that only this process writes, hold these files and no others. `group` owns them. What was written
/// under another `boot` of the machine is written again, for a power loss may have emptied it.
pub fn write(volume: &Path, files: &Files, group: Option<u32>, boot: &str) -> io::Result<()> {
    let mut hasher = DefaultHasher::new();
    (files, group, boot).hash(&mut hasher);
    let name = format!("..{:016x}", hasher.finish());
    let current = volume.join(CURRENT);
    if fs::read_link(&current).ok().as_deref() != Some(Path::new(&name)) {
        write_all(&volume.join(&name), files, group)?;
        let next = volume.join("..next");
        remove(&next)?;
        symlink(&name, &next)?;
        fs::rename(&next, &current)?;
    }
    let mut names: BTreeSet<&str> = files.keys().filter_map(|path| path.split('/').next()).collect();
    for name in &names {
        match symlink(Path::new(CURRENT).join(name), volume.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    names.extend([CURRENT, &name]);
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        // Removing a mount point would detach the mount in the container.
        let is_mount_point = entry.file_type()?.is_dir() && !entry.file_name().as_encoded_bytes().starts_with(b"..");
        if !is_mount_point && entry.file_name().to_str().is_none_or(|name| !names.contains(name)) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

fn write_all(folder: &Path, files: &Files, group: Option<u32>) -> io::Result<()> {
    // Of a write that was cut off.
    remove(folder)?;
    make_folder(folder, group)?;
    for (path, file) in files {
        let mut inner = folder.to_owned();
        let (folders, _) = path.rsplit_once('/').unwrap_or_default();
        for name in folders.split('/').filter(|name| !name.is_empty()) {
            inner.push(name);
            if !inner.is_dir() {
                make_folder(&inner, group)?;
            }
        }
        write_one(&folder.join(path), file, group)?;
    }
    Ok(())
}

fn write_one(path: &Path, file: &File, group: Option<u32>) -> io::Result<()> {
    let mut written = fs::File::create(path)?;
    written.write_all(&file.bytes)?;
    executable::close(written, file.mode)?;
    give(path, file.owner, group)?;
    fs::set_permissions(path, Permissions::from_mode(file.mode))
}

/// Readable by all, whatever this process's umask is.
fn make_folder(path: &Path, group: Option<u32>) -> io::Result<()> {
    fs::create_dir(path)?;
    give(path, None, group)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

/// Gives a file to a user and a group.
pub fn give(path: &Path, owner: Option<u32>, group: Option<u32>) -> io::Result<()> {
    match (owner, group) {
        (None, None) => Ok(()),
        // An agent that is not root can't, and its containers have no other users than its own.
        _ if !nix::unistd::geteuid().is_root() => Ok(()),
        _ => chown(path, owner, group),
    }
}

/// Removes a file, a link or a folder of ours, where it is there.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(about) if about.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(list: &[(&str, &str)]) -> Files {
        let file = |text: &str| File { bytes: text.into(), mode: 0o640, owner: None };
        list.iter().map(|(path, text)| (path.to_string(), file(text))).collect()
    }

    fn names(volume: &Path) -> Vec<String> {
        let entries = fs::read_dir(volume).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = entries.filter(|name| !name.starts_with("..")).collect();
        names.sort();
        names
    }

    #[test]
    fn what_is_new_replaces_what_was_there() {
        let volume = tempfile::tempdir().unwrap();
        let (path, read) = (volume.path(), |name: &str| fs::read_to_string(volume.path().join(name)));
        write(path, &files(&[("a", "1"), ("d/e/f", "2"), ("d/g", "3")]), None, "").unwrap();
        assert_eq!(
            (names(path), read("a").unwrap(), read("d/e/f").unwrap()),
            (vec!["a".into(), "d".into()], "1".into(), "2".into())
        );
        assert_eq!(fs::metadata(path.join("a")).unwrap().permissions().mode() & 0o777, 0o640);
        write(path, &files(&[("a", "2"), ("b", "")]), None, "").unwrap();
        assert_eq!((names(path), read("a").unwrap()), (vec!["a".into(), "b".into()], "2".into()));
        assert_eq!(fs::read_dir(path).unwrap().count(), 4, "of the old ones nothing is left");
        fs::create_dir(path.join("mount-point")).unwrap();
        write(path, &files(&[]), None, "").unwrap();
        assert_eq!(names(path), ["mount-point"]);
    }

    #[test]
    fn what_is_the_same_is_not_written_again_in_this_boot() {
        let volume = tempfile::tempdir().unwrap();
        let same = files(&[("a", "1")]);
        let current = || fs::read_link(volume.path().join(CURRENT)).unwrap();
        write(volume.path(), &same, None, "x").unwrap();
        let first = current();
        fs::write(volume.path().join("a"), "").unwrap();
        write(volume.path(), &same, None, "x").unwrap();
        assert_eq!((current(), fs::read_to_string(volume.path().join("a")).unwrap()), (first, String::new()));
        write(volume.path(), &same, None, "y").unwrap();
        assert_eq!(fs::read_to_string(volume.path().join("a")).unwrap(), "1");
    }

    #[test]
    fn a_write_that_was_cut_off_is_made_whole() {
        let volume = tempfile::tempdir().unwrap();
        let wanted = files(&[("a", "1")]);
        write(volume.path(), &wanted, None, "").unwrap();
        let name = fs::read_link(volume.path().join(CURRENT)).unwrap();
        fs::remove_file(volume.path().join(CURRENT)).unwrap();
        fs::write(volume.path().join(&name).join("a"), "half").unwrap();
        fs::remove_file(volume.path().join("a")).unwrap();
        write(volume.path(), &wanted, None, "").unwrap();
        assert_eq!(fs::read_to_string(volume.path().join("a")).unwrap(), "1");
    }
}
