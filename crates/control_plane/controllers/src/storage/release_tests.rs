//! Which ephemeral claims are released, and when.

use std::sync::Arc;

use api::volumes;

use super::ephemeral;
use super::store_tests::{Store, parse};
use crate::cache::pod_view::Phase::{self, Failed, Running, Succeeded};

fn add_pod(store: &mut Store, name: &str, class: &str, gibibytes: u8) {
    let spec = format!(
        "'accessModes':['ReadWriteOnce'],'resources':{{'requests':{{'storage':'{gibibytes}Gi'}}}},'storageClassName':'{class}'"
    );
    store.add_pod_with(name, "n1", &format!("'ephemeral':{{'volumeClaimTemplate':{{'spec':{{{spec}}}}}}}"));
}

/// Pods by name, class and phase. Each has a bound claim of 1 GiB, and the controllers have not seen its phase yet.
fn with_pods(pods: &[(&str, &str, Phase)]) -> Store {
    let mut store = Store::new();
    pods.iter().for_each(|(name, class, _)| add_pod(&mut store, name, class, 1));
    store.settle();
    pods.iter().for_each(|(name, _, phase)| Arc::make_mut(store.pods.get_mut(*name).unwrap()).phase = *phase);
    store.events.clear();
    store
}

/// The Pods that keep their claims.
fn keepers(store: &mut Store) -> String {
    store.settle();
    store.claims.keys().map(|key| key.trim_start_matches("ns/").trim_end_matches("-v")).collect()
}

#[test]
fn a_succeeded_pods_claim_goes_unless_it_is_retained_or_needed() {
    let mut store = with_pods(&["a", "b", "c", "d"].map(|name| (name, "local", Succeeded)));
    let stale = store.clone();
    store.set_policy(volumes::volume_name(&stale.claims["ns/b-v"]), "Retain");
    assert!(!store.reconcile_claim(&stale.claims["ns/b-v"], &stale));
    store.add_pod("running", "n1", "c-v");
    store.add_pod("pending", "", "d-v");
    assert_eq!(keepers(&mut store), "bcd");
    store.pods.retain(|name, _| name.len() == 1);
    assert_eq!(keepers(&mut store), "b");
    assert!(store.events.is_empty(), "{:?}", store.events);
}

#[test]
fn a_failed_pods_claim_goes_only_when_its_own_disk_is_short() {
    let mut store = with_pods(&[("a", "local", Failed), ("b", "shared", Failed), ("c", "local", Running)]);
    assert_eq!(keepers(&mut store), "abc");
    // The node is not ready, so the user of the shared volume may still run.
    store.nodes.insert("n1".into(), Arc::new(parse("{'metadata':{'name':'n1'}}")));
    for (volume, expected) in [("other", "abc"), ("v", "bc")] {
        let conditions = Arc::new(vec![(volumes::pressure_condition(volume), "True".to_owned())]);
        store.pods.values_mut().for_each(|pod| Arc::make_mut(pod).conditions = conditions.clone());
        assert_eq!(keepers(&mut store), expected);
    }
    store.add_node("n1");
    assert_eq!(keepers(&mut store), "c");
    assert_eq!(store.events.iter().filter(|event| event.contains("disk pressure on node n1")).count(), 2);
}

#[test]
fn a_quota_costs_only_the_claims_whose_release_helps() {
    for (hard, gibibytes, expected) in [
        ("'persistentvolumeclaims':'5'", 1, "abcd"),
        ("'persistentvolumeclaims':'4'", 1, "bcd"),
        ("'requests.storage':'4Gi'", 2, "cd"),
        ("'requests.storage':'4Gi'", 4, "abcd"),
        ("'local.storageclass.storage.k8s.io/requests.storage':'3Gi'", 1, "acd"),
    ] {
        let mut store = with_pods(&[
            ("a", "shared", Failed),
            ("b", "local", Failed),
            ("c", "local", Failed),
            ("d", "local", Running),
        ]);
        store.quotas.push(Arc::new(parse(&format!("{{'metadata':{{'name':'q'}},'spec':{{'hard':{{{hard}}}}}}}"))));
        add_pod(&mut store, "new", "local", gibibytes);
        let pod = store.pods.remove("new").unwrap();
        // The second round sees claims that are still terminating.
        for _ in 0..2 {
            let plan = ephemeral::after_rejection(&pod, None, &store).unwrap_or_default();
            store.commit(&plan, ("", ""));
        }
        assert_eq!(keepers(&mut store), expected, "{hard}");
        assert_eq!(store.events.iter().filter(|event| event.contains("ResourceQuota q")).count(), 4 - expected.len());
    }
}
