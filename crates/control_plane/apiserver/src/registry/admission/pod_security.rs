//! Pod Security admission. It applies to every caller, because controllers create Pods on behalf of users.
//!
//! | Object | Effect of the namespace's labels |
//! |---|---|
//! | a new Pod, or a Pod with a new image or ephemeral container | `enforce` rejects, `warn` warns, `audit` annotates the audit event |
//! | a Job, CronJob or PodTemplate | `warn` and `audit`, on the template |
//! | the Namespace | invalid labels are rejected; a stricter `enforce` warns about existing Pods |

use std::collections::{BTreeMap, HashSet};

use api::cause::CauseType;
use api::field::quote;
use api::pod_security::{self, Level, Policy, Standard};
use api::status;
use apiserver_core::auth::audit;
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{Part, pods};
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Namespace, Pod, PodSpec, PodTemplate, PodTemplateSpec};
use proto::meta_v1::ObjectMeta;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

/// How many existing Pods are checked when a namespace becomes stricter, as in Kubernetes.
const EXISTING_PODS_MAX: usize = 3000;
/// Agents never evict a Pod with this priority, so it could fill a node's disk and have all other Pods evicted.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;

pub(super) struct PodSecurity;

impl Plugin for PodSecurity {
    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if object.downcast_ref::<Namespace>().is_some() {
            return validate_namespace(request, object, effects);
        }
        // Status writes, bindings and the removal of finalizers must pass, or Jobs could not end under a stricter policy.
        if !matches!(request.part, Part::Main | Part::EphemeralContainers) {
            return Ok(());
        }
        if let Some(pod) = object.downcast_ref::<Pod>() {
            return validate_pod(request, pod, effects);
        }
        if let Some(PodTemplateSpec { metadata, spec: Some(spec) }) = template(object) {
            let policy = policy(request);
            annotate(policy.audit, metadata.as_ref(), spec);
            effects.warnings.extend(would_violate(policy.warn, metadata.as_ref(), spec));
        }
        Ok(())
    }
}

pub(super) fn template(object: &dyn Object) -> Option<&PodTemplateSpec> {
    if let Some(job) = object.downcast_ref::<Job>() {
        return job.spec.as_ref()?.template.as_ref();
    }
    if let Some(cron_job) = object.downcast_ref::<CronJob>() {
        return cron_job.spec.as_ref()?.job_template.as_ref()?.spec.as_ref()?.template.as_ref();
    }
    object.downcast_ref::<PodTemplate>()?.template.as_ref()
}

/// The policy of the request's namespace. For a create, the store compares that namespace's revision.
pub(super) fn policy(request: &Request<'_>) -> Policy {
    let namespace =
        request.registry.caches.kind(apiserver_core::model::strategy::namespaces()).get(request.target.namespace);
    namespace.map(|namespace| Policy::of(&namespace.labels()).0).unwrap_or_default()
}

fn validate_pod(request: &Request<'_>, pod: &Pod, effects: &mut Effects) -> Result<(), StatusError> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    if let Some(old) = request.old.and_then(|old| old.downcast_ref::<Pod>()?.spec.as_ref()) {
        if !pod_security::changes_containers(spec, old) {
            return Ok(());
        }
        effects.needs_fresh = true;
    }
    let (policy, metadata) = (policy(request), pod.metadata.as_ref());
    if policy.enforce.level != Level::Privileged {
        audit::annotate("pod-security.kubernetes.io/enforce-policy", &policy.enforce.to_string());
    }
    annotate(policy.audit, metadata, spec);
    if let Some(violations) = violations(policy.enforce, metadata, spec) {
        // A generated name differs in each attempt, and each message would become a new event of the Job.
        let prefix = metadata.map(|metadata| metadata.generate_name.as_str()).filter(|_| request.old.is_none());
        let name = prefix.filter(|prefix| !prefix.is_empty()).unwrap_or(request.target.name);
        let cause = format!("violates PodSecurity \"{}\": {violations}", policy.enforce);
        return Err(status::forbidden(pods().info, name, &cause).because([CauseType::PodSecurity.into()]));
    }
    if policy.warn != policy.enforce {
        effects.warnings.extend(would_violate(policy.warn, metadata, spec));
    }
    Ok(())
}

/// The checks of the standard, and one of our own. In Kubernetes only a PriorityClass can set `priority`; here the Pod's author does.
fn violations(standard: Standard, metadata: Option<&ObjectMeta>, spec: &PodSpec) -> Option<String> {
    let is_critical = standard.level != Level::Privileged && spec.priority >= Some(CRITICAL_PRIORITY);
    let critical =
        is_critical.then(|| format!("critical priority (spec.priority must be less than {CRITICAL_PRIORITY})"));
    let found = pod_security::evaluate(standard, metadata, spec).map(|found| found.to_string());
    found.into_iter().chain(critical).reduce(|found, critical| format!("{found}, {critical}"))
}

fn would_violate(standard: Standard, metadata: Option<&ObjectMeta>, spec: &PodSpec) -> Option<String> {
    let violations = violations(standard, metadata, spec)?;
    Some(format!("would violate PodSecurity \"{standard}\": {violations}"))
}

