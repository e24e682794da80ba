//! Maintains the Endpoints and EndpointSlices of Services with a selector, and mirrors users' Endpoints to EndpointSlices.
//!
//! The key is the Service's. A Plan does not write the Service: it cannot take effect twice, because updates and deletions
//! carry a resourceVersion and new objects have predictable names.

mod backends;
pub mod decide;
mod slices;

use std::sync::Arc;
use std::time::Duration;

use api::kinds::endpoint_slice::service_key;
use api::kinds::service::selects_pods;
use api::meta::{Object, split_key};
use api::proto::core_v1::Endpoints;
use chrono::{DateTime, Utc};
use client::WorkQueue;

use crate::cache::informers::{ADDRESSED, Informers, NAMESPACE, SERVICE};
use crate::cache::pod_view::PodView;
use crate::runtime::driver::Controller;
use crate::runtime::plan::Plan;
use crate::runtime::rejected::Rejected;
use decide::Observed;

/// The first change to a Service's Pods is written at once, and later ones in batches at this interval.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Added to the interval for each address, because each batch rewrites the whole Endpoints object.
const BATCH_INTERVAL_EACH: Duration = Duration::from_millis(1);

pub struct EndpointsController {
    informers: Arc<Informers>,
}

impl EndpointsController {
    pub fn start(informers: &Arc<Informers>, queue: WorkQueue) -> Self {
        let changed = queue.clone();
        informers.services.on_change(move |delta| changed.add(&*delta.key));
        let changed = queue.clone();
        informers.endpoints.on_change(move |delta| {
            changed.add_paced(&*delta.key, batch_interval(delta.new.as_deref()));
        });
        let endpoints = informers.endpoints.clone();
        let batch = move |key: String| queue.add_paced(&*key, batch_interval(endpoints.get_key(&key).as_deref()));
        let batch_slices = batch.clone();
        informers.endpoint_slices.on_change(move |delta| {
            let slices = delta.old.iter().chain(&delta.new).filter(|slice| decide::is_managed(slice));
            slices.filter_map(|slice| service_key(slice)).for_each(&batch_slices);
        });
        let services = informers.services.clone();
        informers.pods.on_change(move |delta| {
            let (old, new) = (delta.old.as_deref(), delta.new.as_deref());
            let Some(pod) = new.or(old).filter(|_| !is_same_backend(old, new)) else { return };
            let mut keys = Vec::new();
            services.visit_index(NAMESPACE, &pod.namespace, |service| {
                let Some(spec) = &service.spec else { return };
                if old.iter().chain(&new).any(|pod| backends::selects(&spec.selector, pod)) {
                    keys.push(Object::key(&**service));
                }
            });
            keys.into_iter().for_each(&batch);
        });
        Self { informers: informers.clone() }
    }

    fn observe(&self, key: &str) -> Observed {
        let (informers, namespace) = (&self.informers, split_key(key).0);
        let service = informers.services.get_key(key);
        let mut pods = Vec::new();
        if let Some(spec) = service.as_ref().and_then(|service| service.spec.as_ref()).filter(|spec| selects_pods(spec))
        {
            informers.pods.visit_index(ADDRESSED, namespace, |pod| {
                pods.extend(backends::selects(&spec.selector, pod).then(|| pod.clone()));
            });
        }
        let mut selectors = 0;
        if !pods.is_empty() {
            informers.services.visit_index(NAMESPACE, namespace, |service| {
                selectors += usize::from(service.spec.as_ref().is_some_and(selects_pods));
            });
        }
        let mut slices = informers.endpoint_slices.by_index(SERVICE, key);
        slices.retain(|slice| decide::is_managed(slice));
        Observed {
            service,
            endpoints: informers.endpoints.get_key(key),
            slices,
            pods,
            selectors,
            is_namespace_deleting: informers.namespaces.get_key(namespace).is_some_and(|one| one.is_deleting()),
        }
    }
}

impl Controller for EndpointsController {
    fn plan(&self, key: &str, _now: DateTime<Utc>, rejected: &Rejected) -> Plan {
        let is_taken = |name: &str| self.informers.endpoint_slices.get(split_key(key).0, name).is_some();
        decide::decide(&self.observe(key), &is_taken, rejected)
    }
}

fn batch_interval(endpoints: Option<&Endpoints>) -> Duration {
    let subsets = endpoints.iter().flat_map(|endpoints| &endpoints.subsets);
    let count: usize = subsets.map(|subset| subset.addresses.len() + subset.not_ready_addresses.len()).sum();
    BATCH_INTERVAL + BATCH_INTERVAL_EACH * u32::try_from(count.min(backends::ADDRESSES_MAX)).unwrap_or_default()
}

/// Whether no Service can tell the two versions of a Pod apart.
fn is_same_backend(old: Option<&PodView>, new: Option<&PodView>) -> bool {
    match (old.filter(|pod| pod.address.is_some()), new.filter(|pod| pod.address.is_some())) {
        (Some(old), Some(new)) => {
            (&old.uid, &old.address, &old.labels, old.ready, old.deletion.is_some())
                == (&new.uid, &new.address, &new.labels, new.ready, new.deletion.is_some())
        }
        (old, new) => old.is_none() && new.is_none(),
    }
}

#[cfg(test)]
mod tests;
