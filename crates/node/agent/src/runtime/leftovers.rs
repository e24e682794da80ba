//! What a container leaves when it has ended. Its records and its output stay, all else goes.
//!
//! It may have written a million files. So that nobody waits for them, its folders are only moved into the trash, which is emptied
//! on the side.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use images::tree;
use shim::output::LAST_WORDS;
use tokio::sync::{oneshot, watch};

use super::programs::Programs;
use super::{cgroup, last_words};
use crate::cdi;
use crate::memory::Memory;
use crate::types::StartId;

/// In the folder of a start: the link to what its container is made from.
pub const RUN: &str = "run";
/// In `RUN`: the container has `poststop` hooks that have not run yet.
pub const POSTSTOP: &str = "poststop";
/// In the directory of a run of a Job's Pod: its description for the log archive.
pub const LOG_RUN: &str = "log-run";
/// What [`LOG_RUN`] is renamed to when the run needs no further upload.
pub const LOG_RUN_DONE: &str = "log-run.done";
const KEPT: [&str; 9] = ["lock", "start", "interruption", "exit", cdi::GIVEN, RUN, LAST_WORDS, LOG_RUN, LOG_RUN_DONE];
const OVERLAY_WORK: &str = "work";
/// In [`OVERLAY_WORK`]: the kernel makes this file for an overlay that is never synced.
const OVERLAY_MARK: &str = "work/incompat/volatile/dirty";

/// Takes what containers leave.
#[derive(Clone)]
pub struct Trash {
    /// On the same file system as the containers' folders.
    folder: PathBuf,
    memory: Memory,
    programs: Arc<Programs>,
    /// A Pod's UID for each of its containers that is being cleared.
    clearing: watch::Sender<Vec<String>>,
}

impl Trash {
    /// Empties what an agent before this one has left there.
    pub fn open(folder: PathBuf, memory: Memory, programs: Arc<Programs>) -> io::Result<Trash> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let left = fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
        // One after the other: there may be thousands, and each would need a thread.
        threads::start("trash", move || left.iter().for_each(|path| remove(path)))?;
        Ok(Trash { folder, memory, programs, clearing: watch::Sender::default() })
    }

    /// As [`clear`], but returns once the exit may be reported. The files are removed meanwhile.
    pub async fn begin_clearing(&self, dir: PathBuf, id: StartId) {
        let (trash, (released, is_released)) = (self.clone(), oneshot::channel::<()>());
        self.clearing.send_modify(|pods| pods.push(id.pod_uid.clone()));
        let clearing = Clearing { trash, id };
        threads::blocking(move || clear_and_tell(&dir, &clearing.id, &clearing.trash, || drop(released)));
        // It ends when the sender is dropped.
        let _ = is_released.await;
    }

    /// Waits until none of the Pod's containers is being cleared.
    pub async fn cleared(&self, pod_uid: &str) {
        // This fails only without a sender.
        let _ = self.clearing.subscribe().wait_for(|pods| pods.iter().all(|uid| uid != pod_uid)).await;
    }

    fn take(&self, folder: &Path, name: String) -> io::Result<()> {
        let place = self.folder.join(name);
        // A normal user moves only what he may write.
        let _ = fs::set_permissions(folder, fs::Permissions::from_mode(0o700));
        fs::rename(folder, &place)?;
        threads::blocking(move || remove(&place));
        Ok(())
    }
}

/// Removes its entry from [`Trash::clearing`] when dropped.
struct Clearing {
    trash: Trash,
    id: StartId,
}

impl Drop for Clearing {
    fn drop(&mut self) {
        self.trash.clearing.send_modify(|pods| {
            if let Some(index) = pods.iter().position(|uid| *uid == self.id.pod_uid) {
                pods.swap_remove(index);
            }
        });
    }
}

fn remove(path: &Path) {
    if let Err(error) = tree::remove(path) {
        tracing::warn!(path = %path.display(), %error, "cannot clean up after a container");
    }
}

/// Clears a start that has ended. What can't be removed is told and left: it must not keep anybody from the container's end.
pub fn clear(dir: &Path, id: &StartId, trash: &Trash) {
    clear_and_tell(dir, id, trash, || ());
}

/// Calls `released` when the container has no processes and devices left, and its termination message is final.
fn clear_and_tell(dir: &Path, id: &StartId, trash: &Trash, released: impl FnOnce()) {
    // This link goes last, so that what a crash leaves is removed by the next look at the start.
    let run = dir.join(RUN);
    let Ok(made_from) = fs::read_link(&run) else { return };
    let group = cgroup::remove(id);
    // Before the container's devices become free.
    if fs::remove_file(run.join(POSTSTOP)).is_ok()
        && let Err(error) = trash.programs.poststop(dir)
    {
        tracing::warn!(pod = id.pod_uid, container = id.container, %error, "a poststop hook failed");
    }
    if let Err(error) = shim::mount_points::release(dir) {
        tracing::warn!(pod = id.pod_uid, container = id.container, %error, "cannot remove a mount point from the host");
    }
    // `clear_files` tries again, and reports an error.
    let _ = fs::remove_file(dir.join(cdi::HELD));
    let message = last_words::shorten(dir);
    released();
    let files = message.and_then(|()| clear_files(dir, id, trash));
    if let Err(error) =
        group.and(files).and_then(|()| trash.memory.give_back(&made_from)).and_then(|()| fs::remove_file(run))
    {
        tracing::warn!(pod = id.pod_uid, container = id.container, %error, "cannot clean up after a container");
    }
}

/// Removes all of a start that has not begun.
pub fn undo(dir: &Path, id: &StartId, trash: &Trash) {
    clear(dir, id, trash);
    remove(dir);
}

/// Removes the folders of a start, of its container and of its Pod, as far as nothing is in them.
pub fn remove_empty(dir: &Path) {
    let remove = |folder: &Path| match fs::remove_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    let _ = dir.ancestors().take(3).try_for_each(remove);
}

fn clear_files(dir: &Path, id: &StartId, trash: &Trash) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == OVERLAY_WORK {
            empty_overlay_work(&entry.path());
        }
        let is_kept = KEPT.iter().any(|kept| name == *kept) || name.as_encoded_bytes().starts_with(b"output.");
        match entry.file_type()?.is_dir() {
            _ if is_kept => {}
            // Most containers write nothing.
            true if fs::remove_dir(entry.path()).is_ok() => {}
            true => {
                let StartId { pod_uid, container, number } = id;
                trash.take(&entry.path(), format!("{pod_uid}.{container}.{number}.{}", name.display()))?;
            }
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

/// Nearly always this is all that an overlay leaves. Anything else goes into the trash.
fn empty_overlay_work(work: &Path) {
    let mark = work.join(OVERLAY_MARK);
    let _ = fs::remove_file(&mark);
    for directory in mark.ancestors().skip(1).take_while(|directory| *directory != work) {
        let _ = fs::remove_dir(directory);
    }
}

/// A container that restarts for days must not fill the disk: of a start before the previous one only the records stay, which
/// say how often it ran and how it ended.
pub fn prune(dir: &Path) {
    let number = dir.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<u32>().ok());
    let Some(old) = number.and_then(|number| number.checked_sub(2)) else { return };
    let Ok(entries) = fs::read_dir(dir.with_file_name(old.to_string())) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        if name != "start" && name != "interruption" && name != "exit" {
            // What can't be removed now goes with the Pod.
            let _ = fs::remove_file(entry.path());
        }
    }
}