fn annotate(standard: Standard, metadata: Option<&ObjectMeta>, spec: &PodSpec) {
    if let Some(message) = would_violate(standard, metadata, spec) {
        audit::annotate("pod-security.kubernetes.io/audit-violations", &message);
    }
}

fn validate_namespace(request: &Request<'_>, new: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
    let (policy, errors) = Policy::of(&new.metadata().labels);
    let old = request.old.map(|old| Policy::of(&old.metadata().labels));
    // Invalid labels that are stored already must not block other changes, such as the namespace's deletion.
    if !errors.is_empty() && old.as_ref().is_none_or(|(_, old_errors)| *old_errors != errors) {
        return Err(status::invalid(new.kind(), request.target.name, &errors));
    }
    if old.is_some_and(|(old, _)| policy.enforce.may_be_stricter_than(old.enforce)) {
        effects.needs_fresh = true;
        let existing = request.registry.caches.kind(pods()).view(request.target.name, 0).objects;
        let existing = existing.iter().filter_map(|pod| pod.decode().downcast::<Pod>());
        effects.warnings.extend(existing_violations(request.target.name, policy.enforce, existing));
    }
    Ok(())
}

/// The warnings about a namespace's Pods, one per combination of failed checks.
fn existing_violations(namespace: &str, standard: Standard, pods: impl Iterator<Item = Pod>) -> Vec<String> {
    let (mut checked, mut siblings, mut owners, mut total) = (Vec::new(), Vec::new(), HashSet::new(), 0);
    // A large Job must not use up the limit, so the first Pod of each owner comes before the others.
    for pod in pods {
        total += 1;
        let metadata = Object::metadata(&pod);
        let is_first = api::meta::controller_of(metadata).is_none_or(|owner| owners.insert(owner.uid.clone()));
        let queue = if is_first { &mut checked } else { &mut siblings };
        if queue.len() < EXISTING_PODS_MAX {
            let violations = pod.spec.as_ref().and_then(|spec| pod_security::evaluate(standard, Some(metadata), spec));
            queue.push(violations.map(|violations| (violations.reasons(), metadata.name.clone())));
        }
    }
    let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (reasons, name) in checked.into_iter().chain(siblings).take(EXISTING_PODS_MAX).flatten() {
        names.entry(reasons).or_default().push(name);
    }
    let mut lines: Vec<String> =
        names.iter().map(|(reasons, names)| format!("{}: {reasons}", some_of(names))).collect();
    lines.sort();
    let limit = (total > EXISTING_PODS_MAX).then(|| {
        format!(
            "new PodSecurity enforce level only checked against the first {EXISTING_PODS_MAX} of {total} existing pods"
        )
    });
    let heading = (!lines.is_empty()).then(|| {
        format!(
            "existing pods in namespace {} violate the new PodSecurity enforce level \"{standard}\"",
            quote(namespace)
        )
    });
    limit.into_iter().chain(heading).chain(lines).collect()
}

/// `a (and 2 other pods)`.
fn some_of(names: &[String]) -> String {
    let first = names.iter().min().map_or("", String::as_str);
    match names.len() {
        0 | 1 => first.to_owned(),
        2 => format!("{first} (and 1 other pod)"),
        count => format!("{first} (and {} other pods)", count - 1),
    }
}

#[cfg(test)]
mod tests {
    use proto::meta_v1::OwnerReference;

    use super::*;

    #[test]
    fn only_privileged_namespaces_allow_a_priority_that_is_never_evicted() {
        let found = |level, priority, host_pid| {
            violations(Standard { level, minor: None }, None, &PodSpec { priority, host_pid, ..PodSpec::default() })
        };
        assert_eq!(found(Level::Privileged, Some(CRITICAL_PRIORITY), true), None);
        assert_eq!(found(Level::Baseline, Some(CRITICAL_PRIORITY - 1), false), None);
        assert_eq!(found(Level::Baseline, None, false), None);
        assert_eq!(
            found(Level::Baseline, Some(CRITICAL_PRIORITY), true).as_deref(),
            Some("host namespaces (hostPID=true), critical priority (spec.priority must be less than 2000000000)")
        );
    }

    #[test]
    fn a_large_job_does_not_hide_the_violations_of_other_pods() {
        let pod = |name: String, owner: &str, host_pid| {
            let owner = OwnerReference { uid: owner.into(), controller: Some(true), ..OwnerReference::default() };
            let metadata = ObjectMeta { name, owner_references: vec![owner], ..ObjectMeta::default() };
            Pod { metadata: Some(metadata), spec: Some(PodSpec { host_pid, ..PodSpec::default() }), status: None }
        };
        let pods = (0..4000).map(|index| pod(format!("a-{index}"), "a", false)).chain([pod("z".into(), "z", true)]);
        assert_eq!(
            existing_violations("team", Standard { level: Level::Baseline, minor: None }, pods),
            [
                "new PodSecurity enforce level only checked against the first 3000 of 4001 existing pods",
                r#"existing pods in namespace "team" violate the new PodSecurity enforce level "baseline:latest""#,
                "z: host namespaces",
            ]
        );
    }
}
