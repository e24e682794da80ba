//! Runs `raftsman-runtime extract` and `pack`, which can reach nothing outside their directory.

use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;

use shim::exit_codes::{BAD_PATH, DISK_FULL, REJECTED};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use transfer::Download;

use super::error::Error;
use super::scratch::{ROOT, unblock};
use super::volume::{self, Owner};

const PIPE_BYTES: i32 = 1 << 20;

/// `advance` gets the size of each chunk.
pub async fn extract(
    program: &Path,
    mut download: Download,
    directory: &Path,
    owner: Owner,
    advance: impl Fn(u64),
) -> Result<(), Error> {
    let ids = [owner.uid, owner.gid].map(|id| id.to_string());
    let mut child = command(program, "extract", directory).args(ids).stdin(Stdio::piped()).spawn()?;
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

/// Writes the collected paths of a volume to `tar`, and returns warnings. Partial results without a file leave `tar` empty.
pub async fn pack(
    program: &Path,
    volume: &Path,
    paths: &[String],
    is_partial: bool,
    tar: &Path,
) -> Result<String, Error> {
    let directory = volume.to_owned();
    unblock(move || volume::reopen(&directory)).await?;
    let mut command = command(program, "pack", &volume.join(ROOT));
    command.arg(if is_partial { "partial" } else { "complete" }).args(paths).stdout(File::create(tar)?);
    finish(command.spawn()?).await
}

fn command(program: &Path, verb: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg(verb).arg(directory).env_clear().kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Returns stderr as one line.
async fn finish(child: Child) -> Result<String, Error> {
    let output = child.wait_with_output().await?;
    let text =
        String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("raftsman-runtime: ").replace('\n', "; ");
    match (output.status.code().and_then(|code| u8::try_from(code).ok()), output.status.signal()) {
        (Some(0), _) => Ok(text),
        (Some(BAD_PATH), _) => Err(Error::Path(text)),
        (Some(DISK_FULL), _) => Err(io::Error::new(io::ErrorKind::StorageFull, text).into()),
        // It aborts at its memory limit.
        (Some(REJECTED), _) | (_, Some(libc::SIGABRT)) => Err(Error::Rejected(text)),
        _ if text.is_empty() => Err(io::Error::other(format!("raftsman-runtime failed with {}", output.status)).into()),
        _ => Err(io::Error::other(text).into()),
    }
}
