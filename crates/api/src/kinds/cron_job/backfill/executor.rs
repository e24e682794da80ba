//! Executes the plan of a backfill. All I/O is behind [`Cluster`], which the API server and the CLI implement.

use std::collections::HashMap;
use std::fmt::Display;

use proto::batch_v1::{CronJob, Job};

use super::{Action, Run, add_successes};
use crate::meta::Object;
use crate::retry;

/// The requests of a backfill, made with the permissions of its user.
pub trait Cluster: Sync {
    /// Why a request failed.
    type Error: Display + Send;

    /// Kubernetes' machine-readable reason, such as `Conflict`.
    fn reason(error: &Self::Error) -> &str;

    /// The CronJob's attempts, as [`add_successes`] takes them. Empty without a history that the user may read.
    fn history(&self, cron_job: &CronJob) -> impl Future<Output = Result<Vec<(String, bool)>, Self::Error>> + Send;

    /// Creates a Job.
    fn create(&self, job: Job) -> impl Future<Output = Result<Job, Self::Error>> + Send;

    /// Retries a Job, and with it the Jobs that it has blocked.
    fn retry(&self, namespace: &str, name: &str) -> impl Future<Output = Result<Outcome, Self::Error>> + Send;
}

/// The effect of one run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The new Jobs.
    pub created: Vec<Job>,
    /// What a retry has left out, or why it was rejected.
    pub warnings: Vec<String>,
}

/// One backfill in progress.
pub struct Executor<C> {
    cluster: C,
    /// The retries so far, by [`key`]. A retry includes the runs of later steps that its Job had blocked.
    retries: HashMap<(String, String), Job>,
}

/// The namespace, and the name of the first attempt.
fn key(job: &Job) -> (String, String) {
    (job.namespace().to_owned(), retry::known_as(job).to_owned())
}

impl<C: Cluster> Executor<C> {
    /// A backfill that has done nothing yet.
    pub fn new(cluster: C) -> Self {
        Executor { cluster, retries: HashMap::new() }
    }

    /// Adds the successes that only the history has. [`super::plan`] needs them both to skip a time and to warn of repeating it.
    ///
    /// # Errors
    /// Those of [`Cluster::history`].
    pub async fn read_history(&self, cron_jobs: &mut [CronJob]) -> Result<(), C::Error> {
        for cron_job in cron_jobs {
            let attempts = self.cluster.history(cron_job).await?;
            add_successes(cron_job, attempts);
        }
        Ok(())
    }

