//! Kueue's Workloads. Each is computed from a queued Job when it is read, and has that Job's resourceVersion.
//!
//! They implement [`Kind`] for their names and columns, but are not among the stored kinds.

use std::collections::BTreeMap;

use proto::batch_v1::{Job, JobAdmission, JobCondition, JobQueueStatus};
use proto::kueue_v1beta2::{Admission, PodSet, PodSetAssignment, PriorityClassRef, WorkloadSpec, WorkloadStatus};
use proto::meta_v1::{Condition, ObjectMeta};
use proto::{kueue_v1beta1, kueue_v1beta2, resource};
use serde_json::{Value, json};

use crate::columns::{self, AGE, Column, NAME, column};
use crate::condition::{ADMITTED, EVICTED, QUOTA_RESERVED};
use crate::job_state::JobState;
use crate::kind::{Kind, KindInfo};
use crate::meta::{self, Object};
use crate::quantity::Quantity;
use crate::time::Instant;
use crate::{condition, queue};

/// The label of a Workload that holds the UID of its Job.
pub const JOB_UID: &str = "kueue.x-k8s.io/job-uid";
/// The field by which Workloads can be selected.
pub const QUEUE_FIELD: &str = "spec.queueName";
/// The same field of a Job. It is empty unless the Job is queued.
pub const JOB_QUEUE_FIELD: &str = "status.queue.name";

const FINISHED: &str = "Finished";
const POD_SET: &str = "main";
const PREFIX: &str = "job-";
/// Characters of the Job's UID in the name.
const SUFFIX: usize = 5;

const COLUMNS: &[Column] = &[
    NAME,
    column("Queue", "string", "The LocalQueue that the Job was submitted to."),
    column("Reserved in", "string", "The ClusterQueue whose quota the Job holds."),
    column("Admitted", "string", "Whether the Job has been admitted."),
    column("Finished", "string", "Whether the Job has finished."),
    AGE,
];

const fn info(version: &'static str) -> KindInfo {
    KindInfo {
        group: queue::GROUP,
        version,
        kind: "Workload",
        resource: "workloads",
        short_names: &["kwl", "kueueworkload", "kueueworkloads"],
        fields: &[QUEUE_FIELD],
        columns: COLUMNS,
        ..KindInfo::CORE
    }
}

/// Both versions, the preferred one first.
pub const VERSIONS: [&KindInfo; 2] = [kueue_v1beta2::Workload::INFO, kueue_v1beta1::Workload::INFO];

/// One version of the Workload.
pub trait FromJob: Kind {
    /// `None` if the Job is not queued.
    fn of(job: &Job) -> Option<Self>;
    /// `spec.active`.
    fn active_mut(&mut self) -> &mut Option<bool>;
}

impl Kind for kueue_v1beta2::Workload {
    const INFO: &'static KindInfo = &info("v1beta2");
    type List = kueue_v1beta2::WorkloadList;

    fn cells(&self, now: Instant) -> Vec<Value> {
        cells(self.meta(), self.spec.as_ref().map(|spec| &*spec.queue_name), self.status.as_ref(), now)
    }
}

impl Kind for kueue_v1beta1::Workload {
    const INFO: &'static KindInfo = &info("v1beta1");
    type List = kueue_v1beta1::WorkloadList;

    fn cells(&self, now: Instant) -> Vec<Value> {
        cells(self.meta(), self.spec.as_ref().map(|spec| &*spec.queue_name), self.status.as_ref(), now)
    }
}

impl FromJob for kueue_v1beta2::Workload {
    fn of(job: &Job) -> Option<Self> {
        let place = queue::of_job(job)?;
        let metadata = ObjectMeta {
            name: name("job", job.name(), job.uid()),
            namespace: job.namespace().to_owned(),
            uid: uid(job.uid()),
            resource_version: job.resource_version().to_owned(),
            generation: job.meta().generation,
            creation_timestamp: job.meta().creation_timestamp,
            labels: labels(job.uid()),
            owner_references: vec![meta::controller_reference(job)],
            ..ObjectMeta::default()
        };
        let status = WorkloadStatus { conditions: conditions(job), admission: place.admission.as_ref().map(admission) };
        Some(Self { metadata: Some(metadata), spec: spec(job, place), status: Some(status) })
    }

