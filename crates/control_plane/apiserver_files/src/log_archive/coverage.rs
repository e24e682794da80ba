//! Decides whether nodes may hold runs that a page lacks, because asking thousands of agents is costly. In doubt they are asked.

use std::collections::{BTreeMap, BTreeSet};

use api::indexes::{self, Indexes};
use api::log_run::{self, has_failed};
use api::meta::Object;
use api::time::Instant;
use api::{job_record, job_state};
use proto::batch_v1::Job;
use proto::core_v1::{Pod, PodSpec};
use proto::raftsman_v1::{LogRun, LogRunFilter};

use super::name;

/// Well above the time after which an agent reports a waiting log as a backlog.
const SETTLED_SECONDS: i64 = 120;

/// Whether the Job's containers exited so long ago that only a node with a backlog can have their logs.
pub fn is_settled(job: &Job, now: Instant) -> bool {
    let grace = pod_spec(job).and_then(|spec| spec.termination_grace_period_seconds).unwrap_or_default();
    job_state::ended_at(job).is_some_and(|ended| (now - ended).num_seconds() > grace.saturating_add(SETTLED_SECONDS))
}

fn pod_spec(job: &Job) -> Option<&PodSpec> {
    job.spec.as_ref()?.template.as_ref()?.spec.as_ref()
}

/// A page from the existing Pods and the archive.
#[derive(Default)]
pub struct Listed<'a> {
    pub filter: LogRunFilter,
    /// The keys that bound the page. Empty at the start and at the end of the list.
    pub after: &'a str,
    pub end: &'a str,
    pub runs: Vec<&'a LogRun>,
    pub live: &'a [Pod],
}

impl Listed<'_> {
    /// Whether it has the runs of every selected Pod that the Job has counted.
    pub fn covers(&self, job: &Job) -> bool {
        let (Some(spec), Some(status)) = (pod_spec(job), &job.status) else { return false };
        // Neither restarts nor the Pods that a suspension or a cancellation has stopped are counted.
        let was_stopped = status.earlier_run_seconds > 0 || job_record::result(job) == Some(job_record::CANCELLED);
        if was_stopped || (spec.restart_policy != "Never" && !status.incidents.is_empty()) {
            return false;
        }
        let mut pods = BTreeMap::<&str, Vec<&LogRun>>::new();
        for run in &self.runs {
            pods.entry(&run.pod_uid).or_default().push(run);
        }
        let is_partial = self.filter.failed || !self.filter.container.is_empty();
        let containers = if is_partial { 1 } else { spec.init_containers.len() + spec.containers.len() };
        pods.retain(|_, runs| runs.iter().map(|run| &run.container).collect::<BTreeSet<_>>().len() >= containers);
        if !self.filter.pod.is_empty() {
            return !pods.is_empty();
        }
        let (mut failed, mut succeeded) = (BTreeMap::new(), BTreeMap::new());
        for (uid, runs) in pods.iter().filter(|(_, runs)| runs.iter().all(|run| run.exit_code.is_some())) {
            let is_failed = self.filter.failed || runs.iter().any(|run| !run.init && has_failed(run));
            if is_failed { &mut failed } else { &mut succeeded }.insert(*uid, runs[0].index);
        }
        for pod in self.live.iter().filter(|pod| pod.status.as_ref().is_some_and(|status| status.phase == "Failed")) {
            failed.entry(pod.uid()).or_default();
        }
        // A Pod that is still to be counted must not stand in for a missing one.
        for pod in self.live.iter().filter(|pod| api::meta::has_finalizer(pod.meta(), job_state::JOB_TRACKING)) {
            failed.remove(pod.uid());
            succeeded.remove(pod.uid());
        }
        let is_indexed = job.spec.as_ref().is_some_and(indexes::is_indexed);
        let accounts_for = |found: &BTreeMap<&str, Option<u32>>, count: usize, indexes: &str| {
            let indexes = Indexes::known(indexes, i32::MAX);
            if !is_indexed || usize::try_from(indexes.len()) != Ok(count) {
                return found.len() >= count;
            }
            let found: BTreeSet<u32> = found.values().flatten().copied().collect();
            indexes.common(&self.indexes()).iter().all(|index| found.contains(&index.cast_unsigned()))
        };
        let has_one_run_each = containers == 1
            && Indexes::known(status.failed_indexes(), i32::MAX).iter().count() == log_run::failed_pods(job);
        let successes = usize::try_from(status.succeeded).unwrap_or(0);
        accounts_for(&failed, log_run::failed_pods(job), status.failed_indexes())
            && (self.filter.failed || accounts_for(&succeeded, successes, &status.completed_indexes))
            && (self.filter.failed || !self.runs.is_empty())
            // The runs of one index may be on two pages.
            && (has_one_run_each || self.after.is_empty())
    }

    /// The completion indexes that the page must have.
    fn indexes(&self) -> Indexes {
        let next = |index: u32| index.cast_signed().saturating_add(1);
        match self.filter.index {
            Some(index) => Indexes::between(index.cast_signed(), next(index)),
            None => Indexes::between(
                name::index_in(self.after).map_or(0, next),
                name::index_in(self.end).map_or(i32::MAX, next),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Indexes 0 to 3 have ended, and 2 has failed.
    fn array(failed_pods: i32) -> Job {
        let text = r#"{"spec": {"completionMode": "Indexed", "template": {"spec": {"containers": [{"name": "c"}]}}},
            "status": {"succeeded": 3, "completedIndexes": "0,1,3", "failedIndexes": "2",
            "conditions": [{"type": "Failed", "status": "True", "lastTransitionTime": "1970-01-01T00:00:10Z"}]}}"#;
        let mut job = proto::json::decode::<Job>(text.as_bytes()).unwrap().value;
        job.status.as_mut().unwrap().failed = failed_pods;
        job
    }

    fn run(index: u32) -> LogRun {
        LogRun {
            index: Some(index),
            pod_uid: index.to_string(),
            exit_code: Some((index == 2).into()),
            ..LogRun::default()
        }
    }

    #[test]
    fn agents_are_asked_only_if_a_selected_run_is_missing() {
        let (runs, middle) = ([0, 1, 2, 3].map(run), name::key(&run(1)));
        let listed =
            |indexes: &[usize]| Listed { runs: indexes.iter().map(|at| &runs[*at]).collect(), ..Listed::default() };
        let filter = |index, failed| LogRunFilter { index, failed, ..LogRunFilter::default() };
        for mut page in [
            listed(&[0, 1, 2, 3]),
            Listed { end: &middle, ..listed(&[0, 1]) },
            Listed { after: &middle, ..listed(&[2, 3]) },
            Listed { filter: filter(Some(3), false), ..listed(&[3]) },
            Listed { filter: filter(None, true), ..listed(&[2]) },
        ] {
            assert!(page.covers(&array(1)), "{:?}", page.runs);
            assert!(!page.covers(&array(2)), "an earlier attempt is missing");
            page.runs.remove(0);
            assert!(!page.covers(&array(1)), "{:?}", page.runs);
        }
    }

    #[test]
    fn a_job_is_settled_some_time_after_its_end() {
        let at = |seconds| Instant::from_timestamp(seconds, 0).unwrap();
        assert_eq!([60, 600].map(|now| is_settled(&array(1), at(now))), [false, true]);
        assert!(!is_settled(&Job::default(), at(600)));
    }
}
