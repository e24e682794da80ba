//! Warns when a manifest needs something that the cluster does not have. The rules are in `api::warnings`.
//!
//! A warning reveals only objects that the caller may read. Controllers are skipped: their templates were checked, and nobody
//! reads their warnings.

use std::collections::BTreeMap;

use api::field::Path;
use api::kind::{Kind, KindInfo};
use api::meta::{controller_of, same_content};
use api::warnings::{self, Carrier, Found};
use apiserver_core::auth::{Attributes, Deed, is_component};
use apiserver_core::model::object::Object;
use apiserver_core::model::resource::{self, Part, Target};
use apiserver_core::model::workload::Workload;
use apiserver_core::storage::cache::CachedObject;
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{ConfigMap, Namespace, Node, Pod, Secret, ServiceAccount};

use super::{Effects, Plugin, Request};
use crate::registry::StatusError;

/// The keys of a larger ConfigMap or Secret are not checked, to bound the work of one request.
const DATA_BYTES_MAX: usize = 64 << 10;
/// The nodes of a larger cluster are not checked, for the same reason.
const NODES_MAX: usize = 500;

pub(super) struct Requirements;

impl Plugin for Requirements {
    fn admit(&self, request: &Request<'_>, object: &mut dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if is_checked(request, &*object)
            && let Some(workload) = Workload::of(&*object)
        {
            effects.warnings.extend(warnings::dropped(workload.spec, &Path::new(workload.at)));
        }
        Ok(())
    }

    fn validate(&self, request: &Request<'_>, object: &dyn Object, effects: &mut Effects) -> Result<(), StatusError> {
        if !is_checked(request, object) {
            return Ok(());
        }
        let known = request.old.map(add_ons).unwrap_or_default();
        effects.warnings.extend(add_ons(object).into_iter().filter(|warning| !known.contains(warning)));
        let old = request.old.and_then(Workload::of);
        if let Some(new) =
            Workload::of(object).filter(|new| old.is_none_or(|old| !same_content(Some(old.spec), Some(new.spec))))
        {
            let lookup = |info: &'static KindInfo, namespace: &str, name: &str| lookup(request, info, namespace, name);
            let mut found = warnings::missing(new.spec, &Path::new(new.at), request.target.namespace, &lookup);
            found.extend(of_nodes(request, &new));
            // The previous request may have created what the cache lacks.
            effects.needs_fresh |= !found.is_empty();
            effects.warnings.extend(found);
        }
        Ok(())
    }
}

fn is_checked(request: &Request<'_>, object: &dyn Object) -> bool {
    let is_pod = object.downcast_ref::<Pod>().is_some();
    let is_managed = || request.old.is_some() || controller_of(object.metadata()).is_some();
    request.part == Part::Main && !is_component(&request.ctx.identity) && !(is_pod && is_managed())
}

fn add_ons(object: &dyn Object) -> Vec<String> {
    let (own, kind) = (object.metadata(), object.kind());
    let Some(workload) = Workload::of(object) else {
        return if kind.group == api::queue::GROUP {
            warnings::kueue(own, "metadata", Carrier::Queue)
        } else if [Namespace::INFO.kind, ServiceAccount::INFO.kind].contains(&kind.kind) {
            warnings::add_ons(own, "metadata")
        } else {
            Vec::new()
        };
    };
    let job = object.downcast_ref::<CronJob>().and_then(|cron_job| cron_job.spec.as_ref()?.job_template.as_ref());
    let job = job.map(|job| job.metadata.clone().unwrap_or_default());
    let (carrier, of_template) = match &job {
        Some(job) => (Carrier::Beside(job), Carrier::Beside(job)),
        None if kind.kind == Job::INFO.kind => (Carrier::Job, Carrier::Beside(own)),
        None => (Carrier::Pod, Carrier::Template),
    };
    let places = [
        (Some(own), "metadata", carrier),
        (job.as_ref(), "spec.jobTemplate.metadata", Carrier::Template),
        (workload.metadata, &format!("{}metadata", workload.at.trim_end_matches("spec")), of_template),
    ];
    let found = places
        .into_iter()
        .filter_map(|(meta, at, carrier)| Some([warnings::add_ons(meta?, at), warnings::kueue(meta?, at, carrier)]));
    found.flatten().flatten().collect()
}

fn may(request: &Request<'_>, verb: &str, info: &KindInfo, namespace: &str, name: &str) -> bool {
    let deed =
        Deed { namespace: Some(namespace), name: Some(name), ..Deed::cluster_wide(verb, info.group, info.resource) };
    request.registry.authorizer.authorize(&request.ctx.identity, &Attributes::Resource(deed)).is_ok()
}

fn lookup(request: &Request<'_>, info: &'static KindInfo, namespace: &str, name: &str) -> Found {
    let Some(resource) = resource::of(info).filter(|_| may(request, "get", info, namespace, name)) else {
        return Found::Unremarkable;
    };
    match request.registry.cached(Target { resource, namespace, name }) {
        Some(stored) => data(&stored).map_or(Found::Unremarkable, Found::Data),
        None => Found::Absent,
    }
}

/// The values of a Secret stay here, so that no warning can quote them.
fn data(stored: &CachedObject) -> Option<BTreeMap<String, String>> {
    if stored.message_len() > DATA_BYTES_MAX || stored.is_unreadable() {
        return None;
    }
    let object = stored.decode();
    let without_value = |key: &String| (key.clone(), String::new());
    if let Some(secret) = object.downcast_ref::<Secret>() {
        return Some(secret.data.keys().map(without_value).collect());
    }
    let ConfigMap { mut data, binary_data, .. } = object.downcast::<ConfigMap>()?;
    data.extend(binary_data.keys().map(without_value));
    Some(data)
}

fn of_nodes(request: &Request<'_>, workload: &Workload<'_>) -> Vec<String> {
    let Some(resource) = resource::of(Node::INFO) else { return Vec::new() };
    // A cluster that has no nodes yet may still get any kind of node.
    let any = |wanted: &dyn Fn(&Node) -> bool| {
        let nodes = request.registry.caches.kind(resource);
        !(1..=NODES_MAX).contains(&nodes.len())
            || nodes.view("", 0).objects.iter().any(|node| node.decode().downcast_ref().is_some_and(wanted))
    };
    let readable = |wanted: &dyn Fn(&Node) -> bool| !may(request, "list", Node::INFO, "", "") || any(wanted);
    let at = Path::new(workload.at);
    let mut found = warnings::unschedulable(workload.spec, &at, &readable);
    // These need no permission, because any Pod can see whether it has a network or a user namespace of its own.
    found.extend(warnings::without_pod_network(workload.spec, &at, workload.is_parallel, &any));
    found.extend(warnings::without_root(workload.spec, &at, &any));
    found
}
