//! Which upstream results a new attempt starts with. The Job controller judges every dependency that gets no status here.

use std::collections::BTreeMap;

use proto::batch_v1::{Job, JobDependency, JobDependencyStatus};

use super::followers::{Link, links};
use super::{Current, known_as};
use crate::dependency::{self, INDEX_COMPLETE, STATE_MET};
use crate::job_state::{JobState, ended_at};
use crate::meta::Object;
use crate::verdict::Verdict;
use crate::{job_summary, lineage};

/// The Jobs that dependencies can name.
pub(super) struct Upstream<'a> {
    pub current: &'a Current,
    /// The latest live attempts.
    pub meant: &'a BTreeMap<&'a str, &'a Job>,
    /// Those that run again now.
    pub repeated: &'a BTreeMap<&'a str, &'a Job>,
}

impl Upstream<'_> {
    /// A cancelled attempt replaces nothing.
    fn get(&self, name: &str) -> Option<&Job> {
        let job = self.current.get(name).or_else(|| self.meant.get(name).copied());
        job.filter(|job| Verdict::ended(job) != Some(Verdict::Cancelled))
    }

    /// `status.dependencies` for the retry of `job`.
    pub fn inherited(&self, job: &Job) -> Vec<JobDependencyStatus> {
        links(job).iter().filter_map(|link| self.status(link)).collect()
    }

    fn status(&self, link: &Link<'_>) -> Option<JobDependencyStatus> {
        let (name, met) = (link.on.name.as_str(), link.known.filter(|_| link.is_met));
        if self.repeated.contains_key(name) {
            return None;
        }
        // An older failure is all that remains if the attempt that met the dependency has no record.
        let is_older =
            |parent: &Job| JobState::of(parent) == JobState::Failed && ended_at(parent) < link.job.created_at();
        let is_recalled = |met: &JobDependencyStatus, parent: &Job| met.uid.is_empty() && met.version == parent.uid();
        let is_new = |parent: &&Job| {
            met.is_none_or(|met| met.uid != parent.uid() && !is_recalled(met, parent) && !is_older(parent))
        };
        let Some(parent) = self.get(name).filter(is_new) else {
            return met.cloned();
        };
        // The Job controller finds neither a deleted attempt, nor a finished retry whose first attempt is deleted.
        let is_found =
            self.meant.get(name).is_some_and(|live| live.uid() == parent.uid()) && known_as(parent) == parent.name();
        if is_found { None } else { self.met_by(&link.on, parent) }
    }

    /// `None` unless `parent` meets the dependency with all of its outputs.
    fn met_by(&self, on: &JobDependency, parent: &Job) -> Option<JobDependencyStatus> {
        let summary = job_summary::of(parent);
        if dependency::judge(&on.condition, Some(parent)) != dependency::Verdict::Met || summary.outputs_left_out > 0 {
            return None;
        }
        // A record may have lost a long list of indexes.
        if summary.completions.is_some() && summary.completed_indexes.is_empty() {
            return None;
        }
        let mut status = JobDependencyStatus {
            name: on.name.clone(),
            uid: parent.uid().to_owned(),
            state: STATE_MET.to_owned(),
            results_id: summary.results_id.clone(),
            result_indexes: if summary.results_id.is_empty() {
                String::new()
            } else {
                summary.completed_indexes.clone()
            },
            ..JobDependencyStatus::default()
        };
        if on.condition != INDEX_COMPLETE {
            return Some(JobDependencyStatus { outputs: summary.outputs, ..status });
        }
        // The Job controller opens the indexes from the summary.
        status.version = lineage::kept(parent)?.origin;
        Some(JobDependencyStatus { result: JobState::of(parent).word().to_owned(), summary: Some(summary), ..status })
    }

    /// A dependency whose result has been replaced since `job` read it.
    pub fn replaced(&self, job: &Job) -> Option<String> {
        let mut inputs = lineage::of(job).inputs.into_iter();
        let replaced = inputs.find(|input| {
            self.get(&input.name).is_some_and(|parent| match input.version.is_empty() {
                true => ended_at(job).is_some_and(|ended| parent.created_at() > Some(ended)),
                false => !lineage::is_from(input, &lineage::of(parent)),
            })
        });
        replaced.map(|input| input.name)
    }
}
