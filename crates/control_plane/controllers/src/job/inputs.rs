//! The files that a Job has collected reach the Pods of its dependents, as read-only volumes under `/inputs`.
//!
//! A volume names the indexes that it must have, so a Pod fails if a result is missing, and never runs on a part of its input.

use api::dependency::{self, INDEX_COMPLETE};
use api::files::{self, INPUTS_DIRECTORY};
use api::indexes::{Indexes, is_indexed};
use api::meta::Object;
use api::proto::batch_v1::{Job, JobDependency, JobDependencyStatus};
use api::proto::core_v1::{FilesVolumeSource, PodSpec, Volume, VolumeMount, VolumeSource};

/// Records which results the Job that has met a dependency provides.
pub(super) fn record(known: &mut JobDependencyStatus, on: &JobDependency, parent: &Job) {
    let (Some(id), Some(status)) = (files::results_id(parent), &parent.status) else { return };
    // The stand-in for a deleted Job has no counters, and has an ID only if there are results.
    if status.succeeded == 0 && !parent.uid().is_empty() {
        return;
    }
    id.clone_into(&mut known.results_id);
    known.result_indexes = match parent.spec.as_ref().filter(|spec| is_indexed(spec)).and_then(|spec| spec.completions)
    {
        None => String::new(),
        // With IndexComplete, a Pod starts only when its index has a result. A stand-in may have lost a long list.
        Some(all) if on.condition == INDEX_COMPLETE || status.completed_indexes.is_empty() => {
            Indexes::between(0, all).to_string()
        }
        Some(_) => status.completed_indexes.clone(),
    };
}

/// Whether the Job that the dependency now means has other results than those that are recorded.
pub(super) fn are_replaced(known: &JobDependencyStatus, on: &JobDependency, parent: &Job) -> bool {
    on.files != Some(false) && !known.results_id.is_empty() && files::results_id(parent) != Some(&known.results_id)
}

/// Mounts the recorded results in a new Pod, except where the user has mounted something at that path.
pub(super) fn mount(
    pod: &mut PodSpec,
    dependencies: &[JobDependency],
    known: &[JobDependencyStatus],
    index: Option<i32>,
) {
    for (position, (on, known)) in dependencies.iter().zip(known).enumerate() {
        let Some(source) = source(on, known, index) else { continue };
        // Several runs of one CronJob are told apart by their own names.
        let is_shared =
            dependencies.iter().filter(|it| dependency::output_name(it) == dependency::output_name(on)).count() > 1;
        let directory = if is_shared { &on.name } else { dependency::output_name(on) };
        let (name, path) = (format!("raftsman-input-{position}"), format!("{INPUTS_DIRECTORY}/{directory}"));
        for container in pod.init_containers.iter_mut().chain(&mut pod.containers) {
            if container.volume_mounts.iter().all(|mount| mount.mount_path != path) {
                let mount =
                    VolumeMount { name: name.clone(), mount_path: path.clone(), read_only: true, ..Default::default() };
                container.volume_mounts.push(mount);
            }
        }
        pod.volumes
            .push(Volume { name, volume_source: Some(VolumeSource { files: Some(source), ..Default::default() }) });
    }
}

fn source(on: &JobDependency, known: &JobDependencyStatus, index: Option<i32>) -> Option<FilesVolumeSource> {
    if on.files == Some(false) || known.results_id.is_empty() {
        return None;
    }
    let indexes = match index.filter(|_| on.condition == INDEX_COMPLETE && !known.result_indexes.is_empty()) {
        Some(own) => Indexes::known(&known.result_indexes, i32::MAX).contains(own).then(|| own.to_string())?,
        None => known.result_indexes.clone(),
    };
    Some(FilesVolumeSource { results_of: known.results_id.clone(), indexes, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use api::indexes::INDEXED;
    use api::job_summary;
    use api::proto::batch_v1::{JobSpec, JobStatus};
    use api::proto::meta_v1::ObjectMeta;

    use super::*;

    fn parent(completions: Option<i32>, succeeded: i32, indexes: &str) -> Job {
        Job {
            metadata: Some(ObjectMeta { uid: "uid".into(), ..Default::default() }),
            spec: Some(JobSpec {
                completions,
                completion_mode: completions.map(|_| INDEXED.into()),
                ..Default::default()
            }),
            status: Some(JobStatus {
                succeeded,
                completed_indexes: indexes.into(),
                results_id: "id".into(),
                ..Default::default()
            }),
        }
    }

    /// The indexes that the Pod's volume requires, if it gets one.
    fn mounted(parent: &Job, condition: &str, files: Option<bool>, index: i32) -> Option<String> {
        let on = JobDependency { name: "up".into(), condition: condition.into(), files, ..Default::default() };
        let mut known = JobDependencyStatus::default();
        record(&mut known, &on, parent);
        let mut pod = PodSpec { containers: vec![Default::default()], ..Default::default() };
        mount(&mut pod, &[on], &[known], Some(index));
        let (source, mount) = (files::source(pod.volumes.first()?).unwrap(), &pod.containers[0].volume_mounts[0]);
        assert_eq!((&*source.results_of, &*mount.mount_path, mount.read_only), ("id", "/inputs/up", true));
        Some(source.indexes.clone())
    }

    #[test]
    fn a_pod_requires_the_results_that_were_counted_also_after_the_job_is_deleted() {
        for (parent, condition, files, index, expected) in [
            (parent(None, 1, ""), "Complete", None, 0, Some("")),
            (parent(None, 1, ""), "Complete", Some(false), 0, None),
            (parent(None, 1, ""), INDEX_COMPLETE, None, 3, Some("")),
            (parent(None, 0, ""), "Finished", None, 0, None),
            (parent(Some(5), 2, "0,3"), "Finished", None, 1, Some("0,3")),
            (parent(Some(5), 0, ""), "Failed", None, 1, None),
            (parent(Some(5), 1, "3"), INDEX_COMPLETE, None, 3, Some("3")),
            (parent(Some(5), 5, "0-4"), INDEX_COMPLETE, None, 7, None),
        ] {
            let deleted = job_summary::stand_in("up", "Complete", "Deleted", job_summary::of(&parent));
            for parent in [parent, deleted] {
                assert_eq!(mounted(&parent, condition, files, index).as_deref(), expected, "{condition} {parent:?}");
            }
        }
    }
}
