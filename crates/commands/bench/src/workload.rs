//! Runs Jobs with generated names, and checks their results. Results come from a watch, because a finished Job may be retired.

use std::collections::HashSet;
use std::time::Duration;

use api::job_state::JobState;
use api::meta::Object;
use client::watch::{Event, WatchOptions};
use client::{Client, ListOptions};
use exit_code::Failure;
use futures::{StreamExt, TryStreamExt};
use proto::batch_v1::Job;
use proto::core_v1::Namespace;
use proto::meta_v1::ObjectMeta;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::objects::{RUN_LABEL, new_run};
use super::simulation::{self, next_events};

pub const NAMESPACE: &str = "default";
/// A benchmark fails if its Jobs make no progress for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const PARALLELISM: i32 = 2000;
const UNFINISHED_JOBS_MAX: usize = 500;
const CREATES_AT_ONCE: usize = 32;

/// A Job of one Pod, which succeeds at once. It and its Pods have a new value of `RUN_LABEL`.
pub fn single() -> Job {
    let labels = ObjectMeta { labels: [(RUN_LABEL.to_owned(), new_run())].into(), ..Default::default() };
    let metadata = ObjectMeta { generate_name: "bench-".into(), namespace: NAMESPACE.into(), ..labels.clone() };
    let mut job = simulation::job(metadata, simulation::pod_spec(simulation::resources(100, 100)), 0);
    *pod_metadata(&mut job) = labels;
    job
}

pub fn array(tasks: i32) -> Job {
    let mut job = single();
    let spec = job.spec.get_or_insert_default();
    (spec.completions, spec.parallelism) = (Some(tasks), Some(tasks.min(PARALLELISM)));
    spec.completion_mode = Some("Indexed".into());
    job
}

/// Sets how the Job's Pods run and end.
pub fn simulate(mut job: Job, settings: &str) -> Job {
    pod_metadata(&mut job).annotations.insert("raftsman.io/simulate".into(), settings.into());
    job
}

/// Makes each Pod print a line, which its node uploads to the log archive.
pub fn with_log(mut job: Job) -> Job {
    pod_metadata(&mut job).annotations.insert(api::log_run::SIMULATED_LOG.into(), "done\n".into());
    job
}

fn pod_metadata(job: &mut Job) -> &mut ObjectMeta {
    job.spec.get_or_insert_default().template.get_or_insert_default().metadata.get_or_insert_default()
}

/// Selects the Job, its copies and retries, and their Pods.
pub fn selector(job: &Job) -> String {
    format!("{RUN_LABEL}={}", job.label(RUN_LABEL).unwrap_or_default())
}

/// For a watch of future changes to what [`selector`] selects.
pub async fn from_now(client: &Client, job: &Job) -> Result<WatchOptions, Failure> {
    let resource_version = client.list::<Namespace>(ListOptions::default()).await?.metadata.resource_version;
    Ok(WatchOptions {
        namespace: NAMESPACE.into(),
        label_selector: selector(job),
        resource_version,
        ..Default::default()
    })
}

/// Runs copies of a Job. Each must complete without a failed Pod.
pub async fn complete(client: &Client, job: &Job, copies: i32) -> Result<(), Failure> {
    run(client, job, copies, |job| check(job, 0)).await
}

/// Runs copies of a Job, and calls `finished` once for each.
pub async fn run(
    client: &Client,
    job: &Job,
    copies: i32,
    mut finished: impl FnMut(&Job) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut watch = client.watch::<Job>(from_now(client, job).await?).await?;
    let slots = Semaphore::new(UNFINISHED_JOBS_MAX);
    let creates = futures::stream::iter(0..copies).map(async |_| {
        slots.acquire().await.map_err(Failure::failed)?.forget();
        client.create(job.clone()).await.map(drop).map_err(Failure::from)
    });
    let follow = async {
        let (mut unfinished, mut left, mut changed) = (HashSet::new(), copies, Instant::now());
        while left > 0 {
            let stalled = |_| Failure::Failed(format!("{left} Jobs made no progress for {STALL_TIMEOUT:?}"));
            for event in timeout_at(changed + STALL_TIMEOUT, next_events(&mut watch)).await.map_err(stalled)?? {
                match event {
                    Event::Added(job) => drop(unfinished.insert(job.name().to_owned())),
                    Event::Modified(job) if is_finished(&job) && unfinished.remove(job.name()) => {
                        finished(&job)?;
                        slots.add_permits(1);
                        left -= 1;
                    }
                    Event::Modified(_) => {}
                    Event::Deleted(job) if unfinished.contains(job.name()) => {
                        return Err(Failure::Failed(format!("Job {} was deleted before it finished", job.name())));
                    }
                    Event::Deleted(_) | Event::Bookmark { .. } => continue,
                }
                changed = Instant::now();
            }
        }
        Ok(())
    };
    tokio::try_join!(creates.buffer_unordered(CREATES_AT_ONCE).try_collect::<()>(), follow).map(drop)
}

pub fn is_finished(job: &Job) -> bool {
    matches!(JobState::of(job), JobState::Complete | JobState::Failed)
}

/// Checks that exactly `failed` tasks of a finished Job have failed, and that the others have succeeded.
pub fn check(job: &Job, failed: i32) -> Result<(), Failure> {
    let found = cli::Progress::of(job);
    let state = if failed == 0 { JobState::Complete } else { JobState::Failed };
    let (expected, actual) = ((state, found.wanted - failed, failed), (found.state, found.succeeded, found.failed));
    if actual == expected {
        return Ok(());
    }
    let (name, message) = (job.name(), found.message);
    Err(Failure::Failed(format!("Job {name}: (state, succeeded, failed) is {actual:?}, not {expected:?}. {message}")))
}
