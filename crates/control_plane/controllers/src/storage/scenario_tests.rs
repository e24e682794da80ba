//! The life of claims and volumes, one story at a time.

use api::meta::Object;
use api::volumes::{self, Backend, IN_USE_BY, READ_WRITE_MANY, READ_WRITE_ONCE, READ_WRITE_ONCE_POD, RETAIN};
use chrono::TimeDelta;

use super::store_tests::Store;

const LOCAL: &str = ",'storageClassName':'local'";
const SHARED: &str = ",'storageClassName':'shared'";
const NO_CLASS: &str = ",'storageClassName':''";

/// The phase and volume of the claim `c`, once the controllers are done.
fn claim(store: &mut Store) -> (String, String) {
    store.settle();
    let claim = &store.claims["ns/c"];
    (volumes::claim_phase(claim).to_owned(), volumes::volume_name(claim).to_owned())
}

/// The phase of a volume and the node that is to delete it, once the controllers are done.
fn volume(store: &mut Store, name: &str) -> String {
    store.settle();
    let Some(volume) = store.volumes.get(name) else { return "gone".to_owned() };
    let deleter = volumes::deletion(volume).map(|deletion| format!(" by {}", deletion.node));
    format!("{}{}", volumes::volume_phase(volume), deleter.unwrap_or_default())
}

#[track_caller]
fn assert_event(store: &Store, text: &str) {
    assert!(store.events.iter().any(|event| event.contains(text)), "{:#?}", store.events);
}

/// A volume that a Pod on `n2` has used, and whose claim has just been deleted.
fn released(class: &str) -> (Store, String) {
    let mut store = Store::new();
    store.add_claim("c", READ_WRITE_ONCE, 1, class);
    store.add_pod("p", "n2", "c");
    let (_, name) = claim(&mut store);
    store.initialize(&name, "n2");
    store.delete_claim("c");
    assert_eq!(volume(&mut store, &name), "Bound", "the Pod keeps the claim");
    store.pods.clear();
    (store, name)
}

#[test]
fn a_node_with_an_outdated_agent_deletes_no_shared_volume() {
    let (mut store, name) = released(SHARED);
    assert_eq!(volume(&mut store, &name), "Released by n2");
    store.outdate_node("n2");
    assert_eq!(volume(&mut store, &name), "Released by n1");
}

#[test]
fn a_local_claim_waits_for_a_pod_and_is_provisioned_on_its_node() {
    let mut store = Store::new();
    store.add_claim("c", READ_WRITE_ONCE, 1, LOCAL);
    assert_eq!(claim(&mut store).0, "Pending");
    assert_event(&store, "WaitForFirstConsumer");
    store.add_pod("p", "n2", "c");
    let (phase, name) = claim(&mut store);
    assert_eq!(phase, "Bound");
    assert!(matches!(volumes::backend(&store.volumes[&name]), Ok(Backend::Local { node: "n2", .. })));
}

#[test]
fn a_pod_that_names_a_temporary_node_gets_only_an_ephemeral_volume_there() {
    let mut store = Store::new();
    store.make_temporary("n2");
    store.add_claim("c", READ_WRITE_ONCE, 1, LOCAL);
    store.add_pod("p", "n2", "c");
    let spec = format!("'accessModes':['ReadWriteOnce'],'resources':{{'requests':{{'storage':'1Gi'}}}}{LOCAL}");
    store.add_pod_with("scratch", "n2", &format!("'ephemeral':{{'volumeClaimTemplate':{{'spec':{{{spec}}}}}}}"));
    assert_eq!(claim(&mut store).0, "Pending");
    assert_event(&store, "its Pod is on the temporary node n2");
    assert_eq!(volumes::claim_phase(&store.claims["ns/scratch-v"]), "Bound");
    store.add_pod("q", "n1", "c");
    let (_, name) = claim(&mut store);
    assert!(matches!(volumes::backend(&store.volumes[&name]), Ok(Backend::Local { node: "n1", .. })));
}

