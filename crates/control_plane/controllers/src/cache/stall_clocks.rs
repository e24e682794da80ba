//! For how long queued Pods have been kept from starting. A Pod's status does not say when its image pull or file transfer
//! ended, so that is measured here. After a restart, a Pod that is already stalled counts from its binding.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Informer;
use parking_lot::Mutex;

use crate::cache::pod_view::{Phase, PodView};

/// Runs only while its Pod is stalled.
#[derive(Default)]
struct Clock {
    earlier: Duration,
    running_since: Option<Instant>,
}

impl Clock {
    fn read(&self) -> Duration {
        self.earlier + self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// By the UID of each pending Pod that was seen making progress.
pub struct StallClocks(Arc<Mutex<HashMap<String, Clock>>>);

impl StallClocks {
    /// Measures the Pods for which `is_relevant` holds.
    pub fn follow(pods: &Informer<PodView>, is_relevant: fn(&PodView) -> bool) -> StallClocks {
        let clocks = Arc::new(Mutex::new(HashMap::<String, Clock>::new()));
        let shared = clocks.clone();
        pods.on_change(move |delta| {
            let is_measured = |pod: &&PodView| pod.phase == Phase::Pending && is_relevant(pod);
            let [old, new] = [&delta.old, &delta.new].map(|pod| pod.as_deref().filter(is_measured));
            let mut clocks = shared.lock();
            if let Some(old) = old.filter(|old| new.is_none_or(|new| new.uid != old.uid)) {
                clocks.remove(&old.uid);
            }
            if let Some(pod) = new.filter(|pod| pod.stall().is_none() || clocks.contains_key(&pod.uid)) {
                let clock = clocks.entry(pod.uid.clone()).or_default();
                *clock = Clock { earlier: clock.read(), running_since: pod.stall().map(|_| Instant::now()) };
            }
        });
        StallClocks(clocks)
    }

    /// `None` if the Pod is not stalled, or was never seen making progress.
    pub fn read(&self, pod: &PodView) -> Option<Duration> {
        pod.stall().and_then(|_| self.0.lock().get(&pod.uid).map(Clock::read))
    }
}
