//! CronJobs: start a Job at each time of a schedule.
//!
//! ```text
//!  CronJob, its Jobs, now --observe--> Snapshot --decide--> one group: status of the CronJob
//!                                                                     + the Job that is due
//!                                                                     + Jobs that go (Replace, history)
//!                                                           and when to look again: the next time of the schedule
//! ```
//!
//! One atomic group notes the start in the CronJob's status and creates the Job. So no start is lost or doubled, also when the
//! leader changes. The Job's name contains the scheduled time, so even a CronJob whose status somebody has emptied can't
//! start the same time twice. Nothing polls: a key sleeps in the queue until shortly before the next time of its schedule. The group
//! for that time is sent to the API server then, which makes it ready and commits it when the time has come. If anything of the
//! CronJob changes in between, the group conflicts, and it is decided anew.

mod clock_step;
mod decide;
mod due;
mod history;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use api::job_state::JobState;
use api::meta::{self, Object};
use api::proto::batch_v1::Job;
use api::proto::meta_v1::Status;
use chrono::{DateTime, Utc};
use client::WorkQueue;

use crate::cache::informers::{AWAITING, Informers, OWNER};
use crate::cache::job_view::JobView;
use crate::runtime::driver::Controller;
use crate::runtime::footing::Footing;
use crate::runtime::plan::{EventDraft, Plan};
use crate::runtime::rejected::Rejected;

pub use decide::{Snapshot, decide};

/// So early a start is decided. Thousands may have the same time.
const AHEAD: Duration = Duration::from_secs(5);

pub struct CronJobs {
    informers: Arc<Informers>,
}

impl CronJobs {
    /// A CronJob is looked at when it changes, and when one of its Jobs comes, ends or goes.
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        let wake = queue.clone();
        informers.cron_jobs.on_change(move |delta| wake.add(&*delta.key));
        informers.jobs.on_change(move |delta| {
            let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
            let (old, new) = (old.and_then(JobView::decoded), new.and_then(JobView::decoded));
            if old.map(matters) != new.map(matters) {
                // As it was and as it is: a change may bring or take an owner.
                let keys = [old, new].into_iter().flatten().filter_map(owner_key);
                keys.for_each(|key| queue.add(key));
            }
        });
        Self { informers: Arc::clone(informers) }
    }
}

impl Controller for CronJobs {
    fn plan(&self, key: &str, now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let Some(cron_job) = self.informers.cron_jobs.get_key(key) else { return Plan::nothing("it is gone") };
        let cron_job = Arc::new(cron_job.read());
        let mut jobs: Vec<_> =
            self.informers.jobs.by_index(OWNER, cron_job.uid()).iter().map(|job| job.read()).collect();
        // It may be an owner among others, which doesn't manage the Job.
        jobs.retain(|job| job.controller().is_some_and(|owner| owner.uid == cron_job.uid()));
        // Anyone can write this uid into an owner reference in their own namespace.
        jobs.retain(|job| job.namespace() == cron_job.namespace());
        let uid = uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
        let is_awaited = !self.informers.cron_jobs.by_index(AWAITING, key).is_empty();
        let namespace = cron_job.namespace().to_owned();
        // A Job of its own that has appeared since `jobs` was read makes the create conflict, and is seen next time.
        let owner = cron_job.uid().to_owned();
        let is_foreign = |job: Arc<Job>| job.controller().is_none_or(|controller| controller.uid != owner);
        let exists =
            |name: &str| self.informers.jobs.get(&namespace, name).map(|job| job.read()).is_some_and(is_foreign);
        ahead(Snapshot { cron_job, jobs, now, uid, rejected: rejected.clone(), is_awaited }, &exists)
    }

    fn footing(&self, key: &str) -> Option<Footing> {
        Some(Footing::in_doubt(&self.informers.cron_jobs.get_key(key)?.view.resource_version))
    }

    fn refused(&self, key: &str, status: &Status, creating: bool) -> Option<EventDraft> {
        if !creating {
            return None;
        }
        let cron_job = self.informers.cron_jobs.get_key(key)?.view.reference();
        Some(EventDraft::warning(cron_job, "FailedCreate", format!("Error creating job: {}", status.message)))
    }
}

/// Decides on a start shortly before its time, so that nothing is left to do then but to commit it.
fn ahead(snapshot: Snapshot, exists: &dyn Fn(&str) -> bool) -> Plan {
    let mut plan = decide(&snapshot, exists);
    let Some(wait) = plan.requeue_after else { return plan };
    if wait > AHEAD {
        plan.requeue_after = Some(wait - AHEAD);
    } else if plan.writes.is_empty() {
        let at = snapshot.now + wait;
        let start = decide(&Snapshot { now: at, ..snapshot }, exists);
        // Nothing but a start: a Job that is to be replaced may end until then, and would be deleted before its end is noted.
        if let [_, job] = &start.writes[..]
            && job.is_create()
        {
            let requeue_after = start.requeue_after.map(|wait| wait.saturating_sub(AHEAD));
            return Plan { not_before: Some(at), requeue_after, ..start };
        }
    }
    plan
}

/// What a CronJob looks at in a Job: whose it is, whether it has ended, whether it goes, and whether it wants or takes a slot.
/// Its counters change far more often.
fn matters(job: &Job) -> (Option<String>, String, [bool; 4]) {
    let (has_ended, wants_slot) = (JobState::of(job).is_finished(), slots::request(job).is_some());
    (owner_key(job), job.uid().to_owned(), [has_ended, job.is_deleting(), wants_slot, decide::is_started_by_user(job)])
}

fn owner_key(job: &Job) -> Option<String> {
    let owner = job.controller().filter(|owner| owner.kind == "CronJob")?;
    Some(meta::key_of(job.namespace(), &owner.name))
}

#[cfg(test)]
mod decide_tests;
#[cfg(test)]
mod year_tests;
