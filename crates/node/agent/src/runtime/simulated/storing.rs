//! Simulates storing a checkpoint. No files are involved.

use std::hash::{DefaultHasher, Hash, Hasher};

use api::cause::{CauseType, Diagnosis};
use api::meta::Object;
use api::why::files::RETRYING;
use proto::core_v1::Pod;

use super::annotation::Simulation;

/// Whether the Pod's annotation asks for it.
pub fn is_simulated(pod: &Pod) -> bool {
    Simulation::of(pod, "", 0).store.is_some()
}

/// Whether an early failure of the Pod is due to its checkpoint.
pub fn is_torn(pod: &Pod) -> bool {
    Simulation::of(pod, "", 0).torn
}

/// Reports how the transfer goes, and returns whether the program has saved something new.
pub async fn store_checkpoint(pod: &Pod, report: impl Fn(Diagnosis)) -> bool {
    let simulation = Simulation::of(pod, "", 0);
    if simulation.stall {
        let why = Diagnosis::new(format!("{RETRYING}the simulated quota is full"), CauseType::FilesFull);
        report(why.with(CauseType::TransferRetrying));
    } else {
        report("simulated".into());
    }
    tokio::time::sleep(simulation.store.unwrap_or_default()).await;
    let mut hasher = DefaultHasher::new();
    pod.name().hash(&mut hasher);
    hasher.finish() % 100 >= simulation.unsaved
}
