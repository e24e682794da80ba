//! The Pod that a Job makes.

use api::meta::{self, Object};
use api::proto::batch_v1::Job;
use api::proto::core_v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod, PodSpec, PodTemplateSpec};
use api::proto::meta_v1::ObjectMeta;
use api::{cron_run, indexes};
use chrono::{DateTime, SecondsFormat};

use crate::cache::pod_view::{Failures, JOB_TRACKING};

/// The variable that tells a container of an Indexed Job its index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The variable that tells a container of a CronJob's run the time for which it runs.
const TIME_VARIABLE: &str = "CRONJOB_SCHEDULED_TIME";

/// What the names of its Pods begin with: `pi-`, or `pi-3-` for those of an index. A long name is cut before the index.
pub(super) fn name_base(job: &Job, index: Option<i32>) -> String {
    let end = index.map_or("-".to_owned(), |index| format!("-{index}-"));
    // A dash after a dot would make the name invalid.
    format!("{}{end}", meta::cut(job.name(), meta::MAX_GENERATED_BASE - end.len()).trim_end_matches('.'))
}

/// A new Pod of the Job: the template's labels, annotations and spec, owned by the Job and held until it is counted. `failures`:
/// those of its index, where the Job limits them.
pub(super) fn pod(job: &Job, name: String, index: Option<i32>, failures: Option<Failures>) -> Pod {
    let empty = PodTemplateSpec::default();
    let spec = job.spec.as_ref();
    let template = spec.and_then(|spec| spec.template.as_ref()).unwrap_or(&empty);
    let from = template.metadata.as_ref();
    let mut finalizers = from.map(|meta| meta.finalizers.clone()).unwrap_or_default();
    finalizers.push(JOB_TRACKING.to_owned());
    let mut metadata = ObjectMeta {
        generate_name: name_base(job, index),
        name,
        namespace: job.namespace().to_owned(),
        labels: from.map(|meta| meta.labels.clone()).unwrap_or_default(),
        annotations: from.map(|meta| meta.annotations.clone()).unwrap_or_default(),
        owner_references: vec![meta::controller_reference(job)],
        finalizers,
        ..Default::default()
    };
    let mut pod = template.spec.clone().unwrap_or_default();
    if let Some(seconds) = spec.and_then(|spec| spec.start_deadline_seconds) {
        pod.start_deadline_seconds = Some(seconds);
    }
    if let Some(signal) = spec.and_then(|spec| spec.deadline_signal.clone()) {
        pod.deadline_signal = Some(signal);
    }
    if let Some(policy) = spec.and_then(api::job_memory::Policy::of) {
        policy.add_variable(&mut pod);
    }
    if let Some(size) = metadata.annotations.get_mut(api::job_changes::defaults::COMPLETIONS_ANNOTATION) {
        *size = spec.and_then(|spec| spec.completions).unwrap_or(1).to_string();
    }
    if let Some(index) = index {
        metadata.labels.insert(indexes::INDEX.to_owned(), index.to_string());
        metadata.annotations.insert(indexes::INDEX.to_owned(), index.to_string());
        pod.hostname = format!("{}-{index}", job.name());
        tell(&mut pod, &variable(INDEX_VARIABLE, format!("metadata.labels['{}']", indexes::INDEX)));
    }
    let key = cron_run::SCHEDULED_TIMESTAMP;
    if let Some(scheduled) = job.annotation(key).and_then(|text| DateTime::parse_from_rfc3339(text).ok()) {
        metadata.annotations.insert(key.to_owned(), scheduled.to_rfc3339_opts(SecondsFormat::Secs, true));
        tell(&mut pod, &variable(TIME_VARIABLE, format!("metadata.annotations['{key}']")));
    }
    if let Some(Failures { counted, ignored }) = failures {
        metadata.annotations.insert(indexes::FAILURES.to_owned(), counted.to_string());
        if ignored > 0 {
            metadata.annotations.insert(indexes::IGNORED_FAILURES.to_owned(), ignored.to_string());
        }
    }
    Pod { metadata: Some(metadata), spec: Some(pod), status: None }
}

/// A variable that has the value of a field of its Pod.
pub(super) fn variable(name: &str, field_path: String) -> EnvVar {
    let field = ObjectFieldSelector { field_path, ..Default::default() };
    let value_from = Some(EnvVarSource { field_ref: Some(field), ..Default::default() });
    EnvVar { name: name.to_owned(), value_from, ..Default::default() }
}

/// Gives each container a variable, unless the user has set one of that name. It comes first, because `$(NAME)` in the
/// value of a variable expands only those before it.
pub(super) fn tell(pod: &mut PodSpec, variable: &EnvVar) {
    let lacks = |container: &&mut Container| container.env.iter().all(|known| known.name != variable.name);
    for container in pod.init_containers.iter_mut().chain(&mut pod.containers).filter(lacks) {
        container.env.insert(0, variable.clone());
    }
}
