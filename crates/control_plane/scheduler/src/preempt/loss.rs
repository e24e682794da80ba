//! The work that preempting a Pod destroys: its largest share of any resource of the cluster, times the time that it has run.

use api::time::Instant;

use crate::model::resources::Resources;
use crate::state::cluster::{Cluster, Placed};

/// The size of a Pod that takes all of a resource.
const WHOLE: i128 = 1 << 48;
/// Starting a Pod is work too, so size also decides between Pods that have only just started.
const START_SECONDS: i64 = 5;

pub struct Losses {
    capacity: Resources,
    now: Instant,
}

impl Losses {
    pub fn new(cluster: &Cluster, now: Instant) -> Self {
        let mut capacity = Resources::default();
        cluster.offers().for_each(|(.., offer)| capacity.add(&offer.allocatable));
        Self { capacity, now }
    }

    pub fn of(&self, placed: &Placed) -> i128 {
        let requests = placed.pod.class.requested.compared([&self.capacity]);
        // Rounded up, so that one Pod costs less than two of half its size.
        let sizes = requests.map(|(_, amount, [total])| amount.saturating_mul(WHOLE) / total.max(amount) + 1);
        let seconds = if placed.pod.role().is_some() { 0 } else { (self.now - placed.since).num_seconds().max(0) };
        sizes.max().unwrap_or_default() * i128::from(seconds + START_SECONDS)
    }
}
