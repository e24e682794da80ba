//! What a Job or Pod is to its queue. It is read when the object arrives, so that a queue can be counted and ordered without
//! decoding its backlog.

use api::cause::Diagnosed;
use api::meta::Object as _;
use api::why::{self, reason};
use api::{job_demand, placement, queue};
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use queueing::{Admitted, Charge, Id, Order, Workload};

use crate::model::object::Object;

#[derive(Debug)]
pub enum Queued {
    /// It is ready to run, and waits for quota in this LocalQueue of its namespace. One that `lacks_nodes` fits only
    /// cordoned or unready nodes, and so has a position only in a strict queue.
    Waiting { local_queue: Box<str>, order: Order, lacks_nodes: bool },
    /// It holds quota.
    Admitted { uid: Id, admitted: Box<Admitted> },
    /// A Pod of a queued Job that holds resources. It holds quota itself if its Job no longer does.
    Charged { job_uid: Id },
}

/// `None` for anything else.
pub(super) fn of(object: &dyn Object) -> Option<Queued> {
    match object.downcast_ref::<Job>() {
        Some(job) => of_job(job),
        None => of_pod(object.downcast_ref()?),
    }
}

fn of_job(job: &Job) -> Option<Queued> {
    let status = queue::of_job(job)?;
    if status.admission.is_none() {
        let unschedulable = why::refusal(job).filter(|it| it.reason == reason::UNSCHEDULABLE);
        job_demand::of(job)
            .filter(|_| unschedulable.is_none_or(|it| placement::lacks_usable_nodes(&it.diagnosis())))?;
        let (local_queue, lacks_nodes) = (status.name.as_str().into(), unschedulable.is_some());
        return Some(Queued::Waiting { local_queue, order: Order::of(status), lacks_nodes });
    }
    Some(of_workload(job.uid(), Workload::of_job(job, &[])?))
}

fn of_pod(pod: &Pod) -> Option<Queued> {
    let Some(charge) = Charge::of_pod(pod.meta()) else { return Some(of_workload(pod.uid(), Workload::of_pod(pod)?)) };
    api::pod_phase::holds_resources(pod).then(|| Queued::Charged { job_uid: charge.job_uid().into() })
}

fn of_workload(uid: &str, workload: Workload) -> Queued {
    match workload {
        Workload::Admitted(admitted) => Queued::Admitted { uid: uid.into(), admitted: Box::new(admitted) },
        Workload::Waiting(waiting) => {
            let (_, local_queue) = api::meta::split_key(&waiting.shape.local_queue);
            Queued::Waiting { local_queue: local_queue.into(), order: waiting.order, lacks_nodes: false }
        }
    }
}
