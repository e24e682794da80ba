//! How much the cluster writes, as seen by this server's watches.

use parking_lot::Mutex;
use proto::mvccpb::Event;

#[derive(Clone, Copy, Debug, Default)]
pub struct Volume {
    /// Puts and deletions. One revision can have hundreds.
    pub changes: u64,
    /// Uncompressed keys and values.
    pub bytes: u64,
}

#[derive(Default)]
pub struct VolumeCounter(Mutex<Volume>);

impl VolumeCounter {
    pub fn add(&self, events: &[Event]) {
        let pairs = events.iter().filter_map(|event| event.kv.as_ref());
        let bytes: usize = pairs.map(|kv| kv.key.len() + kv.value.len()).sum();
        let mut volume = self.0.lock();
        volume.changes += events.len() as u64;
        volume.bytes += bytes as u64;
    }

    pub fn get(&self) -> Volume {
        *self.0.lock()
    }

    pub fn reset(&self) {
        *self.0.lock() = Volume::default();
    }
}
