//! Pods that write more to the node's disk than their containers' limits of `ephemeral-storage` allow. They have to go.

use std::collections::BTreeMap;
use std::time::Duration;

use api::quantity::Quantity;
use proto::core_v1::Pod;

use crate::metrics::STORAGE_LIMIT;
use crate::node::residents::{Blame, Notice};
use crate::shared::Shared;
use crate::types::spec;

/// All files of a Pod have to be looked at for this.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// Never ends.
pub async fn run(shared: &Shared) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        for (uid, pod) in shared.residents.staying() {
            let limits = limits(&pod);
            if limits.is_empty() {
                continue;
            }
            let (used, volumes) = used(&uid, &pod, shared).await;
            if let Some(why) = excess(&limits, &used, volumes) {
                shared.residents.turn_out(&uid, Notice { why, blame: Blame::Pod });
                shared.metrics.evicted(STORAGE_LIMIT);
            }
        }
    }
}

/// By container, and by the Pod's volumes.
async fn used(uid: &str, pod: &Pod, shared: &Shared) -> (BTreeMap<String, Quantity>, Quantity) {
    let containers = &shared.containers;
    let bytes = |size: images::tree::Size| Quantity::bytes(i64::try_from(size.bytes).unwrap_or(i64::MAX));
    let mut used = BTreeMap::new();
    for id in containers.starts(uid, pod) {
        let size = containers.on_disk(&id).await;
        used.insert(id.container, bytes(size));
    }
    (used, bytes(containers.sandboxes.volume_size(uid).await))
}

fn limits(pod: &Pod) -> BTreeMap<&str, Quantity> {
    let limit = |container: &proto::core_v1::Container| {
        let limit = container.resources.as_ref()?.limits.get("ephemeral-storage")?;
        Quantity::try_from(limit).ok().filter(|limit| limit.signum() > 0)
    };
    let containers = &spec(pod).containers;
    containers.iter().filter_map(|container| Some((container.name.as_str(), limit(container)?))).collect()
}

/// What is too much, in a kubelet's words.
fn excess(limits: &BTreeMap<&str, Quantity>, used: &BTreeMap<String, Quantity>, volumes: Quantity) -> Option<String> {
    let together = limits.values().copied().reduce(Quantity::plus)?;
    if used.values().copied().fold(volumes, Quantity::plus) > together {
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {together}. "));
    }
    let too_large = limits.iter().find(|(name, limit)| used.get(**name).is_some_and(|used| used > limit));
    too_large.map(|(name, limit)| format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_pod_counts_then_each_container() {
        let mib = |count: i64| Quantity::bytes(count << 20);
        let limits = BTreeMap::from([("a", mib(10)), ("b", mib(20))]);
        for (a, b, volumes, expected) in [
            (10, 20, 0, None),
            (1, 1, 29, Some("Pod ephemeral local storage usage exceeds the total limit of containers 30Mi. ")),
            (11, 1, 1, Some("Container a exceeded its local ephemeral storage limit \"10Mi\". ")),
        ] {
            let used = BTreeMap::from([("a".to_owned(), mib(a)), ("b".to_owned(), mib(b))]);
            assert_eq!(excess(&limits, &used, mib(volumes)).as_deref(), expected);
        }
        assert_eq!(excess(&BTreeMap::new(), &BTreeMap::new(), mib(9)), None);
    }
}
