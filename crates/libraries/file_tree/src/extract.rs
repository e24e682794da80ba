//! Extracts an untrusted tar archive. Paths are opened one component at a time with `O_NOFOLLOW`, so no symlink is followed,
//! whether it comes from the archive or was there before.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, fchmod, fstatat, mkdirat, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{UnlinkatFlags, symlinkat, unlinkat};
use tar::EntryType;

use crate::entry::relative_name;
use crate::error::Error;
use crate::limits::{Limits, Summary};
use crate::spelling::Spellings;
use crate::writer::{BUFFER_BYTES, copy};

/// The tar crate holds the extension headers of an entry in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
/// From 2 January 1980, before which zip fails, to 2106.
const PLAUSIBLE_MTIMES: std::ops::Range<u64> = 315_619_200..1 << 32;
const NO_FOLLOW: OFlag = OFlag::O_NOFOLLOW.union(OFlag::O_CLOEXEC);
const DIRECTORY: OFlag = NO_FOLLOW.union(OFlag::O_DIRECTORY);

/// The permissions of what is created. Owners, setuid bits and extended attributes are never restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Modes {
    /// 0666, or 0777 for directories and executables.
    Shared,
    /// The same, less the umask.
    Umask,
    /// As in the archive.
    Preserved,
}

/// What an entry may replace. Directories are always merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overwrite {
    Never,
    /// Like `Never`, but such a file or symlink is skipped instead of being an error.
    Skip,
    /// Files and symlinks replace each other.
    Files,
    /// They also replace directories, and the reverse.
    All,
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub modes: Modes,
    pub overwrite: Overwrite,
    pub limits: Limits,
}

/// Extracts into an existing directory, and reads `archive` to its end. Each file appears complete or not at all, and
/// nothing is synced. Files without a plausible mtime all get the current time.
pub fn extract(mut archive: impl Read, directory: &Path, options: Options) -> Result<Summary, Error> {
    let root: Rc<OwnedFd> = Rc::new(File::open(directory).map_err(Error::writing(directory))?.into());
    let extractor = Extractor {
        directory,
        options,
        last_opened: (PathBuf::new(), root.clone()),
        root,
        now: SystemTime::now(),
        summary: Summary::default(),
        implied_directories: 0,
        spellings: Spellings::default(),
        deferred: Vec::new(),
        buffer: vec![0; BUFFER_BYTES],
    };
    extractor.run(&mut archive)
}

/// Bounds what the tar crate reads, and notices the end of the stream, which that crate takes for the end of the archive.
struct Input<'a, R> {
    stream: BufReader<R>,
    allowance: &'a Cell<u64>,
    has_ended: bool,
}

impl<R: Read> Read for Input<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.has_ended |= count == 0 && !buffer.is_empty();
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(left.ok_or_else(|| io::Error::other("the headers of an entry exceed 1 MiB"))?);
        Ok(count)
    }
}

struct Extractor<'a> {
    directory: &'a Path,
    options: Options,
    root: Rc<OwnedFd>,
    last_opened: (PathBuf, Rc<OwnedFd>),
    now: SystemTime,
    summary: Summary,
    /// Parents that were created without an entry of their own.
    implied_directories: u64,
    /// The modes and mtimes of new directories, which are set after their content is written.
    deferred: Vec<(PathBuf, Option<u32>, SystemTime)>,
    spellings: Spellings,
    buffer: Vec<u8>,
}

