//! Finds the objects and history records that need a namespace's uploads and results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::indexes::Indexes;
use api::job_record::COMPLETE;
use api::job_state::JOB_TRACKING;
use api::status::StatusError;
use api::{checkpoint, cron_records, meta};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::resource_of;
use apiserver_core::model::workload;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::job_record::index::Entry;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Pod, PodTemplate};

use super::dependents::Dependents;
use super::retention::GUARANTEED_TIME;
use super::service::Namespace;

/// An object that needs an upload or a Job's results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    /// Such as "CronJob nightly".
    pub name: String,
    pub need: Need,
}

/// What would fail without the files, in rising order of importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// The rerun of a deleted Job that has succeeded, or failed long ago. It had ended by this time, in Unix milliseconds.
    Rerun(i64),
    /// The retry of any other finished work.
    Retry,
    /// A CronJob, or unfinished work.
    Run,
}

#[derive(Debug, Default)]
pub(super) struct Uses {
    /// By digest or `resultsId`: the user with the greatest need.
    pub users: BTreeMap<String, User>,
    /// The UIDs of Pods that their Job may still count as a success.
    pub uncounted: BTreeSet<String>,
    /// By ID of checkpoints, how often retries have chosen an earlier one.
    pub rewinds: BTreeMap<String, u32>,
    /// By ID of checkpoints, the tasks that will not resume from them.
    pub succeeded: BTreeMap<String, Succeeded>,
    pub dependents: Dependents,
}

#[derive(Debug)]
pub(super) struct Succeeded {
    pub indexes: Indexes,
    /// They are those of an unfinished Job. Otherwise all finished attempts agree on them.
    pub is_running: bool,
}

/// A failure that has ended before `retried_since` is unlikely to be retried, and must not fill a quota for ever.
fn need_of(entry: &Entry, retried_since: i64) -> Need {
    // Its end was rounded down to a second.
    let end = entry.end.timestamp_millis() + 1000;
    if entry.result == COMPLETE || end < retried_since { Need::Rerun(end) } else { Need::Retry }
}

impl Uses {
    pub fn has_succeeded(&self, checkpoints_id: &str, index: Option<u32>) -> bool {
        let succeeded = self.succeeded.get(checkpoints_id).zip(index);
        succeeded.is_some_and(|(succeeded, index)| succeeded.indexes.contains(index.cast_signed()))
    }

    /// Covers everything that the cache has at the call.
    pub async fn find(handles: &Handles, namespace: &Namespace) -> Result<Uses, StatusError> {
        let mut uses = Uses::default();
        // In the order in which they pass their files on, so that none is missed while it does.
        for resource in
            [resource_of::<PodTemplate>(), resource_of::<CronJob>(), resource_of::<Job>(), resource_of::<Pod>()]
        {
            let objects = handles.caches.kind(resource).view(&namespace.name, 0).objects;
            threads::in_place(|| objects.iter().for_each(|object| uses.add_cached(object)));
        }
        handles.history.reached(handles.caches.revision()).await?;
        uses.add_history(handles, namespace.uid.as_str().into()).await?;
        threads::in_place(|| uses.dependents.resolve(handles, &namespace.name));
        Ok(uses)
    }

    fn add_cached(&mut self, object: &CachedObject) {
        let finished = object.finished().filter(|finished| {
            !finished.may_read_results && !finished.needed_files.iter().any(|id| checkpoint::is_id(id))
        });
        let Some(finished) = finished else { return self.add_live(&*object.decode()) };
        for id in &finished.needed_files {
            let name = format!("{} {}", object.resource().info.kind, object.name());
            self.add(id, &User { name, need: Need::Retry });
        }
    }

