//! The one place where the end of a Job is seen. It attaches the Job's record and webhook events to the write.

use api::job_state::{self, JobState, ended_at};
use api::meta::{self, Object as _};
use api::schedule::{self, Schedule};
use api::time::{self, Instant};
use api::{cron_gaps, job_record};
use apiserver_core::auth::CONTROL_PLANE;
use apiserver_core::model::context::Identity;
use apiserver_core::model::object::AnyObject;
use apiserver_core::storage::commit::PreparedGroup;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::job_record::write::{Attachment, attach};
use apiserver_webhooks::webhook_event;
use proto::batch_v1::{CronJob, Job, JobCheckpoints};
use proto::core_v1::Pod;

use super::Registry;

/// Bytes of `status.createdBy`.
const CREATOR_MAX: usize = 256;

impl Registry {
    /// Sets `status.createdBy` of a new Job or Pod. Without authentication there is no user to name.
    pub(super) fn set_creator(&self, identity: &Identity, new: &mut AnyObject, proposed: &str) {
        if *identity == Identity::internal() {
            return;
        }
        if let Some(pod) = new.downcast_mut::<Pod>() {
            // The Job controller passes on the creator of the Job.
            let creator = if identity.in_group(CONTROL_PLANE) { proposed } else { &identity.name };
            meta::cut(creator, CREATOR_MAX).clone_into(&mut pod.status.get_or_insert_default().created_by);
        }
        let Some(job) = new.downcast_mut::<Job>() else { return };
        let cron_job = job_record::scheduled_by(job).filter(|_| identity.in_group(CONTROL_PLANE));
        job.status.get_or_insert_default().created_by =
            cron_job.unwrap_or_else(|| meta::cut(&identity.name, CREATOR_MAX).to_owned());
    }

    /// What accompanies a write that changes `old` into `new`, and that removes the object if `is_removed`.
    pub(super) fn attachment(&self, old: &AnyObject, new: &AnyObject, is_removed: bool, now: Instant) -> Attachment {
        if let (Some(old), Some(new)) = (old.downcast_ref::<CronJob>(), new.downcast_ref::<CronJob>()) {
            let events =
                if is_removed { Vec::new() } else { self.events(old.namespace(), now).cron_job_updated(old, new) };
            return Attachment { events, ..Attachment::default() };
        }
        let (Some(old), Some(new)) = (old.downcast_ref::<Job>(), new.downcast_ref::<Job>()) else {
            return Attachment::default();
        };
        let had_finished = JobState::of(old).is_finished();
        let finishes = !had_finished && JobState::of(new).is_finished();
        let is_due = finishes || (is_removed && (!had_finished || self.may_lack_record(old, now)));
        let namespace = is_due.then(|| self.recording_namespace(new.namespace())).flatten();
        let mut attachment = namespace.map(|uid| self.history.attachment(&uid, new, now)).unwrap_or_default();
        let is_replaced = |job: &Job| job_state::replacement(job).is_some();
        if finishes || (is_replaced(new) && !is_replaced(old)) {
            attachment.events = self.events(new.namespace(), now).job_ended(new);
        }
        attachment
    }

    fn events<'a>(&'a self, namespace: &'a str, now: Instant) -> webhook_event::Source<'a> {
        let recorded = move |name: &str| {
            let (uid, index) = (self.namespace_uid(namespace), self.history.index());
            let Some(namespace) = uid.and_then(|uid| index.namespace(&uid)) else { return Vec::new() };
            namespace
                .attempts(name)
                .filter(|entry| !entry.is_name_reused)
                .map(|entry| webhook_event::Attempt {
                    revision: entry.revision,
                    uid: entry.uid.to_string(),
                    name: entry.name.to_string(),
                    verdict: entry.verdict,
                })
                .collect()
        };
        webhook_event::Source { caches: &self.caches, recorded: Box::new(recorded), now }
    }

