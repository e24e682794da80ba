//! Decides which Endpoints and EndpointSlices to write for one Service.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use api::kind::Kind;
use api::kinds::endpoint_slice::{BY_MIRRORING, BY_SELECTOR, MANAGED_BY, SERVICE_NAME};
use api::kinds::endpoints;
use api::kinds::service::{HEADLESS, is_external_name, selects_pods};
use api::meta::{self, Object};
use api::proto::core_v1::{Endpoints, Service};
use api::proto::discovery_v1::EndpointSlice;
use api::proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};
use client::commit::GROUP_OPS_ETCD;

use super::backends::{self, Groups};
use super::slices::{self, Content};
use crate::cache::pod_view::PodView;
use crate::runtime::plan::{EventDraft, Plan, Write};
use crate::runtime::rejected::Rejected;

const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Bytes of the writes of one Plan, unless its first write is larger.
const PLAN_BYTES: usize = 512 << 10;
/// Backends that the Services of a namespace share equally. Every node gets all of them, and each Pod can be selected by
/// thousands of Services.
const NAMESPACE_BACKENDS: usize = 200_000;

/// The objects under one Service's key.
#[derive(Clone, Default)]
pub struct Observed {
    pub service: Option<Arc<Service>>,
    pub endpoints: Option<Arc<Endpoints>>,
    /// The slices that this controller wrote.
    pub slices: Vec<Arc<EndpointSlice>>,
    /// The Pods that the Service selects, by name.
    pub pods: Vec<Arc<PodView>>,
    /// The Services of the namespace that have a selector.
    pub selectors: usize,
    pub is_namespace_deleting: bool,
}

impl Observed {
    /// The Pods within the Service's share. A backend counts once for every ten ports.
    fn listed_pods(&self) -> &[Arc<PodView>] {
        let ports = self.service.as_ref().and_then(|service| service.spec.as_ref()).map_or(0, |spec| spec.ports.len());
        let share = NAMESPACE_BACKENDS / self.selectors.max(1) / ports.div_ceil(10).max(1);
        &self.pods[..self.pods.len().min(share.max(1))]
    }
}

/// Whether this controller maintains the slice.
pub(super) fn is_managed(slice: &EndpointSlice) -> bool {
    matches!(slice.label(MANAGED_BY), Some(BY_SELECTOR | BY_MIRRORING))
}

/// `is_taken` tells whether a slice of that name exists in the namespace.
pub fn decide(observed: &Observed, is_taken: &dyn Fn(&str) -> bool, rejected: &Rejected) -> Plan {
    let mut writes = wanted_writes(observed, is_taken);
    // The garbage collector or the namespace controller would delete a new object again.
    let is_ending = observed.is_namespace_deleting || observed.service.as_ref().is_some_and(|one| one.is_deleting());
    writes.retain(|write| {
        let (kind, (namespace, name)) = (write.kind(), write.target());
        if write.is_create() {
            !is_ending && rejected.allows_create(kind)
        } else {
            rejected.allows_named(kind, namespace, name)
        }
    });
    let mut bytes = 0;
    let fitting = writes.iter().take(GROUP_OPS_ETCD).take_while(|write| {
        bytes += write.encoded_len();
        bytes <= PLAN_BYTES
    });
    let fitting = fitting.count().max(1);
    let requeue_after = (writes.len() > fitting).then_some(Duration::ZERO);
    writes.truncate(fitting);
    let (listed, selected) = (observed.listed_pods().len(), observed.pods.len());
    let events = Vec::from_iter(observed.service.as_deref().filter(|_| listed < selected).map(|service| {
        let message = format!(
            "Only {listed} Pods are listed, because the Services of a namespace share {NAMESPACE_BACKENDS} backends \
             equally; delete unused Services"
        );
        EventDraft::warning(meta::object_reference(service), "TooManyBackends", message)
    }));
    Plan { writes, requeue_after, events, ..Plan::nothing(format!("it selects {selected} Pods")) }
}

fn wanted_writes(observed: &Observed, is_taken: &dyn Fn(&str) -> bool) -> Vec<Write> {
    let stored = observed.endpoints.as_deref();
    let service = observed.service.as_deref().and_then(|service| Some((service, service.spec.as_ref()?)));
    let service = service.filter(|(_, spec)| !is_external_name(spec));
    if let Some((service, _)) = service.filter(|(_, spec)| selects_pods(spec)) {
        let groups = backends::of_pods(service, observed.listed_pods());
        let endpoints = write_endpoints(service, &groups, stored);
        let template = slice_metadata(service, service, BY_SELECTOR);
        let mut writes = write_slices(&template, groups, &observed.slices, is_taken);
        writes.extend(endpoints);
        return writes;
    }
    if let Some(((service, _), stored)) = service.zip(stored.filter(|stored| endpoints::is_mirrored(stored))) {
        let template = slice_metadata(service, stored, BY_MIRRORING);
        return write_slices(&template, backends::of_endpoints(stored), &observed.slices, is_taken);
    }
    // Other Pods will get the addresses that these objects list.
    let generated = stored.filter(|stored| endpoints::is_generated(stored));
    let slices = observed.slices.iter().filter(|slice| !slice.is_deleting()).map(|slice| delete(&**slice));
    slices.chain(generated.filter(|generated| !generated.is_deleting()).map(delete)).collect()
}

