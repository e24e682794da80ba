//! Runs `raftsman-runtime extract` and `pack`, which can reach nothing outside their directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use api::checkpoint::EXECUTOR_PASS;
use shim::exit_codes::{BAD_PATH, DISK_FULL, HAS_GAPS, OMITTED, REJECTED};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use transfer::{Download, Reader, Source};

use super::error::Error;
use super::results::Collection;
use super::scratch::{ROOT, unblock};
use super::volume::{self, Owner};

const PIPE_BYTES: i32 = 1 << 20;
/// In a volume: the value of `RAFTSMAN_BORROWED`, which selects the files that its archives omit.
pub const BORROWED: &str = "checkpoint-borrowed";

/// `advance` gets the size of each chunk.
pub async fn extract(
    program: &Path,
    download: Download,
    directory: &Path,
    owner: Owner,
    advance: impl Fn(u64),
) -> Result<(), Error> {
    extract_with(extraction(program, "extract", directory, owner), download, advance).await
}

/// Like [`extract`], but keeps the files that the directory already has.
pub async fn extract_missing(
    program: &Path,
    download: Download,
    directory: &Path,
    owner: Owner,
    advance: impl Fn(u64),
) -> Result<(), Error> {
    extract_with(extraction(program, "extract-missing", directory, owner), download, advance).await
}

/// The command that extracts a checkpoint. It keeps the files that the directory already has.
pub fn checkpoint_extraction(program: &Path, directory: &Path, owner: Owner) -> Command {
    let mut command = extraction(program, "extract-missing", directory, owner);
    command.arg("checkpoint");
    command
}

fn extraction(program: &Path, verb: &str, directory: &Path, owner: Owner) -> Command {
    let mut command = command(program, verb, directory);
    command.args([owner.uid, owner.gid].map(|id| id.to_string()));
    command
}

pub async fn extract_file(mut command: Command, archive: File) -> Result<(), Error> {
    finish(command.stdin(archive).spawn()?).await.map(drop)
}

pub async fn extract_with(mut command: Command, mut download: Download, advance: impl Fn(u64)) -> Result<(), Error> {
    let mut child = command.stdin(Stdio::piped()).spawn()?;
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
    /// The same with the limits of a checkpoint.
    Checkpoint,
    /// Omits what is missing or too large.
    Partial,
    /// The same with symlinks as they are, for the next attempt.
    Verbatim,
    /// Without modification times, so that equal files give equal bytes.
    Content,
}

impl Mode {
    fn word(self) -> &'static str {
        match self {
            Mode::Complete => "complete",
            Mode::Checkpoint => "checkpoint",
            Mode::Partial => "partial",
            Mode::Verbatim => "verbatim",
            Mode::Content => "content",
        }
    }
}

/// The state of a directory that may be in use.
#[derive(Clone, Copy, Debug)]
pub struct Scan {
    /// A hash of its names, sizes and times.
    pub version: u64,
    pub has_files: bool,
    /// As an archive.
    pub bytes: u64,
    pub changed: SystemTime,
    /// Since its last change.
    pub age: Duration,
    /// A file is open for writing. It is false unless that was asked for.
    pub has_writer: bool,
}

/// Streams archives of a volume. Nothing is written to disk: an upload packs once to hash, and again to send.
#[derive(Clone)]
pub struct Packer {
    program: PathBuf,
    root: PathBuf,
    mount_paths: String,
    borrowed: Option<String>,
}

pub struct Packed<T> {
    pub archive: T,
    pub warnings: String,
    /// Files beyond the limits of a bundle were left out.
    pub has_omitted: bool,
    /// Of results: see [`HAS_GAPS`].
    pub has_gaps: bool,
}

impl Packed<()> {
    pub fn with<T>(self, archive: T) -> Packed<T> {
        Packed { archive, warnings: self.warnings, has_omitted: self.has_omitted, has_gaps: self.has_gaps }
    }
}

impl Packer {
    pub async fn open(program: &Path, volume: &Path, collection: &Collection) -> Result<Packer, Error> {
        let directory = volume.to_owned();
        unblock(move || volume::reopen(&directory)).await?;
        Ok(Packer::new(program, volume, collection))
    }

    /// For a volume that has just been created.
    pub fn new(program: &Path, volume: &Path, collection: &Collection) -> Packer {
        Packer {
            program: program.to_owned(),
            root: volume.join(ROOT),
            mount_paths: collection.mount_paths.join("\n"),
            borrowed: fs::read_to_string(volume.join(BORROWED)).ok(),
        }
    }

    /// Lacks the mode and the paths.
    pub fn command(&self) -> Command {
        self.command_for("pack")
    }

