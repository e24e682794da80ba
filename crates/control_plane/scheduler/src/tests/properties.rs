//! Seeded properties of trials, parking and reservations.

use api::proto::core_v1::{ContainerPort, Node, Pod};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::Settings;
use crate::placement::trial::Trial;
use crate::state::cluster::Cluster;
use crate::state::pending::WaitingPod;
use crate::testing::{World, node, now, pod};
use crate::tests::queues::lab::Lab;

#[derive(Debug, Clone, Copy)]
struct Shape {
    cpus: u32,
    gpus: u32,
    has_port: bool,
    /// 0: anti-affinity, 1: affinity, 2: topology spread, otherwise none.
    rule: u8,
    app: u8,
    seconds: i64,
    has_deadline: bool,
}

fn shapes(rules: std::ops::Range<u8>) -> impl Strategy<Value = Shape> {
    let fields = (0..5_u32, 0..3_u32, prop::bool::weighted(0.2), rules, 0..2_u8, 1..200_i64, any::<bool>());
    fields.prop_map(|(cpus, gpus, has_port, rule, app, seconds, has_deadline)| Shape {
        cpus,
        gpus,
        has_port,
        rule,
        app,
        seconds,
        has_deadline,
    })
}

fn build(name: &str, shape: Shape) -> Pod {
    let term = r#""topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "0"}}"#;
    let required = format!(r#"{{"requiredDuringSchedulingIgnoredDuringExecution": [{{{term}}}]}}"#);
    let rules = match shape.rule {
        0 => format!(r#""affinity": {{"podAntiAffinity": {required}}}"#),
        1 => format!(r#""affinity": {{"podAffinity": {required}}}"#),
        2 => {
            format!(r#""topologySpreadConstraints": [{{{term}, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}}]"#)
        }
        _ => String::new(),
    };
    let rules = api::proto::json::decode::<Pod>(format!(r#"{{"spec": {{{rules}}}}}"#).as_bytes()).unwrap().value;
    let mut pod = pod(name, &[("cpu", &shape.cpus.to_string()), ("example.com/gpu", &shape.gpus.to_string())]);
    pod.metadata.as_mut().unwrap().labels.insert("app".into(), shape.app.to_string());
    let (spec, rules) = (pod.spec.as_mut().unwrap(), rules.spec.unwrap_or_default());
    (spec.affinity, spec.topology_spread_constraints) = (rules.affinity, rules.topology_spread_constraints);
    spec.containers[0].ports.extend(shape.has_port.then(|| ContainerPort { host_port: 80, ..Default::default() }));
    spec.active_deadline_seconds = shape.has_deadline.then_some(shape.seconds);
    pod
}

/// Every shape fits each of them.
fn nodes(count: usize) -> Vec<Node> {
    let zoned = |index: usize| {
        let mut node = node(&format!("n{index}"), &[("cpu", "4"), ("example.com/gpu", "2"), ("pods", "8")]);
        node.metadata.as_mut().unwrap().labels.insert("zone".into(), (index % 2).to_string());
        node
    };
    (0..count).map(zoned).collect()
}

fn settings(packs: bool) -> Settings {
    let strategy = if packs { crate::Strategy::MostAllocated } else { crate::Strategy::LeastAllocated };
    Settings { strategy, ..Settings::default() }
}

fn waiting(world: &World) -> Vec<WaitingPod> {
    world.pending.heads(None).flat_map(|(queue, _)| world.pending.pods(queue)).cloned().collect()
}

/// The state of the nodes, and where and why each of these Pods fits or does not, as a new trial sees it.
fn observe(cluster: &mut Cluster, pods: &[WaitingPod]) -> Vec<String> {
    let mut lines = vec![format!("{} {:?}", cluster.version(), cluster.lowest_priority())];
    for (_, node, _) in cluster.offers() {
        let uids: Vec<_> = node.pods.iter().map(|placed| &placed.pod.uid).collect();
        lines.push(format!("{:?} {uids:?}", node.load));
    }
    let mut trial = Trial::new(cluster, now());
    lines.extend(pods.iter().map(|pod| format!("{:?} {:?}", trial.find(pod), trial.explain(pod))));
    lines
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// A trial's cached choices stay right through placements, removals and rollbacks, and it leaves nothing behind.
    #[test]
    fn a_rollback_restores_everything(
        count in 1..5_usize,
        packs in any::<bool>(),
        pods in prop::collection::vec(shapes(0..6), 8..30),
        steps in prop::collection::vec((0..5_u8, any::<prop::sample::Index>()), 1..60),
    ) {
        let mut pods = pods.iter().enumerate().map(|(index, shape)| build(&format!("p{index}"), *shape));
        let mut world = World::new(settings(packs), &nodes(count), pods.by_ref().take(4).collect());
        world.pass(now());
        pods.for_each(|pod| world.see(pod));
        let scheduler = &mut *world;
        scheduler.pending.refresh(scheduler.cluster.census());
        let (pods, all) = (waiting(&world), (0..count).collect::<Vec<_>>());
        let before = observe(&mut world.cluster, &pods);
        let mut trial = Trial::new(&mut world.cluster, now());
        let mut savepoints = vec![trial.savepoint()];
        for (step, index) in steps {
            let placed: Vec<_> = trial.offers().flat_map(|(_, node, _)| node.pods.clone()).collect();
            let pod = index.get(&pods);
            match step {
                0 => savepoints.push(trial.savepoint()),
                1 => trial.rollback(*index.get(&savepoints)),
                2 if !placed.is_empty() => prop_assert!(trial.remove(&index.get(&placed).pod.uid).is_some()),
                _ if trial.is_placed(&pod.uid) => {}
                _ => {
                    let found = trial.find(pod);
                    prop_assert_eq!(found, trial.find_among(pod, &all));
                    found.map(|node| trial.place(pod, node));
                }
            }
        }
        drop(trial);
        prop_assert_eq!(observe(&mut world.cluster, &pods), before);
    }

    /// Parking skips no placement: a Pod that is still pending after a pass fits no node.
    #[test]
    fn no_parked_pod_fits(
        count in 1..4_usize,
        packs in any::<bool>(),
        pods in prop::collection::vec((shapes(0..8), 0..8_i64), 10..40),
    ) {
        let mut lab = Lab::with_nodes(settings(packs), &nodes(count));
        for (index, (shape, pause)) in pods.into_iter().enumerate() {
            lab.create(build(&format!("p{index}"), shape), shape.seconds);
            lab.tick(pause);
            let time = lab.instant();
            lab.settle();
            for pod in waiting(&lab.world) {
                prop_assert_eq!(Trial::new(&mut lab.world.cluster, time).find(&pod), None, "{}", pod.uid);
            }
        }
    }

    /// The lab also checks in each step that no node is overcommitted.
    #[test]
    fn every_pod_that_fits_an_empty_cluster_starts_under_a_stream_of_small_ones(
        count in 1..4_usize,
        packs in any::<bool>(),
        large in prop::collection::vec(shapes(3..4), 1..7),
        small_seconds in prop::collection::vec(5..400_i64, 1..6),
        leader_changes in prop::collection::vec(0..500_i64, 0..3),
    ) {
        let mut lab = Lab::with_nodes(settings(packs), &nodes(count));
        let names: Vec<String> = (0..large.len()).map(|index| format!("large{index}")).collect();
        let mut small = small_seconds.iter().cycle().enumerate();
        while !names.iter().all(|name| lab.has_started(name)) {
            prop_assert!(lab.now < 20_000, "started: {:?}", lab.starts.keys().take(large.len()));
            if lab.now == 3 {
                names.iter().zip(&large).for_each(|(name, shape)| lab.create(build(name, *shape), shape.seconds));
            }
            while lab.world.pending.len() < large.len() + 4 * count && let Some((index, seconds)) = small.next() {
                let (gpus, has_deadline) = (u32::from(index % 3 == 0), index % 5 == 0);
                let shape = Shape { cpus: 1, gpus, has_port: false, rule: 3, app: 1, seconds: *seconds, has_deadline };
                lab.create(build(&format!("small{index}"), shape), *seconds);
            }
            if leader_changes.contains(&lab.now) {
                lab.change_leader();
            }
            lab.tick(1);
        }
    }
}
