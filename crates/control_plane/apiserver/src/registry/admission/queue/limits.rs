//! What a queued workload may not ask for: a node by name, or more time than its queue allows.

use api::field::{Error, Errors, Path};
use api::job_state::JobState;
use api::meta::{Object as _, key_of};
use api::own_limit::OwnLimit;
use api::queue::{self, MAX_EXEC_TIME_LABEL};
use api::queue_policy::{MAX_RUN_TIME, QueuePolicy};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Pod, PodSpec};
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};
use proto::meta_v1::ObjectMeta;

use super::super::priority::workload_class;
use super::{Effects, Request, cache, labels, placement};
use crate::registry::StatusError;

/// A Job, a CronJob's template or a bare Pod.
pub(super) struct Subject<'a> {
    queue: Option<String>,
    meta: &'a ObjectMeta,
    job: Option<&'a Job>,
    pod: &'a PodSpec,
    /// What precedes `metadata` and `spec` in field paths.
    at: &'a str,
}

impl<'a> Subject<'a> {
    pub(super) fn of_job(job: &'a Job, queue: Option<String>, at: &'a str) -> Option<Self> {
        let pod = job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?;
        Some(Subject { queue, meta: job.meta(), job: Some(job), pod, at })
    }

    /// `None` for a finished Job, and for a Pod that is admitted or belongs to a Job.
    fn of(object: &'a dyn Object) -> Option<Self> {
        if let Some(job) = object.downcast_ref::<Job>().filter(|job| !JobState::of(job).is_finished()) {
            return Subject::of_job(job, queue::of_job(job).map(|place| place.name.clone()), "");
        }
        let pod = object.downcast_ref::<Pod>()?;
        let queue = queue::pod_waits_in(pod);
        let is_checked = queue.is_some() || pod.controller().is_none();
        is_checked.then_some(Subject { queue, meta: pod.meta(), job: None, pod: pod.spec.as_ref()?, at: "" })
    }

    fn pod_field(&self, name: &str) -> String {
        format!("{}spec.{}{name}", self.at, if self.job.is_some() { "template.spec." } else { "" })
    }

    /// The time limits by field path, and whether each applies to single Pods.
    fn limits(&self) -> impl Iterator<Item = (String, i64, bool)> {
        let (at, whole) = (self.at, self.job.and_then(|job| job.spec.as_ref()?.active_deadline_seconds));
        let limits = [
            whole.map(|it| (format!("{at}spec.activeDeadlineSeconds"), it, false)),
            queue::max_exec_seconds(self.meta)
                .map(|it| (format!("{at}metadata.labels[{MAX_EXEC_TIME_LABEL}]"), it, false)),
            self.pod.active_deadline_seconds.map(|it| (self.pod_field("activeDeadlineSeconds"), it, true)),
            self.pod.run_deadline_seconds.map(|it| (self.pod_field("runDeadlineSeconds"), it, true)),
        ];
        limits.into_iter().flatten()
    }

    /// Those to which a queue's maximum run time applies.
    fn capped_limits(&self) -> impl Iterator<Item = (String, i64, bool)> {
        let is_array = self.job.and_then(api::job_demand::array_minimum).is_some();
        self.limits().filter(move |(.., is_per_pod)| *is_per_pod || !is_array)
    }

    fn policy(&self, request: &Request<'_>, effects: &mut Effects) -> Option<QueuePolicy> {
        let name = self.queue.as_ref()?;
        effects.needs_fresh = true;
        let local = cache::<LocalQueue>(request).get(&key_of(request.target.namespace, name))?;
        Some(QueuePolicy::of(cache::<ClusterQueue>(request).get(local.field("spec.clusterQueue"))?.decode().metadata()))
    }

    /// What `old` had in the same queue stays valid.
    pub(super) fn errors(&self, request: &Request<'_>, old: Option<&Subject<'_>>, effects: &mut Effects) -> Errors {
        let mut errors = Errors::new();
        let Some(name) = &self.queue else { return errors };
        let old = old.filter(|old| old.queue == self.queue);
        if !self.pod.node_name.is_empty() && old.is_none() {
            let detail = format!(
                "may not be set, because the Job waits in the queue {name}; use nodeSelector with kubernetes.io/hostname"
            );
            errors.push(Error::forbidden(&Path::new(&self.pod_field("nodeName")), &detail));
        }
        for (field, seconds, _) in self.capped_limits() {
            if !old.is_some_and(|old| old.limits().any(|(known, before, _)| known == field && before >= seconds))
                && let Some(max) =
                    self.policy(request, effects).and_then(|it| it.max_run_time).filter(|max| seconds > *max)
            {
                let detail = format!(
                    "must be at most {max} seconds, the maximum run time of the queue {name} ({MAX_RUN_TIME}); ask for \
                     less time, or use another queue"
                );
                errors.push(Error::invalid(&Path::new(&field), seconds, &detail));
            }
        }
        errors
    }

