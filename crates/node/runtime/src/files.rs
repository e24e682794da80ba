//! Unpacks bundles and packs results. Both come from untrusted users, so the directory becomes this process's root first.

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Read};
use std::ops::RangeInclusive;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use file_tree::{Attributes, Collector, Entry, Kind, Limits, Modes, Options, Overwrite, PathError, Warnings, Writer};
use nix::unistd::{Gid, Uid, setgid, setuid};
use shim::exit_codes;

use crate::unpack::{check_disk, confine};
use crate::user;

const BUFFER_BYTES: usize = 256 << 10;
/// The empty directories that [`pack`] keeps in memory while it looks for a file.
const HELD_MAX: usize = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Node(#[from] io::Error),
    #[error(transparent)]
    Tree(#[from] file_tree::Error),
    #[error(transparent)]
    Path(PathError),
    #[error("its files never stop changing for long enough to be copied; save less often, or write logs elsewhere")]
    Changing,
}

/// What [`pack`] is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Results. A missing path or an exceeded limit is an error.
    Complete,
    /// The same with the limits of a checkpoint.
    Checkpoint,
    /// The same without mtimes, to tell whether anything has changed.
    Content,
    /// The results of a failed Pod. They omit what is missing or too large.
    Partial,
    /// Collected files for the next attempt. Like `Partial`, but symlinks and empty directories stay as they are.
    Verbatim,
    /// Files that may be in use, without limits. A missing path is a warning.
    Snapshot,
    /// The same for paths that the user has named, so a missing one is an error.
    Selection,
}

impl Mode {
    pub fn named(word: &str) -> Option<Mode> {
        Some(match word {
            "complete" => Mode::Complete,
            "checkpoint" => Mode::Checkpoint,
            "content" => Mode::Content,
            "partial" => Mode::Partial,
            "verbatim" => Mode::Verbatim,
            "snapshot" => Mode::Snapshot,
            "selection" => Mode::Selection,
            _ => return None,
        })
    }

    pub fn limits(self) -> Limits {
        match self {
            Mode::Snapshot | Mode::Selection => Limits::NONE,
            Mode::Checkpoint | Mode::Content => Limits::CHECKPOINT,
            Mode::Complete | Mode::Partial | Mode::Verbatim => Limits::BUNDLE,
        }
    }

    pub fn may_omit(self) -> bool {
        matches!(self, Mode::Partial | Mode::Verbatim)
    }
}

impl Error {
    fn io_kind(&self) -> Option<ErrorKind> {
        use file_tree::Error::{Archive, Read, Write};
        match self {
            Error::Node(source) | Error::Tree(Archive(source) | Read { source, .. } | Write { source, .. }) => {
                Some(source.kind())
            }
            _ => None,
        }
    }

    fn is_temporary(&self) -> bool {
        matches!(self, Error::Node(_) | Error::Tree(file_tree::Error::Changed(_)))
            || matches!(
                self.io_kind(),
                Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::OutOfMemory)
            )
    }
}

/// The files that a rank has got from rank 0 and not touched since. They are not its own, so it does not store them.
pub struct Borrowed {
    directory: PathBuf,
    /// In nanoseconds since the Unix epoch.
    ctimes: RangeInclusive<u128>,
}

impl Borrowed {
    /// The variable has the first and the last ctime, and the directory.
    pub fn from_environment() -> Option<Borrowed> {
        let text = std::env::var("RAFTSMAN_BORROWED").ok()?;
        let mut words = text.splitn(3, ' ');
        let ctimes = words.next()?.parse().ok()?..=words.next()?.parse().ok()?;
        Some(Borrowed { directory: file_tree::relative_name(Path::new(words.next()?)).ok()?, ctimes })
    }

    pub fn contains(&self, entry: &Entry) -> bool {
        entry.name.parent().is_some_and(|parent| parent.starts_with(&self.directory))
            && self.ctimes.contains(&entry.ctime().as_nanos())
    }
}

/// Prints the error, if there is one, and returns the exit code.
pub fn report(result: Result<(), Error>) -> u8 {
    let Err(error) = result else { return 0 };
    eprintln!("raftsman-runtime: {error}");
    match &error {
        Error::Path(_) => exit_codes::BAD_PATH,
        _ if error.io_kind() == Some(ErrorKind::StorageFull) => exit_codes::DISK_FULL,
        _ if error.is_temporary() => 1,
        _ => exit_codes::REJECTED,
    }
}

