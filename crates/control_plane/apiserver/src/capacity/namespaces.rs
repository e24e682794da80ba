//! The largest namespaces, and the commands that shrink them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::advice::Command;
use api::why::usage::mebibytes;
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

pub fn prune_command(namespace: &str) -> Command {
    Command::within("raftsman job prune", namespace)
}

/// Names the namespaces, and how to shrink the first. Only for those who may read the cluster's status.
pub fn free_space_advice(largest: &[NamespaceSize]) -> String {
    let Some(first) = largest.first() else { return "delete objects that are no longer needed".to_owned() };
    let describe = |size: &NamespaceSize| {
        let bytes = mebibytes(size.bytes.try_into().unwrap_or(i64::MAX));
        format!("{} ({bytes}, {} Jobs, {} Pods)", size.namespace, size.jobs, size.pods)
    };
    let names: Vec<_> = largest.iter().filter(|size| size.bytes >= first.bytes / 100).map(describe).collect();
    format!("largest namespaces: {}; {}", names.join(", "), remedy(first))
}

fn remedy(size: &NamespaceSize) -> String {
    let jobs = format!("delete finished Jobs and their Pods with {}", prune_command(&size.namespace));
    let pods = Command::within("kubectl delete pods", &size.namespace)
        .flag("--field-selector", "status.phase!=Pending,status.phase!=Running,status.phase!=Unknown");
    match size.largest_resource.as_str() {
        "pods" if size.jobs == 0 => format!("delete finished Pods with {pods}"),
        // They may be bare Pods, or those of an unfinished array.
        "pods" if size.pods > 2 * size.jobs => format!("{jobs}, and other finished Pods with {pods}"),
        "pods" | "jobs" => jobs,
        other => {
            let list = Command::new("kubectl get").arg(other).flag("-n", &size.namespace);
            format!("delete {other} that are no longer needed (see {list})")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_fits_what_takes_the_space() {
        let commands = ["raftsman job prune", "kubectl delete pods", "kubectl get secrets"].map(Command::new);
        for (largest, jobs, pods, expected) in [
            ("pods", 9, 9, [true, false, false]),
            ("pods", 1, 9, [true, true, false]),
            ("pods", 0, 9, [false, true, false]),
            ("secrets", 9, 9, [false, false, true]),
        ] {
            let text = remedy(&NamespaceSize {
                namespace: "a".into(),
                bytes: 1,
                jobs,
                pods,
                largest_resource: largest.into(),
            });
            assert_eq!(commands.each_ref().map(|command| command.is_in(&text)), expected, "{text}");
        }
    }
}
