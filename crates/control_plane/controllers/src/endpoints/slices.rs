//! Distributes backends over EndpointSlices. A backend stays in its slice, so one Pod's change rewrites one slice.

use std::collections::BTreeMap;

use api::proto::discovery_v1::{Endpoint, EndpointPort, EndpointSlice};

use super::backends::Groups;

/// Endpoints in a slice.
pub(super) const SLICE_SIZE: usize = 100;

/// The content of a slice.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Content {
    pub ports: Vec<EndpointPort>,
    pub endpoints: Vec<Endpoint>,
}

/// The new content of each `existing` slice (`None` deletes it), followed by that of each new slice.
pub(super) fn distribute(groups: Groups, existing: &[&EndpointSlice]) -> Vec<Option<Content>> {
    let mut contents: Vec<Option<Content>> = existing.iter().map(|_| None).collect();
    let mut new = Vec::new();
    for (ports, endpoints) in groups {
        let ports: Vec<EndpointPort> = ports.iter().map(|port| port.in_slice()).collect();
        let mut unplaced: BTreeMap<_, _> =
            endpoints.into_iter().map(|endpoint| (identity(&endpoint), endpoint)).collect();
        let mut own = Vec::new();
        for (index, slice) in existing.iter().enumerate().filter(|(_, slice)| slice.ports == ports) {
            let kept = slice.endpoints.iter().filter_map(|endpoint| unplaced.remove(&identity(endpoint)));
            own.push((index, kept.take(SLICE_SIZE).collect::<Vec<_>>()));
        }
        // Slices that are rewritten anyway are filled first.
        own.sort_by_key(|(index, kept)| *kept == existing[*index].endpoints);
        let mut unplaced = unplaced.into_values().peekable();
        for (index, mut endpoints) in own {
            endpoints.extend(unplaced.by_ref().take(SLICE_SIZE - endpoints.len()));
            contents[index] = (!endpoints.is_empty()).then(|| Content { ports: ports.clone(), endpoints });
        }
        while unplaced.peek().is_some() {
            new.push(Content { ports: ports.clone(), endpoints: unplaced.by_ref().take(SLICE_SIZE).collect() });
        }
    }
    // An update instead of a deletion and a creation.
    let mut new = new.into_iter();
    contents.iter_mut().filter(|content| content.is_none()).for_each(|content| *content = new.next());
    contents.extend(new.map(Some));
    contents
}

/// Pods on the host's network share an address.
fn identity(endpoint: &Endpoint) -> (Option<String>, Vec<String>, Option<String>) {
    (endpoint.target_ref.as_ref().map(|pod| pod.name.clone()), endpoint.addresses.clone(), endpoint.hostname.clone())
}
