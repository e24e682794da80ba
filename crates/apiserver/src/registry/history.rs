//! The one place where the end of a Job is seen. It attaches the Job's record and webhook events to the write.

use api::job_record;
use api::job_state::{JobState, ended_at};
use api::meta::{self, Object as _};
use api::time::Instant;
use proto::batch_v1::{CronJob, Job};

use super::Registry;
use crate::auth::CONTROL_PLANE;
use crate::model::context::Identity;
use crate::model::object::AnyObject;
use crate::storage::commit::PreparedGroup;
use crate::storage::job_record::write::{Attachment, attach};
use crate::storage::job_record::{BATCH, SINCE};
use crate::storage::{version, webhook_event};

/// Bytes of `status.createdBy`.
const CREATOR_MAX: usize = 256;

impl Registry {
    /// Sets `status.createdBy` of a new Job. Without authentication there is no user to name.
    pub(super) fn set_creator(&self, identity: &Identity, new: &mut AnyObject) {
        let Some(job) = new.downcast_mut::<Job>() else { return };
        if version::current(&self.caches) < SINCE || *identity == Identity::internal() {
            return;
        }
        let cron_job = job_record::scheduled_by(job).filter(|_| identity.in_group(CONTROL_PLANE));
        job.status.get_or_insert_default().created_by =
            cron_job.unwrap_or_else(|| meta::cut(&identity.name, CREATOR_MAX).to_owned());
    }

    /// What accompanies a write that changes `old` into `new`, and that removes the object if `is_removed`.
    pub(super) fn attachment(&self, old: &AnyObject, new: &AnyObject, is_removed: bool, now: Instant) -> Attachment {
        if let (Some(old), Some(new)) = (old.downcast_ref::<CronJob>(), new.downcast_ref::<CronJob>()) {
            let event = if is_removed { None } else { webhook_event::cron_job_updated(&self.caches, old, new, now) };
            return Attachment { event, ..Attachment::default() };
        }
        let (Some(old), Some(new)) = (old.downcast_ref::<Job>(), new.downcast_ref::<Job>()) else {
            return Attachment::default();
        };
        let had_finished = JobState::of(old).is_finished();
        let finishes = !had_finished && JobState::of(new).is_finished();
        let is_due = finishes || (is_removed && (!had_finished || self.may_lack_record(old, now)));
        let namespace = is_due.then(|| self.recording_namespace(new.namespace())).flatten();
        let mut attachment = namespace.map(|uid| self.history.attachment(&uid, new, now)).unwrap_or_default();
        if finishes {
            attachment.event =
                webhook_event::job_finished(&self.caches, new, &|name| self.recorded_result(new, name), now);
        }
        attachment
    }

    /// The newest result of the Job `name`, which is an earlier run or attempt of `job`.
    fn recorded_result(&self, job: &Job, name: &str) -> Option<&'static str> {
        let uid = self.namespace_uid(job.namespace())?;
        let index = self.history.index();
        let namespace = index.namespace(&uid)?;
        // A CronJob's runs are sorted, which saves a scan of the namespace in every run's Commit.
        let entry = match job_record::cron_job(job) {
            Some(cron_job) => namespace.runs.get(cron_job)?.iter().rev().find(|run| *run.name == *name),
            None => namespace.find(name, ""),
        };
        entry.map(|entry| entry.result)
    }

    /// The UID of the namespace of this name.
    pub(crate) fn namespace_uid(&self, name: &str) -> Option<String> {
        self.caches.kind(crate::model::strategy::namespaces()).get(name).map(|namespace| namespace.uid())
    }

    /// The same, unless no records are written in that namespace.
    fn recording_namespace(&self, name: &str) -> Option<String> {
        let namespace = self.caches.kind(crate::model::strategy::namespaces()).get(name)?;
        (version::current(&self.caches) >= SINCE && namespace.field("status.phase") != "Terminating")
            .then(|| namespace.uid())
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
        tokio::spawn(write).await.ok();
    }
}

/// No update changes `status.createdBy`.
pub(super) fn keep_creator(new: &mut AnyObject, old: &AnyObject) {
    let (Some(new), Some(old)) = (new.downcast_mut::<Job>(), old.downcast_ref::<Job>()) else { return };
    let creator = old.status.as_ref().map_or("", |status| &status.created_by);
    if new.status.is_some() || !creator.is_empty() {
        creator.clone_into(&mut new.status.get_or_insert_default().created_by);
    }
}
