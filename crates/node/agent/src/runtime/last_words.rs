//! What a container leaves to say why it ended: the file at its `terminationMessagePath`, or else the end of its output.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use api::why::{reason, rootless, signal_name};
use container_log::read::{Reader, Request};
use proto::core_v1::Container;
use shim::output::LAST_WORDS;

use super::interface::Runtime;
use crate::types::{Exit, StartId};

/// Of either, the end counts: so many bytes of the file, and so many bytes and lines of the output.
const FILE_BYTES: i64 = 4096;
const OUTPUT_BYTES: usize = 2048;
const OUTPUT_LINES: usize = 80;

/// Adds them to what is known of the end of a start.
pub async fn add(exit: &mut Exit, runtime: &dyn Runtime, id: &StartId, container: &Container) {
    if let Some(folder) = runtime.output(id) {
        add_from(&folder, exit, container).await;
        if exit.reason == reason::ERROR && signal_name(exit.code).is_none() && !nix::unistd::geteuid().is_root() {
            let log = printed(&folder, rootless::LOG_LINES, rootless::LOG_BYTES).await;
            exit.causes.extend(rootless::cause_in(&log));
        }
    }
}

async fn add_from(folder: &Path, exit: &mut Exit, container: &Container) {
    let mut words = written(&folder.join(LAST_WORDS));
    if words.is_empty() && exit.code != 0 && container.termination_message_policy == "FallbackToLogsOnError" {
        words = printed(folder, OUTPUT_LINES, OUTPUT_BYTES).await;
    }
    if !words.is_empty() {
        let separator = if exit.message.is_empty() { "" } else { ": " };
        exit.message += &format!("{separator}{words}");
    }
}

/// Cuts the file to what counts of it: it stays as long as the Pod's object does.
pub fn shorten(folder: &Path) -> io::Result<()> {
    let path = folder.join(LAST_WORDS);
    if fs::symlink_metadata(&path).is_ok_and(|about| about.len() > FILE_BYTES.unsigned_abs()) {
        let words = written(&path);
        // In place, for this file may have filled the disk.
        let mut file = File::options().write(true).truncate(true).custom_flags(libc::O_NONBLOCK).open(&path)?;
        file.write_all(words.as_bytes())?;
        file.sync_data()?;
    }
    Ok(())
}

fn written(path: &Path) -> String {
    String::from_utf8_lossy(&written_bytes(path)).into_owned()
}

/// Nobody is waited for who has leased the file, see `own_files.rs`.
pub fn written_bytes(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let opened = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path);
    let read = opened.and_then(|mut file| {
        let from = i64::try_from(file.metadata()?.len()).unwrap_or(i64::MAX).min(FILE_BYTES);
        file.seek(SeekFrom::End(-from))?;
        file.take(FILE_BYTES.unsigned_abs()).read_to_end(&mut bytes)
    });
    // A container without a word is none with an error.
    read.map(|_| bytes).unwrap_or_default()
}

async fn printed(folder: &Path, lines: usize, bytes_max: usize) -> String {
    let request = Request { tail: Some(lines), ..Request::default() };
    let Ok(mut reader) = Reader::open(folder.to_owned(), request) else { return String::new() };
    let mut bytes = Vec::new();
    while let Ok(Some(chunk)) = reader.next_chunk().await {
        bytes.extend(chunk.data);
        bytes.drain(..bytes.len().saturating_sub(bytes_max));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    async fn message(folder: &Path, code: i32, policy: &str, before: &str) -> String {
        let mut exit = Exit { code, message: before.into(), ..Exit::default() };
        let container = Container { termination_message_policy: policy.into(), ..Container::default() };
        add_from(folder, &mut exit, &container).await;
        exit.message
    }

    #[tokio::test]
    async fn the_file_counts_and_the_output_only_where_it_is_asked_for() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        assert_eq!(message(folder, 1, "FallbackToLogsOnError", "").await, "");
        let line = |text: &str| format!("2026-11-24T20:00:00.000000000Z stdout F {text}\n");
        fs::write(shim::output::path(folder, 0), line(&"x".repeat(3000)) + &line("last")).unwrap();
        assert_eq!(message(folder, 1, "File", "").await, "");
        assert_eq!(message(folder, 0, "FallbackToLogsOnError", "").await, "");
        let printed = message(folder, 1, "FallbackToLogsOnError", "").await;
        assert!(printed.len() == OUTPUT_BYTES && printed.ends_with("x\nlast\n"), "{printed}");
        fs::write(folder.join(LAST_WORDS), "why").unwrap();
        assert_eq!(message(folder, 1, "FallbackToLogsOnError", "before").await, "before: why");
        fs::write(folder.join(LAST_WORDS), "a".repeat(5000) + "z").unwrap();
        let long = message(folder, 0, "File", "").await;
        assert!(long.len() == 4096 && long.ends_with("az"));
    }
}
