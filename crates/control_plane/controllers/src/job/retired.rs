//! The retired Jobs that unfinished Jobs depend on, read from the history.
//!
//! Only a record that is marked as retired stands in for its Job. After a user's deletion, dependents wait for a new Job of that name.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::meta::{self, Object};
use api::proto::batch_v1::Job;
use api::proto::raftsman_v1::{HistoryListRequest, JobRecord};
use client::{Client, Informer, WorkQueue};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cache::job_indices::{JOBS_BY_PARENT, known_key};
use crate::cache::job_view::JobView;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct RetiredJobs {
    state: Mutex<State>,
    changed: Notify,
}

/// By the keys that dependents know the Jobs by.
#[derive(Default)]
struct State {
    found: HashMap<String, Arc<Job>>,
    /// To be looked up, or forgotten if nothing depends on them.
    due: BTreeSet<String>,
}

impl RetiredJobs {
    pub fn follow(jobs: &Informer<JobView>) -> Arc<RetiredJobs> {
        let this = Arc::new(RetiredJobs::default());
        let (retired, informer) = (this.clone(), jobs.clone());
        jobs.on_change(move |delta| {
            let [old, new] = [delta.old.as_deref(), delta.new.as_deref()];
            let gone = old.filter(|old| new.is_none_or(|new| new.uid != old.uid));
            let gone = gone.map(|job| job.decoded().map_or_else(|| delta.key.to_string(), known_key));
            let gone = gone.filter(|key| !informer.by_index(JOBS_BY_PARENT, key).is_empty());
            let [before, after] = [old, new].map(upstream_keys);
            if gone.is_some() || before != after {
                let mut state = retired.state.lock();
                if let Some(key) = &gone {
                    state.found.remove(key);
                }
                state.due.extend(before.symmetric_difference(&after).cloned().chain(gone));
                retired.changed.notify_one();
            }
        });
        this
    }

    /// The latest retired attempt of the Job with this key.
    pub fn get(&self, key: &str) -> Option<Arc<Job>> {
        self.state.lock().found.get(key).cloned()
    }

    /// Puts the dependents of each Job that it finds into `queue`. It runs until it is dropped.
    pub async fn run(self: Arc<Self>, client: Client, jobs: Informer<JobView>, queue: WorkQueue) {
        loop {
            self.changed.notified().await;
            let due = std::mem::take(&mut self.state.lock().due);
            for key in due {
                let mut waiting = jobs.by_index(JOBS_BY_PARENT, &key);
                waiting.retain(|job| !job.state.is_finished());
                let is_needed = !waiting.is_empty() && jobs.get_key(&key).is_none();
                match if is_needed { read(&client, &jobs, &key).await } else { Ok(None) } {
                    Ok(None) => drop(self.state.lock().found.remove(&key)),
                    Ok(Some(job)) => {
                        self.state.lock().found.insert(key, Arc::new(job));
                        waiting.iter().for_each(|job| queue.add(meta::key_of(&job.namespace, &job.name)));
                    }
                    Err(error) => {
                        tracing::debug!(key, %error, "cannot read the history of a dependency; retrying");
                        self.state.lock().due.insert(key);
                        self.changed.notify_one();
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }
}

/// What an unfinished Job depends on, apart from runs of CronJobs, which are never retired.
fn upstream_keys(job: Option<&JobView>) -> BTreeSet<String> {
    let Some(job) = job.filter(|job| !job.state.is_finished()).and_then(JobView::decoded) else {
        return BTreeSet::new();
    };
    let named = api::dependency::of(job).into_iter().filter(|on| on.cron_job.is_empty());
    named.map(|on| meta::key_of(job.namespace(), &on.name)).collect()
}

async fn read(client: &Client, jobs: &Informer<JobView>, key: &str) -> Result<Option<Job>, client::Error> {
    let (namespace, name) = meta::split_key(key);
    let request = HistoryListRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    let mut records = client.job_history(request).await?.records;
    let exists = |job: &Job| jobs.get(namespace, job.name()).is_some_and(|live| live.uid == job.uid());
    records.retain(|record| record.retired || !record.job.as_ref().is_some_and(exists));
    let Some(job) = latest_retired(&records, name) else { return Ok(None) };
    Ok(client.job_record(namespace, job.name(), job.uid()).await?.job)
}

/// `records` are those of the name and its retries that no longer exist, newest first. If a user has deleted the latest attempt,
/// the result that it replaced does not count again.
fn latest_retired<'a>(records: &'a [JobRecord], name: &str) -> Option<&'a Job> {
    let first = records.iter().find(|record| record.job.as_ref().is_some_and(|job| job.name() == name))?;
    let is_ignored = |job: &Job| api::retry::is_name_reused(job) || api::rerun::is_withdrawn(job);
    let latest = records.iter().find(|record| !record.job.as_ref().is_some_and(is_ignored))?;
    latest.job.as_ref().filter(|_| first.retired && latest.retired)
}

#[cfg(test)]
mod tests {
    use api::proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn the_retry_of_an_earlier_job_of_the_name_does_not_stand_in_although_it_ended_last() {
        let mut records = ["x-r1", "x"].map(|name| {
            let metadata = Some(ObjectMeta { name: name.into(), uid: name.into(), ..ObjectMeta::default() });
            JobRecord { job: Some(Job { metadata, ..Job::default() }), retired: true, ..JobRecord::default() }
        });
        assert_eq!(latest_retired(&records, "x").unwrap().name(), "x-r1");
        api::retry::mark_name_reused(records[0].job.as_mut().unwrap());
        assert_eq!(latest_retired(&records, "x").unwrap().name(), "x");
    }

    #[test]
    fn a_retired_job_stands_although_its_withdrawn_rerun_was_deleted() {
        let mut records = ["x-r1", "x"].map(|name| {
            let metadata = Some(ObjectMeta { name: name.into(), uid: name.into(), ..ObjectMeta::default() });
            JobRecord { job: Some(Job { metadata, ..Job::default() }), retired: name == "x", ..JobRecord::default() }
        });
        assert!(latest_retired(&records, "x").is_none());
        let rerun = records[0].job.as_mut().unwrap();
        api::rerun::mark(rerun, "one");
        api::job_state::cancel(rerun, Default::default());
        assert_eq!(latest_retired(&records, "x").unwrap().name(), "x");
    }
}
