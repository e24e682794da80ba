//! Folders that strangers have filled: a container, or whoever made an image. They may be as deep as a stranger liked, so nothing
//! here goes down step by step: the stack of this process, its descriptors and the length of a path would end before the folders do.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::unistd::{UnlinkatFlags, unlinkat};
use walkdir::WalkDir;

/// Removes a folder with all that is in it. One that does not exist is removed already. Fails at a mount point.
pub fn remove(folder: &Path) -> io::Result<()> {
    if remove_if_empty(folder)? {
        return Ok(());
    }
    let top = match Held::open(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        top => top?,
    };
    let mut number = 0_u64;
    let mut free_name = || loop {
        number += 1;
        let name = top.path.join(format!(".{number}"));
        if fs::symlink_metadata(&name).is_err() {
            return name;
        }
    };
    loop {
        let mut is_empty = true;
        for entry in fs::read_dir(&top.path)? {
            let entry = entry?;
            is_empty = false;
            if !entry.file_type()?.is_dir() {
                top.remove_file(&entry.file_name())?;
                continue;
            }
            if remove_if_empty(&entry.path())? {
                continue;
            }
            let middle = Held::open(&entry.path())?;
            for inner in fs::read_dir(&middle.path)? {
                let inner = inner?;
                match inner.file_type()?.is_dir() {
                    true if remove_if_empty(&inner.path())? => {}
                    // It comes up to the top, and its turn comes there.
                    true => {
                        Held::open(&inner.path())?;
                        fs::rename(inner.path(), free_name())?;
                    }
                    false => middle.remove_file(&inner.file_name())?,
                }
            }
            fs::remove_dir(entry.path())?;
        }
        // Usually one pass is enough.
        let removed = fs::remove_dir(folder);
        if is_empty || removed.is_ok() {
            return removed;
        }
    }
}

/// Returns whether the directory was empty. Also detects a mount point without touching the mounted file system, which may hang:
/// `rmdir` reports `EBUSY` before it looks at the content.
fn remove_if_empty(directory: &Path) -> io::Result<bool> {
    match fs::remove_dir(directory) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            let name = directory.file_name().unwrap_or_default();
            Err(io::Error::new(error.kind(), format!("{name:?} is a mount point; unmount it")))
        }
        Err(_) => Ok(false),
    }
}

/// An open folder, with a path that means this folder and no other. A process that a container has left behind could put a link to the
/// node's files in its place.
struct Held {
    folder: File,
    path: PathBuf,
}

impl Held {
    fn open(folder: &Path) -> io::Result<Held> {
        const OWNER: u32 = 0o700;
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        let folder = File::options().read(true).custom_flags(flags.bits()).open(folder)?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
        let mode = folder.metadata()?.permissions().mode();
        // Its owner may have taken his own right to look into it, and to move it.
        if mode & OWNER != OWNER {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode | OWNER))?;
        }
        Ok(Held { folder, path })
    }

    fn remove_file(&self, name: &OsStr) -> io::Result<()> {
        Ok(unlinkat(&self.folder, name, UnlinkatFlags::NoRemoveDir)?)
    }
}

/// What a folder takes of the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Size {
    pub bytes: u64,
    pub files: u64,
}

impl std::ops::Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { bytes: self.bytes + other.bytes, files: self.files + other.files }
    }
}

/// More than a disk has.
const ENDLESS: u64 = 1 << 50;

/// Whether more than `bytes` of the disk are in use by what is in a folder.
pub fn exceeds(folder: &Path, bytes: u64) -> bool {
    size(folder, bytes).bytes > bytes
}

/// Counts until there are more than `enough` bytes, and leaves out what is mounted in the folder. Who goes deeper than a path can tell
/// has something to hide, and counts as one that uses more.
pub fn size(folder: &Path, enough: u64) -> Size {
    visit(folder, enough, |_| {})
}

