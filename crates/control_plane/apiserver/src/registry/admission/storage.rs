//! Admission for storage.
//!
//! | Object | Effect |
//! |---|---|
//! | a new claim | gets the default class; a warning says if it will stay Pending or be confined to one node |
//! | a larger claim | is rejected unless its class allows expansion |
//! | a Pod or a template | the same warnings for ephemeral volumes; inline `nfs` needs the namespace's allow-list |
//! | a volume's status from an agent | may only report the directory and the progress of a deletion |

use std::sync::Arc;

use api::field::{Error, Path, quote};
use api::kind::Kind;
use api::pod_security::{Level, Policy};
use api::status;
use api::volumes::{self, Obstacle, nfs};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{self, Part};
use apiserver_core::storage::cache::KindCache;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, PodTemplate};
use proto::storage_v1::StorageClass;

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

const DIRECTORY_BYTES_MAX: usize = 4096;
const ERROR_BYTES_MAX: usize = 1024;

pub(super) struct Storage;

impl Plugin for Storage {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn Object, _: &mut Effects) -> Result<(), StatusError> {
        if let (Some(claim), None) = (object.downcast_mut::<PersistentVolumeClaim>(), request.old) {
            assign_default_class(claim, &all(request));
        }
        Ok(())
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if let (Some(new), Some(old)) = (object.downcast_ref::<PersistentVolume>(), stored(request)) {
            let node = request.ctx.identity.node().unwrap_or_default();
            let problem =
                apiserver_core::auth::is_agent(&request.ctx.identity).then(|| check_report(node, new, old).err());
            return problem
                .flatten()
                .map_or(Ok(()), |why| Err(status::forbidden(object.kind(), request.target.name, why)));
        }
        if request.part != Part::Main {
            return Ok(());
        }
        if let Some(claim) = object.downcast_ref::<PersistentVolumeClaim>() {
            return match stored(request) {
                Some(old) => check_resize(request, claim, old),
                None => {
                    let warnings = claim_warnings(request, claim);
                    effects.needs_fresh |= !warnings.is_empty();
                    effects.warnings.extend(warnings);
                    Ok(())
                }
            };
        }
        if object.downcast_ref::<Namespace>().is_some() {
            return check_allow_list(request, object);
        }
        // A Pod's volumes are immutable.
        let is_pod = object.downcast_ref::<Pod>().is_some();
        let spec = pod_spec(object).filter(|_| !is_pod || request.old.is_none());
        let Some(spec) = spec.filter(|spec| spec.volumes.iter().any(volumes::is_persistent)) else { return Ok(()) };
        match disallowed_nfs(request, spec) {
            Some(cause) if is_pod => {
                // A generated name differs in each attempt, and each message would become a new event of the Job.
                let prefix = Some(object.metadata().generate_name.as_str()).filter(|prefix| !prefix.is_empty());
                return Err(status::forbidden(object.kind(), prefix.unwrap_or(request.target.name), &cause));
            }
            Some(cause) => effects.warnings.push(format!("its Pods will be rejected: {cause}")),
            None => {}
        }
        // Controllers discard warnings, and the author of the template has had them.
        if !apiserver_core::auth::is_component(&request.ctx.identity) {
            effects.warnings.extend(ephemeral_warnings(request, spec));
        }
        Ok(())
    }
}

fn stored<'a, K: Kind>(request: &Request<'a>) -> Option<&'a K> {
    request.old?.downcast_ref()
}

fn cache<'a, K: Kind>(request: &Request<'a>) -> &'a KindCache {
    let resource = resource::find(K::INFO.group, K::INFO.version, K::INFO.resource).expect("every kind is served");
    request.registry.caches.kind(resource)
}

/// All objects of a cluster-scoped kind.
fn all<K: Kind>(request: &Request<'_>) -> Vec<Arc<K>> {
    let objects = cache::<K>(request).view("", 0).objects;
    objects.iter().filter_map(|object| object.decode().downcast::<K>().map(Arc::new)).collect()
}

