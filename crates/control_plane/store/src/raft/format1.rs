//! Reads the databases of format 1 and writes their content in the current layout. The originals are opened read-only.
//!
//! | | format 1 | now |
//! |---|---|---|
//! | log entries | default column family | family `entries`, same bytes |
//! | records | default column family, prefix `r` | family `records`, prefix `R`, same bytes |
//! | never compacted | `compacted` is 0 and a flag is unset | `compacted` is -1 |

use std::fs::{self, File};
use std::io;
use std::path::Path;

use atomic_file::sync_dir;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use prost::Message;
use proto::raftsman_store_v1 as pb;
use rocksdb::{DB, DBRecoveryMode, DEFAULT_COLUMN_FAMILY_NAME, FlushOptions, IteratorMode, WriteBatch, WriteOptions};

use super::database::{self, family};
use super::log::{self, OpenError};
use super::mark::Mark;
use super::state::{RocksDisk, SnapshotDir, StateDir};
use crate::failpoint::failpoint;
use crate::keys::{self, FORMAT};
use crate::machine::{self, Batch, DiskError};
use crate::marker::{FIRST_FORMAT, Marker};
use crate::metrics::Metrics;

/// Bytes that are copied in one write.
const BATCH_BYTES: usize = 4 << 20;
/// The prefix of a record's key in format 1.
const RECORD: u8 = b'r';

/// `Progress` as format 1 stored it.
#[derive(Clone, PartialEq, Message)]
struct Progress {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(message, optional, tag = "2")]
    applied: Option<pb::LogId>,
    #[prost(int64, tag = "3")]
    revision: i64,
    #[prost(int64, tag = "4")]
    compacted: i64,
    #[prost(uint64, tag = "5")]
    cluster_id: u64,
    #[prost(uint32, tag = "6")]
    cluster_version: u32,
    #[prost(bool, tag = "7")]
    compacted_at_zero: bool,
}

