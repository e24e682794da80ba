//! Backups: files that `Maintenance.Snapshot` gave away. Checked here, and made a member's directory again.

use std::fs;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use atomic_file::{parent, sync_dir};

use crate::error::Error;
use crate::keys::format_at;
use crate::marker::{self, Marker};
use crate::raft::log::OpenError;
use crate::raft::restore;
use crate::raft::state::archive;
use crate::{migrate, raft};

/// The highest revision that a restore starts from. It leaves 2^48 writes below 2^53, up to which a client that reads JSON
/// numbers as doubles sees revisions exactly.
const REVISION_MAX: i64 = (1 << 53) - (1 << 48);
/// Added to a snapshot's revision that is ahead of the clock: 12 days of a million writes a second.
const CLOCKLESS_BUMP: i64 = 1 << 40;

/// What a backup holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Info {
    /// Store's revision.
    pub revision: i64,
    /// Revisions before this one are forgotten.
    pub compacted: i64,
    /// Group that it was taken of.
    pub cluster_id: u64,
    /// Last entry of that group's log that is in it.
    pub applied_index: u64,
    /// Names of that group's members; the id in hex where the backup has no name.
    pub members: Vec<String>,
    /// Bytes of the database.
    pub bytes: u64,
    /// The format of the data, which rises with the cluster version.
    pub format: u32,
}

/// Why a backup can't be made, read or restored: which file or directory, what is wrong with it, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BackupError(String);

impl BackupError {
    /// The backup `path` can't be read, or is not what was written.
    fn snapshot(path: &Path, error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::Unsupported {
            return Self(format!("snapshot {} {error}", path.display()));
        }
        let advice = if error.kind() == io::ErrorKind::InvalidData { "; take a new snapshot" } else { "" };
        Self(format!("snapshot {}: {error}{advice}", path.display()))
    }

    /// The data directory can't be written.
    fn directory(path: &Path, error: io::Error) -> Self {
        Self(format!("data directory {}: {error}", path.display()))
    }
}

/// Whose directory is made.
#[derive(Debug, Clone)]
pub struct NewMember {
    /// Its name.
    pub name: String,
    /// Where its peers will reach it; may be empty while it is alone.
    pub peer_urls: Vec<String>,
    /// Ids of the member and of the new group, drawn at random.
    pub ids: (u64, u64),
}

/// What a restore does with one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Nothing.
    Keep,
    /// Gives it this value. It keeps its lease.
    Put(Vec<u8>),
    /// Deletes it.
    Delete,
}

/// Decides from a key and its value what a restore does with them. An error fails the restore.
pub type Rewrite<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<Edit, Box<dyn std::error::Error>>;

/// How the restored content differs from the backup's.
pub struct Changes<'a> {
    /// The time of the restore, from which the new revision is derived.
    pub now: SystemTime,
    /// The new revision is at least so much higher than the backup's.
    pub bump_revision: u64,
    /// Sees every key before any client can.
    pub rewrite: Rewrite<'a>,
}

/// A finished restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The backup.
    pub info: Info,
    /// The revision of the new cluster. All earlier ones are compacted.
    pub revision: i64,
}

/// Compares every byte of the backup `path` with its checksums.
pub fn verify(path: &Path) -> Result<Info, BackupError> {
    let read = archive::read(path, |_, _, _| Ok(()));
    read.map(|manifest| info(&manifest)).map_err(|error| BackupError::snapshot(path, error))
}

/// Shows `visit` the keys and values of the backup `from` that have one of the `prefixes`, in the order of the keys.
///
/// The backup is unpacked into the directory `work`, which is removed before and afterwards.
pub fn read(
    from: &Path,
    work: &Path,
    prefixes: &[String],
    visit: &mut dyn FnMut(&[u8], &[u8]),
) -> Result<(), BackupError> {
    let format = verify(from)?.format;
    let work = Scratch(work.to_owned());
    let read = restore::clear(&work.0)
        .and_then(|()| marker::make_private(&work.0))
        .and_then(|()| restore::read((from, format), &work.0, prefixes, visit));
    read.map_err(|error| BackupError(format!("cannot unpack the snapshot into {}: {error}", work.0.display())))
}

