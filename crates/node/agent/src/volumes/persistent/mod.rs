//! Volumes whose data outlives the Pod: `persistentVolumeClaim`, `ephemeral` and `nfs`.
//!
//! ```text
//!  Pod volume ──resolve──▶ claim ──▶ PersistentVolume ──▶ Attachment (on disk) ──helper process──▶ driver::mount
//! ```
//!
//! The agent's own process never touches these file systems, because they can hang. The shim syncs them when a container exits.

mod attachment;
mod error;
mod orphans;
mod pressure;
mod reclaim;
mod resolve;
mod roots;
mod set_up;
mod usage;

use client::Recorder;

pub use pressure::Releaser;
pub use resolve::is_persistent;
pub use set_up::{Available, Progress, Storage};
pub use usage::{ClaimMeter, ClaimUsage, Fate};

/// Deletes released volumes and reports orphaned ones. Never returns.
pub async fn run(storage: &Storage, node: &str, recorder: Option<Recorder>) {
    if let Some(recorder) = recorder {
        storage.recorder.get_or_init(|| recorder);
    }
    let reclaimer = reclaim::Reclaimer::new(storage, node);
    tokio::join!(reclaimer.run(), orphans::run(storage, node));
}
