//! Making a member's directory out of a backup: the content of the old group, and a new group of this one member.
//!
//! The directory looks as if the member had founded a group alone, written everything as its first entry, and purged
//! that from the log: members that are added later can only get it as a snapshot, which is what must happen.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use atomic_file::sync_dir;
use prost::Message;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};
use proto::raftsman_store_v1 as pb;
use proto::raftsman_store_v1::command::Action;

use super::log::{self, OpenError};
use super::state::{RocksDisk, StateDir, archive};
use super::types::{LogId, Members, Peer, StoredMembership, Vote};
use super::{codec, format1};
use crate::backup::{Edit, NewMember, Rewrite};
use crate::keys::{FORMAT, state as keys};
use crate::machine::{Batch, KeyRange, Machine, View};
use crate::marker::FIRST_FORMAT;

/// Term and index of the entry that stands for everything restored.
const BEGIN: (u64, u64) = (1, 1);

/// Lays log and state of the backup `from`, which has `format`, into the empty directory `dir`, all checked and durable
/// when it returns. The state continues from `revision`, with the edits of `rewrite` and without history.
pub fn restore(
    (from, format): (&Path, u32),
    dir: &Path,
    member: &NewMember,
    revision: i64,
    rewrite: Rewrite<'_>,
) -> io::Result<pb::Progress> {
    let disk = open((from, format), dir)?;
    renew(&disk, member, revision)?;
    // As a start does: a backup that was damaged before it was made must not be restored either.
    let stored = disk.stored().map_err(io::Error::other)?;
    let mut machine = Machine::open(disk.clone(), stored).map_err(io::Error::other)?;
    edit(&mut machine, &disk, rewrite)?;
    let compaction = CompactionRequest { revision: machine.progress().revision, physical: false };
    apply(&mut machine, &disk, Action::Compact(compaction))?;
    disk.flush()?;
    let id = LogId::new_term_index(BEGIN.0, BEGIN.1);
    log::found(&dir.join("log"), Vote::new(BEGIN.0, member.ids.0), id).map_err(refused)?;
    sync_dir(dir)?;
    Ok(*machine.progress())
}

/// Shows `visit` the keys of the backup `from` that have one of the `prefixes`. The empty directory `dir` gets its state.
pub fn read(
    (from, format): (&Path, u32),
    dir: &Path,
    prefixes: &[String],
    visit: &mut dyn FnMut(&[u8], &[u8]),
) -> io::Result<()> {
    let disk = open((from, format), dir)?;
    let stored = disk.stored().map_err(io::Error::other)?;
    let machine = Machine::open(disk.clone(), stored).map_err(io::Error::other)?;
    let view = View::new(machine.shared().clone(), disk);
    let mut records = Vec::new();
    view.shared().index.read().visit(KeyRange::new(&[0], &[0]), machine.progress().revision, |key, version| {
        if prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes())) {
            records.push(version.at);
        }
        true
    });
    for at in records {
        let kv = view.value(at).map_err(io::Error::other)?.ok_or_else(|| io::Error::other("a record is missing"))?;
        visit(&kv.key, &kv.value);
    }
    Ok(())
}

/// Unpacks the state of a backup into `dir`.
fn open((from, format): (&Path, u32), dir: &Path) -> io::Result<Arc<RocksDisk>> {
    let state = StateDir::open(&dir.join("state"))?;
    if format == FIRST_FORMAT {
        let old = dir.join("unconverted");
        fs::create_dir(&old)?;
        unpack(from, &old)?;
        format1::convert_state(&old, state.root()).map_err(refused)?;
        clear(&old)?;
    } else {
        unpack(from, &state.current()?)?;
    }
    Ok(Arc::new(RocksDisk::adopt(state).map_err(refused)?))
}