    fn add_live(&mut self, object: &dyn Object) {
        let (metadata, is_finished) = (object.metadata(), workload::is_finished(object));
        let phase = object.downcast_ref::<Pod>().map(|pod| pod.status.as_ref().map_or("", |status| &status.phase));
        let need = if is_finished { Need::Retry } else { Need::Run };
        let user = User { name: format!("{} {}", object.kind().kind, metadata.name), need };
        self.add_needed(object, &user);
        self.dependents.add(object);
        if let Some(job) = object.downcast_ref() {
            self.add_rewinds(job);
        }
        // A more frequent CronJob reads the latest run of a rare one.
        let runs =
            object.downcast_ref::<CronJob>().and_then(|it| it.status.as_ref()).into_iter().flat_map(|it| &it.runs);
        let latest = runs
            .filter(|run| run.result == COMPLETE && run.manual_time.is_none())
            .max_by_key(|run| cron_records::time_of(run));
        if let Some(summary) = latest.and_then(|run| run.summary.as_ref()) {
            self.add(&summary.results_id, &User { need: Need::Retry, ..user });
            self.dependents.add_input(&summary.results_id);
        }
        if phase.is_some_and(|phase| phase != "Failed") && meta::has_finalizer(metadata, JOB_TRACKING) {
            self.uncounted.insert(metadata.uid.clone());
        }
    }

    async fn add_history(&mut self, handles: &Handles, namespace_uid: Arc<str>) -> Result<(), StatusError> {
        let (mut templates, mut unsuccessful) = (BTreeMap::new(), Vec::new());
        let now = handles.now().timestamp_millis();
        let retried_since = if handles.history.has_retention() { i64::MIN } else { now - GUARANTEED_TIME };
        let need_of = |entry: &Entry| need_of(entry, retried_since);
        for entry in handles.history.index().namespace(&namespace_uid).iter().flat_map(|all| all.records.values()) {
            if let Some(hash) = &entry.template {
                let known = templates.entry(hash.clone()).or_insert_with(|| entry.clone());
                if need_of(entry) > need_of(known) {
                    *known = entry.clone();
                }
            }
            if need_of(entry) == Need::Retry {
                unsuccessful.push((namespace_uid.clone(), entry.clone()));
            }
        }
        let user = |name: &str, need| User { name: format!("Job {name} (history)"), need };
        let (hashes, entries): (Vec<_>, Vec<_>) = templates.into_iter().unzip();
        for (hashes, entries) in hashes.chunks(BATCH).zip(entries.chunks(BATCH)) {
            for (template, entry) in
                handles.history.templates_by_hash(&namespace_uid, hashes).await?.iter().zip(entries)
            {
                self.add_needed(template, &user(&entry.name, need_of(entry)));
            }
        }
        for batch in unsuccessful.chunks(BATCH) {
            for job in handles.history.read(batch).await?.into_iter().filter_map(|record| record.job) {
                let user = user(&Object::metadata(&job).name, Need::Retry);
                self.add_rewinds(&job);
                self.dependents.add_job(&job);
                workload::needed_results(&job).for_each(|id| self.add(id, &user));
            }
        }
        Ok(())
    }

    fn add_rewinds(&mut self, job: &Job) {
        if let Some(series) = job.status.as_ref().and_then(|status| status.checkpoints.as_ref()) {
            let known = self.rewinds.entry(series.id.clone()).or_default();
            *known = series.rewinds.cast_unsigned().max(*known);
            self.add_successes(&series.id, job);
        }
    }

    /// A retry can repeat a task that had succeeded.
    fn add_successes(&mut self, checkpoints_id: &str, job: &Job) {
        let mut indexes = Indexes::known(job.status.as_ref().map_or("", |status| &status.completed_indexes), i32::MAX);
        let is_running = !workload::is_finished(job);
        match self.succeeded.get(checkpoints_id) {
            Some(known) if known.is_running == is_running => indexes = indexes.common(&known.indexes),
            Some(known) if known.is_running => return,
            _ => {}
        }
        self.succeeded.insert(checkpoints_id.to_owned(), Succeeded { indexes, is_running });
    }

    fn add_needed(&mut self, object: &dyn Object, user: &User) {
        workload::needed_files(object, user.need < Need::Run).for_each(|id| self.add(id, user));
    }

    fn add(&mut self, id: &str, user: &User) {
        if self.users.get(id).is_none_or(|known| known.need < user.need) {
            self.users.insert(id.to_owned(), user.clone());
        }
    }
}
