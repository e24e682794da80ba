//! Writes one layer of an image into a folder, in the form that overlayfs reads.
//!
//! ```text
//!  a tar, plain or compressed                              the folder
//!    etc/hosts                                       ─▶    etc/hosts
//!    etc/.wh.motd       hides a file of a layer below ─▶   etc/motd   a device 0:0
//!    srv/.wh..wh..opq   hides all that was in srv/   ─▶    srv/       with the attribute overlay.opaque
//! ```
//!
//! Layers come from strangers. So the folder becomes the root of this process before it reads a byte: whatever a name or a
//! symlink says, it leads into the folder. What it may use of memory and disk has a bound.

mod reader;

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, BufReader, Cursor, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, umask, utimensat};
use nix::sys::statvfs::statvfs;
use nix::sys::time::TimeSpec;
use nix::unistd::{chroot, geteuid};

use crate::user;
use reader::{Entry, Reader};
use sha2::{Digest, Sha256};
use tar::EntryType;

/// A compressed layer may ask for a window of 128 MiB.
const MEMORY_MAX: u64 = 256 << 20;
/// As long as the kernel takes a path.
const PATH_BYTES_MAX: usize = 4095;
/// So much of the disk, or a twentieth where that is less, a layer leaves free.
const DISK_RESERVE: u64 = 1 << 30;
/// How often the disk is looked at: after so many bytes or files.
const LOOK_EVERY_BYTES: u64 = 1 << 20;
const LOOK_EVERY_FILES: u64 = 1000;

const WHITEOUT: &[u8] = b".wh.";
const UNREADABLE: &str = "cannot read the layer";

/// Unpacks a layer, and returns the digest of its tar: `sha256:` and 64 digits.
pub fn unpack(folder: &Path, input: impl Read) -> Result<String, String> {
    let has_owners = geteuid().is_root();
    // Only root may change its root. In its namespace all files are the user's own.
    user::become_root()?;
    let confined = fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).and_then(|()| confine(folder));
    confined.map_err(|error| format!("{}: {error}", folder.display()))?;
    let unreadable = |error: io::Error| format!("{UNREADABLE}: {error}");
    let tar = Hashed { input: decompressed(input).map_err(unreadable)?, hash: Sha256::new() };
    let mut archive = Reader::new(tar);
    let mut layer = Layer { has_owners, ..Layer::default() };
    while let Some(entry) = archive.next_entry().map_err(unreadable)? {
        let path = inside(&entry.path)?;
        layer.write(&path, &entry, &mut archive).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    layer.set_times().map_err(|error| format!("cannot set directory timestamps: {error}"))?;
    // The digest is that of the whole tar, with what fills it up at its end.
    let mut tar = archive.into_inner();
    io::copy(&mut tar, &mut io::sink()).map_err(unreadable)?;
    Ok(format!("sha256:{:x}", tar.hash.finalize()))
}

/// From here on nothing outside the folder has a name.
pub fn confine(folder: &Path) -> io::Result<()> {
    setrlimit(Resource::RLIMIT_AS, MEMORY_MAX, MEMORY_MAX)?;
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    chroot(folder)?;
    std::env::set_current_dir("/")
}

fn decompressed<'a>(mut input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut magic = Vec::new();
    input.by_ref().take(4).read_to_end(&mut magic)?;
    let whole = BufReader::with_capacity(64 << 10, Cursor::new(magic.clone()).chain(input));
    Ok(match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(whole)),
        // The second begins a frame that zstd skips.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Box::new(zstd::Decoder::with_buffer(whole)?),
        _ => Box::new(whole),
    })
}

