//! Unpacks bundles and packs results. Both come from untrusted users, so the directory becomes this process's root first.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::path::{Component, Path, PathBuf};

use file_tree::{Attributes, Limits, Modes, Options, Overwrite, Writer};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::unistd::{Gid, Uid, setgid, setuid};
use shim::exit_codes;

use crate::unpack::{check_disk, confine};
use crate::user;

const BUFFER_BYTES: usize = 256 << 10;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Node(#[from] io::Error),
    #[error(transparent)]
    Tree(#[from] file_tree::Error),
    #[error("the collected path {0:?} does not exist")]
    Missing(PathBuf),
    #[error("the collected path {0:?} leads through a symlink that is absolute or leaves the volume")]
    Escapes(PathBuf),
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

/// Prints the error, if there is one, and returns the exit code.
pub fn report(result: Result<(), Error>) -> u8 {
    let Err(error) = result else { return 0 };
    eprintln!("raftsman-runtime: {error}");
    match &error {
        Error::Missing(_) | Error::Escapes(_) => exit_codes::BAD_PATH,
        _ if error.io_kind() == Some(ErrorKind::StorageFull) => exit_codes::DISK_FULL,
        _ if error.is_temporary() => 1,
        _ => exit_codes::REJECTED,
    }
}

/// Extracts the archive on stdin over what `directory` has. The files belong to the given user, and everybody can write them.
pub fn extract(directory: &Path, uid: u32, gid: u32) -> Result<(), Error> {
    enter(directory)?;
    setgid(Gid::from_raw(gid)).and_then(|()| setuid(Uid::from_raw(uid))).map_err(io::Error::from)?;
    let options = Options { modes: Modes::Shared, overwrite: Overwrite::All, limits: Limits::BUNDLE };
    file_tree::extract(DiskGuard(io::stdin()), Path::new("/"), options)?;
    Ok(())
}

/// Writes an archive of `paths` to stdout, and one line for each warning to stderr. Partial results omit what is missing or
/// too large, and if they have no file at all, stdout is truncated to nothing.
pub fn pack(directory: &Path, paths: &[&str], is_partial: bool) -> Result<(), Error> {
    enter(directory)?;
    let out = raw_stdout()?;
    let buffered = BufWriter::with_capacity(BUFFER_BYTES, DiskGuard(&out));
    let mut writer = Writer::new(buffered, Attributes::Normalized, Limits::BUNDLE).omitting_excess(is_partial);
    let (paths, mut dangling) = (outermost(paths, is_partial)?, None);
    // A link to a file that is not collected would arrive without its data.
    let mut follow = |link: &Path| {
        let link = link.strip_prefix("/").unwrap_or(link);
        match resolve(link) {
            Ok(target) if paths.iter().any(|path| target.starts_with(Path::new("/").join(path))) => {}
            Ok(target) if target.is_file() => return Some(target),
            _ => dangling = Some(link.to_owned()),
        }
        None
    };
    for path in &paths {
        let before = writer.summary().files;
        writer.append_following(&resolve(path)?, path, &mut follow)?;
        if writer.summary().files == before {
            eprintln!("the collected path {path:?} has no files");
        }
    }
    let summary = writer.finish()?;
    if let Some(link) = dangling {
        eprintln!(
            "a symlink such as {link:?} is stored without its target if that is missing, absolute, or a directory that is not collected"
        );
    }
    if let Some(first) = summary.skipped.first() {
        eprintln!("skipped FIFOs, sockets or devices ({}), such as {first:?}", summary.skipped.len());
    }
    if is_partial && summary.files == 0 {
        out.set_len(0)?;
    }
    Ok(())
}

/// Without the line buffering of [`io::stdout`].
pub fn raw_stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

fn enter(directory: &Path) -> io::Result<()> {
    user::become_root().map_err(io::Error::other)?;
    confine(directory)
}

/// Checks that all paths exist, and returns those that are not inside another, sorted.
fn outermost(paths: &[&str], is_partial: bool) -> Result<Vec<PathBuf>, Error> {
    let mut found: Vec<PathBuf> = Vec::new();
    for path in paths.iter().map(Path::new) {
        match resolve(path) {
            Ok(_) => found.push(path.components().filter(|part| *part != Component::CurDir).collect()),
            Err(error) if is_partial && !error.is_temporary() => {}
            Err(error) => return Err(error),
        }
    }
    found.sort();
    found.dedup_by(|inner, outer| inner.starts_with(outer));
    Ok(found)
}

/// A collected path that is a symlink means its target: the link alone would be a result without the data.
fn resolve(path: &Path) -> Result<PathBuf, Error> {
    let relative = Path::new(".").join(path);
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH);
    match openat2(AT_FDCWD, &relative, how) {
        Ok(_) => Ok(fs::canonicalize(relative)?),
        Err(Errno::EXDEV) => Err(Error::Escapes(path.to_owned())),
        Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::ENAMETOOLONG) => {
            Err(Error::Missing(path.to_owned()))
        }
        Err(errno) => Err(Error::Node(errno.into())),
    }
}

/// A stream that fails when the disk is nearly full.
struct DiskGuard<T>(T);

impl<T: Read> Read for DiskGuard<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check_disk().and_then(|()| self.0.read(buffer))
    }
}

impl<T: Write> Write for DiskGuard<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        check_disk().and_then(|()| self.0.write(buffer))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
