//! The peak memory and failed checkpoints of Pods that their Job released while they ran, as at a deadline or a suspension.
//!
//! Such a Pod reports its usage when it has stopped, and is removed a moment later, often before its Job is reconciled. So the
//! peak is taken from the watch event. A change of leader may lose it; the Job's usage is marked as incomplete in any case.

use std::collections::HashMap;
use std::sync::Arc;

use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::Job;
use client::Informer;
use parking_lot::Mutex;

use crate::cache::pod_view::PodView;

#[derive(Clone, Default)]
pub(super) struct Stopped {
    pub peak: i64,
    pub with_incident: Option<Arc<PodView>>,
}

/// By the key of a Job: its UID and what its Pods have reported.
pub(super) struct StoppedPeaks(Arc<Mutex<HashMap<String, (String, Stopped)>>>);

impl StoppedPeaks {
    pub(super) fn follow(pods: &Informer<PodView>) -> StoppedPeaks {
        let peaks = Arc::new(Mutex::new(HashMap::<String, (String, Stopped)>::new()));
        let shared = peaks.clone();
        pods.on_change(move |delta| {
            let was_running = delta.old.as_ref().is_some_and(|old| !old.is_terminal());
            let stopped = delta.new.as_ref().filter(|new| was_running && new.is_terminal() && !new.is_tracked());
            let Some(pod) = stopped else { return };
            let Some((key, owner)) = pod.job_key().zip(pod.controller()) else { return };
            let mut peaks = shared.lock();
            let mut stopped = peaks.remove(&key).filter(|(uid, _)| *uid == owner.uid).unwrap_or_default().1;
            stopped.peak = stopped.peak.max(pod.usage.peak_memory_bytes);
            if !pod.incidents.is_empty() {
                stopped.with_incident = Some(pod.clone());
            }
            peaks.insert(key, (owner.uid.clone(), stopped));
        });
        StoppedPeaks(peaks)
    }

    /// Forgets a Job that has finished or is gone.
    pub(super) fn of(&self, key: &str, job: Option<&Job>) -> Stopped {
        let mut peaks = self.0.lock();
        let is_current = |uid: &str| job.is_some_and(|job| job.uid() == uid && !JobState::of(job).is_finished());
        match peaks.get(key) {
            Some((uid, stopped)) if is_current(uid) => stopped.clone(),
            _ => {
                peaks.remove(key);
                Stopped::default()
            }
        }
    }
}