#[test]
fn an_immediate_claim_waits_for_a_permanent_node_whichever_it_selects() {
    let mut store = Store::new();
    store.make_temporary("n1");
    store.make_temporary("n2");
    store.add_class("'metadata':{'name':'now'},'provisioner':'raftsman.io/local'");
    store.add_claim("c", READ_WRITE_ONCE, 1, ",'storageClassName':'now'");
    store.edit_claim("c", |claim| {
        let annotations = &mut claim.metadata.as_mut().unwrap().annotations;
        annotations.insert("volume.kubernetes.io/selected-node".to_owned(), "n1".to_owned());
    });
    assert_eq!(claim(&mut store).0, "Pending");
    assert_event(&store, "only temporary nodes are available");
    store.add_node("n3");
    let (_, name) = claim(&mut store);
    assert!(matches!(volumes::backend(&store.volumes[&name]), Ok(Backend::Local { node: "n3", .. })));
}

#[test]
fn a_claim_without_a_class_gets_a_default_that_is_created_later() {
    let mut store = Store::new();
    store.add_claim("c", READ_WRITE_ONCE, 1, "");
    assert_eq!(claim(&mut store).0, "Pending");
    let metadata = "{'name':'new','annotations':{'storageclass.kubernetes.io/is-default-class':'true'}}";
    store.add_class(&format!("'metadata':{metadata},'provisioner':'raftsman.io/local'"));
    assert_eq!(claim(&mut store).0, "Bound");
    assert_eq!(volumes::claim_class(&store.claims["ns/c"]), Some("new"));
}

#[test]
fn a_claim_that_cannot_be_served_says_why() {
    for (spec, reason) in [
        (",'storageClassName':'longhorn'", "raftsman storage-class create longhorn --local"),
        (NO_CLASS, "no storage class is set"),
        (",'storageClassName':'shared','volumeMode':'Block'", "Block is not supported"),
        (",'storageClassName':'shared','dataSource':{'kind':'PersistentVolumeClaim','name':'x'}", "dataSource"),
        (",'storageClassName':'shared','selector':{'matchLabels':{'a':'b'}}", "selector"),
        (",'storageClassName':'shared','volumeName':'x'", "does not exist"),
    ] {
        let mut store = Store::new();
        store.add_claim("c", READ_WRITE_ONCE, 1, spec);
        assert_eq!(claim(&mut store).0, "Pending", "{spec}");
        assert!(store.volumes.is_empty());
        assert_event(&store, reason);
    }
}

#[test]
fn a_retained_volume_is_not_given_to_a_new_claim_of_the_same_name() {
    let mut store = Store::new();
    store.add_volume("v", 2, "");
    store.add_claim("c", READ_WRITE_ONCE, 1, NO_CLASS);
    assert_eq!(claim(&mut store), ("Bound".into(), "v".into()));
    store.delete_claim("c");
    assert_eq!(volume(&mut store, "v"), "Released");
    store.add_claim("c", READ_WRITE_ONCE, 1, ",'storageClassName':'','volumeName':'v'");
    assert_eq!(claim(&mut store).0, "Pending");
    store.edit_volume("v", |volume| volume.spec.as_mut().unwrap().claim_ref.as_mut().unwrap().uid.clear());
    assert_eq!(claim(&mut store).0, "Bound");
}

#[test]
fn a_bound_volume_is_protected_and_its_claim_is_lost_without_it() {
    let mut store = Store::new();
    store.add_claim("c", READ_WRITE_MANY, 1, SHARED);
    let (_, name) = claim(&mut store);
    store.delete_volume(&name);
    assert_eq!(volume(&mut store, &name), "Bound");
    store.edit_volume(&name, |volume| volume.metadata.as_mut().unwrap().finalizers.clear());
    assert_eq!(claim(&mut store).0, "Lost");
    assert!(store.volumes.is_empty(), "no empty volume takes its place");
}

#[test]
fn a_deletion_can_be_withdrawn_only_until_it_has_started() {
    let (mut store, name) = released(LOCAL);
    assert_eq!(volume(&mut store, &name), "Released by n2");
    let mut started = store.clone();
    store.set_policy(&name, RETAIN);
    assert_eq!(volumes::deletion(&store.volumes[&name]), None, "before any controller has seen the change");
    assert_eq!(volume(&mut store, &name), "Released");

    started.report(&name, |deletion| deletion.started = true);
    started.set_policy(&name, RETAIN);
    assert_eq!(volume(&mut started, &name), "Released by n2");
    started.report(&name, |deletion| deletion.done = true);
    assert_eq!(volume(&mut started, &name), "gone");
}