    /// Records when a CronJob is resumed, so that the times of its suspension are neither late nor missed, and the times that an
    /// edit of its schedule gives up.
    pub(super) fn note_schedule_change(&self, new: &mut AnyObject, old: &AnyObject, now: Instant) {
        let (Some(new), Some(old)) = (new.downcast_mut::<CronJob>(), old.downcast_ref::<CronJob>()) else { return };
        if webhook_event::is_suspended(old) {
            if !webhook_event::is_suspended(new) {
                new.status.get_or_insert_default().resumed_time = Some(time::to_time(now));
            }
        } else if webhook_event::given_up(old, new) != (0, 0)
            && let (Ok(schedule), Some(settled)) = (Schedule::of(old), schedule::settled(old))
        {
            let until =
                old.spec.as_ref().and_then(|spec| time::opt(&spec.stop_after)).map_or(now, |stop| stop.min(now));
            let status = new.status.get_or_insert_default();
            cron_gaps::record(status, &schedule, (settled, until), cron_gaps::SCHEDULE_CHANGED);
        }
    }

    /// The UID of a namespace, unless no records are written in it.
    fn recording_namespace(&self, name: &str) -> Option<String> {
        let namespace = self.caches.kind(apiserver_core::model::strategy::namespaces()).get(name)?;
        (namespace.field("status.phase") != "Terminating").then(|| namespace.uid())
    }

    /// Whether a finished Job may have finished before the cluster kept a history. If the index lags, the same record is
    /// written again under the same key.
    fn may_lack_record(&self, job: &Job, now: Instant) -> bool {
        job.status.as_ref().is_some_and(|status| status.created_by.is_empty())
            && ended_at(job).is_none_or(|ended| ended >= self.history.cutoff(now))
            && self
                .namespace_uid(job.namespace())
                .is_some_and(|uid| self.history.entry(&uid, job.name(), job.uid(), now).is_none())
    }

    /// Writes the attachments that did not fit into their group, which has been committed.
    pub(super) async fn write_late(&self, mut late: Vec<Attachment>) {
        if late.is_empty() {
            return;
        }
        late.iter_mut().for_each(|attachment| attachment.stored = None);
        let (committer, records) = (self.committer.clone(), self.history.clone());
        let write = async move {
            while !late.is_empty() {
                let (mut group, before) = (PreparedGroup::default(), late.len());
                late = attach(&mut group, late, BATCH);
                if let Err(error) = committer.commit(&[group]).await {
                    tracing::warn!(%error, "cannot write the records of Jobs that a large Commit ended");
                    return records.metrics.dropped("error", before);
                }
            }
        };
        // In a task of its own, so that it is finished even if the client leaves.
        threads::spawn(write).await.ok();
    }
}

pub(super) fn pod_creator(pod: &AnyObject) -> &str {
    pod.downcast_ref::<Pod>().and_then(|pod| pod.status.as_ref()).map_or("", |status| &status.created_by)
}

/// No update changes `status.createdBy`, `status.changes`, `status.resultsId` or the ID and rewinds of `status.checkpoints`, or
/// removes the mark of a reused name.
pub(super) fn keep_origin(new: &mut AnyObject, old: &AnyObject) {
    if pod_creator(new) != pod_creator(old)
        && let Some(pod) = new.downcast_mut::<Pod>()
    {
        pod_creator(old).clone_into(&mut pod.status.get_or_insert_default().created_by);
    }
    let (Some(new), Some(old)) = (new.downcast_mut::<Job>(), old.downcast_ref::<Job>()) else { return };
    if api::retry::is_name_reused(old) {
        api::retry::mark_name_reused(new);
    }
    let (creator, changes) = old.status.as_ref().map_or(("", &[][..]), |it| (it.created_by.as_str(), &it.changes[..]));
    let results_id = api::files::results_id(old).unwrap_or_default();
    if new.status.is_some() || !creator.is_empty() || !changes.is_empty() || !results_id.is_empty() {
        let status = new.status.get_or_insert_default();
        creator.clone_into(&mut status.created_by);
        changes.clone_into(&mut status.changes);
        status.lineage = old.status.as_ref().and_then(|status| status.lineage.clone());
        results_id.clone_into(&mut status.results_id);
    }
    let checkpoints = old.status.as_ref().and_then(|status| status.checkpoints.clone());
    if new.status.is_some() || checkpoints.is_some() {
        let own = &mut new.status.get_or_insert_default().checkpoints;
        let attempt = own.as_ref().map(|series| series.attempt);
        *own = checkpoints.map(|series| JobCheckpoints { attempt: attempt.unwrap_or(series.attempt), ..series });
    }
}