fn pod_spec(object: &dyn Object) -> Option<&PodSpec> {
    if let Some(pod) = object.downcast_ref::<Pod>() {
        return pod.spec.as_ref();
    }
    let template = if let Some(job) = object.downcast_ref::<Job>() {
        &job.spec.as_ref()?.template
    } else if let Some(cron_job) = object.downcast_ref::<CronJob>() {
        &cron_job.spec.as_ref()?.job_template.as_ref()?.spec.as_ref()?.template
    } else {
        &object.downcast_ref::<PodTemplate>()?.template
    };
    template.as_ref()?.spec.as_ref()
}

fn assign_default_class(claim: &mut PersistentVolumeClaim, classes: &[Arc<StorageClass>]) {
    if let (None, Some(default)) = (volumes::claim_class(claim), volumes::default_class(classes)) {
        claim.spec.get_or_insert_default().storage_class_name = Some(Object::metadata(default).name.clone());
    }
}

fn claim_warnings(request: &Request<'_>, claim: &PersistentVolumeClaim) -> Vec<String> {
    let (class, classes) = (volumes::claim_class(claim).unwrap_or_default(), all(request));
    let named = volumes::volume_name(claim);
    // The usual case, which need not read every volume.
    if let Ok(provisioner) = volumes::policy(claim, &classes, true).provisioner
        && named.is_empty()
    {
        return provisioner.warnings(claim);
    }
    let existing = all::<PersistentVolume>(request);
    let mut existing = existing.iter().map(Arc::as_ref);
    let has_static = existing.clone().any(|it| volumes::volume_class(it) == class && !volumes::is_provisioned(it));
    let pending = |why: &dyn std::fmt::Display| vec![format!("the claim will stay Pending: {why}")];
    match volumes::policy(claim, &classes, has_static).provisioner {
        Err(obstacle @ Obstacle::Block) => vec![format!("Pods that use the claim will not start: {obstacle}")],
        _ if !named.is_empty() => match existing.find(|volume| Object::metadata(*volume).name == named) {
            Some(volume) => volumes::check_match(volume, claim).err().map_or_else(Vec::new, |why| pending(&why)),
            None => pending(&format_args!("the PersistentVolume {} does not exist yet; create it", quote(named))),
        },
        _ if volumes::best_match(claim, existing).is_some() => Vec::new(),
        Ok(provisioner) => provisioner.warnings(claim),
        Err(obstacle) => pending(&obstacle),
    }
}

fn ephemeral_warnings(request: &Request<'_>, spec: &PodSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for volume in &spec.volumes {
        let ephemeral = volume.volume_source.as_ref().and_then(|source| source.ephemeral.as_ref());
        let Some(template) = ephemeral.and_then(|it| it.volume_claim_template.clone()) else { continue };
        let mut claim = PersistentVolumeClaim { metadata: template.metadata, spec: template.spec, status: None };
        assign_default_class(&mut claim, &all(request));
        warnings.extend(claim_warnings(request, &claim).iter().map(|text| format!("volumes[{}]: {text}", volume.name)));
    }
    warnings
}

fn check_resize(
    request: &Request<'_>,
    new: &PersistentVolumeClaim,
    old: &PersistentVolumeClaim,
) -> Result<(), StatusError> {
    if volumes::request(new) <= volumes::request(old) {
        return Ok(());
    }
    let volume = cache::<PersistentVolume>(request).get(volumes::volume_name(old));
    let is_static = volume.and_then(|it| it.decode().downcast()).is_some_and(|it| !volumes::is_provisioned(&it));
    let classes = all(request);
    let class = volumes::effective_class(volumes::claim_class(old).unwrap_or_default(), &classes, is_static);
    if class.is_some_and(|class| class.allow_volume_expansion == Some(true)) {
        return Ok(());
    }
    let cause = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize";
    Err(status::forbidden(PersistentVolumeClaim::INFO, request.target.name, cause))
}