fn write_endpoints(service: &Service, groups: &Groups, stored: Option<&Endpoints>) -> Option<Write> {
    let (subsets, is_truncated) = backends::subsets(service.spec.as_ref()?, groups);
    let mut metadata = stored.map_or_else(|| named_like(service), |stored| stored.meta().clone());
    metadata.labels = labels(service, service, endpoints::MANAGED_BY);
    metadata.annotations.remove(OVER_CAPACITY);
    metadata.annotations.extend(is_truncated.then(|| (OVER_CAPACITY.to_owned(), "truncated".to_owned())));
    let wanted = Endpoints { metadata: Some(metadata), subsets };
    match stored {
        Some(stored) => (*stored != wanted).then(|| Write::update(wanted)),
        None => Some(Write::create(wanted)),
    }
}

/// `template` has the Service's name, and the labels and owner of its slices.
fn write_slices(
    template: &ObjectMeta,
    groups: Groups,
    stored: &[Arc<EndpointSlice>],
    is_taken: &dyn Fn(&str) -> bool,
) -> Vec<Write> {
    let owner = |meta: &ObjectMeta| meta::controller_of(meta).map(|owner| owner.uid.clone());
    let is_current = |slice: &&EndpointSlice| owner(slice.meta()) == owner(template) && slice.address_type == "IPv4";
    let live = stored.iter().map(|slice| &**slice).filter(|slice| !slice.is_deleting());
    let (current, outdated): (Vec<_>, Vec<_>) = live.partition(is_current);
    let mut contents = slices::distribute(groups, &current);
    // As in Kubernetes, an empty slice shows that the selector has been evaluated.
    if contents.iter().all(Option::is_none) && template.labels.get(MANAGED_BY).is_some_and(|by| by == BY_SELECTOR) {
        contents.resize_with(contents.len().max(1), || None);
        contents[0] = Some(Content::default());
    }
    let mut writes: Vec<Write> = outdated.into_iter().map(delete).collect();
    let mut names = free_names(template, is_taken);
    for (index, content) in contents.into_iter().enumerate() {
        let stored = current.get(index).copied();
        let Some(Content { ports, endpoints }) = content else {
            writes.extend(stored.map(delete));
            continue;
        };
        let metadata = match stored {
            Some(stored) => ObjectMeta { labels: template.labels.clone(), ..stored.meta().clone() },
            None => ObjectMeta { name: names.next().expect("the names never end"), ..template.clone() },
        };
        let wanted = EndpointSlice { metadata: Some(metadata), address_type: "IPv4".to_owned(), endpoints, ports };
        match stored {
            Some(stored) => writes.extend((*stored != wanted).then(|| Write::update(wanted))),
            None => writes.push(Write::create(wanted)),
        }
    }
    writes
}

/// The names follow from the owner, so if a Commit's outcome is unknown, its repetition conflicts with it.
fn free_names(template: &ObjectMeta, is_taken: &dyn Fn(&str) -> bool) -> impl Iterator<Item = String> {
    let name = |number: u64| {
        let mut hasher = DefaultHasher::new();
        (meta::controller_of(template).map(|owner| &owner.uid), number).hash(&mut hasher);
        meta::generate_name(&format!("{}-", template.name), hasher.finish())
    };
    let mut used = BTreeSet::new();
    (0..).map(name).filter(move |name| !is_taken(name) && used.insert(name.clone()))
}

fn slice_metadata<K: Kind>(service: &Service, owner: &K, manager: &str) -> ObjectMeta {
    let mut labels = labels(service, owner, (MANAGED_BY, manager));
    labels.insert(SERVICE_NAME.to_owned(), service.name().to_owned());
    ObjectMeta { labels, owner_references: vec![meta::controller_reference(owner)], ..named_like(service) }
}

/// The labels of `source`, with those that mark the manager and a headless Service.
fn labels<K: Kind>(service: &Service, source: &K, (key, manager): (&str, &str)) -> BTreeMap<String, String> {
    let mut labels = source.meta().labels.clone();
    labels.insert(key.to_owned(), manager.to_owned());
    labels.remove(HEADLESS_LABEL);
    let is_headless = service.spec.as_ref().is_some_and(|spec| spec.cluster_ip == HEADLESS);
    labels.extend(is_headless.then(|| (HEADLESS_LABEL.to_owned(), String::new())));
    labels
}

fn named_like(service: &Service) -> ObjectMeta {
    ObjectMeta { namespace: service.namespace().to_owned(), name: service.name().to_owned(), ..ObjectMeta::default() }
}

/// Deletes the object unless it has changed since it was observed.
fn delete<K: Kind>(object: &K) -> Write {
    let (uid, resource_version) = (Some(object.uid().to_owned()), Some(object.resource_version().to_owned()));
    let options = DeleteOptions { preconditions: Some(Preconditions { uid, resource_version }), ..Default::default() };
    Write::delete(K::INFO, object.namespace(), object.name(), options)
}
