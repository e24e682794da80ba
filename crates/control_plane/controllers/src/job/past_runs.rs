//! Reads the history for awaited runs that their CronJob no longer records.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::meta::{self, Object};
use api::proto::batch_v1::{Job, JobDependency};
use api::proto::raftsman_v1::HistoryListRequest;
use api::verdict::Verdict;
use client::{Client, Informer, WorkQueue};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cache::job_view::JobView;

const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) enum Lookup {
    /// The dependent Job is queued when there is a result.
    Pending,
    /// The attempt that decides its result.
    Found(Arc<Job>),
    Unknown,
}

#[derive(Default)]
pub(super) struct PastRuns {
    state: Mutex<State>,
    requested: Notify,
}

#[derive(Default)]
struct State {
    /// By the key of the dependent Job and the name of the run. Jobs do not share results, because a run can be repeated.
    lookups: HashMap<String, HashMap<String, Lookup>>,
    due: Vec<(String, JobDependency)>,
}

impl PastRuns {
    pub fn follow(jobs: &Informer<JobView>) -> Arc<PastRuns> {
        let this = Arc::new(PastRuns::default());
        let past = this.clone();
        jobs.on_change(move |delta| {
            let both = delta.old.as_deref().zip(delta.new.as_deref());
            if both.is_none_or(|(old, new)| old.uid != new.uid || new.state.is_finished()) {
                past.state.lock().lookups.remove(&*delta.key);
            }
        });
        this
    }

    /// The first call starts the lookup.
    pub fn get(&self, dependent: &Job, on: &JobDependency) -> Lookup {
        let State { lookups, due } = &mut *self.state.lock();
        let start = || {
            due.push((dependent.key(), on.clone()));
            self.requested.notify_one();
            Lookup::Pending
        };
        lookups.entry(dependent.key()).or_default().entry(on.name.clone()).or_insert_with(start).clone()
    }

    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>, client: Client, queue: WorkQueue) {
        loop {
            self.requested.notified().await;
            let due = std::mem::take(&mut self.state.lock().due);
            for (key, on) in due {
                let result = read(&client, meta::split_key(&key).0, &on).await;
                if let Err(error) = &result {
                    tracing::warn!(key, run = on.name, %error, "cannot read the history of a dependency; retrying");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                if let Some(lookups) = self.state.lock().lookups.get_mut(&key) {
                    match result {
                        Ok(lookup) => lookups.insert(on.name, lookup),
                        Err(_) => lookups.remove(&on.name),
                    };
                }
                queue.add(key);
            }
        }
    }
}

async fn read(client: &Client, namespace: &str, on: &JobDependency) -> Result<Lookup, client::Error> {
    let (name, cron_job) = (on.name.clone(), on.cron_job.clone());
    let request = HistoryListRequest { namespace: namespace.into(), name, cron_job, ..Default::default() };
    let attempts = client.job_history(request).await?.records.into_iter().rev().filter_map(|record| record.job);
    let Some(latest) = deciding(attempts) else { return Ok(Lookup::Unknown) };
    let record = client.job_record(namespace, latest.name(), latest.uid()).await?;
    let is_partial = api::job_record::loses_progress(&record);
    let mut job = record.job.unwrap_or(latest);
    let status = job.status.get_or_insert_default();
    // A dependent that uses the outputs must not run on a part of them.
    status.outputs_left_out = status.outputs_left_out.max(is_partial.into());
    Ok(Lookup::Found(Arc::new(job)))
}

/// The attempt that decides the result. `attempts` are oldest first.
fn deciding(attempts: impl Iterator<Item = Job>) -> Option<Job> {
    let verdict = |job: &Job| Verdict::ended(job).unwrap_or_default();
    let attempts = attempts.filter(|job| !api::retry::is_name_reused(job));
    attempts.reduce(|earlier, job| if verdict(&job).supersedes(verdict(&earlier)) { job } else { earlier })
}

#[cfg(test)]
mod tests {
    use api::proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn the_retry_of_an_earlier_run_of_the_name_does_not_decide_although_it_ended_last() {
        let mut attempts = ["x", "x-r1"].map(|name| {
            let metadata = Some(ObjectMeta { name: name.into(), uid: name.into(), ..ObjectMeta::default() });
            Job { metadata, ..Job::default() }
        });
        assert_eq!(deciding(attempts.iter().cloned()).unwrap().name(), "x-r1");
        api::retry::mark_name_reused(&mut attempts[1]);
        assert_eq!(deciding(attempts.into_iter()).unwrap().name(), "x");
    }
}