/// Like [`size`], and shows each file that it counts to `seen`.
pub fn visit(folder: &Path, enough: u64, mut seen: impl FnMut(&fs::Metadata)) -> Size {
    let mut linked = HashSet::new();
    let mut size = Size::default();
    for entry in WalkDir::new(folder).min_depth(1).same_file_system(true) {
        let about = match entry.map(|entry| entry.metadata()) {
            Ok(Ok(about)) => about,
            Err(error) if error.io_error().and_then(io::Error::raw_os_error) == Some(NAME_TOO_LONG) => {
                return Size { bytes: ENDLESS, ..size };
            }
            // What vanishes meanwhile uses nothing.
            _ => continue,
        };
        if !about.is_dir() && about.nlink() > 1 && !linked.insert((about.dev(), about.ino())) {
            continue;
        }
        seen(&about);
        size.bytes += about.blocks() * 512;
        size.files += 1;
        if size.bytes > enough {
            break;
        }
    }
    size
}

const NAME_TOO_LONG: i32 = nix::errno::Errno::ENAMETOOLONG as i32;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::fcntl::{open, openat};
    use nix::sys::stat::{Mode, mkdirat};

    use super::*;

    #[test]
    fn a_folder_goes_however_deep_it_is_and_its_links_lead_nowhere() {
        let scene = tempfile::tempdir_in("/dev/shm").unwrap();
        fs::write(scene.path().join("kept"), "").unwrap();
        let folder = scene.path().join("folder");
        fs::create_dir_all(folder.join(".1/.2")).unwrap();
        fs::write(folder.join(".3"), "").unwrap();
        symlink(scene.path(), folder.join("out")).unwrap();
        symlink(scene.path(), folder.join(".1/out")).unwrap();
        let mut deepest = open(&folder, OFlag::O_DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..5000 {
            mkdirat(&deepest, "d", Mode::S_IRWXU).unwrap();
            deepest = openat(&deepest, "d", OFlag::O_DIRECTORY, Mode::empty()).unwrap();
        }
        remove(&folder).unwrap();
        assert!(!folder.exists() && scene.path().join("kept").exists());
        remove(&folder).unwrap();
    }

    #[test]
    fn removal_stops_at_a_mount_point() {
        use nix::mount::{MntFlags, MsFlags, mount, umount2};
        for below in ["", "a", "a/b", "a/b/c"] {
            let scratch = tempfile::tempdir().unwrap();
            let (outside, top) = (scratch.path().join("outside"), scratch.path().join("top"));
            let point = top.join(below);
            [&outside, &point].into_iter().for_each(|path| fs::create_dir_all(path).unwrap());
            fs::write(outside.join("kept"), "").unwrap();
            mount(Some(&outside), &point, None::<&str>, MsFlags::MS_BIND, None::<&str>).expect("this test needs root");
            let held = File::open(&point).unwrap();
            let error = remove(&top).unwrap_err();
            umount2(format!("/proc/self/fd/{}", held.as_raw_fd()).as_str(), MntFlags::MNT_DETACH).unwrap();
            assert!(
                error.to_string().contains("is a mount point") && outside.join("kept").exists(),
                "{below}: {error}"
            );
        }
    }

    #[test]
    fn a_link_is_not_opened_in_a_folders_place() {
        let scene = tempfile::tempdir().unwrap();
        fs::create_dir(scene.path().join("folder")).unwrap();
        symlink("folder", scene.path().join("link")).unwrap();
        assert!(Held::open(&scene.path().join("folder")).is_ok());
        assert!(Held::open(&scene.path().join("link")).is_err());
    }

    #[test]
    fn a_file_counts_once_however_many_names_it_has() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a");
        fs::write(&file, vec![1; 100_000]).unwrap();
        fs::create_dir(folder.path().join("b")).unwrap();
        for name in ["b/1", "b/2", "b/3"] {
            fs::hard_link(&file, folder.path().join(name)).unwrap();
        }
        assert!(exceeds(folder.path(), 90_000) && !exceeds(folder.path(), 150_000));
        assert_eq!(size(folder.path(), u64::MAX).files, 2, "the file and the folder");
    }
}