impl Extractor<'_> {
    fn run(mut self, stream: &mut dyn Read) -> Result<Summary, Error> {
        let allowance = &Cell::new(HEADER_BYTES_MAX);
        let stream = BufReader::with_capacity(BUFFER_BYTES, stream);
        let mut archive = tar::Archive::new(Input { stream, allowance, has_ended: false });
        let extracted = archive.entries().map_err(Error::Archive)?.try_for_each(|entry| {
            allowance.set(u64::MAX);
            self.entry(&mut entry.map_err(Error::Archive)?).inspect(|()| allowance.set(HEADER_BYTES_MAX))
        });
        let mut input = archive.into_inner();
        if input.has_ended {
            return Err(Error::Truncated);
        }
        extracted?;
        copy(&mut input.stream, &mut self.buffer, Error::Archive, |rest| match rest.iter().all(|byte| *byte == 0) {
            true => Ok(()),
            false => Err(Error::Archive(io::Error::other("data follows the end marker"))),
        })?;
        while let Some((name, mode, mtime)) = self.deferred.pop() {
            let Ok(directory) = self.open_existing(&name, DIRECTORY) else {
                continue;
            };
            let set_mode = |mode| directory.set_permissions(Permissions::from_mode(mode));
            let set = directory.set_modified(mtime).and_then(|()| mode.map_or(Ok(()), set_mode));
            set.map_err(Error::writing(&self.directory.join(name)))?;
        }
        Ok(self.summary)
    }

    fn entry(&mut self, entry: &mut tar::Entry<impl Read>) -> Result<(), Error> {
        let kind = entry.header().entry_type();
        if kind == EntryType::XGlobalHeader {
            return Ok(());
        }
        let name = relative_name(&entry.path().map_err(Error::Archive)?)?;
        // Old archives mark a directory only by a trailing slash.
        let is_directory = kind.is_dir() || (kind.is_file() && entry.path_bytes().ends_with(b"/"));
        let (Some(parent), Some(leaf)) = (name.parent(), name.file_name()) else {
            return if is_directory { Ok(()) } else { Err(Error::Unsafe { path: name, reason: "it is empty" }) };
        };
        self.summary.entries += 1;
        self.summary.files += u64::from(!is_directory);
        self.options.limits.check(self.summary.entries, 0)?;
        let mode = entry.header().mode().map_err(Error::Archive)? & 0o777;
        let recorded = recorded_mtime(entry);
        let mtime = recorded.map_or(self.now, |since_epoch| SystemTime::UNIX_EPOCH + since_epoch);
        let target = entry.link_name().map_err(Error::Archive)?.unwrap_or_default().into_owned();
        let place = Place { parent: self.open_parent(parent)?, leaf, path: self.directory.join(&name) };
        // Shared trees are on a node's own disk. Directories merge without loss.
        if self.options.modes != Modes::Shared
            && place.existing()?.is_some_and(|it| !is_directory || it != SFlag::S_IFDIR)
        {
            self.spellings.check(&place.path)?;
        }
        match kind {
            _ if is_directory => {
                let (_, is_new) = place.make_directory(self.options)?;
                let mode = (self.options.modes == Modes::Preserved).then_some(mode);
                if is_new && (mode.is_some() || recorded.is_some()) {
                    self.deferred.push((name, mode, mtime));
                }
                Ok(())
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let mut extensions = entry.pax_extensions().map_err(Error::Archive)?.into_iter().flatten().flatten();
                if extensions.any(|extension| extension.key_bytes().starts_with(b"GNU.sparse.")) {
                    return Err(Error::Unsafe { path: name, reason: "sparse files need `tar --format=gnu`" });
                }
                self.file(&place, entry.size(), entry, mode, mtime)
            }
            EntryType::Symlink => {
                place.install(self.options.overwrite, |name| symlinkat(&target, &place.parent, name), Ok)?;
                if let Some(time) = recorded.map(TimeSpec::from_duration) {
                    // Some file systems have no times for links.
                    utimensat(&place.parent, leaf, &time, &time, UtimensatFlags::NoFollowSymlink).ok();
                }
                Ok(())
            }
            // A hard link becomes a copy, so that it counts against the limit and shares no inode with an older file.
            EntryType::Link => {
                let original = self.open_existing(&relative_name(&target)?, NO_FOLLOW | OFlag::O_NONBLOCK);
                let mut original = original.map_err(Error::reading(&target))?;
                let metadata = original.metadata().ok().filter(fs::Metadata::is_file).ok_or(Error::Special(target))?;
                self.file(&place, metadata.len(), &mut original, mode, mtime)
            }
            _ => Err(Error::Special(name)),
        }
    }

    fn file(
        &mut self,
        place: &Place,
        size: u64,
        content: &mut dyn Read,
        mode: u32,
        mtime: SystemTime,
    ) -> Result<(), Error> {
        let Options { modes, overwrite, limits } = self.options;
        self.summary.bytes = self.summary.bytes.saturating_add(size);
        limits.check(0, self.summary.bytes)?;
        let mode = Mode::from_bits_truncate(match modes {
            // It has 16 bits on macOS.
            Modes::Preserved => mode as nix::sys::stat::mode_t,
            _ if mode & 0o111 == 0 => 0o666,
            _ => 0o777,
        });
        let flags = NO_FOLLOW | OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL;
        let create = |name: &str| openat(&place.parent, name, flags, mode).map(File::from);
        place.install(overwrite, create, |mut file| {
            let write = |data: &[u8]| file.write_all(data).map_err(Error::writing(&place.path));
            if copy(content, &mut self.buffer, Error::Archive, write)? != size {
                return Err(Error::Truncated);
            }
            if modes != Modes::Umask {
                fchmod(&file, mode).map_err(Error::writing(&place.path))?;
            }
            file.set_modified(mtime).map_err(Error::writing(&place.path))?;
            // NFS reports a full disk only here.
            nix::unistd::close(file).map_err(Error::writing(&place.path))
        })
    }

    /// Opens a directory, and creates what is missing of its path.
    fn open_parent(&mut self, name: &Path) -> Result<Rc<OwnedFd>, Error> {
        if self.last_opened.0 != name {
            let (mut parent, mut path) = (self.root.clone(), self.directory.to_owned());
            for leaf in name {
                path.push(leaf);
                let (opened, is_new) = Place { parent, leaf, path: path.clone() }.make_directory(self.options)?;
                self.implied_directories += u64::from(is_new);
                self.options.limits.check(self.implied_directories, 0)?;
                parent = Rc::new(opened);
            }
            self.last_opened = (name.to_owned(), parent);
        }
        Ok(self.last_opened.1.clone())
    }

    fn open_existing(&self, name: &Path, flags: OFlag) -> Result<File, Errno> {
        let mut parent = self.root.clone();
        for part in name.parent().into_iter().flatten() {
            parent = Rc::new(openat(&parent, part, DIRECTORY, Mode::empty())?);
        }
        openat(&parent, name.file_name().unwrap_or_default(), flags, Mode::empty()).map(File::from)
    }
}