    fn active_mut(&mut self) -> &mut Option<bool> {
        &mut self.spec.get_or_insert_default().active
    }
}

impl FromJob for kueue_v1beta1::Workload {
    fn of(job: &Job) -> Option<Self> {
        let kueue_v1beta2::Workload { metadata, spec, status } = kueue_v1beta2::Workload::of(job)?;
        let spec = spec.map(|spec| {
            let class = spec.priority_class_ref.as_ref();
            let source = class.map(|class| format!("{}/{}", class.group, class.kind.to_lowercase()));
            kueue_v1beta1::WorkloadSpec {
                priority_class_source: source.unwrap_or_default(),
                priority_class_name: class.map(|class| class.name.clone()).unwrap_or_default(),
                pod_sets: spec.pod_sets,
                queue_name: spec.queue_name,
                priority: spec.priority,
                active: spec.active,
                maximum_execution_time_seconds: spec.maximum_execution_time_seconds,
            }
        });
        Some(Self { metadata, spec, status })
    }

    fn active_mut(&mut self) -> &mut Option<bool> {
        &mut self.spec.get_or_insert_default().active
    }
}

/// The name of the Workload of a `job` or a `pod`, such as `job-report-3f9a1`.
pub fn name(kind: &str, name: &str, uid: &str) -> String {
    format!("{kind}-{name}-{}", meta::cut(uid, SUFFIX))
}

/// The name of the only Job that can have a Workload of this name.
pub fn job_name(workload: &str) -> Option<&str> {
    let (name, _) = workload.strip_prefix(PREFIX)?.rsplit_once('-')?;
    (!name.is_empty()).then_some(name)
}

/// The labels of the Workload of the Job with this UID.
pub fn labels(job_uid: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(JOB_UID.to_owned(), job_uid.to_owned())])
}

/// The Job's UID with the version 8, which no stored object has.
fn uid(job_uid: &str) -> String {
    job_uid.char_indices().map(|(at, digit)| if at == 14 { '8' } else { digit }).collect()
}

fn spec(job: &Job, place: &JobQueueStatus) -> Option<WorkloadSpec> {
    let spec = job.spec.as_ref()?;
    let pods = PodSet {
        name: POD_SET.to_owned(),
        template: spec.template.clone(),
        count: spec.parallelism.unwrap_or(1).min(spec.completions.unwrap_or(i32::MAX)),
        min_count: queue::min_parallelism(job.meta()),
    };
    Some(WorkloadSpec {
        pod_sets: vec![pods],
        queue_name: place.name.clone(),
        priority_class_ref: priority_class(job).filter(|_| place.priority_from_class),
        priority: Some(place.priority),
        active: Some(spec.suspend != Some(true)),
        maximum_execution_time_seconds: queue::max_exec_seconds(job.meta()).and_then(|it| i32::try_from(it).ok()),
    })
}

fn priority_class(job: &Job) -> Option<PriorityClassRef> {
    let class = |group: &str, kind: &str, name: &str| PriorityClassRef {
        group: group.to_owned(),
        kind: kind.to_owned(),
        name: name.to_owned(),
    };
    if let Some(name) = job.label(queue::PRIORITY_LABEL) {
        return Some(class(queue::GROUP, "WorkloadPriorityClass", name));
    }
    let name = &job.spec.as_ref()?.template.as_ref()?.spec.as_ref()?.priority_class_name;
    (!name.is_empty()).then(|| class("scheduling.k8s.io", "PriorityClass", name))
}

