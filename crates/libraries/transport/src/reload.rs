//! A value that is derived from files and follows their changes, such as a TLS configuration.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The files are examined at most this often.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Clones share the value. There is no background task: [`Reloading::current`] examines the files.
#[derive(Clone)]
pub struct Reloading<T>(Arc<Mutex<State<T>>>);

struct State<T> {
    paths: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, String> + Send>,
    value: T,
    versions: Vec<Option<Version>>,
    checked: Instant,
    /// The last load failed, perhaps for a reason that passes without a change of the files.
    failed: bool,
}

/// Inode, size and change time. Rewriting a file or replacing it changes one of them.
type Version = (u64, u64, i64, i64);

fn version(path: &Path) -> Option<Version> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.size(), metadata.ctime(), metadata.ctime_nsec()))
}

fn versions(paths: &[PathBuf]) -> Vec<Option<Version>> {
    paths.iter().map(|path| version(path)).collect()
}

impl<T: Clone> Reloading<T> {
    /// Calls `load` now, and again after any of `paths` has changed. Only the first failure is returned; after a later one
    /// the previous value stays in use.
    pub fn new<E: Display>(paths: Vec<PathBuf>, load: impl Fn() -> Result<T, E> + Send + 'static) -> Result<Self, E> {
        // Before loading, so that a concurrent change is noticed.
        let versions = versions(&paths);
        let value = load()?;
        let load = Box::new(move || load().map_err(|error| error.to_string()));
        Ok(Self(Arc::new(Mutex::new(State { paths, load, value, versions, checked: Instant::now(), failed: false }))))
    }

    /// The value for the files as they are now.
    pub fn current(&self) -> T {
        self.at(Instant::now())
    }

    fn at(&self, now: Instant) -> T {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if now.saturating_duration_since(state.checked) >= CHECK_INTERVAL {
            state.checked = now;
            state.refresh();
        }
        state.value.clone()
    }
}

impl<T> State<T> {
    fn refresh(&mut self) {
        let versions = versions(&self.paths);
        let changed = versions != self.versions;
        if !changed && !self.failed {
            return;
        }
        self.versions = versions;
        let loaded = (self.load)();
        self.failed = loaded.is_err();
        match loaded {
            Ok(value) => self.value = value,
            Err(error) if changed => tracing::warn!("cannot reload {error}; still using the previous content"),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_loaded_and_a_bad_file_keeps_the_last_good_value() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("number");
        let load = {
            let path = path.clone();
            move || std::fs::read_to_string(&path).unwrap_or_default().parse::<u32>()
        };
        assert!(Reloading::new(vec![path.clone()], load.clone()).is_err());
        std::fs::write(&path, "1").unwrap();
        let number = Reloading::new(vec![path.clone()], load).unwrap();
        let mut now = Instant::now();
        for (content, expected) in [("22", 22), ("bad", 22), ("", 22), ("4444", 4444)] {
            std::fs::write(&path, content).unwrap();
            now += CHECK_INTERVAL;
            assert_eq!(number.at(now), expected, "{content:?}");
        }
    }
}