/// The revision in the header of a backup. The rest is neither read nor verified.
pub fn revision(backup: impl io::Read) -> io::Result<i64> {
    archive::revision(backup)
}

/// Makes the backup `to` of the store directory `dir`, whose member does not run: with everything in its log, so also
/// with writes that the group had not acknowledged yet. The directory stays as it is.
pub async fn salvage(dir: &Path, to: &mut fs::File) -> Result<(), BackupError> {
    let shown = dir.display();
    let refused = |error: Error| BackupError(error.to_string());
    // A damaged marker does not prevent a backup, unless it names a format whose databases must not be opened.
    if let Some(Err(source)) = marker::claimed_format(dir).map(marker::check_format) {
        return Err(refused(Error::Format { path: dir.to_owned(), source }));
    }
    migrate::resume(dir).map_err(refused)?;
    if !dir.join("log").exists() || !dir.join("state").exists() {
        return Err(BackupError(format!("{shown} is not a store directory: it has no log and state")));
    }
    let mut written = Ok(());
    let salvaged = raft::salvage(dir, |part, _| {
        written = to.write_all(&part);
        written.is_ok()
    });
    match salvaged.await {
        Ok(()) => {
            let saved = written.and_then(|()| to.sync_all());
            saved.map_err(|error| BackupError(format!("cannot write the snapshot: {error}")))
        }
        Err(OpenError::Locked) => Err(BackupError(format!(
            "the member that uses {shown} is running; save from it with --store-endpoints, or stop it first"
        ))),
        Err(OpenError::Damaged(reason)) => Err(BackupError(format!("{shown} is damaged: {reason}"))),
        Err(OpenError::Io(error)) => Err(BackupError::directory(dir, error)),
    }
}

/// Makes the store's directory `dir` out of the backup `from`: a group of its own, of one member, with everything
/// that the old one held. `dir` is there whole, or not at all.
pub fn restore(from: &Path, dir: &Path, member: &NewMember, changes: Changes<'_>) -> Result<Restored, BackupError> {
    stage(from, dir, member, changes)?.commit()
}

/// The first step of [`restore`]: builds the store beside `dir`, so that the caller can still abandon it.
pub fn stage(from: &Path, dir: &Path, member: &NewMember, changes: Changes<'_>) -> Result<Staged, BackupError> {
    let used = fs::read_dir(dir).map(|mut entries| entries.next().is_some());
    if used.unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound) {
        return Err(BackupError(format!(
            "data directory {} is not empty; restore the snapshot into a new directory, because two members created \
             from one directory would serve different data under the same name",
            dir.display()
        )));
    }
    // Before anything is written, so that a bad file costs nothing.
    let manifest = archive::read(from, |_, _, _| Ok(())).map_err(|error| BackupError::snapshot(from, error))?;
    let revision = new_revision(manifest.revision, changes.bump_revision, changes.now).ok_or_else(|| {
        BackupError(format!("the new revision would exceed {REVISION_MAX}; check the clock and --bump-revision"))
    })?;
    let fresh = Scratch(dir.with_extension("restoring"));
    let built = restore::clear(&fresh.0).and_then(|()| {
        marker::make_private(&fresh.0)?;
        let progress = restore::restore((from, manifest.format), &fresh.0, member, revision, changes.rewrite)?;
        let marker = Marker::new(&member.name, member.ids.0, member.ids.1, rand::random_range(1..=u64::MAX));
        Marker { format: format_at(progress.cluster_version), ..marker }.write(&fresh.0)?;
        inherit_owner(&fresh.0, &fs::metadata(parent(dir))?)?;
        Ok(Restored { info: info(&manifest), revision: progress.revision })
    });
    let restored = built.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => BackupError::snapshot(from, error),
        _ => BackupError::directory(dir, error),
    })?;
    Ok(Staged { fresh, dir: dir.to_owned(), restored })
}