/// Keeps the digest of what was read.
struct Hashed<R> {
    input: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

/// What is there of the layer so far.
#[derive(Default)]
struct Layer {
    /// Whether files can belong to others than this process's user.
    has_owners: bool,
    /// The folder that the last file went into. Most files follow one of the same folder.
    parent: PathBuf,
    /// Folders get their times at the end, for each file that is made in them changes these. They are whole seconds: by
    /// that the `images` crate tells the directories that a layer lists from those that it only implies.
    times: Vec<(PathBuf, TimeSpec)>,
    /// Devices that were left out. So are the hard links to them.
    devices: HashSet<PathBuf>,
    /// Since the disk was looked at.
    bytes: u64,
    files: u64,
}

impl Layer {
    fn write(&mut self, path: &Path, entry: &Entry, content: &mut impl Read) -> io::Result<()> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return self.describe(path, entry);
        };
        self.note(0)?;
        if parent != self.parent {
            make_folders(parent)?;
            parent.clone_into(&mut self.parent);
        }
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT) {
            return hide(parent, hidden);
        }
        self.devices.remove(path);
        if entry.kind == EntryType::Directory {
            make_folder(path)?;
            return self.describe(path, entry);
        }
        remove(path)?;
        match entry.kind {
            EntryType::Regular => self.write_file(path, content)?,
            EntryType::Symlink => symlink(OsStr::from_bytes(&entry.link), path)?,
            // It is the same file, so it has been described.
            EntryType::Link => return self.link(path, &inside(&entry.link).map_err(io::Error::other)?),
            EntryType::Fifo => mknod(path, SFlag::S_IFIFO, Mode::empty(), 0)?,
            // A container has its own devices in /dev, and must not open the node's by an image.
            EntryType::Char | EntryType::Block => {
                self.devices.insert(path.to_owned());
                return Ok(());
            }
            other => return Err(io::Error::other(format!("unsupported tar entry type {other:?}"))),
        }
        self.describe(path, entry)
    }

    fn link(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        if self.devices.contains(target) {
            self.devices.insert(path.to_owned());
            return Ok(());
        }
        let explain = |error| {
            io::Error::other(format!(
                "{error}: hard link target {} must appear earlier in the same layer",
                target.display()
            ))
        };
        fs::hard_link(target, path)
            .map_err(|error| if error.kind() == ErrorKind::NotFound { explain(error) } else { error })
    }

    fn write_file(&mut self, path: &Path, content: &mut impl Read) -> io::Result<()> {
        let mut file = File::create_new(path)?;
        let mut buffer = vec![0; 128 << 10];
        loop {
            let count =
                content.read(&mut buffer).map_err(|error| io::Error::other(format!("{UNREADABLE}: {error}")))?;
            if count == 0 {
                return Ok(());
            }
            self.note(count as u64)?;
            file.write_all(&buffer[..count])?;
        }
    }

    /// Owner, mode, attributes and time, in this order: a change of the owner takes rights away.
    fn describe(&mut self, path: &Path, entry: &Entry) -> io::Result<()> {
        if self.has_owners {
            let number =
                |id: i64| u32::try_from(id).map_err(|_| io::Error::other(format!("invalid user or group ID {id}")));
            lchown(path, Some(number(entry.uid)?), Some(number(entry.gid)?))?;
        }
        if entry.kind != EntryType::Symlink {
            // A normal user could not remove what lies in a folder that he may not write.
            let more = if entry.kind == EntryType::Directory && !self.has_owners { 0o700 } else { 0 };
            fs::set_permissions(path, fs::Permissions::from_mode(entry.mode | more))?;
        }
        let time = TimeSpec::new(entry.mtime, 0);
        self.set_attributes(path, entry)?;
        if entry.kind == EntryType::Directory {
            self.times.push((path.to_owned(), time));
            return Ok(());
        }
        Ok(utimensat(AT_FDCWD, path, &time, &time, UtimensatFlags::NoFollowSymlink)?)
    }

    fn set_attributes(&self, path: &Path, entry: &Entry) -> io::Result<()> {
        // Linux allows `user.` attributes on nothing else.
        let takes_user = matches!(entry.kind, EntryType::Regular | EntryType::Directory);
        for (name, value) in &entry.xattrs {
            // By these overlayfs would look for files elsewhere. Only we write them.
            let is_overlays = name.starts_with(b"trusted.overlay.") || name.starts_with(b"user.overlay.");
            if is_overlays || (name.starts_with(b"user.") && !takes_user) {
                continue;
            }
            match xattr::set(path, OsStr::from_bytes(name), value) {
                Err(error) if error.raw_os_error() == Some(Errno::ENOTSUP as i32) || !self.has_owners => {}
                set => set?,
            }
        }
        Ok(())
    }

    fn set_times(&self) -> io::Result<()> {
        for (path, time) in &self.times {
            // A later entry may have put something else there.
            match utimensat(AT_FDCWD, path, time, time, UtimensatFlags::NoFollowSymlink) {
                Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => {}
                set => set?,
            }
        }
        Ok(())
    }

    /// Counts what is written, and looks now and then whether the disk has room for more.
    fn note(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes += bytes;
        self.files += u64::from(bytes == 0);
        if self.bytes < LOOK_EVERY_BYTES && self.files < LOOK_EVERY_FILES {
            return Ok(());
        }
        (self.bytes, self.files) = (0, 0);
        check_disk()
    }
}

