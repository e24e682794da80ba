//! A daemon's data directory: made on the first start, held by one process at a time.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use data_dir::files;
use data_dir::owner::{self, Owner};
use exit_code::Failure;

use super::needs::DOCTOR;

/// A killed daemon keeps the lock until the kernel has freed its memory, and until each child that it was starting has
/// executed its program. So an immediate restart waits this often for [`PAUSE`].
const PAUSES_MAX: usize = 40;
const PAUSE: Duration = Duration::from_millis(50);

/// Makes the directory (mode 0700) where it is missing, and takes it for this process for as long as the file is open.
/// Migrates a store that an older release left in it. A directory of a newer release is refused before anything is written.
pub fn lock(directory: &Path) -> Result<File, Failure> {
    let store = directory.join("store");
    store::migrate::check(&store).map_err(Failure::failed)?;
    let held = take(directory, || std::thread::sleep(PAUSE))?;
    owner::require_readable(directory)?;
    store::migrate::run(&store).map_err(Failure::failed)?;
    Ok(held)
}

/// Refuses to run a node as root in the directory of a rootless one, which could not use or remove what root's containers leave.
/// A directory in which root has already run stays usable.
pub fn require_own_node(directory: &Path) -> Result<(), Failure> {
    match Owner::other_than_root(&directory.join("agent")) {
        Some(owner) if owner.foreign_files(directory).next().is_none() => Err(Failure::Failed(format!(
            "{} belongs to user {}, who could not use it after root; run this as that user, choose another --data-dir, or {}",
            directory.display(),
            owner.uid,
            Owner::of_this_process().chown_advice(directory)
        ))),
        _ => Ok(()),
    }
}

fn take(directory: &Path, mut pause: impl FnMut()) -> Result<File, Failure> {
    let shown = directory.display();
    let unwritable =
        |problem: String| Failure::Failed(format!("{problem}; choose a writable directory (--data-dir); {DOCTOR}"));
    files::make_private_folder(directory).map_err(|error| unwritable(error.to_string()))?;
    let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(directory.join("lock"));
    let lock = lock.map_err(|error| unwritable(format!("cannot write to {shown}: {error}")))?;
    for _ in 0..PAUSES_MAX {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) => pause(),
            Err(TryLockError::Error(error)) => return Err(Failure::Failed(format!("cannot lock {shown}: {error}"))),
        }
    }
    Err(Failure::Failed(format!(
        "{shown} is in use by another raftsman process; stop it or choose another directory (--data-dir)"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_taken_once() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("data");
        let held = lock(&directory).unwrap();
        let Failure::Failed(message) = take(&directory, || ()).unwrap_err() else { panic!() };
        assert!(message.contains("in use by another raftsman"), "{message}");
        drop(held);
        lock(&directory).unwrap();
    }

    #[test]
    fn a_restart_waits_for_a_child_that_has_inherited_the_lock() {
        let folder = tempfile::tempdir().unwrap();
        let mut inherited = Some(lock(folder.path()).unwrap().try_clone().unwrap());
        let pause = || {
            inherited.take().inspect(|lock| lock.unlock().unwrap());
        };
        take(folder.path(), pause).unwrap();
        assert!(inherited.is_none());
    }

    #[test]
    fn a_file_in_the_way_is_told_in_one_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        std::fs::write(&path, "").unwrap();
        let Failure::Failed(message) = lock(&path.join("data")).unwrap_err() else { panic!() };
        assert!(message.contains("--data-dir"), "{message}");
    }
}