    /// Warns of settings that lack the queue or the time limit that they need.
    pub(super) fn warn(&self, request: &Request<'_>, effects: &mut Effects) {
        if self.queue.is_none() && workload_class(request, self.pod).is_some() {
            let field = self.pod_field("priorityClassName");
            effects.warnings.push(format!("{field}: a WorkloadPriorityClass has no effect without a queue"));
        }
        let (field, signal) =
            match (self.job.and_then(|job| job.spec.as_ref()?.deadline_signal.as_ref()), &self.pod.deadline_signal) {
                (Some(signal), _) => (format!("{}spec.deadlineSignal", self.at), signal),
                (None, Some(signal)) => (self.pod_field("deadlineSignal"), signal),
                (None, None) => return,
            };
        let own = self.limits().map(|(_, seconds, _)| seconds).min();
        let own_limit = self.job.map_or_else(|| OwnLimit::of_pod(self.meta, self.pod), OwnLimit::of_job);
        let of_queue = self.policy(request, effects).and_then(|policy| policy.run_seconds_for(own_limit));
        effects.warnings.push(match own.into_iter().chain(of_queue).min() {
            None if api::checkpoint::of_pod(self.pod).is_some() => return,
            None => format!("{field}: without a time limit (--timeout), it is sent only when the Pod is stopped"),
            Some(limit) if limit > signal.seconds_before => return,
            Some(limit) => {
                format!("{field}: the time limit is only {limit} seconds, so the signal comes after half of it")
            }
        });
    }
}

/// A warning if a ClusterQueue's new maximum run time rejects the runs of existing CronJobs.
pub(super) fn rejected_cron_jobs(request: &Request<'_>, meta: &ObjectMeta, effects: &mut Effects) -> Option<String> {
    let before = request.old.and_then(|old| QueuePolicy::of(old.metadata()).max_run_time);
    let max = QueuePolicy::of(meta).max_run_time.filter(|max| Some(*max) != before)?;
    effects.needs_fresh = true;
    let mut rejected = cache::<CronJob>(request).view("", 0).objects.into_iter().filter_map(|cached| {
        let cron_job = cached.decode().downcast::<CronJob>()?;
        let template = cron_job.spec.as_ref()?.job_template.clone()?;
        let run = Job { metadata: template.metadata, spec: template.spec, status: None };
        let name = placement::label(run.meta()).unwrap_or(queue::DEFAULT_QUEUE);
        let local = cache::<LocalQueue>(request).get(&key_of(cron_job.namespace(), name))?;
        let exceeds = Subject::of_job(&run, None, "")?.capped_limits().any(|(_, seconds, _)| seconds > max);
        (exceeds && local.field("spec.clusterQueue") == meta.name)
            .then(|| key_of(cron_job.namespace(), cron_job.name()))
    });
    let (first, more) = (rejected.next()?, rejected.count());
    let others = if more > 0 { format!(" and of {more} more") } else { String::new() };
    Some(format!(
        "metadata.annotations[{MAX_RUN_TIME}]: the runs of CronJob {first}{others} will be rejected; lower their time \
         limits to {max} seconds"
    ))
}

pub(super) fn check(request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
    let Some(new) = (request.part == Part::Main).then(|| Subject::of(object)).flatten() else { return Ok(()) };
    if request.old.is_none() {
        new.warn(request, effects);
    }
    let old = request.old.and_then(Subject::of);
    if let Some(granted) =
        new.job.and_then(api::job_demand::held).filter(|it| it.min_count == 0).and_then(|it| it.run_seconds)
    {
        let raised =
            new.limits().filter(|it| it.1 > granted && old.iter().flat_map(Subject::limits).all(|old| old != *it));
        effects.warnings.extend(raised.map(|(field, ..)| {
            format!(
                "{field}: applies from the Job's next admission; its queue has limited this run to {granted} seconds"
            )
        }));
    }
    labels::reject(request, &new.errors(request, old.as_ref(), effects))
}
