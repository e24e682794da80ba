//! Measures the running Pods, evicts them, and waits for them to leave.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use crate::files::SENDING_GRACE;
use crate::node::eviction::{Cache, Candidate, charge_caches};
use crate::node::residents::Notice;
use crate::node::shortage::Signal;
use crate::runtime::Usage;
use crate::shared::Shared;
use crate::types::{StartId, spec};

/// How long the next Pod waits for the one before it to be gone.
const GONE_WITHIN: Duration = Duration::from_secs(30);
/// The same for a Pod with ephemeral volumes, which keep their disk space while its connections drain.
const RELEASED_WITHIN: Duration = Duration::from_secs(90);

/// The Pods that were evicted recently.
#[derive(Default)]
pub struct Departures(Vec<Departure>);

struct Departure {
    uid: String,
    since: Instant,
    has_ephemeral_volumes: bool,
}

impl Departures {
    pub fn evict(&mut self, candidate: &Candidate, notice: Notice, signal: Signal, shared: &Shared) {
        let uid = candidate.uid();
        if candidate.is_mostly_cache() {
            shared.containers.sandboxes.files.node_caches.retire(uid);
        }
        shared.residents.turn_out(uid, notice);
        shared.metrics.evicted(signal.name());
        let has_ephemeral_volumes = spec(&candidate.pod).volumes.iter().any(api::volumes::is_ephemeral);
        self.0.retain(|pod| pod.since.elapsed() < SENDING_GRACE);
        self.0.push(Departure { uid: uid.to_owned(), since: Instant::now(), has_ephemeral_volumes });
    }

    /// Whether one of them is about to free some of what is short.
    pub fn are_pending(&self, signal: Signal, shared: &Shared) -> bool {
        self.0.iter().any(|pod| {
            let waited = pod.since.elapsed();
            let limit = if signal.is_of_disk() && pod.has_ephemeral_volumes { RELEASED_WITHIN } else { GONE_WITHIN };
            // An evicted Pod frees its volume only when its checkpoint and partial results are stored.
            let is_sending =
                signal.is_of_disk() && waited < SENDING_GRACE && shared.containers.sandboxes.files.is_sending(&pod.uid);
            is_sending || (waited < limit && shared.residents.is_here(&pod.uid))
        })
    }
}

/// The Pods that run, with what they use of what is short. Claims do not count here.
pub async fn candidates(signal: Signal, shared: &Shared) -> Vec<Candidate> {
    let containers = &shared.containers;
    let sandboxes = &containers.sandboxes;
    let usage: HashMap<StartId, Usage> =
        containers.runtime.usage().await.into_iter().map(|usage| (usage.id.clone(), usage)).collect();
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let caches = if signal.is_of_disk() { sandboxes.files.node_caches.sizes().await } else { HashMap::new() };
    let mut candidates = Vec::new();
    for (uid, pod) in shared.residents.staying() {
        let mut used = BTreeMap::new();
        for id in containers.starts(&uid, &pod) {
            let amount = match signal {
                Signal::Memory => usage.get(&id).map(|usage| number(usage.memory_bytes)),
                Signal::Pids => usage.get(&id).map(|usage| number(usage.processes)),
                _ => Some(signal.amount(containers.on_disk(&id).await)),
            };
            used.extend(amount.map(|amount| (id.container, amount)));
        }
        let volumes = match signal {
            Signal::Memory | Signal::Pids => 0,
            _ => signal.amount(sandboxes.volumes.size(&uid).await + sandboxes.files.size(&uid).await),
        };
        let (id, size) = caches.get(&uid).copied().unwrap_or_default();
        let cache = Cache { id, size: signal.amount(size), charged: 0 };
        if !used.is_empty() || cache.size > 0 {
            candidates.push(Candidate { pod, containers: used, volumes, cache });
        }
    }
    let allowance = sandboxes.files.node_caches.allowance().map_or(i64::MAX, |size| signal.amount(size));
    charge_caches(&mut candidates, allowance);
    candidates
}