/// Takes RocksDB's lock on the log of the store directory `dir`, so that no old process runs on it meanwhile. `None` if
/// there is no log to lock.
pub fn lock(dir: &Path) -> Result<Option<File>, OpenError> {
    let file = match File::options().write(true).open(dir.join("log/LOCK")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let whole =
        libc::flock { l_type: libc::F_WRLCK as _, l_whence: libc::SEEK_SET as _, l_start: 0, l_len: 0, l_pid: 0 };
    match fcntl(&file, FcntlArg::F_OFD_SETLK(&whole)) {
        Ok(_) => Ok(Some(file)),
        Err(Errno::EAGAIN | Errno::EACCES) => Err(OpenError::Locked),
        Err(errno) => Err(OpenError::Io(errno.into())),
    }
}

/// Converts the log and the state of the store directory `from` into the directory `to`.
pub fn convert(from: &Path, to: &Path) -> Result<(), OpenError> {
    convert_log(&from.join("log"), &to.join("log"))?;
    failpoint!("migrate-after-log");
    let (old, new) = (from.join("state"), to.join("state"));
    let flushed = noted(&old.join("flushed"))?;
    let current = old.join("CURRENT").exists().then(|| StateDir::open(&old)?.current()).transpose()?;
    let applied = match current.filter(|database| database.join("CURRENT").exists()) {
        Some(database) => convert_state(&database, &new)?,
        None => RocksDisk::open(StateDir::open(&new)?).map(|_| 0)?,
    };
    if applied < flushed {
        return Err(OpenError::Damaged(format!("the state was flushed up to entry {flushed}, but ends at {applied}")));
    }
    failpoint!("migrate-after-state");
    Ok(())
}

/// Checks the converted directory `to` as a start would, and keeps a snapshot in it if `from` has one. Returns the cluster
/// id, which the oldest markers lack.
pub fn finish(from: &Path, to: &Path, marker: &Marker) -> Result<u64, OpenError> {
    let damaged = |error: DiskError| OpenError::Damaged(error.to_string());
    let log = log::open(&to.join("log"), &Metrics::default())?;
    log.claim(marker.member_id, marker.starts > 0)?;
    let disk = RocksDisk::open(StateDir::open(&to.join("state"))?)?;
    let stored = disk.stored().map_err(damaged)?;
    let (applied, cluster_id) = stored
        .progress
        .as_ref()
        .map_or((0, 0), |progress| (progress.applied.map_or(0, |id| id.index), progress.cluster_id));
    machine::load(&disk, stored).map_err(damaged)?;
    if log.purged() > applied {
        let purged = log.purged();
        return Err(OpenError::Damaged(format!(
            "the state ends at entry {applied}, but the log begins after entry {purged}"
        )));
    }
    if cluster_id != 0 && ![0, cluster_id].contains(&marker.cluster_id) {
        let own = marker.cluster_id;
        return Err(OpenError::Damaged(format!(
            "the state belongs to cluster {cluster_id:x}, but the member belongs to cluster {own:x}"
        )));
    }
    // The state is at least as new as any kept snapshot, and a snapshot of it shares its files.
    let snapshots = SnapshotDir::open(&to.join("snapshots"))?;
    if applied > 0 && fs::read_dir(from.join("snapshots")).is_ok_and(|mut kept| kept.next().is_some()) {
        snapshots.keep(&snapshots.take(&disk)?)?;
    }
    Ok(marker.cluster_id.max(cluster_id))
}

/// Converts the state database `from` into the new state directory `to`. Returns the index of the last applied entry.
pub fn convert_state(from: &Path, to: &Path) -> Result<u64, OpenError> {
    let old = open(from)?;
    let disk = RocksDisk::open(StateDir::open(to)?)?;
    let write = |batch: &Batch| disk.write(batch).map_err(io::Error::other);
    let (mut batch, mut bytes, mut applied) = (Batch::default(), 0, 0);
    for item in old.iterator(IteratorMode::Start) {
        let (mut key, mut value) = item?;
        if key.first() == Some(&RECORD) {
            key[0] = keys::state::record(Default::default())[0];
        } else if *key == *keys::state::PROGRESS {
            let progress = convert_progress(&value)?;
            applied = progress.applied.map_or(0, |id| id.index);
            value = progress.encode_to_vec().into();
        }
        bytes += key.len() + value.len();
        batch.put(&key, value.into());
        if bytes >= BATCH_BYTES {
            write(&std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    write(&batch)?;
    failpoint!("migrate-before-flush");
    disk.flush()?;
    Ok(applied)
}

fn convert_progress(bytes: &[u8]) -> Result<pb::Progress, OpenError> {
    let old = Progress::decode(bytes).ok().filter(|progress| progress.format == FIRST_FORMAT);
    let old = old.ok_or_else(|| OpenError::Damaged(format!("the state does not have format {FIRST_FORMAT}")))?;
    let mut progress =
        pb::Progress { format: FORMAT, applied: old.applied, revision: old.revision, ..Default::default() };
    progress.compacted = if old.compacted == 0 && !old.compacted_at_zero { -1 } else { old.compacted };
    (progress.cluster_id, progress.cluster_version) = (old.cluster_id, old.cluster_version);
    Ok(progress)
}

fn convert_log(from: &Path, to: &Path) -> Result<(), OpenError> {
    let synced = noted(&from.join("synced"))?;
    fs::create_dir_all(to)?;
    if synced == 0 && !from.join("CURRENT").exists() {
        return Ok(());
    }
    let old = open(from)?;
    let found = old.latest_sequence_number();
    if found < synced {
        return Err(OpenError::Damaged(format!(
            "the log lost writes: {synced} were synced, but only {found} can be read"
        )));
    }
    let new = database::open(database::options(BATCH_BYTES), to, &[keys::log::ENTRIES], true)?;
    let families = [family(&new, keys::log::ENTRIES), family(&new, DEFAULT_COLUMN_FAMILY_NAME)];
    let mut unlogged = WriteOptions::default();
    unlogged.disable_wal(true);
    let mut batch = WriteBatch::default();
    for item in old.iterator(IteratorMode::Start) {
        let (key, value) = item?;
        let family = if keys::log::entry_index(&key).is_some() { families[0] } else { families[1] };
        batch.put_cf(family, key, value);
        if batch.size_in_bytes() >= BATCH_BYTES {
            new.write_opt(std::mem::take(&mut batch), &unlogged)?;
        }
    }
    new.write_opt(batch, &unlogged)?;
    failpoint!("migrate-before-flush");
    new.flush_cfs_opt(&families.each_ref(), &FlushOptions::default())?;
    Mark::open(&to.join("synced"))?.0.note(new.latest_sequence_number())?;
    Ok(sync_dir(to)?)
}

/// Opens a database with the recovery rules of the release that wrote it.
fn open(path: &Path) -> Result<DB, rocksdb::Error> {
    let mut options = database::options(BATCH_BYTES);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    DB::open_for_read_only(&options, path, false)
}

/// The number in a [`Mark`] file, without creating the file.
fn noted(path: &Path) -> io::Result<u64> {
    if path.exists() { Ok(Mark::open(path)?.1) } else { Ok(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_leases_and_more_than_one_batch_of_records_are_converted() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("old"), dir.path().join("new"));
        let old = DB::open_default(&from).unwrap();
        let lease = pb::Lease { granted_ttl_seconds: 60, ..Default::default() };
        old.put(keys::state::alarm(7, 1), []).unwrap();
        old.put(keys::state::lease(9), lease.encode_to_vec()).unwrap();
        let revisions = [2, 3, 4].map(machine::Revision::first);
        for revision in revisions {
            let key = [b"r", &keys::state::record(revision)[1..]].concat();
            old.put(key, vec![revision.main as u8; BATCH_BYTES / 2]).unwrap();
        }
        drop(old);
        convert_state(&from, &to).unwrap();
        let disk = RocksDisk::open(StateDir::open(&to).unwrap()).unwrap();
        let stored = disk.stored().unwrap();
        assert_eq!((stored.alarms, stored.leases), (vec![(7, 1)], vec![(9, lease)]));
        for revision in revisions {
            let record = machine::Disk::record(&disk, revision).unwrap().unwrap();
            assert!(record == vec![revision.main as u8; BATCH_BYTES / 2]);
        }
    }

    #[test]
    fn a_compaction_at_zero_stays_distinct_from_none() {
        for (compacted, compacted_at_zero, expected) in [(0, false, -1), (0, true, 0), (9, false, 9)] {
            let old = Progress { format: 1, revision: 20, compacted, compacted_at_zero, ..Default::default() };
            let new = convert_progress(&old.encode_to_vec()).unwrap();
            assert_eq!((new.format, new.revision, new.compacted), (FORMAT, 20, expected));
        }
        assert!(convert_progress(&Progress { format: 3, ..Default::default() }.encode_to_vec()).is_err());
    }
}