/// Fails if the disk of this process's root is nearly full.
pub fn check_disk() -> io::Result<()> {
    let disk = statvfs("/")?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
    let all = disk.blocks().saturating_mul(disk.fragment_size());
    // Some file systems have no limit of files and say 0.
    let has_files = disk.files() == 0 || disk.files_available() > disk.files() / 20;
    match free > DISK_RESERVE.min(all / 20) && has_files {
        true => Ok(()),
        false => {
            Err(io::Error::new(ErrorKind::StorageFull, format!("the disk is nearly full ({free} bytes free of {all})")))
        }
    }
}

/// The path from the root that a name in a tar means.
fn inside(name: &[u8]) -> Result<PathBuf, String> {
    let name = Path::new(OsStr::from_bytes(name));
    if name.as_os_str().len() > PATH_BYTES_MAX {
        return Err(format!("a path in the layer is longer than {PATH_BYTES_MAX} bytes"));
    }
    let mut path = PathBuf::from("/");
    for component in name.components() {
        match component {
            Component::Normal(part) => path.push(part),
            Component::ParentDir => {
                path.pop()
                    .then_some(())
                    .ok_or_else(|| format!("{}: the path points outside the layer", name.display()))?;
            }
            _ => {}
        }
    }
    Ok(path)
}

/// Removes what an earlier entry has put there.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::IsADirectory => fs::remove_dir_all(path),
        removed => removed,
    }
}

/// Makes the folders that a file lies in, where the layer does not name them.
fn make_folders(path: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !fs::metadata(path).is_ok_and(|there| there.is_dir());
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    missing.into_iter().rev().try_for_each(make_folder)
}

fn make_folder(path: &Path) -> io::Result<()> {
    let made = fs::create_dir(path);
    if !matches!(&made, Err(error) if error.kind() == ErrorKind::AlreadyExists) {
        return made;
    }
    let there = fs::symlink_metadata(path)?;
    if there.is_dir() {
        return Ok(());
    }
    fs::remove_file(path)?;
    fs::create_dir(path)?;
    // The layer hides what was here below, and puts something new in its place.
    if is_whiteout(&there) { make_opaque(path) } else { Ok(()) }
}

fn is_whiteout(file: &Metadata) -> bool {
    file.file_type().is_char_device() && file.rdev() == 0
}

/// Hides a name of the layers below, or everything that a folder has there.
fn hide(folder: &Path, name: &[u8]) -> io::Result<()> {
    match name {
        b".wh..opq" => return make_opaque(folder),
        // Notes of a file system that was used before overlayfs.
        _ if name.starts_with(WHITEOUT) => return Ok(()),
        b"" | b"." | b".." => return Err(io::Error::other("invalid whiteout name")),
        _ => {}
    }
    let path = folder.join(OsStr::from_bytes(name));
    match mknod(&path, SFlag::S_IFCHR, Mode::empty(), 0) {
        // What the layer has itself stays: only what is below is meant.
        Err(Errno::EEXIST) if fs::symlink_metadata(&path)?.is_dir() => make_opaque(&path),
        Err(Errno::EEXIST) => Ok(()),
        made => Ok(made?),
    }
}

/// Overlayfs obeys the first; in a user namespace, where nobody may set it, the second.
fn make_opaque(folder: &Path) -> io::Result<()> {
    match xattr::set(folder, "trusted.overlay.opaque", b"y") {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => xattr::set(folder, "user.overlay.opaque", b"y"),
        set => set,
    }
}
