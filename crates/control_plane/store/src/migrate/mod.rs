//! Migrates a store directory from format 1 to the current layout.
//!
//! ```text
//!  1. build    migrating/{log,state,snapshots} from the old databases, which are only read; check the result
//!  2. commit   replace member.json: one rename raises the format
//!  3. install  move each part from migrating/ over the old one, then remove migrating/
//! ```
//!
//! Before the commit, the old release can still use the directory, and an interrupted migration starts over. After it,
//! the old release refuses the directory, and an interrupted migration resumes at step 3.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use atomic_file::sync_dir;

use crate::error::Error;
use crate::failpoint::{self, failpoint};
use crate::keys::FORMAT;
use crate::marker::{self, FIRST_FORMAT, Marker};
use crate::raft::format1;
use crate::raft::log::OpenError;
use crate::raft::restore::clear;

/// Holds the converted databases until they are installed.
const WORK: &str = "migrating";
/// The log is last: without it no release can start on a partly installed directory.
const PARTS: [&str; 3] = ["snapshots", "state", "log"];

/// Fails if the store directory `dir` has a format that this release can neither open nor migrate. Writes nothing.
pub fn check(dir: &Path) -> Result<(), Error> {
    read_marker(dir).map(drop)
}

/// Brings the store directory `dir` to a format that [`crate::run`] opens. Does nothing if it has one, or does not exist.
pub fn run(dir: &Path) -> Result<(), Error> {
    failpoint::setup();
    if read_marker(dir)?.is_some_and(|marker| marker.format == FIRST_FORMAT) {
        convert(dir)?;
    }
    resume(dir)
}

/// Finishes a migration that was interrupted after its commit.
pub(crate) fn resume(dir: &Path) -> Result<(), Error> {
    if !dir.join(WORK).exists() || read_marker(dir)?.is_none_or(|marker| marker.format == FIRST_FORMAT) {
        return Ok(());
    }
    let _exclusive = lock(dir)?;
    install(dir).map_err(|source| Error::DataDir { path: dir.to_owned(), source })?;
    tracing::info!("migrated {} to format {FORMAT}", dir.display());
    Ok(())
}

/// `None` if the marker is missing or unreadable, which the store reports when it starts.
fn read_marker(dir: &Path) -> Result<Option<Marker>, Error> {
    match marker::read(dir) {
        Err(error @ Error::Format { .. }) => Err(error),
        other => Ok(other.ok().flatten()),
    }
}

/// Excludes other migrations for as long as the file is open.
fn lock(dir: &Path) -> Result<File, Error> {
    let failed = |source| Error::DataDir { path: dir.to_owned(), source };
    let file = File::open(dir).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

/// Builds and commits.
fn convert(dir: &Path) -> Result<(), Error> {
    let failed = |error| match error {
        OpenError::Locked => Error::InUse { path: dir.to_owned() },
        OpenError::Damaged(reason) => Error::Damaged { path: dir.to_owned(), reason },
        OpenError::Io(source) => Error::Migration { path: dir.to_owned(), source },
    };
    let _exclusive = lock(dir)?;
    let _old_release = format1::lock(dir).map_err(failed)?;
    // Read again, because an old process may have changed it before the locks were taken.
    let Some(marker) = marker::read(dir)?.filter(|marker| marker.format == FIRST_FORMAT) else { return Ok(()) };
    check_parts(dir)?;
    tracing::info!("migrating {} from format {FIRST_FORMAT} to format {FORMAT}", dir.display());
    let work = dir.join(WORK);
    let committed = build(dir, &work, marker).and_then(|marker| {
        failpoint!("migrate-before-commit");
        Ok(marker.write(dir)?)
    });
    // If only the last sync failed, the commit took effect and the new databases must stay.
    if committed.is_err()
        && marker::claimed_format(dir) == Some(FIRST_FORMAT)
        && let Err(error) = clear(&work)
    {
        tracing::warn!("cannot remove {}: {error}", work.display());
    }
    committed.map_err(failed)
}

/// Parts are replaced by renaming, which fails for a mount point and would move a linked part to another disk.
fn check_parts(dir: &Path) -> Result<(), Error> {
    let device = fs::metadata(dir).map_err(|source| Error::DataDir { path: dir.to_owned(), source })?.dev();
    let is_elsewhere =
        |path: &Path| path.symlink_metadata().is_ok_and(|part| part.is_symlink() || part.dev() != device);
    match PARTS.iter().map(|part| dir.join(part)).find(|path| is_elsewhere(path)) {
        Some(path) => Err(Error::SplitDirectory { path }),
        None => Ok(()),
    }
}

/// Converts the databases into `work`, durably, and returns the marker that goes with them.
fn build(dir: &Path, work: &Path, marker: Marker) -> Result<Marker, OpenError> {
    clear(work)?;
    fs::create_dir(work)?;
    format1::convert(dir, work)?;
    let cluster_id = format1::finish(dir, work, &marker)?;
    sync_dir(work)?;
    sync_dir(dir)?;
    Ok(Marker { format: FORMAT, cluster_id, ..marker })
}

fn install(dir: &Path) -> io::Result<()> {
    failpoint!("migrate-after-commit");
    let work = dir.join(WORK);
    for part in PARTS.iter().filter(|part| work.join(part).exists()) {
        clear(&dir.join(part))?;
        failpoint!("migrate-before-rename");
        fs::rename(work.join(part), dir.join(part))?;
        sync_dir(dir)?;
        sync_dir(&work)?;
        failpoint!("migrate-after-rename");
    }
    clear(&work)?;
    sync_dir(dir)
}
