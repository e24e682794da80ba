//! Runs `raftsman-runtime extract` and `pack`, which can reach nothing outside their directory.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use shim::exit_codes::{BAD_PATH, DISK_FULL, OMITTED, REJECTED};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use transfer::{Download, Reader, Source};

use super::error::Error;
use super::results::Collection;
use super::scratch::{ROOT, unblock};
use super::volume::{self, Owner};

const PIPE_BYTES: i32 = 1 << 20;

/// `advance` gets the size of each chunk.
pub async fn extract(
    program: &Path,
    download: Download,
    directory: &Path,
    owner: Owner,
    advance: impl Fn(u64),
) -> Result<(), Error> {
    extract_with(command(program, "extract", directory), download, owner, advance).await
}

/// Like [`extract`], but keeps the files that the directory already has.
pub async fn extract_missing(
    program: &Path,
    download: Download,
    directory: &Path,
    owner: Owner,
    advance: impl Fn(u64),
) -> Result<(), Error> {
    extract_with(command(program, "extract-missing", directory), download, owner, advance).await
}

async fn extract_with(
    mut command: Command,
    mut download: Download,
    owner: Owner,
    advance: impl Fn(u64),
) -> Result<(), Error> {
    let ids = [owner.uid, owner.gid].map(|id| id.to_string());
    let mut child = command.args(ids).stdin(Stdio::piped()).spawn()?;
    let mut stdin = child.stdin.take().expect("it is piped");
    // The default size works too, with more context switches.
    let _ = nix::fcntl::fcntl(&stdin, nix::fcntl::FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
    while let Some(chunk) = download.next().await? {
        if let Err(error) = stdin.write_all(&chunk).await {
            drop(stdin);
            return finish(child).await.and(Err(error.into()));
        }
        advance(chunk.len() as u64);
    }
    drop(stdin);
    finish(child).await.map(drop)
}

#[derive(Clone, Copy)]
pub enum Mode {
    Complete,
    /// Omits what is missing or too large.
    Partial,
    /// The same with symlinks as they are, for the next attempt.
    Verbatim,
    /// Without modification times, so that equal files give equal bytes.
    Content,
}

/// Streams archives of a volume. Nothing is written to disk: an upload packs once to hash, and again to send.
#[derive(Clone)]
pub struct Packer {
    program: PathBuf,
    root: PathBuf,
    mount_paths: String,
}

pub struct Packed<T> {
    pub archive: T,
    pub warnings: String,
    /// Files beyond the limits of a bundle were left out.
    pub has_omitted: bool,
}

impl Packer {
    pub async fn open(program: &Path, volume: &Path, collection: &Collection) -> Result<Packer, Error> {
        let directory = volume.to_owned();
        unblock(move || volume::reopen(&directory)).await?;
        Ok(Packer::new(program, volume, collection))
    }

    /// For a volume that has just been created.
    pub fn new(program: &Path, volume: &Path, collection: &Collection) -> Packer {
        Packer { program: program.to_owned(), root: volume.join(ROOT), mount_paths: collection.mount_paths.join("\n") }
    }

    /// Lacks the mode and the paths.
    pub fn command(&self) -> Command {
        let mut command = command(&self.program, "pack", &self.root);
        command.envs((!self.mount_paths.is_empty()).then_some(("RAFTSMAN_MOUNT_PATHS", &self.mount_paths)));
        command
    }

    fn spawn(&self, mode: Mode, paths: &[String], stderr: Stdio) -> io::Result<(Child, Reader)> {
        let mode = match mode {
            Mode::Complete => "complete",
            Mode::Partial => "partial",
            Mode::Verbatim => "verbatim",
            Mode::Content => "content",
        };
        // It exits when its reader is dropped.
        let mut child =
            self.command().arg(mode).args(paths).stdout(Stdio::piped()).stderr(stderr).kill_on_drop(false).spawn()?;
        let stdout = child.stdout.take().expect("it is piped");
        let _ = nix::fcntl::fcntl(&stdout, nix::fcntl::FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
        Ok((child, Box::new(stdout)))
    }

    /// Without a file there is no archive, except in [`Mode::Complete`] and [`Mode::Verbatim`]. The volume must not change or
    /// move until it is sent.
    pub async fn hash(&self, mode: Mode, paths: &[String]) -> Result<Packed<Option<Source>>, Error> {
        let (child, stdout) = self.spawn(mode, paths, Stdio::piped())?;
        let (packer, paths) = (self.clone(), paths.to_vec());
        let reopen = move || packer.spawn(mode, &paths, Stdio::null()).map(|(_, stdout)| stdout);
        let (archive, exit) = tokio::join!(Source::from_stream(stdout, reopen), finish(child));
        let (archive, (warnings, has_omitted)) = (archive?, exit?);
        Ok(Packed { archive, warnings, has_omitted })
    }

    /// Partial results in memory, unless they have `bytes_max` or more.
    pub async fn small(&self, paths: &[String], bytes_max: usize) -> Result<Option<Packed<Vec<u8>>>, Error> {
        let ((child, stdout), mut archive) = (self.spawn(Mode::Partial, paths, Stdio::piped())?, Vec::new());
        let read = async { stdout.take(bytes_max as u64).read_to_end(&mut archive).await };
        let (bytes, exit) = tokio::join!(read, finish(child));
        if bytes? == bytes_max {
            return Ok(None);
        }
        exit.map(|(warnings, has_omitted)| Some(Packed { archive, warnings, has_omitted }))
    }
}

fn command(program: &Path, verb: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg(verb).arg(directory).env_clear().kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Returns stderr as one line, and whether files were omitted.
async fn finish(child: Child) -> Result<(String, bool), Error> {
    let output = child.wait_with_output().await?;
    let text =
        String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("raftsman-runtime: ").replace('\n', "; ");
    match (output.status.code().and_then(|code| u8::try_from(code).ok()), output.status.signal()) {
        (Some(code @ (0 | OMITTED)), _) => Ok((text, code == OMITTED)),
        (Some(BAD_PATH), _) => Err(Error::Path(text)),
        (Some(DISK_FULL), _) => Err(io::Error::new(io::ErrorKind::StorageFull, text).into()),
        // It aborts at its memory limit.
        (Some(REJECTED), _) | (_, Some(libc::SIGABRT)) => Err(Error::Rejected(text)),
        _ if text.is_empty() => Err(io::Error::other(format!("raftsman-runtime failed with {}", output.status)).into()),
        _ => Err(io::Error::other(text).into()),
    }
}