/// The mtime since the Unix epoch, if it is plausible. A pax header takes precedence.
fn recorded_mtime(entry: &mut tar::Entry<impl Read>) -> Option<Duration> {
    // For a pax header that it has not recognized, the tar crate would read the whole entry into memory.
    if entry.header().entry_type().is_pax_local_extensions() {
        return None;
    }
    let whole = entry.header().mtime().ok().map(Duration::from_secs);
    let mut records = entry.pax_extensions().ok()?.into_iter().flatten().flatten();
    let precise = records.find(|record| record.key_bytes() == b"mtime").and_then(|record| {
        let text = record.value().ok()?;
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        Some(Duration::new(seconds.parse().ok()?, format!("{fraction:0<9.9}").parse().ok()?))
    });
    precise.or(whole).filter(|time| PLAUSIBLE_MTIMES.contains(&time.as_secs()))
}

/// A name in an open directory.
struct Place<'a> {
    parent: Rc<OwnedFd>,
    leaf: &'a OsStr,
    path: PathBuf,
}

impl Place<'_> {
    /// The type of what is there.
    fn existing(&self) -> Result<Option<SFlag>, Error> {
        match fstatat(&self.parent, self.leaf, AtFlags::AT_SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(Some(SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT)),
            Err(Errno::ENOENT) => Ok(None),
            Err(errno) => Err(Error::writing(&self.path)(errno)),
        }
    }

    /// Returns the open directory, and whether it is new.
    fn make_directory(&self, options: Options) -> Result<(OwnedFd, bool), Error> {
        let (failed, all) = (Error::writing::<Errno>(&self.path), Mode::from_bits_truncate(0o777));
        let open = || openat(&self.parent, self.leaf, DIRECTORY, Mode::empty()).map_err(&failed);
        match self.existing()? {
            None => {}
            Some(SFlag::S_IFDIR) => return Ok((open()?, false)),
            Some(_) if options.overwrite == Overwrite::All => {
                unlinkat(&self.parent, self.leaf, UnlinkatFlags::NoRemoveDir).map_err(&failed)?;
            }
            Some(SFlag::S_IFLNK) => {
                return Err(Error::Unsafe { path: self.path.clone(), reason: "nothing is written through a symlink" });
            }
            Some(_) => return Err(Error::TypeMismatch(self.path.clone())),
        }
        mkdirat(&self.parent, self.leaf, all).map_err(&failed)?;
        let directory = open()?;
        if options.modes == Modes::Shared {
            fchmod(&directory, all).map_err(&failed)?;
        }
        Ok((directory, true))
    }

    /// Creates a file or symlink under a temporary name, fills it, and renames it.
    fn install<T>(
        &self,
        overwrite: Overwrite,
        create: impl Fn(&str) -> Result<T, Errno>,
        fill: impl FnOnce(T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        match (self.existing()?, overwrite) {
            (Some(_), Overwrite::Skip) => return Ok(()),
            (Some(SFlag::S_IFDIR), Overwrite::Never | Overwrite::Files) => {
                return Err(Error::TypeMismatch(self.path.clone()));
            }
            (Some(_), Overwrite::Never) => return Err(Error::Exists(self.path.clone())),
            (Some(SFlag::S_IFDIR), _) => fs::remove_dir_all(&self.path).map_err(Error::writing(&self.path))?,
            _ => {}
        }
        // Unpredictable, so that an archive cannot contain the name.
        let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
        let temporary = &*format!(".raftsman-{random:016x}.tmp");
        fill(create(temporary).map_err(Error::writing(&self.path))?)
            .and_then(|()| {
                renameat(&self.parent, temporary, &self.parent, self.leaf).map_err(Error::writing(&self.path))
            })
            .inspect_err(|_| {
                unlinkat(&self.parent, temporary, UnlinkatFlags::NoRemoveDir).ok();
            })
    }
}