/// Extracts the archive on stdin over what `directory` has. The files belong to the given user, and everybody can write them.
pub fn extract(directory: &Path, uid: u32, gid: u32, overwrite: Overwrite, limits: Limits) -> Result<(), Error> {
    enter(directory)?;
    setgid(Gid::from_raw(gid)).and_then(|()| setuid(Uid::from_raw(uid))).map_err(io::Error::from)?;
    let options = Options { modes: Modes::Shared, overwrite, limits };
    file_tree::extract(DiskGuard(io::stdin()), Path::new("/"), options)?;
    Ok(())
}

/// Writes an archive of `paths` to stdout, and one line for each warning to stderr. Equal files give equal bytes. Without any
/// file, [`Mode::Partial`] and [`Mode::Content`] write nothing. Returns the exit code.
pub fn pack(directory: &Path, paths: &[&str], mode: Mode) -> u8 {
    let mut warnings = Warnings::default();
    if let Err(error) = write_archive(directory, paths, mode, &mut warnings) {
        return report(Err(error));
    }
    warnings.lines().for_each(|line| eprintln!("{line}"));
    if mode.may_omit() && warnings.has_omissions {
        exit_codes::OMITTED
    } else if mode == Mode::Complete && warnings.has_gaps {
        exit_codes::HAS_GAPS
    } else {
        0
    }
}

fn write_archive(directory: &Path, paths: &[&str], mode: Mode, warnings: &mut Warnings) -> Result<(), Error> {
    use file_tree::Error::{TooLarge, TooManyEntries};
    enter(directory)?;
    let is_live = matches!(mode, Mode::Snapshot | Mode::Selection);
    let collector = collector(paths, mode, warnings)?;
    let out = BufWriter::with_capacity(BUFFER_BYTES, raw_stdout()?);
    let mut writer = Writer::new(out, Attributes::Normalized, mode.limits());
    let borrowed = Borrowed::from_environment().filter(|_| !is_live);
    // The directories before the first file are held back.
    let (mut has_started, mut held) = (!matches!(mode, Mode::Partial | Mode::Content), Vec::new());
    collector.walk(warnings, |entry, warnings| {
        if borrowed.as_ref().is_some_and(|borrowed| borrowed.contains(&entry)) {
            return Ok(());
        }
        has_started |= entry.kind != Kind::Directory || held.len() == HELD_MAX;
        held.push(if mode == Mode::Content { entry } else { entry.with_mtime() });
        for entry in held.drain(..if has_started { held.len() } else { 0 }) {
            match if is_live { writer.write_current(&entry) } else { writer.write(&entry).map(|()| true) } {
                Ok(true) => {}
                Ok(false) => warnings.add("files changed while they were read, and may be incomplete", &entry.name),
                Err(TooLarge(_) | TooManyEntries(_)) if mode.may_omit() => {
                    warnings.has_omissions = true;
                    warnings.add("omitted what exceeds 5 GiB or 200,000 entries", &entry.name);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    })?;
    if has_started {
        writer.finish()?;
    }
    Ok(())
}

pub fn collector(paths: &[&str], mode: Mode, warnings: &mut Warnings) -> Result<Collector, Error> {
    let mounts = std::env::var("RAFTSMAN_MOUNT_PATHS").unwrap_or_else(|_| "/work".to_owned());
    let mounts = mounts.lines().map(PathBuf::from).collect();
    let paths = Vec::from_iter(paths.iter().map(Path::new));
    if mode == Mode::Verbatim {
        return Ok(Collector::verbatim(Path::new("/"), mounts, &paths)?);
    }
    let mut collector =
        Collector::new(Path::new("/"), mounts, !matches!(mode, Mode::Complete | Mode::Checkpoint | Mode::Content));
    for path in paths {
        match collector.add(path) {
            Ok(()) => {}
            Err(PathError::Tree(error)) => return Err(error.into()),
            Err(_) if matches!(mode, Mode::Partial | Mode::Snapshot) => {
                warnings.add("a collected path does not exist in the volume", path);
            }
            Err(error) => return Err(Error::Path(error)),
        }
    }
    Ok(collector)
}

/// Without the line buffering of [`io::stdout`].
pub fn raw_stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

pub fn enter(directory: &Path) -> io::Result<()> {
    user::become_root().map_err(io::Error::other)?;
    confine(directory)
}

/// A stream that fails when the disk is nearly full.
struct DiskGuard<T>(T);

impl<T: Read> Read for DiskGuard<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check_disk().and_then(|()| self.0.read(buffer))
    }
}
