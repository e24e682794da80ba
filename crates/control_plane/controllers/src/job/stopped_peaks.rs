//! The peak memory of Pods that their Job released while they still ran, as at a deadline or a suspension.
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

/// By the key of a Job: its UID and the highest peak.
pub(super) struct StoppedPeaks(Arc<Mutex<HashMap<String, (String, i64)>>>);

impl StoppedPeaks {
    pub(super) fn follow(pods: &Informer<PodView>) -> StoppedPeaks {
        let peaks = Arc::new(Mutex::new(HashMap::<String, (String, i64)>::new()));
        let shared = peaks.clone();
        pods.on_change(move |delta| {
            let was_running = delta.old.as_ref().is_some_and(|old| !old.is_terminal());
            let stopped = delta.new.as_ref().filter(|new| was_running && new.is_terminal() && !new.is_tracked());
            let Some(pod) = stopped else { return };
            let Some((key, owner)) = pod.job_key().zip(pod.controller()) else { return };
            let mut peaks = shared.lock();
            let before = peaks.get(&key).filter(|(uid, _)| *uid == owner.uid).map_or(0, |(_, peak)| *peak);
            peaks.insert(key, (owner.uid.clone(), before.max(pod.usage.peak_memory_bytes)));
        });
        StoppedPeaks(peaks)
    }

    /// 0 if there is none. Forgets a Job that has finished or is gone.
    pub(super) fn of(&self, key: &str, job: Option<&Job>) -> i64 {
        let mut peaks = self.0.lock();
        let is_current = |uid: &str| job.is_some_and(|job| job.uid() == uid && !JobState::of(job).is_finished());
        match peaks.get(key) {
            Some((uid, peak)) if is_current(uid) => *peak,
            _ => {
                peaks.remove(key);
                0
            }
        }
    }
}
