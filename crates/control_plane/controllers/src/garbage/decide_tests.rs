//! What becomes of an object, scenario by scenario.

use api::kind::Kind;
use api::meta::FINALIZER_ORPHAN;
use api::proto::batch_v1::Job;
use api::proto::core_v1::{Namespace, Pod};
use api::proto::meta_v1::{ObjectMeta, OwnerReference};
use api::proto::raftsman_v1::write::Op;

use super::world_tests::{FOREIGN, World, object, reference};
use crate::cache::object_view::ObjectView;
use crate::runtime::plan::{Plan, Precondition, Write};
use crate::runtime::rejected::Target;

fn job(name: &str) -> ObjectView {
    object(Job::INFO, "n", name)
}

fn pod(owners: &[OwnerReference]) -> ObjectView {
    ObjectView { owners: owners.to_vec(), ..object(Pod::INFO, "n", "p") }
}

fn to(name: &str) -> OwnerReference {
    reference(&job(name), true)
}

fn written(plan: &Plan) -> String {
    let line = |write: &Write| match write.op() {
        Op::Delete(delete) => {
            let options = delete.options.as_ref().unwrap();
            let seen = options.preconditions.clone().unwrap();
            assert_eq!((seen.uid, seen.resource_version), (Some(delete.name.clone()), Some("1".into())));
            format!("delete {} {}", delete.name, options.propagation_policy.as_ref().unwrap())
        }
        Op::Metadata(change) => {
            format!(
                "{} loses {}",
                change.name,
                [&change.remove_finalizers[..], &change.remove_owner_uids[..]].concat().join(",")
            )
        }
        other => format!("{other:?}"),
    };
    plan.writes.iter().map(line).collect::<Vec<_>>().join("; ")
}

#[test]
fn an_object_goes_when_no_owner_keeps_it() {
    let unserved = OwnerReference { api_version: "batch/v9".into(), ..to("other") };
    let misnamed = OwnerReference { name: "typo".into(), ..to("solid") };
    for (owners, expected) in [
        (vec![to("solid")], ""),
        (vec![to("absent")], "delete p Background"),
        (vec![to("absent"), to("waiting")], "delete p Background"),
        (vec![to("absent"), to("waiting"), to("solid")], "p loses absent,waiting"),
        (vec![unserved.clone(), to("absent")], ""),
        (vec![unserved, to("waiting")], "p loses waiting"),
        (vec![misnamed, to("solid")], ""),
    ] {
        let mut world = World::of([job("solid"), job("waiting"), pod(&owners)]);
        world.delete("waiting", "Foreground");
        assert_eq!(written(&world.plan("p")), expected, "{owners:?}");
    }
}

#[test]
fn the_store_checks_that_the_owner_is_gone() {
    assert_eq!(World::of([pod(&[to("a")])]).plan("p").preconditions, [Precondition::absent(Job::INFO, "n", "a")]);
    let successor = ObjectView { uid: "other".into(), ..job("a") };
    let any_version = ObjectMeta { resource_version: String::new(), ..successor.seen() };
    let plan = World::of([successor, pod(&[to("a")])]).plan("p");
    assert_eq!(written(&plan), "delete p Background");
    assert_eq!(plan.preconditions, [Precondition::seen(Job::INFO, &any_version)]);
}

#[test]
fn the_policy_follows_a_waiting_owner_and_then_the_objects_finalizers() {
    let middle = ObjectView { owners: vec![to("top")], finalizers: vec![FINALIZER_ORPHAN.into()], ..job("middle") };
    for (policy, expected) in [("Background", "delete middle Orphan"), ("Foreground", "delete middle Foreground")] {
        let mut world = World::of([job("top"), middle.clone(), pod(&[to("middle")])]);
        world.delete("top", policy);
        assert_eq!(written(&world.plan("middle")), expected);
    }
}

#[test]
fn references_across_namespaces_get_a_warning() {
    let namespace = ObjectView { owners: vec![to("a")], ..object(Namespace::INFO, "", "scratch") };
    let elsewhere = ObjectView { namespace: "m".into(), ..pod(&[to("a")]) };
    let mut world = World::of([job("a"), namespace, elsewhere]);
    for (name, namespace, expected) in [("scratch", "", ""), ("p", "m", "delete p Background")] {
        let plan = world.plan(name);
        assert_eq!((written(&plan).as_str(), plan.events[0].reason.as_str()), (expected, "OwnerRefInvalidNamespace"));
        let owner = format!("[batch/v1/Job, namespace: {namespace}, name: a, uid: a]");
        assert_eq!(plan.events[0].message, format!("ownerRef {owner} does not exist in namespace \"{namespace}\""));
    }
    world.delete("a", "Foreground");
    assert_eq!(written(&world.plan("a")), "a loses foregroundDeletion", "neither blocks it");
}

#[test]
fn a_rejected_dependent_holds_only_an_owner_that_must_wait_for_it() {
    for (policy, blocks, expected) in
        [("Orphan", false, ""), ("Foreground", true, ""), ("Foreground", false, "a loses foregroundDeletion")]
    {
        let mut world = World::of([job("a"), pod(&[reference(&job("a"), blocks)])]);
        world.rejected = [Target::object(Pod::INFO, "n", "p")].into_iter().collect();
        world.delete("a", policy);
        assert_eq!(written(&world.plan("a")), expected);
    }
}

#[test]
fn what_is_being_deleted_is_left_alone() {
    let mut world = World::of([ObjectView { finalizers: vec![FOREIGN.into()], ..pod(&[to("absent")]) }]);
    world.delete("p", "Background");
    assert_eq!(written(&world.plan("p")), "");
}
