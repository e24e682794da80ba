//! Deletes Jobs `ttlSecondsAfterFinished` after they ended.

use std::sync::Arc;

use api::kind::Kind;
use api::meta::{Object, key_of};
use api::proto::batch_v1::Job;
use api::proto::meta_v1::{DeleteOptions, Preconditions};
use api::{cron_records, job_state};
use chrono::{DateTime, TimeDelta, Utc};
use client::WorkQueue;

use crate::cache::informers::{Informers, OWNER};
use crate::runtime::driver::Controller;
use crate::runtime::plan::{Plan, Write};
use crate::runtime::rejected::Rejected;

pub struct Ttl {
    informers: Arc<Informers>,
}

impl Ttl {
    /// A Job is looked at when it changes, has finished and has a TTL, and when its CronJob may have noted its end.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        let (jobs, noted) = (informers.jobs.clone(), queue.clone());
        informers.cron_jobs.on_change(move |delta| {
            let Some(cron_job) = &delta.old else { return };
            let owned = jobs.by_index(OWNER, &cron_job.view.uid);
            owned.iter().filter(|job| job.has_ttl).for_each(|job| noted.add(key_of(&job.namespace, &job.name)));
        });
        informers.jobs.on_change(move |delta| {
            // After a deletion, this ends the timer, which would otherwise stay in the queue for the whole TTL.
            if delta.new.iter().chain(&delta.old).any(|job| job.has_ttl && job.state.is_finished()) {
                queue.add(&*delta.key);
            }
        });
        Self { informers: Arc::clone(informers) }
    }
}

impl Controller for Ttl {
    /// A Plan has one write, so there is nothing to leave out.
    fn plan(&self, key: &str, now: DateTime<Utc>, _rejected: &Rejected) -> Plan {
        let Some(job) = self.informers.jobs.get_key(key) else { return Plan::nothing("it is gone") };
        let job = job.read();
        let plan = decide(&job, now);
        let owner = job.controller().filter(|_| !plan.writes.is_empty());
        let cron_job = owner.and_then(|owner| {
            self.informers.cron_jobs.get(job.namespace(), &owner.name).filter(|cron_job| cron_job.view.uid == owner.uid)
        });
        // If the Job went before that, nobody would know how that run has ended.
        if cron_job.is_some_and(|cron_job| !cron_records::has_seen(&cron_job.read(), &job)) {
            return Plan::nothing("its CronJob has not recorded its result yet");
        }
        plan
    }
}

/// Deletes the Job when its time has come, in the foreground as Kubernetes does; else says when that is.
pub fn decide(job: &Job, now: DateTime<Utc>) -> Plan {
    let Some(ttl) = ttl(job) else { return Plan::nothing("it has no TTL") };
    if job.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    let Some(finished) = job_state::ended_at(job) else { return Plan::nothing("it has not finished") };
    let expiry = finished.checked_add_signed(ttl).unwrap_or(DateTime::<Utc>::MAX_UTC);
    if expiry > now {
        let requeue_after = (expiry - now).to_std().ok();
        return Plan { requeue_after, ..Plan::nothing("its TTL has not expired") };
    }
    // Under the resourceVersion that was seen: if somebody has raised the TTL meanwhile, the Job stays.
    let preconditions =
        Preconditions { uid: Some(job.uid().to_owned()), resource_version: Some(job.resource_version().to_owned()) };
    let options = DeleteOptions {
        propagation_policy: Some("Foreground".to_owned()),
        preconditions: Some(preconditions),
        ..Default::default()
    };
    let writes = vec![Write::delete(Job::INFO, job.namespace(), job.name(), options)];
    Plan { writes, ..Plan::nothing("its TTL has expired") }
}

fn ttl(job: &Job) -> Option<TimeDelta> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    TimeDelta::try_seconds(i64::from(seconds))
}

#[cfg(test)]
mod tests {
    use api::proto::batch_v1::{JobSpec, JobStatus};
    use api::proto::meta_v1::ObjectMeta;
    use api::{condition, time};
    use std::time::Duration;

    use super::*;

    fn at(seconds: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(1_800_000_000 + seconds, 0).unwrap()
    }

    fn job(ttl: Option<i32>, ended: Option<DateTime<Utc>>) -> Job {
        let conditions = ended.map(|at| condition::job("Complete", true, "", "", at)).into_iter().collect();
        Job {
            metadata: Some(ObjectMeta { name: "j".into(), uid: "u".into(), ..Default::default() }),
            spec: Some(JobSpec { ttl_seconds_after_finished: ttl, ..Default::default() }),
            status: Some(JobStatus { conditions, ..Default::default() }),
        }
    }

    #[test]
    fn a_job_goes_when_its_time_is_over_and_not_before() {
        for (ttl, ended, now, deletes, again) in [
            (None, Some(at(0)), at(1_000), false, None),
            (Some(10), None, at(1_000), false, None),
            (Some(10), Some(at(0)), at(4), false, Some(Duration::from_secs(6))),
            (Some(10), Some(at(0)), at(10), true, None),
            (Some(0), Some(at(0)), at(0), true, None),
        ] {
            let plan = decide(&job(ttl, ended), now);
            assert_eq!((!plan.writes.is_empty(), plan.requeue_after), (deletes, again), "{ttl:?} {ended:?} {now}");
        }
    }

    #[test]
    fn a_job_that_is_being_deleted_is_left_alone() {
        let mut job = job(Some(0), Some(at(0)));
        job.metadata.as_mut().unwrap().deletion_timestamp = Some(time::to_time(at(1)));
        assert!(decide(&job, at(100)).writes.is_empty());
    }
}
