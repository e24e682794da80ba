//! Random queues and Jobs. `QUEUEING_SEEDS=N` runs more cases.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::lab::{Draft, Lab, groups, job};
use crate::Settings;

const QUEUES: [&str; 4] = ["a", "b", "c", "alone"];

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// Returns the cohort's quota.
fn configure(lab: &mut Lab, rng: &mut StdRng) -> i64 {
    let (flavors, mut total) = (pick(rng, &[&["any"][..], &["even", "odd"]]), 0);
    for name in QUEUES {
        let gpus = if name == "alone" { 16 } else { pick(rng, &[6, 8, 12]) };
        total += if name == "alone" { 0 } else { gpus * flavors.len() as i64 };
        let [users, preemption] = [0; 2].map(|_| rng.random_bool(0.3).to_string());
        let annotations = json!({"raftsman.io/fair-users": users, "raftsman.io/fair-preemption": preemption, "raftsman.io/min-run-time": "20s"});
        let spec = json!({
            "cohortName": if name == "alone" { "" } else { "lab" },
            "resourceGroups": groups(&Vec::from_iter(flavors.iter().map(|flavor| (*flavor, gpus)))),
            "queueingStrategy": pick(rng, &["StrictFIFO", "BestEffortFIFO", "BestEffortFIFO"]),
            "fairSharing": {"weight": pick(rng, &["1", "3"])},
            "preemption": {
                "withinClusterQueue": pick(rng, &["Never", "LowerPriority", "LowerOrNewerEqualPriority"]),
                "reclaimWithinCohort": pick(rng, &["Never", "LowerPriority", "Any", "Any"]),
            },
        });
        lab.queue(name, 0, json!({"metadata": {"annotations": annotations}, "spec": spec}));
    }
    total
}

fn draw(rng: &mut StdRng) -> Draft {
    let (seconds, user) = (pick(rng, &[5, 60, 300]), pick(rng, &["x", "y"]));
    let draft = job(pick(rng, &QUEUES), pick(rng, &[1, 2, 4, 8]), seconds).with(json!({"status": {"createdBy": user}}));
    let draft = match rng.random_range(0..10) {
        0 | 1 => draft.pods(9, 5),
        2 => draft.pods(6, 4).with(json!({"metadata": {"annotations": {api::queue::MIN_PARALLELISM: "2"}}})),
        3 => draft.gang(2),
        4 => draft.pods(2, 2),
        5 => draft.on(rng.random_range(0..4)),
        6 => draft.with(json!({"spec": {"activeDeadlineSeconds": seconds + 40}})),
        _ => draft,
    };
    let draft = draft.pod(json!({"terminationGracePeriodSeconds": pick(rng, &[1, 10])}));
    if rng.random_bool(0.3) { draft.class(pick(rng, &[1, 2])) } else { draft }
}

fn check(lab: &Lab, quota: i64, seed: u64) {
    let mut nodes: BTreeMap<&str, i64> = BTreeMap::new();
    for (run, task) in lab.jobs.values().flat_map(|run| run.tasks.values().map(move |task| (run, task))) {
        assert!(task.started.is_some(), "seed {seed}: an admitted Pod has no node: {:?}", task.pod.metadata);
        *nodes.entry(&task.pod.spec.as_ref().unwrap().node_name).or_default() += run.gpus;
    }
    assert!(nodes.values().all(|gpus| *gpus <= 8), "seed {seed}: {nodes:?}");
    assert!(lab.used("a") + lab.used("b") + lab.used("c") <= quota, "seed {seed}");
}

#[test]
fn every_job_finishes_within_quota_and_nodes_and_nothing_stays_held() {
    let mut lost = 0;
    for seed in 0..std::env::var("QUEUEING_SEEDS").map_or(8, |seeds| seeds.parse().unwrap()) {
        let (mut rng, mut lab) = (StdRng::seed_from_u64(seed), Lab::new(4, Settings::default()));
        let quota = configure(&mut lab, &mut rng);
        let check = |lab: &Lab, seconds| {
            if seconds > 0 {
                check(lab, quota, seed)
            }
        };
        for number in 0..30 {
            lab.submit(&format!("job{number}"), draw(&mut rng));
            if rng.random_bool(0.05) {
                lab.change_leader();
            }
            lab.watch(pick(&mut rng, &[0, 1, 5, 40]), check);
        }
        lab.watch(50_000, check);
        assert!(
            lab.jobs.is_empty(),
            "seed {seed}: {:?}",
            Vec::from_iter(lab.jobs.iter().map(|(id, run)| (id, &run.notice)))
        );
        let cluster = &lab.world.cluster;
        assert!(
            cluster.placed_count() == 0
                && cluster.holds().iter().count() == 0
                && lab.world.pending.heads(None).count() == 0,
            "seed {seed}"
        );
        assert_eq!(lab.in_vain, [], "seed {seed}");
        lost += lab.lost.len();
    }
    assert!(lost > 0, "the cases must exercise preemption");
}
