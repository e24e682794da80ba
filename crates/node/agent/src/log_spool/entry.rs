//! One run in the spool, and its files. All functions block.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::deadline_signal::SIGNALED;
use api::time::to_time;
use container_log::{packed, parts};
use images::tree::Size;
use prost::Message;
use proto::raftsman_v1::{LogRun, PackedLog};
use shim::output;
use shim::record::{self, Interruption};

use crate::runtime::{LOG_RUN, LOG_RUN_DONE};
use crate::types::{Exit, StartId};

/// A log of one file of this size needs no parts, although compression can add a little.
const SMALL_BYTES: u64 = packed::LOG_BYTES_MAX as u64 / 10 * 9;
/// The same for a log with compressed files, which must not keep a batch waiting while they are read.
const SMALL_COMPRESSED_BYTES: u64 = 1 << 20;
/// In an entry's directory: one server has the log. It holds the end reason with which the log was uploaded.
const STORED: &str = "stored";

/// How a log is uploaded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Shape {
    Small,
    /// In parts, if the servers take them.
    Large,
    NeedsParts,
}

#[derive(Clone)]
pub struct Entry {
    pub run: LogRun,
    /// In the spool, or the run's own directory if the disk had no room for links.
    pub dir: PathBuf,
    pub size: Size,
    /// The names of its log files when it ended.
    outputs: Vec<OsString>,
    pub finished_ns: i64,
    pub is_success: bool,
    /// False if the disk has refused it, and probably the last output too.
    pub has_exit_record: bool,
    pub shape: Shape,
    /// Of a large log, once it has been computed.
    pub manifest: Option<Arc<PackedLog>>,
    /// One server has the log, and it waits for its second copy.
    pub is_stored: bool,
    /// Uploads that have failed, or checks that have found no second copy.
    pub attempts: u32,
    pub failed_reads: u32,
}

impl Entry {
    /// `None`: the run in `dir` has not ended.
    pub fn read(dir: &Path, run: LogRun) -> io::Result<Option<Entry>> {
        Entry::read_with_exit(dir, run, None)
    }

    /// The same, but an exit that was `reported` replaces the recorded one.
    pub fn read_with_exit(dir: &Path, run: LogRun, reported: Option<Exit>) -> io::Result<Option<Entry>> {
        let Some(mut exit) = record::Exit::read(dir)? else { return Ok(None) };
        if let Some(interruption) = Interruption::read(dir)? {
            exit = exit.interrupted(&interruption.reason);
            // A Pod's status keeps Kubernetes' reason here, and has the cause in other fields, which the archive lacks. A
            // deadline signal stops nothing, so a later error is the program's own.
            if interruption.reason != SIGNALED && exit.reason == "Error" {
                exit.reason = interruption.reason;
            }
        }
        Entry::ended(dir, run, reported.unwrap_or_else(|| exit.into())).map(Some)
    }

    /// A run whose end only the agent knows.
    pub fn unrecorded(dir: &Path, run: LogRun, exit: Exit) -> io::Result<Entry> {
        Ok(Entry { has_exit_record: false, ..Entry::ended(dir, run, exit)? })
    }

    fn ended(dir: &Path, run: LogRun, exit: Exit) -> io::Result<Entry> {
        let paths = output::paths(dir)?;
        let size = Size { bytes: total_bytes(&paths)?, files: paths.len() as u64 + 3 };
        let small_bytes = if paths.len() > 1 { SMALL_COMPRESSED_BYTES } else { SMALL_BYTES };
        let outputs = paths.iter().filter_map(|path| path.file_name()).map(OsString::from).collect();
        let finished_ns = exit.finished_at.timestamp_nanos_opt().unwrap_or_default();
        let is_success = exit.is_success();
        let run = LogRun {
            started_at: Some(to_time(exit.started_at)),
            finished_at: Some(to_time(exit.finished_at)),
            exit_code: Some(exit.code),
            reason: exit.reason,
            peak_memory_bytes: exit.usage.peak_memory_bytes.and_then(|bytes| bytes.try_into().ok()),
            cpu_milliseconds: exit.usage.cpu_milliseconds.and_then(|time| time.try_into().ok()),
            ..run
        };
        Ok(Entry {
            run,
            dir: dir.to_owned(),
            size,
            outputs,
            finished_ns,
            is_success,
            has_exit_record: true,
            shape: if size.bytes > small_bytes { Shape::Large } else { Shape::Small },
            manifest: None,
            is_stored: false,
            attempts: 0,
            failed_reads: 0,
        })
    }

    pub fn id(&self) -> StartId {
        id_of(&self.run)
    }

    /// Whether the archive takes the whole log, however badly it compresses.
    pub fn surely_fits_archive(&self) -> bool {
        self.has_exit_record && parts::surely_fits(self.outputs.len(), self.size.bytes)
    }

    /// Whether only the spool still has its files, so that dropping it frees space.
    pub fn is_orphan(&self) -> bool {
        let last = self.outputs.last().and_then(|name| fs::metadata(self.dir.join(name)).ok());
        last.is_none_or(|file| file.nlink() == 1)
    }

