//! The sorted file names of a Job's directory. A directory cannot be read from an offset, so the last large one is kept for
//! the following pages, for as long as it does not change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use parking_lot::Mutex;

/// Fewer names are cheap to list again.
const NAMES_MIN: usize = 500;
/// Changes within this time may have the same modification time.
const CLOCK_STEP: Duration = Duration::from_secs(2);

struct Listing {
    dir: PathBuf,
    modified: SystemTime,
    names: Arc<[String]>,
}

#[derive(Default)]
pub struct NameCache(Mutex<Option<Listing>>);

impl NameCache {
    /// Blocking.
    pub fn names(&self, dir: &Path, now: SystemTime) -> io::Result<Arc<[String]>> {
        match self.read(dir, now) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Arc::default()),
            names => names,
        }
    }

    fn read(&self, dir: &Path, now: SystemTime) -> io::Result<Arc<[String]>> {
        // Opening it first makes NFS refresh its attributes.
        let (entries, modified) = (fs::read_dir(dir)?, fs::metadata(dir)?.modified()?);
        if let Some(last) = self.0.lock().as_ref().filter(|last| last.dir == dir && last.modified == modified) {
            return Ok(last.names.clone());
        }
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        let names = Arc::<[String]>::from(names);
        if names.len() >= NAMES_MIN && modified + CLOCK_STEP < now {
            *self.0.lock() = Some(Listing { dir: dir.to_owned(), modified, names: names.clone() });
        }
        Ok(names)
    }

    pub fn clear(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_listed_again_only_if_it_may_have_changed() {
        let (dir, cache, start) = (tempfile::tempdir().unwrap(), NameCache::default(), SystemTime::UNIX_EPOCH);
        let add = |name: usize| fs::write(dir.path().join(name.to_string()), "").unwrap();
        (0..NAMES_MIN).for_each(add);
        fs::File::open(&dir).unwrap().set_modified(start).unwrap();
        let names = |seconds| cache.names(dir.path(), start + Duration::from_secs(seconds)).unwrap();
        assert!(!Arc::ptr_eq(&names(1), &names(1)));
        assert!(Arc::ptr_eq(&names(10), &names(11)) && names(12).is_sorted());
        add(NAMES_MIN);
        assert_eq!(names(13).len(), NAMES_MIN + 1);
    }
}
