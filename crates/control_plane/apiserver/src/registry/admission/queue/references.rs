//! Checks of the objects that refer to queues without being queued: the queue kinds, CronJobs and Namespaces.

use std::collections::BTreeSet;

use api::field::{Error, Path};
use api::queue::{JOBS, PODS, QUEUE_LABEL, REQUIRE_QUEUE};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::Part;
use proto::batch_v1::{CronJob, Job, JobSpec};
use proto::core_v1::{Namespace, Node};
use proto::kueue_v1beta2::{ClusterQueue, ClusterQueueSpec, Cohort, LocalQueue, ResourceFlavor, ResourceGroup};
use proto::meta_v1::ObjectMeta;

use super::limits::{self, Subject};
use super::{Effects, Request, cache, labels, placement};
use crate::registry::StatusError;

pub(super) fn check(request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
    if request.part != Part::Main {
        return Ok(());
    }
    if let Some(spec) = object.downcast_ref::<ClusterQueue>().and_then(|queue| queue.spec.as_ref()) {
        warn_of_flavors(request, &spec.resource_groups, "the queue admits nothing", effects);
        effects.warnings.extend(unknown_resource(request, &spec.resource_groups));
        effects.warnings.extend(end_of_sharing(request, &object.metadata().name, spec));
        let rejected = limits::rejected_cron_jobs(request, object.metadata(), effects);
        effects.warnings.extend(rejected);
    } else if let Some(spec) = object.downcast_ref::<Cohort>().and_then(|cohort| cohort.spec.as_ref()) {
        warn_of_flavors(request, &spec.resource_groups, "its quota cannot be used", effects);
        effects.warnings.extend(unknown_resource(request, &spec.resource_groups));
    } else if let Some(spec) = object.downcast_ref::<LocalQueue>().and_then(|queue| queue.spec.as_ref()) {
        if cache::<ClusterQueue>(request).get(&spec.cluster_queue).is_none() {
            let name = &spec.cluster_queue;
            let warning =
                format!("spec.clusterQueue: ClusterQueue {name:?} does not exist; Jobs wait until it is created");
            warn(warning, effects);
        }
    } else if let Some(job) = object.downcast_ref::<Job>().filter(|_| request.old.is_none()) {
        warn_of_template_label(Object::metadata(job), job.spec.as_ref(), "", effects);
    } else if let Some(cron_job) = object.downcast_ref::<CronJob>() {
        return check_cron_job(request, cron_job, effects);
    } else if object.downcast_ref::<Namespace>().is_some() {
        return check_namespace(request, object.metadata());
    }
    Ok(())
}

fn warn(warning: String, effects: &mut Effects) {
    // The previous request may have created what the cache lacks.
    effects.needs_fresh = true;
    effects.warnings.push(warning);
}

fn warn_of_flavors(request: &Request<'_>, groups: &[ResourceGroup], consequence: &str, effects: &mut Effects) {
    let names = groups.iter().flat_map(|group| &group.flavors).map(|flavor| flavor.name.as_str());
    let missing: BTreeSet<&str> = names.filter(|name| cache::<ResourceFlavor>(request).get(name).is_none()).collect();
    let Some(first) = missing.first() else { return };
    let others = if missing.len() > 1 { format!(", nor do {} more", missing.len() - 1) } else { String::new() };
    let warning = format!(
        "spec.resourceGroups: ResourceFlavor {first:?} does not exist{others}; {consequence} until it is created"
    );
    warn(warning, effects);
}

/// The resources with a quota, without the counts of Jobs and Pods.
fn node_resources(groups: &[ResourceGroup]) -> impl Iterator<Item = &str> {
    groups
        .iter()
        .flat_map(|group| &group.covered_resources)
        .map(String::as_str)
        .filter(|name| ![JOBS, PODS].contains(name))
}

/// A typo, or the output of one of Kueue's resource transformations. Nodes with GPUs often join later.
fn unknown_resource(request: &Request<'_>, groups: &[ResourceGroup]) -> Option<String> {
    let is_usual = |name: &str| ["cpu", "memory", "ephemeral-storage"].contains(&name) || name.ends_with(".com/gpu");
    let mut unknown: BTreeSet<&str> = node_resources(groups).filter(|name| !is_usual(name)).collect();
    for node in cache::<Node>(request).view("", 0).objects {
        unknown.first()?;
        let status = node.decode().downcast::<Node>()?.status.unwrap_or_default();
        unknown.retain(|name| !status.allocatable.contains_key(*name));
    }
    Some(format!(
        "spec.resourceGroups: no node has the resource {:?}; its quota limits only Pods that request it, because Kueue's \
         resource transformations are not supported",
        unknown.first()?
    ))
}

