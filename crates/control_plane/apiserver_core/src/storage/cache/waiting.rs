//! What queue admission needs to know of all Jobs and Pods. The cache keeps it current, so that no request has to scan them.

use std::collections::HashMap;

use proto::batch_v1::Job;
use proto::core_v1::Pod;

use crate::model::object::Object;

/// The LocalQueue whose length the object counts towards, as `namespace/name`.
pub fn waits_in(object: &dyn Object) -> Option<String> {
    let key = |name: &str| api::meta::key_of(&object.metadata().namespace, name);
    match object.downcast_ref::<Job>() {
        Some(job) => api::queue::job_waits_in(job).map(key),
        None => api::queue::pod_waits_in(object.downcast_ref::<Pod>()?).map(|name| key(&name)),
    }
}

/// The sequence number of a queued Job or Pod; otherwise 0.
pub(super) fn sequence(object: &dyn Object) -> i64 {
    let sequence = match object.downcast_ref::<Job>() {
        Some(job) => api::queue::of_job(job).map(|place| place.sequence),
        None => object.downcast_ref::<Pod>().and_then(|_| Some(api::queue::of_pod(object.metadata())?.sequence)),
    };
    // Before queues existed, anybody could write the Pod's annotation. The numbers must stay exact in JavaScript.
    sequence.filter(|sequence| *sequence < 1 << 52).unwrap_or_default()
}

/// The counts of one kind, by the key of the LocalQueue.
#[derive(Default)]
pub(super) struct Waiting(HashMap<String, usize>);

impl Waiting {
    pub fn get(&self, queue: &str) -> usize {
        self.0.get(queue).copied().unwrap_or_default()
    }

    /// Records that an object has moved between queues. `None` is no queue.
    pub fn moved(&mut self, from: Option<&str>, to: Option<&str>) {
        if from == to {
            return;
        }
        if let Some(to) = to {
            *self.0.entry(to.to_owned()).or_default() += 1;
        }
        let Some((from, count)) = from.and_then(|from| Some((from, self.0.get_mut(from)?))) else { return };
        *count -= 1;
        if *count == 0 {
            self.0.remove(from);
        }
    }
}
