//! Simulates storing a checkpoint. No files are involved.

use std::hash::{DefaultHasher, Hash, Hasher};

use api::cause::{CauseType, Diagnosis};
use api::meta::Object;
use api::why::files::RETRYING;
use proto::core_v1::Pod;

use super::annotation::Simulation;
use crate::files::{Saved, Status};

/// Whether the Pod's annotation asks for it.
pub fn is_simulated(pod: &Pod) -> bool {
    Simulation::of(pod, "", 0).store.is_some()
}

pub async fn store_checkpoint(pod: &Pod, status: &Status) -> Saved {
    let simulation = Simulation::of(pod, "", 0);
    if simulation.stall {
        let why = Diagnosis::new(format!("{RETRYING}the simulated quota is full"), CauseType::FilesFull);
        status.set(why.with(CauseType::TransferRetrying));
    } else {
        status.set("simulated");
    }
    tokio::time::sleep(simulation.store.unwrap_or_default()).await;
    let mut hasher = DefaultHasher::new();
    pod.name().hash(&mut hasher);
    Saved { is_progress: hasher.finish() % 100 >= simulation.unsaved, ..Saved::default() }
}
