//! What is odd about a Job without being wrong.

use std::collections::BTreeSet;

use proto::batch_v1::{Job, JobSpec};

use super::state::other_manager;
use crate::field::{Path, quote};
use crate::meta::Object;
use crate::{dependency, warnings};

/// What to tell of a new Job (`old` is `None`) or of a new version of one.
pub(super) fn job(new: &Job, old: Option<&Job>) -> Vec<String> {
    let mut warnings = Vec::new();
    if old.is_none() {
        name(new.name(), &mut warnings);
    }
    let before = old.and_then(|old| old.spec.as_ref());
    if let Some(spec) = new.spec.as_ref().filter(|spec| Some(*spec) != before) {
        job_spec(spec, &Path::new("spec"), &mut warnings);
    }
    warnings
}

/// A Job's name becomes part of its Pods'.
pub(in crate::kinds) fn name(name: &str, warnings: &mut Vec<String>) {
    warnings::name(name, "Pod names and hostnames", warnings);
}

/// Of a Job's spec, or of a CronJob's template.
pub(in crate::kinds) fn job_spec(spec: &JobSpec, path: &Path<'_>, warnings: &mut Vec<String>) {
    let pod = spec.template.as_ref().and_then(|template| template.spec.as_ref());
    if pod.is_some_and(|pod| pod.restart_policy == "Always") {
        warnings.push(format!(
            "{path}.template.spec.restartPolicy: a Job with \"Always\" restarts its containers also after success; it ends only by activeDeadlineSeconds, backoffLimit, suspension or deletion"
        ));
    }
    if crate::files::collects(spec) && pod.is_some_and(|pod| pod.restart_policy == "OnFailure") {
        warnings.push(format!(
            "{path}.template.spec.restartPolicy: with \"OnFailure\", the files of a failed attempt stay, and are collected too; use \"Never\""
        ));
    }
    let restarts_in_part = super::gang::min_count(spec) > Some(1) && !super::gang::is_interrupted_whole(spec);
    if crate::checkpoint::of_job(spec).is_some() && restarts_in_part {
        warnings.push(format!(
            "{path}.scheduling: this gang does not restart whole, so the ranks of a lost node resume from an older step than the others; make the ranks agree on a step at their start, or save to a shared volume"
        ));
    }
    let indexed = spec.completion_mode.as_deref() == Some("Indexed");
    if indexed && spec.completions > Some(100_000) && spec.parallelism > Some(10_000) {
        warnings.push(format!("{path}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"));
    }
    if let Some(pod) = pod {
        warnings::pod_spec(pod, &path.child("template.spec"), warnings);
    }
    let mut variables = BTreeSet::new();
    let shared = spec.depends_on.iter().map(dependency::output_variable).find(|name| !variables.insert(name.clone()));
    if let Some(name) = shared {
        warnings.push(format!(
            "{path}.dependsOn: several dependencies share the variable {name}, which gets only one output"
        ));
    }
    if let Some(other) = other_manager(spec) {
        warnings.push(format!(
            "{path}.managedBy: the built-in controller will not run this Job because it is managed by {}",
            quote(other)
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job_of(json: &str) -> Job {
        proto::json::decode::<Job>(json.as_bytes()).expect("valid JSON").value
    }

    #[test]
    fn only_a_gang_that_restarts_in_part_is_warned_that_its_checkpoints_can_diverge() {
        for (policy, completions, expected) in [("gang", "4", true), ("gang", "2", false), ("basic", "4", false)] {
            let json = r#"{"spec":{"parallelism":2,"completions":COUNT,"completionMode":"Indexed","scheduling":{"schedulingPolicy":{"POLICY":{}}},
                "template":{"spec":{"volumes":[{"name":"work","files":{"checkpoint":{"path":"state"}}}]}}}}"#;
            let warnings = job(&job_of(&json.replace("POLICY", policy).replace("COUNT", completions)), None);
            assert_eq!(warnings.iter().any(|it| it.contains("older step")), expected, "{warnings:?}");
        }
    }

    #[test]
    fn a_plain_job_has_no_warning() {
        let plain = job_of(r#"{"metadata":{"name":"pi"},"spec":{"template":{"spec":{"restartPolicy":"Never"}}}}"#);
        assert_eq!(job(&plain, None), Vec::<String>::new());
    }

    #[test]
    fn what_no_node_honours_is_told_in_one_line_and_what_keeps_a_pod_from_starting_in_another() {
        let odd = job_of(
            r#"{"metadata":{"name":"pi"},"spec":{"template":{"spec":{"restartPolicy":"Never","hostUsers":false,
            "volumes":[{"name":"v","emptyDir":{}},{"name":"w","csi":{}}],
            "containers":[{"name":"c","resizePolicy":[{}],"resources":{"limits":{"memory":"100m"}}}]}}}}"#,
        );
        assert_eq!(
            job(&odd, None),
            [
                "spec.template.spec: unsupported fields are stored but ignored: hostUsers; Pods get no user namespace, so use runAsUser to avoid root",
                "spec.template.spec: unsupported fields are stored but ignored: containers[c].resizePolicy; create a new Pod to change its resources",
                "spec.template.spec: the Pod will not start because these volumes have unsupported types: volumes[w]; mount the storage on the nodes, and use hostPath or a PersistentVolumeClaim",
                r#"spec.template.spec.containers[0].resources.limits[memory]: fractional byte value "100m" is invalid, must be an integer"#,
            ]
        );
    }

    #[test]
    fn rules_about_no_pod_are_told() {
        let odd = job_of(
            r#"{"metadata":{"name":"pi"},"spec":{"template":{"spec":{"restartPolicy":"Never",
            "topologySpreadConstraints":[{"labelSelector":{}},{"topologyKey":"k"}],
            "affinity":{"podAntiAffinity":{"preferredDuringSchedulingIgnoredDuringExecution":[{"podAffinityTerm":{}}]}}}}}}"#,
        );
        let at = "spec.template.spec";
        let far = "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm";
        let told = |field: &str| format!("{at}.{field}.labelSelector: a null labelSelector results in matching no pod");
        assert_eq!(job(&odd, None), [told("topologySpreadConstraints[1]"), told(far)]);
    }

    #[test]
    fn odd_names_and_other_managers_are_told() {
        let odd = job_of(
            r#"{"metadata":{"name":"a.b"},"spec":{"completionMode":"Indexed","managedBy":"acme.io/x","template":{"spec":{"restartPolicy":"Always"}}}}"#,
        );
        let told = job(&odd, None);
        assert_eq!(
            told[0],
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]"
        );
        assert!(told[1].starts_with("spec.template.spec.restartPolicy: a Job with \"Always\""));
        assert_eq!(
            told[2],
            "spec.managedBy: the built-in controller will not run this Job because it is managed by \"acme.io/x\""
        );
        assert_eq!(told.len(), 3, "{told:?}");
        assert_eq!(job(&odd, Some(&odd)), Vec::<String>::new(), "an update that changes nothing tells nothing");
    }
}