/// Shows `rewrite` every key, and applies its edits as ordinary writes.
fn edit(machine: &mut Machine<RocksDisk>, disk: &Arc<RocksDisk>, rewrite: Rewrite<'_>) -> io::Result<()> {
    let view = View::new(machine.shared().clone(), disk.clone());
    let mut records = Vec::new();
    view.shared().index.read().visit(KeyRange::new(&[0], &[0]), machine.progress().revision, |_, version| {
        records.push(version.at);
        true
    });
    for at in records {
        let kv = view.value(at).map_err(io::Error::other)?.ok_or_else(|| io::Error::other("a record is missing"))?;
        let edit = rewrite(&kv.key, &kv.value).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", String::from_utf8_lossy(&kv.key)))
        })?;
        let action = match edit {
            Edit::Keep => continue,
            Edit::Put(value) => {
                Action::Put(PutRequest { key: kv.key, value: value.into(), ignore_lease: true, ..Default::default() })
            }
            Edit::Delete => Action::DeleteRange(DeleteRangeRequest { key: kv.key, ..Default::default() }),
        };
        apply(machine, disk, action)?;
    }
    Ok(())
}

fn apply(machine: &mut Machine<RocksDisk>, disk: &RocksDisk, action: Action) -> io::Result<()> {
    let command = pb::Command { action: Some(action), ..Default::default() };
    let outcome = machine.step(pb::LogId { term: BEGIN.0, index: BEGIN.1 }, &command).map_err(io::Error::other)?;
    outcome.reply.map_err(io::Error::other)?;
    disk.write(&machine.seal()).map_err(io::Error::other)?;
    machine.publish();
    Ok(())
}

fn refused(error: OpenError) -> io::Error {
    match error {
        OpenError::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other.to_string()),
    }
}

fn unpack(from: &Path, folder: &Path) -> io::Result<()> {
    let mut open: Option<(usize, File)> = None;
    let manifest = archive::read(from, |manifest, number, part| {
        if open.as_ref().is_none_or(|(current, _)| *current != number) {
            let file = File::create_new(folder.join(&manifest.files[number].name))?;
            if let Some((_, done)) = open.replace((number, file)) {
                done.sync_all()?;
            }
        }
        open.as_mut().map_or(Ok(()), |(_, file)| file.write_all(part))
    })?;
    if let Some((_, done)) = open {
        done.sync_all()?;
    }
    for entry in manifest.files.iter().filter(|entry| entry.size == 0) {
        File::create_new(folder.join(&entry.name))?;
    }
    sync_dir(folder)
}

/// Writes the new group over the old one. Keys, leases and the cluster version stay; members and alarms go.
fn renew(disk: &RocksDisk, member: &NewMember, revision: i64) -> io::Result<()> {
    let (id, cluster_id) = member.ids;
    let stored = disk.stored().map_err(io::Error::other)?;
    let mut progress = stored.progress.unwrap_or(pb::Progress { format: FORMAT, ..Default::default() });
    progress.revision = revision;
    progress.applied = Some(pb::LogId { term: BEGIN.0, index: BEGIN.1 });
    progress.cluster_id = cluster_id;
    let peer = Peer { name: member.name.clone(), peer_urls: member.peer_urls.clone(), ..Default::default() };
    let members =
        Members::new(vec![[id].into()], std::collections::BTreeMap::from([(id, peer)])).map_err(io::Error::other)?;
    let membership = StoredMembership::new(Some(LogId::new_term_index(BEGIN.0, BEGIN.1)), members);
    let mut batch = Batch::default();
    for gone in &stored.published {
        batch.delete(&keys::member(gone.member_id));
    }
    for gone in &stored.reports {
        batch.delete(&keys::report(gone.member_id));
    }
    for (id, kind) in &stored.alarms {
        batch.delete(&keys::alarm(*id, *kind));
    }
    batch.put(keys::MEMBERSHIP, codec::stored_membership(&membership).encode_to_vec().into());
    batch.put(keys::PROGRESS, progress.encode_to_vec().into());
    disk.write(&batch).map_err(io::Error::other)
}

/// Removes what an interrupted or failed restore left.
pub fn clear(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