/// A restored store that is not in its place yet. Dropping it removes it.
#[derive(Debug)]
pub struct Staged {
    fresh: Scratch,
    dir: PathBuf,
    restored: Restored,
}

impl Staged {
    /// The backup.
    pub fn info(&self) -> &Info {
        &self.restored.info
    }

    /// Moves the store into its place.
    pub fn commit(self) -> Result<Restored, BackupError> {
        let moved = fs::rename(&self.fresh.0, &self.dir).and_then(|()| sync_dir(parent(&self.dir)));
        moved.map_err(|error| BackupError::directory(&self.dir, error))?;
        Ok(self.restored)
    }
}

/// A directory that is removed on drop, if it still exists.
#[derive(Debug)]
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = restore::clear(&self.0) {
            tracing::warn!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// The revision that a restored cluster starts from; `None` if it would be too high.
///
/// It must exceed every revision of the lost cluster, and of earlier restores of the same backup, and nothing records
/// those. No cluster commits a million revisions a second, so all of them are below the time in microseconds.
fn new_revision(saved: i64, bump: u64, now: SystemTime) -> Option<i64> {
    let clock = i64::try_from(now.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()).ok()?;
    let safe = if clock > saved { clock } else { saved.checked_add(CLOCKLESS_BUMP)? };
    Some(safe.max(saved.checked_add_unsigned(bump)?)).filter(|revision| *revision <= REVISION_MAX)
}

/// Gives a directory that root restored to the owner of its parent, as whom the server runs.
fn inherit_owner(dir: &Path, parent: &fs::Metadata) -> io::Result<()> {
    fn give(dir: &Path, to: &fs::Metadata) -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                give(&entry.path(), to)?;
            }
            lchown(entry.path(), Some(to.uid()), Some(to.gid()))?;
        }
        Ok(())
    }
    // Through a descriptor, because the parent's owner could replace the name with a link meanwhile.
    let opened = fs::File::options().read(true).custom_flags(nix::libc::O_NOFOLLOW).open(dir)?;
    if opened.metadata()?.uid() != 0 || parent.uid() == 0 {
        return Ok(());
    }
    give(Path::new(&format!("/proc/self/fd/{}", opened.as_raw_fd())), parent)?;
    fchown(&opened, Some(parent.uid()), Some(parent.gid()))
}

fn info(manifest: &proto::raftsman_store_v1::SnapshotManifest) -> Info {
    let membership = manifest.membership.as_ref().and_then(|stored| stored.membership.as_ref());
    let members = membership.iter().flat_map(|membership| &membership.members);
    let mut members: Vec<String> = members
        .map(|(id, member)| if member.name.is_empty() { format!("{id:x}") } else { member.name.clone() })
        .collect();
    members.sort();
    Info {
        revision: manifest.revision,
        // -1 before the first compaction.
        compacted: manifest.compacted.max(0),
        cluster_id: manifest.cluster_id,
        applied_index: manifest.applied.as_ref().map_or(0, |id| id.index),
        members,
        bytes: manifest.files.iter().map(|file| file.size).sum(),
        format: manifest.format,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_restore_starts_above_what_earlier_clusters_can_have_reached() {
        let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
        let first = new_revision(500, 0, at(0)).unwrap();
        assert!(first > 1 << 50);
        // The first restored cluster writes 100,000 times a second for a minute.
        let reached = first + 6_000_000;
        assert!(new_revision(500, 0, at(60)).unwrap() > reached, "the same backup again");
        let second = new_revision(first + 10, 0, at(60)).unwrap();
        assert!(second > reached, "a backup of the restored cluster");
        assert!(new_revision(first + 10, 0, at(120)).unwrap() > second + 6_000_000, "that backup again");
        assert!(new_revision(first, 0, UNIX_EPOCH).unwrap() > reached, "a clock that was reset");
        assert_eq!(new_revision(500, 1 << 52, at(0)), Some(500 + (1 << 52)));
        for bump in [1 << 53, u64::MAX] {
            assert_eq!(new_revision(500, bump, at(0)), None);
        }
    }
}