fn check_allow_list(request: &Request<'_>, namespace: &dyn Object) -> Result<(), StatusError> {
    let list = namespace.metadata().annotations.get(nfs::ALLOWED_EXPORTS);
    let is_unchanged = request.old.is_some_and(|old| old.metadata().annotations.get(nfs::ALLOWED_EXPORTS) == list);
    let Some(entry) = list.filter(|_| !is_unchanged).and_then(|list| nfs::invalid_entry(list)) else { return Ok(()) };
    let detail = "must be SERVER:/PATH, with commas between entries";
    let error = Error::invalid(&Path::new("metadata.annotations").key(nfs::ALLOWED_EXPORTS), entry, detail);
    Err(status::invalid(namespace.kind(), request.target.name, &[error]))
}

/// Why the namespace does not allow the Pod's `nfs` volumes. `restricted` forbids the type altogether, which Pod Security reports.
fn disallowed_nfs(request: &Request<'_>, spec: &PodSpec) -> Option<String> {
    spec.volumes.iter().find(|volume| volume.volume_source.as_ref().is_some_and(|source| source.nfs.is_some()))?;
    let name = request.target.namespace;
    let namespace = request.registry.caches.kind(apiserver_core::model::strategy::namespaces()).get(name)?.decode();
    let metadata = namespace.metadata();
    if Policy::of(&metadata.labels).0.enforce.level != Level::Baseline {
        return None;
    }
    let list = metadata.annotations.get(nfs::ALLOWED_EXPORTS).map_or("", String::as_str);
    let (volume, export) = nfs::disallowed(spec, list).into_iter().next()?;
    Some(format!(
        "volume {} mounts the NFS export {}, which namespace {name} does not allow; use a PersistentVolumeClaim, or have an \
         administrator add the export to the namespace's annotation {}",
        quote(volume),
        quote(&export),
        nfs::ALLOWED_EXPORTS
    ))
}

/// What the agent of `node` may change in a volume's status.
fn check_report(node: &str, new: &PersistentVolume, old: &PersistentVolume) -> Result<(), &'static str> {
    let (reported, mut allowed) = (new.status.clone().unwrap_or_default(), old.status.clone().unwrap_or_default());
    if allowed.directory.is_none() && volumes::is_provisioned(old) {
        let directory = reported.directory.clone();
        allowed.directory = directory.filter(|it| it.node == node && it.path.len() <= DIRECTORY_BYTES_MAX);
    }
    if let (Some(order), Some(progress)) = (&mut allowed.deletion, &reported.deletion)
        && order.node == node
        && progress.error.len() <= ERROR_BYTES_MAX
    {
        order.started |= progress.started;
        order.done |= progress.done && order.started;
        order.error.clone_from(&progress.error);
    }
    // JSON drops the fraction of a second.
    if api::meta::same_content(Some(&reported), Some(&allowed)) {
        return Ok(());
    }
    Err("a node may only set status.directory once, and report the progress of a deletion that is assigned to it")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn volume(status: &Value) -> PersistentVolume {
        let csi = json!({"driver": "shared.raftsman.io", "volumeHandle": "v", "volumeAttributes": {"path": "/mnt"}});
        proto::json::decode(json!({"spec": {"csi": csi}, "status": status}).to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn a_node_reports_only_its_own_work() {
        let directory = |node: &str| json!({"directory": {"node": node, "path": "/mnt/v"}});
        let deletion = |node: &str, started: bool, done: bool| json!({"deletion": {"node": node, "started": started, "done": done}});
        for (old, new, is_allowed) in [
            (json!({}), directory("n1"), true),
            (json!({}), directory("n2"), false),
            (directory("n2"), directory("n1"), false),
            (json!({"phase": "Bound"}), json!({"phase": "Released"}), false),
            (json!({}), deletion("n1", false, false), false),
            (deletion("n1", false, false), deletion("n1", true, false), true),
            (deletion("n1", true, false), deletion("n1", true, true), true),
            (deletion("n1", false, false), deletion("n1", false, true), false),
            (deletion("n1", true, false), deletion("n1", false, false), false),
            (deletion("n1", false, false), deletion("n2", false, false), false),
            (deletion("n2", false, false), deletion("n2", true, false), false),
        ] {
            assert_eq!(check_report("n1", &volume(&new), &volume(&old)).is_ok(), is_allowed, "{old} -> {new}");
        }
    }
}
