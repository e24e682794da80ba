//! The largest namespaces.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use apiserver_core::model::resource;
use apiserver_core::storage::cache::Caches;
use parking_lot::Mutex;
use proto::raftsman_v1::NamespaceSize;

const SHOWN: usize = 3;
/// Limits how often a flood of refused requests causes a scan of all objects.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The result of the latest scan.
#[derive(Default)]
pub(crate) struct Largest(Mutex<Option<(Vec<NamespaceSize>, Instant)>>);

impl Largest {
    pub fn get(&self, caches: &Caches) -> Vec<NamespaceSize> {
        let mut latest = self.0.lock();
        latest.take_if(|(_, scanned)| scanned.elapsed() > MAX_AGE);
        latest.get_or_insert_with(|| (scan(caches), Instant::now())).0.clone()
    }
}

/// Events are left out, because they expire.
fn scan(caches: &Caches) -> Vec<NamespaceSize> {
    let mut sizes: BTreeMap<String, (NamespaceSize, u64)> = BTreeMap::new();
    for resource in resource::all().iter().filter(|resource| resource.info.namespaced && !resource.expires) {
        for objects in caches.kind(resource).view("", 0).objects.chunk_by(|a, b| a.namespace() == b.namespace()) {
            let (size, largest) = sizes.entry(objects[0].namespace().to_owned()).or_default();
            let bytes: u64 = objects.iter().map(|object| object.raw().len() as u64).sum();
            size.bytes += bytes;
            if bytes > *largest {
                (*largest, size.largest_resource) = (bytes, resource.info.resource.to_owned());
            }
            match resource.info.resource {
                "jobs" => size.jobs = objects.len() as u64,
                "pods" => size.pods = objects.len() as u64,
                _ => {}
            }
        }
    }
    let mut sizes: Vec<_> =
        sizes.into_iter().map(|(namespace, (size, _))| NamespaceSize { namespace, ..size }).collect();
    sizes.sort_by_key(|size| Reverse(size.bytes));
    sizes.truncate(SHOWN);
    sizes
}
