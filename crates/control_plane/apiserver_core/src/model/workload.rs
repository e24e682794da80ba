//! The Pod spec of a Pod, Job, CronJob or PodTemplate, and the files that it needs.

use api::job_state::{JOB_TRACKING, JobState};
use api::pod_phase::Phase;
use api::{cron_run, dependency, files, job_record, meta};
use proto::batch_v1::{CronJob, Job, JobSpec};
use proto::core_v1::{Pod, PodSpec, PodTemplate};
use proto::meta_v1::ObjectMeta;

use super::object::Object;

#[derive(Clone, Copy)]
pub struct Workload<'a> {
    pub spec: &'a PodSpec,
    /// The field path of `spec`.
    pub at: &'static str,
    /// The template's metadata; `None` for a Pod.
    pub metadata: Option<&'a ObjectMeta>,
    pub is_parallel: bool,
}

impl<'a> Workload<'a> {
    pub fn of(object: &'a dyn Object) -> Option<Self> {
        if let Some(pod) = object.downcast_ref::<Pod>() {
            return Some(Workload { spec: pod.spec.as_ref()?, at: "spec", metadata: None, is_parallel: false });
        }
        if let Some(job) = object.downcast_ref::<Job>() {
            return Workload::of_job(job.spec.as_ref()?, "spec.template.spec");
        }
        if let Some(cron_job) = object.downcast_ref::<CronJob>() {
            let job = cron_job.spec.as_ref()?.job_template.as_ref()?.spec.as_ref()?;
            return Workload::of_job(job, "spec.jobTemplate.spec.template.spec");
        }
        let template = object.downcast_ref::<PodTemplate>()?.template.as_ref()?;
        let metadata = template.metadata.as_ref();
        Some(Workload { spec: template.spec.as_ref()?, at: "template.spec", metadata, is_parallel: false })
    }

    fn of_job(job: &'a JobSpec, at: &'static str) -> Option<Self> {
        let template = job.template.as_ref()?;
        let is_parallel = job.parallelism > Some(1) && job.completions != Some(1);
        Some(Workload { spec: template.spec.as_ref()?, at, metadata: template.metadata.as_ref(), is_parallel })
    }
}

/// What the watch cache keeps of finished work, so that scans need not decode it.
#[derive(Clone, Debug)]
pub struct Finished {
    /// See [`needed_files`].
    pub needed_files: Box<[Box<str>]>,
    /// It is a Job with dependencies that has not succeeded, so its retry may read their results.
    pub may_read_results: bool,
}

impl Finished {
    pub fn of(object: &dyn Object) -> Option<Self> {
        let may_read_results = |job: &Job| JobState::of(job) != JobState::Complete && !dependency::of(job).is_empty();
        (is_finished(object) && !meta::has_finalizer(object.metadata(), JOB_TRACKING)).then(|| Finished {
            needed_files: needed_files(object, true).map(Box::from).collect(),
            may_read_results: object.downcast_ref().is_some_and(may_read_results),
        })
    }
}

/// Whether this is a Job or Pod that has finished.
pub fn is_finished(object: &dyn Object) -> bool {
    let status = object.downcast_ref::<Pod>().and_then(|pod| pod.status.as_ref());
    status.is_some_and(|status| Phase::of(&status.phase).has_ended())
        || object.downcast_ref::<Job>().is_some_and(|job| JobState::of(job).is_finished())
}

pub(crate) fn is_cron_run(object: &dyn Object) -> bool {
    object.downcast_ref::<Job>().is_some_and(|job| job_record::cron_job(job).is_some() || cron_run::is_manual(job))
}

/// The digests of the uploads and the IDs of the results that the object needs to run, or to be retried.
pub fn needed_files(object: &dyn Object, is_finished: bool) -> impl Iterator<Item = &str> {
    let spec = Workload::of(object).map(|workload| workload.spec);
    let inputs = spec.filter(|_| !is_finished).into_iter().flat_map(files::inputs);
    let job = object.downcast_ref::<Job>().filter(|job| JobState::of(job) != JobState::Complete);
    spec.into_iter().flat_map(files::uploads).chain(inputs).chain(job.into_iter().flat_map(needed_results))
}

/// A Job that runs or is retried needs its own results and checkpoints, and the results of its dependencies.
pub fn needed_results(job: &Job) -> impl Iterator<Item = &str> {
    let inputs = job.status.iter().flat_map(|status| &status.dependencies).map(|known| known.results_id.as_str());
    inputs.chain(files::results_id(job)).chain(api::checkpoint::id(job)).filter(|id| !id.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_finished_job_needs_its_uploads_and_after_a_failure_also_results() {
        let needed = |condition: &str| {
            let job = json!({
                "metadata": {},
                "spec": {"template": {"spec": {"containers": [{"stdinUpload": "upload"}]}}},
                "status": {
                    "conditions": [{"type": condition, "status": "True"}],
                    "resultsId": "own",
                    "dependencies": [{"resultsId": "input"}],
                },
            });
            let job = proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value;
            Finished::of(&job).map(|finished| finished.needed_files.join(" "))
        };
        assert_eq!(needed("Complete").as_deref(), Some("upload"));
        assert_eq!(needed("Failed").as_deref(), Some("upload input own"));
        assert_eq!(needed("Suspended"), None);
    }

    #[test]
    fn a_pod_is_not_skipped_until_its_job_has_counted_it() {
        for finalizers in [vec![], vec![JOB_TRACKING]] {
            let pod = json!({"metadata": {"finalizers": finalizers}, "status": {"phase": "Succeeded"}});
            let pod = proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value;
            assert_eq!(Finished::of(&pod).is_some(), finalizers.is_empty());
        }
    }
}
