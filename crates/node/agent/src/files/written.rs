//! Decides whether a task has left work outside its collected paths, as after a typo in one, or without any. Blocking.
//!
//! Only what its program has written counts, so a directory that has nothing but the uploads costs no rescue.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::cache::ENTRY;
use super::directory::Directory;
use super::scratch::ROOT;
use super::volume::{UPPER, WARNING, is_direct};

/// The files of a volume that may be its program's.
struct Written {
    /// The upper layer of an overlay, or else the root.
    top: PathBuf,
    /// The uploads or the checkpoint were put here before `created`.
    provided: Option<PathBuf>,
    created: SystemTime,
}

impl Written {
    fn of(volume: &Path, checkpoint: Option<&str>, created: SystemTime) -> Written {
        let is_overlay = volume.join(ENTRY).is_symlink();
        let top = volume.join(if is_overlay { UPPER } else { ROOT });
        let is_copy = !is_overlay && volume.join(UPPER).exists();
        let provided = if is_copy { Some(top.clone()) } else { checkpoint.map(|path| top.join(path)) };
        Written { top, provided, created }
    }

    fn is_new(&self, path: &Path, about: &Metadata) -> bool {
        let changed =
            Duration::from_secs(about.ctime().unsigned_abs()) + Duration::from_nanos(about.ctime_nsec().unsigned_abs());
        self.provided.as_ref().is_none_or(|provided| !path.starts_with(provided))
            || SystemTime::UNIX_EPOCH + changed > self.created
    }

    /// Whether there is a new file at or under `start`, except under `skipped`. It follows no symlink.
    fn has_file(&self, start: &Path, skipped: &[PathBuf]) -> io::Result<bool> {
        let mut pending = vec![start.to_owned()];
        while let Some(path) = pending.pop() {
            if skipped.contains(&path) {
                continue;
            }
            let about = match path.symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                about => about?,
            };
            if about.is_dir() && (path == start || !is_generated(&path)) {
                for entry in fs::read_dir(&path)? {
                    pending.push(entry?.path());
                }
            } else if (about.is_file() || about.is_symlink()) && self.is_new(&path, &about) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the program has written anything outside these paths. If that is unknown, it has.
    fn has_file_beside(&self, collected: &[String]) -> bool {
        let skipped: Vec<PathBuf> = collected.iter().map(|path| self.top.join(path)).collect();
        self.has_file(&self.top, &skipped).unwrap_or(true)
    }
}

/// Whether it is a directory of Python or its executor, which every run makes again.
fn is_generated(directory: &Path) -> bool {
    ["__pycache__", ".raftsman", ".raftsman-results"].iter().any(|name| directory.ends_with(name))
        || directory.join("pyvenv.cfg").symlink_metadata().is_ok()
}

/// `has_gaps`: packing has found a collected path without files, or a link to a directory that is not collected.
pub fn is_worth_rescuing(directory: &Directory, has_gaps: bool) -> bool {
    let Directory { volume, collection, time, .. } = directory;
    let written = Written::of(volume, collection.checkpoint.as_deref(), *time);
    let has_only_uploads = |path: &String| {
        is_direct(&volume.join(ROOT), Path::new(path))
            && !written.has_file(&written.top.join(path), &[]).unwrap_or(false)
    };
    let may_be_mistyped = has_gaps || (volume.join(WARNING).exists() && collection.paths.iter().any(has_only_uploads));
    may_be_mistyped && written.has_file_beside(&collection.paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(directory: &Path, name: &str) {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }

    fn has_work(volume: &Path, created: SystemTime) -> bool {
        Written::of(volume, Some("state/"), created).has_file_beside(&["./out/".to_owned(), "model".to_owned()])
    }

    #[test]
    fn only_what_the_program_has_written_beside_the_collected_paths_counts() {
        for (name, expected) in [
            ("output/model.pt", true),
            ("model.pth", true),
            ("state/model", true),
            ("out/log", false),
            ("model", false),
            ("src/__pycache__/train.pyc", false),
            (".raftsman-results/journal", false),
            ("env/pyvenv.cfg", false),
        ] {
            let volume = tempfile::tempdir().unwrap();
            write(&volume.path().join(ROOT), name);
            assert_eq!(has_work(volume.path(), SystemTime::UNIX_EPOCH), expected, "{name}");
        }
    }

    #[test]
    fn uploads_and_a_restored_checkpoint_do_not_count() {
        let later = SystemTime::now() + Duration::from_secs(3600);
        let volume = tempfile::tempdir().unwrap();
        let volume = volume.path();
        write(&volume.join(ROOT), "state/model");
        assert!(!has_work(volume, later));
        write(&volume.join(ROOT), "train.py");
        assert!(has_work(volume, later), "without uploads, no clock decides");

        fs::create_dir(volume.join(UPPER)).unwrap();
        assert!(!has_work(volume, later) && has_work(volume, SystemTime::UNIX_EPOCH), "a copy of the uploads");

        std::os::unix::fs::symlink("cache", volume.join(ENTRY)).unwrap();
        assert!(!has_work(volume, SystemTime::UNIX_EPOCH), "an overlay");
        write(&volume.join(UPPER), "output/model.pt");
        assert!(has_work(volume, later));
    }
}
