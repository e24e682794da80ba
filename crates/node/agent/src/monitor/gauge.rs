//! Compares the machine with its eviction thresholds.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::node::shortage::{Shortage, Signal, Threshold, observe, shortages};

#[derive(Clone)]
pub struct Gauge {
    pub thresholds: Vec<Threshold>,
    /// The directory with the Pods' files.
    pub data: PathBuf,
    pub images: PathBuf,
}

impl Gauge {
    /// What is short now, the most urgent first.
    pub fn shortages(&self) -> Vec<Shortage> {
        if self.thresholds.is_empty() {
            return Vec::new();
        }
        match observe(&self.data, &self.images) {
            Ok(observed) => shortages(&self.thresholds, &observed),
            Err(error) => {
                tracing::warn!(%error, "cannot check the node's eviction thresholds");
                Vec::new()
            }
        }
    }

    /// The largest shortage of this resource on the disk of the data directory.
    pub fn worst(&self, resource: &str) -> Option<Shortage> {
        let is_meant = |shortage: &Shortage| shortage.signal.resource() == resource && self.is_of_data(shortage.signal);
        self.shortages().into_iter().filter(is_meant).max_by_key(Shortage::missing)
    }

    pub fn is_data_short(&self) -> bool {
        self.shortages().iter().any(|shortage| self.is_of_data(shortage.signal))
    }

    /// Whether the signal is about the disk of the data directory.
    pub fn is_of_data(&self, signal: Signal) -> bool {
        matches!(signal, Signal::Disk | Signal::Inodes) || (signal.is_of_disk() && self.is_one_disk())
    }

    /// Whether it is about the disk of the images.
    pub fn is_of_images(&self, signal: Signal) -> bool {
        matches!(signal, Signal::ImageDisk | Signal::ImageInodes) || (signal.is_of_disk() && self.is_one_disk())
    }

    fn is_one_disk(&self) -> bool {
        let device = |path: &Path| std::fs::metadata(path).map(|about| about.dev()).ok();
        device(&self.data) == device(&self.images)
    }
}
