//! An array with scattered failures, for which `job why` and `job retry` must work as long as the cluster has its record.

use std::time::Duration;

use api::meta::Object;
use client::Client;
use client::watch::Event;
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::Pod;

use super::cluster::Cluster;
use super::report::Report;
use super::simulation::next_events;
use super::workload::{self, NAMESPACE, STALL_TIMEOUT};

const EXIT_CODE: i32 = 3;

#[derive(Clone, Copy, PartialEq)]
enum State {
    Stored,
    /// Only its record is left.
    Retired,
    Pruned,
}

pub struct FailedArray {
    job: Job,
    tasks: i32,
    failed: Vec<i32>,
    state: State,
    is_retried: bool,
    report: Report,
}

impl FailedArray {
    /// Runs an array in which every seventh index fails.
    pub async fn run(client: &Client, tasks: i32, report: Report) -> Result<FailedArray, Failure> {
        let failed: Vec<i32> = (0..tasks).step_by(7).collect();
        let indexes = failed.iter().map(i32::to_string).collect::<Vec<_>>().join("+");
        let mut job = workload::simulate(workload::array(tasks), &format!("exit={EXIT_CODE},indexes={indexes}"));
        job.spec.get_or_insert_default().backoff_limit_per_index = Some(0);
        workload::run(client, &job.clone(), 1, |finished| {
            job.clone_from(finished);
            workload::check(finished, failed.len() as i32)
        })
        .await?;
        Ok(FailedArray { job, tasks, failed, state: State::Stored, is_retried: false, report })
    }

    /// Runs both commands. Only the first retry starts from this Job, so it is a dry run until the Job is retired or `is_last`.
    pub async fn check(&mut self, cluster: &Cluster, is_last: bool) -> Result<(), Failure> {
        if self.state == State::Pruned {
            return Ok(());
        }
        let client = cluster.client()?;
        self.update_state(cluster, &client).await?;
        let result = self.run_commands(cluster, &client, is_last).await;
        // Afterwards too, because the record may be pruned at any time.
        self.update_state(cluster, &client).await?;
        if self.state == State::Pruned { Ok(()) } else { result }
    }

    async fn update_state(&mut self, cluster: &Cluster, client: &Client) -> Result<(), Failure> {
        let name = self.job.name();
        if self.state == State::Stored && !exists(client.get::<Job>(NAMESPACE, name).await)? {
            self.state = State::Retired;
            self.report("retired");
        }
        if self.state == State::Retired && !exists(client.job_record(NAMESPACE, name, self.job.uid()).await)? {
            if cluster.metrics(0).await?.get("raftsman_history_pruned_total{reason=\"size\"}")? < 1.0 {
                return Err(Failure::Failed(format!("Job {name} has no record, although the history is not full")));
            }
            self.state = State::Pruned;
            self.report("pruned from the full history");
        }
        Ok(())
    }

    async fn run_commands(&mut self, cluster: &Cluster, client: &Client, is_last: bool) -> Result<(), Failure> {
        let name = self.job.name();
        let why = cluster.cli(&["job", "why", name, "--output=json"]).await?;
        let why: serde_json::Value = serde_json::from_str(&why).map_err(Failure::failed)?;
        let failure = &why["failures"][0];
        if why["state"] != "Failed" || failure["exitCode"] != EXIT_CODE || failure["pods"] != self.failed.len() {
            return Err(Failure::Failed(format!("`job why` does not report {} failures: {why}", self.failed.len())));
        }
        if self.is_retried || (self.state == State::Stored && !is_last) {
            return cluster.cli(&["job", "retry", name, "--dry-run"]).await.map(drop);
        }
        let stalled = |_| Failure::Failed(format!("the retry of {name} did not run all failed indexes in time"));
        tokio::time::timeout(STALL_TIMEOUT, self.retry(cluster, client)).await.map_err(stalled)??;
        self.is_retried = true;
        self.report(&format!(
            "`job why` is correct, and `job retry` ran only the {} failed indexes",
            self.failed.len()
        ));
        Ok(())
    }

    async fn retry(&self, cluster: &Cluster, client: &Client) -> Result<(), Failure> {
        let mut pods = client.watch::<Pod>(workload::from_now(client, &self.job).await?).await?;
        let created = cluster.cli(&["job", "retry", self.job.name(), "--output=name"]).await?;
        let name = created.trim().trim_start_matches("job.batch/");
        let mut expected = self.failed.clone();
        while !expected.is_empty() {
            for event in next_events(&mut pods).await? {
                let Event::Added(pod) = event else { continue };
                let index = pod.annotation(api::indexes::INDEX).and_then(|index| index.parse().ok());
                let Some(position) = index.and_then(|index| expected.binary_search(&index).ok()) else {
                    return Err(Failure::Failed(format!("the retry repeated a task, in Pod {}", pod.name())));
                };
                expected.remove(position);
            }
        }
        loop {
            let retry = client.get::<Job>(NAMESPACE, name).await?;
            if workload::is_finished(&retry) {
                return workload::check(&retry, self.failed.len() as i32);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn report(&self, text: &str) {
        self.report.text(&format!("early array of {} tasks: {text}", self.tasks));
    }
}

fn exists<T>(response: Result<T, client::Error>) -> Result<bool, client::Error> {
    response.map(|_| true).or_else(|error| if error.is_not_found() { Ok(false) } else { Err(error) })
}
