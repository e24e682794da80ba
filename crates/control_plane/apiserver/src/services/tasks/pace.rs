//! Measures the running tasks of a Job and samples its successes, for [`api::tasks::pace`].

use std::cmp::Reverse;
use std::time::Duration;

use api::indexes::is_indexed;
use api::job_state::JobState;
use api::meta::Object;
use api::status::StatusError;
use api::tasks::attempts;
use api::tasks::pace::{self, SUCCESSES_MIN};
use api::tasks::states::State;
use apiserver_core::model::context::RequestContext;
use proto::batch_v1::Job;
use proto::raftsman_v1::{Straggler, TaskPace};

use super::parameters::Reader;
use super::pods::{self, ByUid, Cached, Pods};
use super::{Detail, Tasks, in_place};
use crate::services::history;

/// The successes whose median is taken.
const SAMPLE_MAX: usize = 200;
/// The running Pods that are compared with it.
const RUNNING_MAX: usize = 1000;
/// For the archive, and again for parameters. An explanation is useful without either.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);

impl Tasks {
    /// `TaskService/GetPace`.
    pub async fn get_pace(
        &self,
        ctx: &RequestContext,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Result<TaskPace, StatusError> {
        let found = history::find(&self.registry, ctx, namespace, name, uid).await?;
        if found.record.is_some() {
            return Ok(TaskPace::default());
        }
        Ok(self.pace(ctx, &found.job).await.unwrap_or_default())
    }

    /// For an existing Job that the caller has been allowed to get. `None` unless a Pod runs.
    pub(crate) async fn pace(&self, ctx: &RequestContext, job: &Job) -> Option<TaskPace> {
        if JobState::of(job).is_finished() {
            return None;
        }
        in_place(Box::pin(self.measure_pace(ctx, job))).await
    }

    async fn measure_pace(&self, ctx: &RequestContext, job: &Job) -> Option<TaskPace> {
        let pods = Pods::of(&self.registry, std::slice::from_ref(job));
        let mut active = Vec::from_iter(pods.all().filter(|pod| pod.phase() == "Running"));
        if active.is_empty() {
            return None;
        }
        active.sort_by_key(|pod| pod.revision());
        let oldest = active.iter().take(RUNNING_MAX).filter_map(|pod| pod.decode());
        let mut measured: ByUid = oldest.map(|pod| (pod.uid().to_owned(), pods::runs(&pod))).collect();
        pods::measure(&self.registry, &mut measured).await;
        let has_indexes = job.spec.as_ref().is_some_and(is_indexed);
        let mut running = Vec::new();
        for pod in measured.values() {
            let Some(attempt) = pod.attempt(ctx.now) else { continue };
            running.push(Straggler {
                index: pod.index().filter(|_| has_indexes),
                run_seconds: attempt.duration_seconds.unwrap_or(0),
                silent_seconds: attempt.silent_seconds,
                pod: attempt.pod,
            });
        }
        Some(pace::of(job, self.successes(ctx, job, &pods).await, &running, active.len()))
    }

    /// The durations of the latest successes. The archive is read only if too few of their Pods exist.
    async fn successes(&self, ctx: &RequestContext, job: &Job, pods: &Pods) -> Vec<i64> {
        let mut succeeded = Vec::from_iter(pods.all().filter(|pod| pod.phase() == "Succeeded"));
        succeeded.sort_by_key(|pod| Reverse(pod.revision()));
        let latest = succeeded.into_iter().take(SAMPLE_MAX).filter_map(Cached::decode);
        let durations = Vec::from_iter(latest.filter_map(|pod| pods::runs(&pod).attempt(ctx.now)?.duration_seconds));
        let counted = job.status.as_ref().map_or(0, |status| status.succeeded.max(0)) as usize;
        if durations.len() >= SUCCESSES_MIN.min(counted) {
            return durations;
        }
        let archived = async {
            let mut table = self.open(ctx, job.clone()).await.ok()?;
            let all = table.states().select(&[State::Succeeded]);
            let earlier = (all.len() as usize).saturating_sub(SAMPLE_MAX);
            let indexes = Vec::from_iter(all.iter().skip(earlier).map(i32::cast_unsigned));
            let tasks = table.read(&indexes, Detail { parameters: false, attempts: true }).await;
            Some(Vec::from_iter(tasks.iter().filter_map(|task| attempts::current(task)?.duration_seconds)))
        };
        let archived = tokio::time::timeout(SOURCE_TIMEOUT, archived).await.ok().flatten();
        archived.filter(|archived| archived.len() > durations.len()).unwrap_or(durations)
    }

    /// Names the stragglers, with their parameters if the caller may read those.
    pub(crate) async fn straggler_notes(&self, ctx: &RequestContext, job: &Job, pace: &TaskPace) -> Vec<String> {
        if pace.stragglers.is_empty() {
            return Vec::new();
        }
        let read = async {
            let mut reader = Reader::open(&self.files, ctx, job).await.ok()??;
            let mut rows = Vec::new();
            for straggler in &pace.stragglers {
                rows.push(reader.row(straggler.index?).await.ok()?.ok());
            }
            Some(rows)
        };
        let rows = tokio::time::timeout(SOURCE_TIMEOUT, read).await.ok().flatten();
        pace::notes(pace, &rows.unwrap_or_default())
    }
}