fn admission(granted: &JobAdmission) -> Admission {
    let total = |(name, amount): (&String, &resource::Quantity)| {
        Some((name.clone(), Quantity::try_from(amount).ok()?.times(granted.count.into()).into()))
    };
    let pods = PodSetAssignment {
        name: POD_SET.to_owned(),
        flavors: granted.flavors.clone(),
        resource_usage: granted.requests.iter().filter_map(total).collect(),
        count: Some(granted.count),
    };
    Admission { cluster_queue: granted.cluster_queue.clone(), pod_set_assignments: vec![pods] }
}

fn conditions(job: &Job) -> Vec<Condition> {
    let Some(status) = &job.status else { return Vec::new() };
    let convert = |of_job: &JobCondition| Condition {
        r#type: of_job.r#type.clone(),
        status: of_job.status.clone(),
        observed_generation: job.meta().generation,
        last_transition_time: of_job.last_transition_time,
        reason: of_job.reason.clone(),
        message: of_job.message.clone(),
    };
    let own = [QUOTA_RESERVED, ADMITTED, EVICTED].map(|kind| condition::find(&status.conditions, kind).map(convert));
    let ends = [(JobState::Complete, "Succeeded"), (JobState::Failed, "Failed")].map(|(state, reason)| {
        Some(Condition { r#type: FINISHED.to_owned(), reason: reason.to_owned(), ..convert(state.condition(status)?) })
    });
    own.into_iter().chain(ends).flatten().collect()
}

fn cells(meta: &ObjectMeta, queue: Option<&str>, status: Option<&WorkloadStatus>, now: Instant) -> Vec<Value> {
    let admission = status.and_then(|status| status.admission.as_ref());
    let state = |kind| status.and_then(|status| condition::find(&status.conditions, kind)).map(|it| &*it.status);
    let texts = [queue, admission.map(|it| &*it.cluster_queue), state(ADMITTED), state(FINISHED)];
    let texts = texts.map(|text| json!(text.unwrap_or_default()));
    [columns::name(meta)].into_iter().chain(texts).chain([columns::age(meta, now)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(status: &Value) -> Job {
        let metadata = json!({
            "name": "a-b", "uid": "3f9a1c00-0000-4000-8000-000000000000", "labels": {queue::PRIORITY_LABEL: "high"},
        });
        let job = json!({"metadata": metadata, "spec": {"parallelism": 5, "completions": 3}, "status": status});
        proto::json::decode(job.to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn only_a_queued_job_has_a_workload() {
        assert_eq!(kueue_v1beta2::Workload::of(&job(&json!({}))), None);
        let job = job(&json!({"queue": {"name": "q", "priority": 7, "priorityFromClass": true}}));
        let workload = kueue_v1beta1::Workload::of(&job).unwrap();
        assert_eq!((workload.name(), job_name(workload.name())), ("job-a-b-3f9a1", Some("a-b")));
        assert_ne!(workload.uid(), job.uid());
        let spec = workload.spec.unwrap();
        assert_eq!((spec.pod_sets[0].count, &*spec.priority_class_source), (3, "kueue.x-k8s.io/workloadpriorityclass"));
        assert_eq!(["a-b", "job-", "job-3f9a1", "job--x"].map(job_name), [None; 4]);
    }

    #[test]
    fn usage_is_that_of_all_pods_and_stays_after_the_end() {
        let admission = json!({"clusterQueue": "c", "count": 3, "requests": {"cpu": "500m"}});
        let conditions = json!([{"type": "Admitted", "status": "True"}, {"type": "Failed", "status": "True"}]);
        let job = job(&json!({"queue": {"name": "q", "admission": admission}, "conditions": conditions}));
        let workload = kueue_v1beta2::Workload::of(&job).unwrap();
        assert_eq!(workload.cells(Instant::UNIX_EPOCH)[1..5], ["q", "c", "True", "True"]);
        let status = workload.status.unwrap();
        assert_eq!(status.admission.unwrap().pod_set_assignments[0].resource_usage["cpu"].string, "1500m");
        assert_eq!(status.conditions[1].reason, "Failed");
    }
}
