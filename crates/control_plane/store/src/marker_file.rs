//! The marker of an open data directory. Several tasks update it, so they share one copy.

use std::io;
use std::path::PathBuf;

use parking_lot::Mutex;

use crate::marker::Marker;

/// A marker and the directory that it is in.
pub struct MarkerFile {
    dir: PathBuf,
    marker: Mutex<Marker>,
}

impl MarkerFile {
    /// `marker` is what the directory holds now.
    pub fn new(dir: PathBuf, marker: Marker) -> Self {
        Self { dir, marker: Mutex::new(marker) }
    }

    /// Changes the marker durably. After an error it is unchanged.
    pub fn update(&self, change: impl FnOnce(&mut Marker)) -> io::Result<()> {
        let mut current = self.marker.lock();
        let mut changed = current.clone();
        change(&mut changed);
        if changed != *current {
            changed.write(&self.dir)?;
            *current = changed;
        }
        Ok(())
    }
}
