//! What earlier passes have found cannot be retired for now, and when to try it again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::log_run;
use api::meta::Object;
use api::proto::core_v1::Node;
use pacing::Backoff;
use tokio::time::Instant;

const HOLD_MAX: Duration = Duration::from_secs(3600);
/// It starts short, because the log may only be on its way.
const UNCONFIRMED: Backoff = Backoff::new(Duration::from_secs(1), HOLD_MAX);

#[derive(Default)]
pub struct Holds {
    /// By UID, until when an object stays.
    objects: HashMap<String, Instant>,
    /// By UID, the Pods whose logs were not found in the archive, with the time of the last check.
    unconfirmed: HashMap<String, (Backoff, Instant)>,
    /// The nodes that could lose the log of a deleted Pod, with the time at which that was last seen.
    nodes: HashMap<String, Instant>,
}

impl Holds {
    /// A node is held for `min_age` longer than it is unsafe, in which an upgraded agent flags its old Pods' large logs.
    pub fn update(&mut self, nodes: &[Arc<Node>], min_age: Duration, now: Instant) {
        self.objects.retain(|_, until| now < *until);
        self.unconfirmed.retain(|_, (_, at)| now - *at < 2 * HOLD_MAX);
        self.nodes.retain(|_, at| now - *at < min_age);
        self.nodes.extend(nodes.iter().filter(|node| !log_run::keeps_logs(node)).map(|it| (it.name().to_owned(), now)));
    }

    pub fn has_object(&self, uid: &str) -> bool {
        self.objects.contains_key(uid)
    }

    pub fn has_node(&self, name: &str) -> bool {
        self.nodes.contains_key(name)
    }

    /// The API server has refused to retire the object.
    pub fn refuse(&mut self, uid: &str, now: Instant) {
        self.objects.insert(uid.to_owned(), now + HOLD_MAX);
    }

    /// A log of the Pod was not found in the archive. Returns for how long the Pod is held.
    pub fn defer(&mut self, uid: &str, now: Instant) -> Duration {
        let (backoff, at) = self.unconfirmed.entry(uid.to_owned()).or_insert((UNCONFIRMED, now));
        let delay = backoff.fail();
        *at = now;
        self.objects.insert(uid.to_owned(), now + delay);
        delay
    }

    /// The archive has the Pod's logs.
    pub fn confirm(&mut self, uid: &str) {
        self.unconfirmed.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_log_is_checked_ever_less_often_and_forgotten_with_its_pod() {
        let (mut holds, mut now) = (Holds::default(), Instant::now());
        for checks in 0..20 {
            let delay = holds.defer("p", now);
            assert_eq!(delay, Duration::from_secs(1 << checks).min(HOLD_MAX));
            for is_held in [true, false] {
                now += delay / 2;
                holds.update(&[], Duration::ZERO, now);
                assert_eq!(holds.has_object("p"), is_held);
            }
        }
        holds.update(&[], Duration::ZERO, now + HOLD_MAX);
        assert!(holds.unconfirmed.is_empty());
    }
}