#[test]
fn a_volume_on_a_deleted_node_fails_until_the_node_returns_or_it_is_deleted() {
    let (mut store, name) = released(LOCAL);
    store.nodes.remove("n2");
    assert_eq!(volume(&mut store, &name), "Failed");
    assert_event(&store, "node n2, which holds the data, has been deleted");
    let mut abandoned = store.clone();
    abandoned.delete_volume(&name);
    assert_eq!(volume(&mut abandoned, &name), "gone");
    store.add_node("n2");
    assert_eq!(volume(&mut store, &name), "Released by n2");
}

#[test]
fn another_node_deletes_a_shared_volume_if_the_first_keeps_failing() {
    let (mut store, name) = released(SHARED);
    store.now += TimeDelta::hours(1);
    assert_eq!(volume(&mut store, &name), "Released by n2");
    store.report(&name, |deletion| deletion.error = "not mounted".into());
    assert_eq!(volume(&mut store, &name), "Failed by n2");
    store.now += TimeDelta::seconds(31);
    assert_eq!(volume(&mut store, &name), "Released by n1");
}

#[test]
fn the_data_of_a_static_volume_is_never_deleted() {
    let mut store = Store::new();
    store.add_volume("v", 1, ",'persistentVolumeReclaimPolicy':'Delete'");
    store.add_claim("c", READ_WRITE_ONCE, 1, NO_CLASS);
    store.settle();
    store.delete_claim("c");
    assert_eq!(volume(&mut store, "v"), "Failed");
}

#[test]
fn an_exclusive_volume_passes_to_the_next_pod_when_the_first_is_gone() {
    let mut store = Store::new();
    store.add_claim("c", READ_WRITE_ONCE_POD, 1, SHARED);
    store.add_pod("z", "n1", "c");
    let (_, name) = claim(&mut store);
    store.add_pod("a", "n2", "c");
    for pod in ["z", "a"] {
        store.settle();
        let pod = store.pods.remove(pod).unwrap();
        assert_eq!(store.volumes[&name].annotation(IN_USE_BY), Some(&*format!("{}/{}", pod.node, pod.uid)));
    }
    store.settle();
    assert_eq!(store.volumes[&name].annotation(IN_USE_BY), None);
}

#[test]
fn pods_with_two_exclusive_volumes_do_not_deadlock() {
    let mut store = Store::new();
    store.add_claim("x", READ_WRITE_ONCE, 1, SHARED);
    store.add_claim("y", READ_WRITE_ONCE, 1, SHARED);
    store.add_pod("a", "n2", "x");
    let both = "'persistentVolumeClaim':{'claimName':'x'}},{'name':'w','persistentVolumeClaim':{'claimName':'y'}";
    for (pod, node) in [("b", "n1"), ("c", "n2")] {
        store.settle();
        store.add_pod_with(pod, node, both);
    }
    for (ended, holder) in [("a", "n2"), ("c", "n1")] {
        store.pods.remove(ended);
        store.settle();
        let grants: Vec<_> = store.volumes.values().map(|volume| volume.annotation(IN_USE_BY)).collect();
        assert_eq!(grants, [Some(holder); 2]);
    }
}

#[test]
fn an_ephemeral_volume_gets_its_own_claim_and_never_another() {
    let spec =
        "{'accessModes':['ReadWriteOnce'],'resources':{'requests':{'storage':'1Gi'}},'storageClassName':'local'}";
    let source = format!("'ephemeral':{{'volumeClaimTemplate':{{'spec':{spec}}}}}");
    let mut store = Store::new();
    store.add_claim("p-v", READ_WRITE_ONCE, 1, LOCAL);
    store.add_pod_with("p", "n1", &source);
    store.settle();
    assert_event(&store, "pod is not owner");
    assert!(store.volumes.is_empty());
    store.delete_claim("p-v");
    store.settle();
    let claim = &store.claims["ns/p-v"];
    assert_eq!(
        (claim.controller().unwrap().uid.as_str(), volumes::claim_phase(claim)),
        (&*store.pods["p"].uid, "Bound")
    );
}