/// The first quota in a cohort replaces the capacity of the nodes as what its other queues share.
fn end_of_sharing(request: &Request<'_>, name: &str, spec: &ClusterQueueSpec) -> Option<String> {
    let cohort = &spec.cohort_name;
    node_resources(&spec.resource_groups).next().filter(|_| !cohort.is_empty())?;
    let own = cache::<Cohort>(request).get(cohort).and_then(|it| it.decode().downcast::<Cohort>()?.spec);
    let mut other = None;
    for queue in cache::<ClusterQueue>(request).view("", 0).objects {
        match queue.decode().downcast::<ClusterQueue>()?.spec.filter(|it| it.cohort_name == *cohort) {
            Some(member) if node_resources(&member.resource_groups).next().is_some() => return None,
            Some(member) if member.resource_groups.is_empty() && queue.name() != name => other = Some(queue),
            _ => {}
        }
    }
    Some(format!(
        "spec.resourceGroups: the other queues of cohort {cohort}, such as {}, have no quota; they stop sharing the whole \
         cluster, and can only borrow this quota. Give them quotas too",
        other.filter(|_| own.is_none_or(|own| own.resource_groups.is_empty()))?.name()
    ))
}

/// A common mistake: the label is on the Pod template. `at` is the field path of the Job, with its trailing dot.
fn warn_of_template_label(job: &ObjectMeta, spec: Option<&JobSpec>, at: &str, effects: &mut Effects) {
    let pod = spec.and_then(|spec| spec.template.as_ref()?.metadata.as_ref());
    if pod.and_then(placement::label).is_some_and(|name| Some(name) != placement::label(job)) {
        effects.warnings.push(format!(
            "{at}spec.template.metadata.labels[{QUEUE_LABEL}]: has no effect here; move it to {at}metadata.labels"
        ));
    }
}

/// Reports now what would otherwise make every run fail, or run without its queue.
fn check_cron_job(request: &Request<'_>, cron_job: &CronJob, effects: &mut Effects) -> Result<(), StatusError> {
    const AT: &str = "spec.jobTemplate.metadata";
    let Some(template) = cron_job.spec.as_ref().and_then(|spec| spec.job_template.as_ref()) else { return Ok(()) };
    let old = request.old.and_then(|old| old.downcast_ref::<CronJob>()?.spec.as_ref()?.job_template.as_ref());
    if old.is_some_and(|old| api::meta::same_content(Some(old), Some(template))) {
        return Ok(());
    }
    let meta = template.metadata.clone().unwrap_or_default();
    warn_of_template_label(&meta, template.spec.as_ref(), "spec.jobTemplate.", effects);
    if placement::label(&meta).is_none() && placement::label(Object::metadata(cron_job)).is_some() {
        effects.warnings.push(format!("metadata.labels[{QUEUE_LABEL}]: has no effect here; move it to {AT}.labels"));
    }
    let queue = placement::choose(request, &meta, AT, effects);
    let run = Job { metadata: Some(meta.clone()), spec: template.spec.clone(), status: None };
    let Some(run) = Subject::of_job(&run, queue.clone(), "spec.jobTemplate.") else { return Ok(()) };
    run.warn(request, effects);
    if queue.is_none() {
        if placement::is_required(request) {
            let namespace = request.target.namespace;
            let advice = placement::advice();
            warn(
                format!("{AT}: every run will be rejected, because namespace {namespace} requires a queue{advice}"),
                effects,
            );
        }
        return Ok(());
    }
    placement::class_value(request, &meta, AT, effects);
    let mut errors = labels::validate(&meta, AT);
    errors.extend(run.errors(request, None, effects));
    errors.extend(labels::validate_min_parallelism(&meta, template.spec.as_ref(), AT));
    labels::reject(request, &errors)
}

/// A misspelled value would leave the namespace open without notice.
fn check_namespace(request: &Request<'_>, meta: &ObjectMeta) -> Result<(), StatusError> {
    const VALUES: [&str; 2] = ["true", "false"];
    let old = request.old.and_then(|old| old.metadata().labels.get(REQUIRE_QUEUE));
    let value = meta.labels.get(REQUIRE_QUEUE).filter(|value| Some(*value) != old && !VALUES.contains(&value.as_str()));
    let error =
        value.map(|value| Error::not_supported(&Path::new("metadata.labels").key(REQUIRE_QUEUE), value, &VALUES));
    labels::reject(request, &Vec::from_iter(error))
}
