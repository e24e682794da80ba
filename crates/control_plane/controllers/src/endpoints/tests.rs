//! Runs the controller's Plans against a model of the store.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use api::meta::Object;
use api::proto::core_v1::{
    Container, ContainerPort, Pod, PodCondition, PodSpec, PodStatus, Service, ServicePort, ServiceSpec,
};
use api::proto::intstr::IntOrString;
use api::proto::meta_v1::ObjectMeta;
use api::proto::raftsman_v1::object::Object as Stored;
use api::proto::raftsman_v1::write::Op;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::backends::selects;
use super::decide::{Observed, decide};
use super::slices::SLICE_SIZE;
use crate::cache::pod_view::PodView;
use crate::runtime::rejected::Rejected;

fn metadata(name: &str) -> Option<ObjectMeta> {
    let labels = [("app".to_owned(), "web".to_owned())].into();
    Some(ObjectMeta { namespace: "a".into(), name: name.into(), uid: name.into(), labels, ..Default::default() })
}

fn service() -> Service {
    let target_port = Some(IntOrString { r#type: 1, str_val: "http".into(), int_val: 0 });
    let ports = vec![ServicePort { protocol: "TCP".into(), port: 80, target_port, ..Default::default() }];
    let spec = ServiceSpec { selector: metadata("").unwrap().labels, ports, ..Default::default() };
    Service { metadata: metadata("web"), spec: Some(spec), status: None }
}

fn pod(number: u32, phase: &str, ready: bool, port: i32) -> PodView {
    let port =
        ContainerPort { name: "http".into(), protocol: "TCP".into(), container_port: port, ..Default::default() };
    let spec =
        PodSpec { containers: vec![Container { ports: vec![port], ..Default::default() }], ..Default::default() };
    let status = if ready { "True" } else { "False" }.to_owned();
    let status = PodStatus {
        phase: phase.into(),
        pod_ip: Ipv4Addr::from_bits(0x0a30_0000 + number).to_string(),
        conditions: vec![PodCondition { r#type: "Ready".into(), status, ..Default::default() }],
        ..Default::default()
    };
    PodView::of(Pod { metadata: metadata(&format!("p{number}")), spec: Some(spec), status: Some(status) })
}

/// Commits Plans until there is nothing to write. Returns how many slices were written.
fn settle(world: &mut Observed) -> usize {
    let mut written = 0;
    for _ in 0..10 {
        let is_taken = |name: &str| world.slices.iter().any(|slice| slice.name() == name);
        let plan = decide(world, &is_taken, &Rejected::default());
        if plan.writes.is_empty() {
            return written;
        }
        for write in plan.writes {
            if write.kind().kind == "Endpoints" {
                world.endpoints = None;
            } else {
                written += 1;
                world.slices.retain(|slice| slice.name() != write.target().1);
            }
            let (Op::Create(object) | Op::Update(object)) = write.op() else { continue };
            match object.object.clone() {
                Some(Stored::Endpoints(endpoints)) => world.endpoints = Some(endpoints.into()),
                Some(Stored::EndpointSlice(slice)) => world.slices.push(slice.into()),
                other => panic!("{other:?}"),
            }
        }
        world.slices.sort_by(|one, other| one.name().cmp(other.name()));
    }
    panic!("the controller keeps writing");
}

fn select(world: &mut Observed, pods: impl Iterator<Item = PodView>) {
    let selector = service().spec.unwrap().selector;
    world.pods = pods.filter(|pod| selects(&selector, pod)).map(Arc::new).collect();
}

#[test]
fn the_slices_list_each_live_pod_once_after_any_changes() {
    let mut random = StdRng::seed_from_u64(1);
    let mut world = Observed { service: Some(Arc::new(service())), ..Observed::default() };
    let mut pods = BTreeMap::new();
    for _ in 0..40 {
        for _ in 0..random.random_range(1..150) {
            let phase = ["Running", "Running", "Succeeded", "Failed"][random.random_range(0..4)];
            pods.insert(random.random_range(1..600), (phase, random.random_bool(0.8), random.random_range(81..83)));
        }
        select(&mut world, pods.iter().map(|(number, &(phase, ready, port))| pod(*number, phase, ready, port)));
        settle(&mut world);
        let mut listed = Vec::new();
        for slice in &world.slices {
            assert!(slice.endpoints.len() <= SLICE_SIZE);
            listed.extend(slice.endpoints.iter().map(|endpoint| {
                let name = endpoint.target_ref.as_ref().unwrap().name.clone();
                (name, endpoint.conditions.unwrap().ready.unwrap(), slice.ports[0].port.unwrap())
            }));
        }
        let live = pods.iter().filter(|(_, (phase, ..))| *phase == "Running");
        let live: BTreeSet<_> = live.map(|(number, &(_, ready, port))| (format!("p{number}"), ready, port)).collect();
        listed.sort();
        assert_eq!(listed, Vec::from_iter(live));
    }
    world.service = None;
    settle(&mut world);
    assert!(world.slices.is_empty() && world.endpoints.is_none());
}

#[test]
fn in_a_large_service_one_change_rewrites_one_slice_and_endpoints_are_truncated() {
    let mut world = Observed { service: Some(Arc::new(service())), ..Observed::default() };
    assert_eq!(settle(&mut world), 1, "an empty slice");
    select(&mut world, (1..=12_000).map(|number| pod(number, "Running", number > 500, 80)));
    assert_eq!(settle(&mut world), 120);
    let endpoints = world.endpoints.clone().unwrap();
    assert_eq!((endpoints.subsets[0].addresses.len(), endpoints.subsets[0].not_ready_addresses.len()), (1000, 0));
    assert_eq!(endpoints.annotation("endpoints.kubernetes.io/over-capacity"), Some("truncated"));
    world.pods[7] = Arc::new(pod(20_000, "Running", true, 80));
    assert_eq!(settle(&mut world), 1);
}

#[test]
fn a_service_among_thousands_lists_its_share_and_warns() {
    let mut world = Observed { service: Some(Arc::new(service())), selectors: 4000, ..Observed::default() };
    select(&mut world, (1..=60).map(|number| pod(number, "Running", true, 80)));
    assert_eq!(decide(&world, &|_| false, &Rejected::default()).events.len(), 1);
    settle(&mut world);
    assert_eq!(world.slices[0].endpoints.len(), 50);
}
