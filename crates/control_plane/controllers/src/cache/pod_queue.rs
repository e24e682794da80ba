//! What the queue controller keeps of a Pod that waits for quota or uses some.

use api::meta::Object;
use api::proto::core_v1::Pod;
use queueing::{Charge, Workload};

#[derive(Clone, Debug, PartialEq)]
pub enum PodQueue {
    /// A Pod of an admitted Job.
    Charged(Charge),
    Bare(Box<BarePod>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct BarePod {
    pub workload: Workload,
    /// While it waits, the whole Pod, because admitting it is an update.
    pub waiting: Option<Box<Pod>>,
}

impl PodQueue {
    /// `None` for a Pod that is not queued, or holds no resources any more.
    pub fn of(pod: &Pod) -> Option<Box<PodQueue>> {
        if let Some(workload) = Workload::of_pod(pod) {
            let waiting = matches!(workload, Workload::Waiting(_)).then(|| Box::new(pod.clone()));
            return Some(Box::new(PodQueue::Bare(Box::new(BarePod { workload, waiting }))));
        }
        let charge = Charge::of_pod(pod.meta()).filter(|_| api::pod_phase::holds_resources(pod));
        charge.map(|charge| Box::new(PodQueue::Charged(charge)))
    }

    /// The UID of the workload to which the Pod with `pod_uid` belongs.
    pub fn workload_uid<'a>(&'a self, pod_uid: &'a str) -> &'a str {
        match self {
            PodQueue::Charged(charge) => charge.job_uid(),
            PodQueue::Bare(_) => pod_uid,
        }
    }
}