    /// Performs the next run of the plan, and updates `run` to what has happened.
    ///
    /// # Errors
    /// Any that ends the backfill. A rejected retry does not, because repeating the backfill would not attempt it again.
    pub async fn perform(&mut self, run: &mut Run) -> Result<Outcome, C::Error> {
        let (id, mut outcome) = (key(&run.job), Outcome::default());
        match run.action {
            _ if self.retries.contains_key(&id) => {}
            Action::Create => match self.cluster.create(run.job.clone()).await {
                // A Job that has taken the name of a new attempt may run the old template.
                Err(error) if C::reason(&error) == "AlreadyExists" && id.1 == run.job.name() => {
                    run.action = Action::Exists
                }
                created => {
                    run.job = created?;
                    outcome.created.push(run.job.clone());
                }
            },
            Action::Retry => match self.cluster.retry(&id.0, &id.1).await {
                // Another dependency has failed too, or RBAC or admission denies it.
                Err(error) if matches!(C::reason(&error), "Conflict" | "Forbidden") => {
                    run.action = Action::Failed;
                    outcome.warnings.push(format!("{} has failed, and was not retried: {error}", run.job.name()));
                }
                retried => {
                    outcome = retried?;
                    self.retries.extend(outcome.created.iter().map(|job| (key(job), job.clone())));
                }
            },
            Action::Exists | Action::Failed | Action::Succeeded => {}
        }
        if let Some(retry) = self.retries.get(&id) {
            (run.action, run.job) = (Action::Retry, retry.clone());
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use proto::raftsman_v1::BackfillRequest;
    use serde_json::json;

    use super::super::tests::{cron_job, decode};
    use super::*;
    use crate::time;

    /// Rejects every write with this reason, if there is one. A retry includes the Job `report`.
    struct Fake(Option<&'static str>);

    impl Cluster for Fake {
        type Error = &'static str;

        fn reason(error: &Self::Error) -> &str {
            error
        }

        async fn history(&self, _: &CronJob) -> Result<Vec<(String, bool)>, Self::Error> {
            let attempts = [("a-1440", false), ("a-2880", true), ("a-1440", true), ("a-2880", false)];
            Ok(attempts.map(|(name, has_succeeded)| (name.to_owned(), has_succeeded)).into())
        }

        async fn create(&self, mut job: Job) -> Result<Job, Self::Error> {
            job.metadata.get_or_insert_default().uid = "new".to_owned();
            self.0.map_or(Ok(job), Err)
        }

        async fn retry(&self, namespace: &str, name: &str) -> Result<Outcome, Self::Error> {
            let retry = |of| {
                let metadata = json!({"name": format!("{of}-r1"), "namespace": namespace});
                decode(&json!({"metadata": metadata, "status": {"retryOf": of}}))
            };
            self.0.map_or(Ok(Outcome { created: [name, "report"].map(retry).into(), warnings: Vec::new() }), Err)
        }
    }

    fn ready<T>(future: impl Future<Output = T>) -> T {
        match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => value,
            Poll::Pending => panic!("the fake never waits"),
        }
    }

    fn run(action: Action, namespace: &str, name: &str) -> Run {
        Run::new(decode(&json!({"metadata": {"name": name, "namespace": namespace}})), action)
    }

    #[test]
    fn a_success_that_only_the_history_has_is_skipped_or_warned_of() {
        let mut cron_jobs = vec![cron_job("a", "@daily", &[])];
        ready(Executor::new(Fake(None)).read_history(&mut cron_jobs)).unwrap();
        let planned = |skip_succeeded| {
            let request = BackfillRequest { from: "1970-01-02".to_owned(), skip_succeeded, ..Default::default() };
            let now = time::parse_rfc3339("1970-01-03T12:00:00Z").unwrap();
            let runs = super::super::plan(cron_jobs.clone(), &[], &request, now, 10).unwrap().remove(0).runs;
            runs.iter().map(|run| (run.action, run.note())).collect::<Vec<_>>()
        };
        let warning = "a-1440 repeats a run that has succeeded".to_owned();
        assert_eq!(planned(false), [(Action::Create, Some(warning)), (Action::Create, None)]);
        assert_eq!(planned(true), [(Action::Succeeded, None), (Action::Create, None)]);
    }

    #[test]
    fn a_run_gets_the_job_that_was_created() {
        let mut run = run(Action::Create, "etl", "load");
        let outcome = ready(Executor::new(Fake(None)).perform(&mut run)).unwrap();
        assert_eq!((run.action, run.job.uid()), (Action::Create, "new"));
        assert_eq!(outcome.created, [run.job]);
    }

    #[test]
    fn a_retry_covers_the_later_runs_of_its_namespace() {
        let mut executor = Executor::new(Fake(None));
        let mut perform = |action, namespace, name| {
            let mut run = run(action, namespace, name);
            let created = ready(executor.perform(&mut run)).unwrap().created.len();
            format!("{} {} {created}", run.job.name(), run.action.word())
        };
        assert_eq!(perform(Action::Retry, "etl", "load"), "load-r1 Retried 2");
        for action in [Action::Retry, Action::Create, Action::Failed] {
            assert_eq!(perform(action, "etl", "report"), "report-r1 Retried 0");
        }
        assert_eq!(perform(Action::Create, "other", "report"), "report Created 1");
    }

    #[test]
    fn an_existing_job_or_a_rejected_retry_does_not_end_the_backfill() {
        let perform = |action, reason| {
            let mut run = run(action, "etl", "load");
            let outcome = ready(Executor::new(Fake(Some(reason))).perform(&mut run));
            outcome.map(|outcome| (run.action, outcome.warnings))
        };
        assert_eq!(perform(Action::Create, "AlreadyExists"), Ok((Action::Exists, Vec::new())));
        for reason in ["Conflict", "Forbidden"] {
            let warning = format!("load has failed, and was not retried: {reason}");
            assert_eq!(perform(Action::Retry, reason), Ok((Action::Failed, vec![warning])));
            assert_eq!(perform(Action::Create, reason), Err(reason));
        }
        for reason in ["Unauthorized", "ServiceUnavailable"] {
            assert_eq!(perform(Action::Retry, reason), Err(reason));
        }
        for action in [Action::Exists, Action::Failed, Action::Succeeded] {
            assert_eq!(perform(action, "Forbidden"), Ok((action, Vec::new())));
        }
    }
}