    fn command_for(&self, verb: &str) -> Command {
        let mut command = command(&self.program, verb, &self.root);
        command.envs(self.borrowed.as_ref().map(|borrowed| ("RAFTSMAN_BORROWED", borrowed)));
        // Only `scan` and `copy` read it.
        command.env("RAFTSMAN_EXCLUDED", EXECUTOR_PASS);
        command.envs((!self.mount_paths.is_empty()).then_some(("RAFTSMAN_MOUNT_PATHS", &self.mount_paths)));
        command
    }

    fn spawn(&self, mode: Mode, paths: &[String], stderr: Stdio) -> io::Result<(Child, Reader)> {
        // It exits when its reader is dropped.
        let mut child = self
            .command()
            .arg(mode.word())
            .args(paths)
            .stdout(Stdio::piped())
            .stderr(stderr)
            .kill_on_drop(false)
            .spawn()?;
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
        let archive = archive?;
        Ok(exit?.with(archive))
    }

    pub async fn scan(&self, path: &str, finds_writers: bool) -> Result<Scan, Error> {
        let depth = if finds_writers { "writers" } else { "times" };
        let mut child = self.command_for("scan").args([depth, path]).stdout(Stdio::piped()).spawn()?;
        let mut stdout = child.stdout.take().expect("it is piped");
        let mut text = String::new();
        let (read, exit) = tokio::join!(stdout.read_to_string(&mut text), finish(child));
        exit?;
        read?;
        let numbers: Vec<u64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let [version, files, bytes, changed, writers] = numbers[..] else {
            return Err(io::Error::other(format!("raftsman-runtime scan printed {text:?}")).into());
        };
        let changed = SystemTime::UNIX_EPOCH + Duration::from_nanos(changed);
        let age = changed.elapsed().unwrap_or_default();
        Ok(Scan { version, has_files: files > 0, bytes, changed, age, has_writer: writers > 0 })
    }

    /// Archives files that may be in use into a new file, which is not synced.
    /// With `needs_files`, it fails instead of copying a directory that has been emptied meanwhile.
    pub async fn copy(
        &self,
        mode: Mode,
        paths: &[String],
        needs_files: bool,
        bytes_max: u64,
        target: &Path,
    ) -> Result<Packed<()>, Error> {
        let mut command = self.command_for("copy");
        command.args([mode.word(), if needs_files { "files" } else { "any" }, &bytes_max.to_string()]).args(paths);
        write_file(command, target).await
    }

    /// The same for files that are not in use, with the bytes that [`Packer::hash`] would read.
    pub async fn write(&self, mode: Mode, paths: &[String], target: &Path) -> Result<Packed<()>, Error> {
        let mut command = self.command();
        command.arg(mode.word()).args(paths);
        write_file(command, target).await
    }

    /// Partial results in memory, unless they have `bytes_max` or more.
    pub async fn small(&self, paths: &[String], bytes_max: usize) -> Result<Option<Packed<Vec<u8>>>, Error> {
        let ((child, stdout), mut archive) = (self.spawn(Mode::Partial, paths, Stdio::piped())?, Vec::new());
        let read = async { stdout.take(bytes_max as u64).read_to_end(&mut archive).await };
        let (bytes, exit) = tokio::join!(read, finish(child));
        if bytes? == bytes_max {
            return Ok(None);
        }
        exit.map(|packed| Some(packed.with(archive)))
    }
}

async fn write_file(mut command: Command, target: &Path) -> Result<Packed<()>, Error> {
    finish(command.stdout(File::create_new(target)?).spawn()?).await
}

fn command(program: &Path, verb: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg(verb).arg(directory).env_clear().kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// The warnings are stderr as one line.
async fn finish(child: Child) -> Result<Packed<()>, Error> {
    let output = child.wait_with_output().await?;
    let text =
        String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("raftsman-runtime: ").replace('\n', "; ");
    match (output.status.code().and_then(|code| u8::try_from(code).ok()), output.status.signal()) {
        (Some(code @ (0 | OMITTED | HAS_GAPS)), _) => {
            Ok(Packed { archive: (), warnings: text, has_omitted: code == OMITTED, has_gaps: code == HAS_GAPS })
        }
        (Some(BAD_PATH), _) => Err(Error::Path(text)),
        (Some(DISK_FULL), _) => Err(io::Error::new(io::ErrorKind::StorageFull, text).into()),
        // It aborts at its memory limit.
        (Some(REJECTED), _) | (_, Some(libc::SIGABRT)) => Err(Error::Rejected(text)),
        _ if text.is_empty() => Err(io::Error::other(format!("raftsman-runtime failed with {}", output.status)).into()),
        _ => Err(io::Error::other(text).into()),
    }
}
