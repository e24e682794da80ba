//! One file, directory or symlink on disk, and its tar header.

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::fcntl::OFlag;
use tar::{EntryType, Header};

use crate::error::Error;

pub(crate) const BLOCK: u64 = 512;
/// The zeros that end an archive.
pub const END_BYTES: u64 = 2 * BLOCK;
/// A longer name or link target needs a GNU extension header.
const SHORT_NAME_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 4095;
/// Code that walks or deletes a tree needs stack and a file descriptor for each level.
const DEPTH_MAX: usize = 128;

/// What a header says besides name, type and size. Owners are never recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attributes {
    /// Only the executable bit, so that equal content gives equal bytes.
    Normalized,
    /// The permission bits and the mtime.
    Preserved,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Directory,
    File,
    Symlink(PathBuf),
}

/// A path on disk, and its name in the archive. Entries share it to save memory.
#[derive(Debug)]
pub struct Root {
    pub source: PathBuf,
    pub name: PathBuf,
}

impl Root {
    /// The path on disk for a name at or under the root's.
    pub fn source_of(&self, name: &Path) -> PathBuf {
        let mut source = self.source.clone();
        source.extend(name.components().skip(self.name.components().count()));
        source
    }
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub name: PathBuf,
    pub kind: Kind,
    /// Zero unless it is a file.
    pub size: u64,
    root: Arc<Root>,
    mode: u32,
    mtime: Duration,
    ctime: Duration,
    keeps_mtime: bool,
    version: u64,
}

impl Entry {
    /// `metadata` is that of the path itself, not of a symlink's target.
    pub fn new(root: &Arc<Root>, name: &Path, metadata: &Metadata) -> Result<Entry, Error> {
        let (kind, size) = if metadata.is_file() {
            (Kind::File, metadata.len())
        } else if metadata.is_dir() {
            (Kind::Directory, 0)
        } else if metadata.is_symlink() {
            let source = root.source_of(name);
            (Kind::Symlink(fs::read_link(&source).map_err(Error::reading(&source))?), 0)
        } else {
            return Err(Error::Special(root.source_of(name)));
        };
        let mtime = Duration::new(metadata.mtime().try_into().unwrap_or(0), metadata.mtime_nsec() as u32);
        Ok(Entry {
            name: relative_name(name)?,
            kind,
            size,
            root: root.clone(),
            mode: metadata.mode() & 0o777,
            mtime,
            ctime: Duration::new(metadata.ctime().try_into().unwrap_or(0), metadata.ctime_nsec() as u32),
            keeps_mtime: false,
            version: version(metadata),
        })
    }

    /// Adds the mtime, whatever the [`Attributes`]. Its nanoseconds need a pax header.
    pub fn with_mtime(self) -> Entry {
        Entry { keeps_mtime: true, ..self }
    }

    /// Since the Unix epoch.
    pub fn mtime(&self) -> Duration {
        self.mtime
    }

    /// When it was last written, renamed or linked, since the Unix epoch. No program can set that time.
    pub fn ctime(&self) -> Duration {
        self.ctime
    }

    /// A hash of its size and times.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The entry for the open file as it is now; `None` unless that is a regular file.
    pub(crate) fn refreshed(&self, file: &File) -> Option<Entry> {
        let entry = Entry::new(&self.root, &self.name, &file.metadata().ok().filter(Metadata::is_file)?).ok()?;
        Some(Entry { keeps_mtime: self.keeps_mtime, ..entry })
    }

    pub fn source(&self) -> PathBuf {
        self.root.source_of(&self.name)
    }

    /// Its size in an archive, with headers and padding.
    pub fn archived_bytes(&self) -> u64 {
        let extension = |text: &[u8]| match text.len() {
            ..=SHORT_NAME_MAX => 0,
            length => BLOCK + (length as u64 + 1).next_multiple_of(BLOCK),
        };
        extension(self.name.as_os_str().as_bytes())
            + extension(self.target())
            + u64::from(self.keeps_mtime) * 2 * BLOCK
            + BLOCK
            + self.size.next_multiple_of(BLOCK)
    }

    fn target(&self) -> &[u8] {
        if let Kind::Symlink(target) = &self.kind { target.as_os_str().as_bytes() } else { b"" }
    }

