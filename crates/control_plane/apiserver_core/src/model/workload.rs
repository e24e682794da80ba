//! The Pod spec of a Pod, Job, CronJob or PodTemplate.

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