    /// A new reason needs a new upload.
    pub fn set_end_reason(&mut self, reason: &str) {
        if self.run.end_reason != reason {
            reason.clone_into(&mut self.run.end_reason);
            self.is_stored = false;
        }
    }

    /// Without this mark, the next agent uploads the run again. That is harmless, so errors are ignored.
    pub fn mark_stored(&self) {
        let _ = fs::write(self.dir.join(STORED), &self.run.end_reason);
    }

    pub fn unmark_stored(&self) {
        let _ = fs::remove_file(self.dir.join(STORED));
    }

    pub fn has_stored_mark(&self) -> bool {
        fs::read_to_string(self.dir.join(STORED)).is_ok_and(|reason| reason == self.run.end_reason)
    }

    /// Applies `pack` to its directory, and fails if the log was deleted meanwhile.
    pub fn pack(&self, pack: impl FnOnce(&Path) -> io::Result<Option<PackedLog>>) -> io::Result<Option<PackedLog>> {
        let files = output::numbers(&self.dir)?;
        let log = pack(&self.dir)?;
        // Afterward, so that a deleted log is not archived as an empty one.
        let is_present = !self.has_exit_record || self.dir.join("exit").exists();
        if files.is_empty() || output::numbers(&self.dir)? != files || !is_present {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the log has been deleted"));
        }
        Ok(log.map(|log| PackedLog { crashed: log.crashed || !self.has_exit_record, ..log }))
    }

    /// Links its files into `target`. The exit record comes last, so an entry that has one is complete.
    pub fn link(&mut self, target: PathBuf) -> io::Result<()> {
        create(&target)?;
        let link = |name: &str| fs::hard_link(self.dir.join(name), target.join(name));
        for name in &self.outputs {
            fs::hard_link(self.dir.join(name), target.join(name))?;
        }
        if self.dir.join("interruption").exists() {
            link("interruption")?;
        }
        link(LOG_RUN)?;
        link("exit")?;
        self.dir = target;
        Ok(())
    }
}

pub fn id_of(run: &LogRun) -> StartId {
    StartId { pod_uid: run.pod_uid.clone(), container: run.container.clone(), number: run.run }
}

/// Creates an empty directory, in place of what a crash may have left.
fn create(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs::remove_dir_all(dir)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        created => return created,
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Writes the entry of a run that had no shim. `log` is in the shim's format.
pub fn write(dir: &Path, run: &LogRun, exit: &Exit, log: &[u8]) -> io::Result<()> {
    let exit = record::Exit {
        code: exit.code,
        started_ns: exit.started_at.timestamp_nanos_opt().unwrap_or_default(),
        finished_ns: exit.finished_at.timestamp_nanos_opt().unwrap_or_default(),
        reason: exit.reason.clone(),
        usage: exit.usage,
        ..record::Exit::default()
    };
    create(dir)?;
    fs::write(output::path(dir, 0), log)?;
    describe(dir, run)?;
    fs::write(dir.join("exit"), exit.text())
}

pub fn describe(dir: &Path, run: &LogRun) -> io::Result<()> {
    fs::write(dir.join(LOG_RUN), run.encode_to_vec())
}

/// `None`: it is missing, or was not on disk when the node lost power.
pub fn description(dir: &Path) -> Option<LogRun> {
    read_description(&dir.join(LOG_RUN))
}

/// The same, also for a run that has been uploaded.
pub fn last_description(run_dir: &Path) -> Option<LogRun> {
    description(run_dir).or_else(|| read_description(&run_dir.join(LOG_RUN_DONE)))
}

fn read_description(file: &Path) -> Option<LogRun> {
    LogRun::decode(&*fs::read(file).ok()?).ok().filter(|run| !run.pod_uid.is_empty())
}

/// Undoes [`mark_done`] for a run that still has its log. Returns whether it did.
pub fn reopen(run_dir: &Path) -> bool {
    output::numbers(run_dir).is_ok_and(|files| !files.is_empty())
        && fs::rename(run_dir.join(LOG_RUN_DONE), run_dir.join(LOG_RUN)).is_ok()
}

/// Whether the run in a Pod's directory has been uploaded or dropped, or has no log any more.
pub fn is_done(run_dir: &Path) -> bool {
    run_dir.join(LOG_RUN_DONE).exists() || output::numbers(run_dir).is_ok_and(|files| files.is_empty())
}

/// Whether the archive may take only a part of the log in a Pod's directory.
pub fn exceeds_archive(run_dir: &Path) -> bool {
    let paths = output::paths(run_dir).unwrap_or_default();
    !parts::surely_fits(paths.len(), total_bytes(&paths).unwrap_or(0))
}

fn total_bytes(paths: &[PathBuf]) -> io::Result<u64> {
    paths.iter().map(|path| fs::metadata(path).map(|file| file.len())).sum()
}

/// Without this mark, the next agent would upload the run again. That is harmless, so errors are ignored.
pub fn mark_done(run_dir: &Path) {
    let _ = fs::rename(run_dir.join(LOG_RUN), run_dir.join(LOG_RUN_DONE));
}