    pub(crate) fn headers(&self, attributes: Attributes) -> Vec<u8> {
        let name = self.name.as_os_str().as_bytes();
        let (mut bytes, seconds) = (Vec::new(), self.mtime.as_secs());
        if self.keeps_mtime {
            // A record starts with its own length, which here has two digits.
            let record = format!(" mtime={seconds}.{:09}\n", self.mtime.subsec_nanos());
            let record = format!("{}{record}", record.len() + 2);
            bytes.extend(header(EntryType::XHeader, b"././@PaxHeader", b"", record.len() as u64, 0o644, 0).as_bytes());
            bytes.extend(record.as_bytes());
            bytes.resize(2 * BLOCK as usize, 0);
        }
        for (kind, text) in [(EntryType::GNULongName, name), (EntryType::GNULongLink, self.target())] {
            if text.len() > SHORT_NAME_MAX {
                bytes.extend(header(kind, b"././@LongLink", b"", text.len() as u64 + 1, 0o644, 0).as_bytes());
                bytes.extend(text);
                bytes.resize((bytes.len() + 1).next_multiple_of(BLOCK as usize), 0);
            }
        }
        let kind = match self.kind {
            Kind::Directory => EntryType::Directory,
            Kind::File => EntryType::Regular,
            Kind::Symlink(_) => EntryType::Symlink,
        };
        let mode = match attributes {
            Attributes::Preserved => self.mode,
            Attributes::Normalized if self.kind == Kind::File && self.mode & 0o111 == 0 => 0o644,
            Attributes::Normalized => 0o755,
        };
        let mtime = if self.keeps_mtime || attributes == Attributes::Preserved { seconds } else { 0 };
        bytes.extend(header(kind, name, self.target(), self.size, mode, mtime).as_bytes());
        bytes
    }

    /// Neither follows a symlink nor waits for a FIFO that has replaced the file.
    pub fn open(&self) -> Result<File, Error> {
        let path = self.source();
        match File::options().read(true).custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::Changed(path)),
            opened => opened.map_err(Error::reading(&path)),
        }
    }

    pub(crate) fn has_changed(&self, file: &File) -> bool {
        !file.metadata().is_ok_and(|now| version(&now) == self.version)
    }
}

fn version(metadata: &Metadata) -> u64 {
    let mut hasher = DefaultHasher::new();
    (metadata.len(), metadata.mtime(), metadata.mtime_nsec(), metadata.ctime(), metadata.ctime_nsec())
        .hash(&mut hasher);
    hasher.finish()
}

pub(crate) fn header(kind: EntryType, name: &[u8], target: &[u8], size: u64, mode: u32, mtime: u64) -> Header {
    let mut header = Header::new_gnu();
    let fields = header.as_old_mut();
    for (field, text) in [(&mut fields.name, name), (&mut fields.linkname, target)] {
        let length = text.len().min(SHORT_NAME_MAX);
        field[..length].copy_from_slice(&text[..length]);
    }
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(mtime);
    header.set_uid(0);
    header.set_gid(0);
    header.set_cksum();
    header
}

/// The path without `.` and redundant slashes, if an archive may contain it. The root is the empty path.
pub fn relative_name(path: &Path) -> Result<PathBuf, Error> {
    let reject = |reason| Err(Error::Unsafe { path: path.to_owned(), reason });
    if path.as_os_str().len() > PATH_BYTES_MAX {
        let start = std::ffi::OsStr::from_bytes(&path.as_os_str().as_bytes()[..SHORT_NAME_MAX]);
        return Err(Error::Unsafe { path: start.into(), reason: "it continues for more than 4095 bytes" });
    }
    let mut name = PathBuf::with_capacity(path.as_os_str().len());
    for (depth, component) in path.components().filter(|component| *component != Component::CurDir).enumerate() {
        match component {
            Component::Normal(_) if depth == DEPTH_MAX => {
                return reject("it has more than 128 levels");
            }
            Component::Normal(part) => name.push(part),
            Component::ParentDir => return reject("it contains `..`"),
            _ => return reject("it is absolute"),
        }
    }
    Ok(name)
}

/// The names in a directory, sorted by their bytes.
pub fn children(directory: &Path) -> Result<Vec<OsString>, Error> {
    let names = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let mut names: Vec<OsString> = names.map_err(Error::reading(directory))?;
    names.sort_unstable();
    Ok(names)
}
