//! The threshold is 150 in all cases, so the margin is 15.

use std::collections::HashMap;
use std::sync::Arc;

use api::quantity::Quantity;
use proto::core_v1::{Pod, PodSpec};
use proto::meta_v1::ObjectMeta;

use super::decide_disk::{Claim, Growth, Holding, Remedy, Situation, Victim};
use crate::node::eviction::{Cache, Candidate};
use crate::node::shortage::{Shortage, Signal};

fn pod(uid: &str, priority: i32, used: i64) -> Candidate {
    let metadata = Some(ObjectMeta { uid: uid.to_owned(), ..ObjectMeta::default() });
    let spec = Some(PodSpec { priority: Some(priority), ..PodSpec::default() });
    let pod = Arc::new(Pod { metadata, spec, status: None });
    Candidate { pod, containers: Default::default(), volumes: used, cache: Cache::default() }
}

fn claim(excess: i64, writers: &[&str]) -> Claim {
    Claim {
        key: "team/data".to_owned(),
        size: 10 + excess,
        capacity: Quantity::bytes(10),
        excess,
        growth: Growth::default(),
        writers: writers.iter().map(ToString::to_string).collect(),
        is_lasting: true,
    }
}

fn short(missing: i64, pods: Vec<Candidate>, claims: Vec<Claim>) -> Situation {
    let shortage =
        Shortage { signal: Signal::Disk, least: Quantity::bytes(150), available: Quantity::bytes(150 - missing) };
    Situation {
        shortage,
        pods,
        growth: HashMap::new(),
        claims,
        holdings: Vec::new(),
        waiting: 0,
        follows_overfill: false,
    }
}

fn shown(victims: &[Victim]) -> String {
    let show = |victim: &Victim| format!("{} {:?}", victim.candidate.uid(), victim.notice.blame);
    victims.iter().map(show).collect::<Vec<_>>().join(", ")
}

fn remedy(situation: &Situation) -> String {
    match situation.remedy() {
        Some(Remedy::Delete(holdings)) => format!("{holdings:?}"),
        Some(Remedy::Evict(victim)) => shown(&[victim]),
        None => "nothing".to_owned(),
    }
}

#[test]
fn the_writers_of_an_overfilled_claim_go_first_and_its_data_evicts_nobody_afterwards() {
    let pods = vec![pod("neighbour", 0, 100), pod("a", 9, 0), pod("b", 0, 0), pod("system", i32::MAX, 0)];
    let situation = short(60, pods, vec![claim(700, &["a", "b", "system"])]);
    let victims = situation.overfillers();
    assert_eq!(shown(&victims), "a Pod, b Pod");
    assert!(victims[0].notice.why.starts_with("The Pod's claim \"data\" requests 10, but was using"));

    let afterwards = short(60, vec![pod("neighbour", 0, 100)], vec![claim(700, &[])]);
    assert_eq!(remedy(&afterwards), "nothing");
    assert!(afterwards.overfillers().is_empty() && afterwards.runaways().is_empty());
}

#[test]
fn no_only_copy_makes_room_for_the_retry_of_an_evicted_writer() {
    for (follows_overfill, excess, expected) in [(true, 700, "nothing"), (true, 70, "[Files]"), (false, 700, "[Files]")]
    {
        let holdings = vec![(Holding::Files, 100)];
        let situation = Situation { holdings, follows_overfill, ..short(60, Vec::new(), vec![claim(excess, &[])]) };
        assert_eq!(remedy(&situation), expected, "{follows_overfill} {excess}");
    }
}

#[test]
fn a_small_excess_does_not_shield_the_pod_that_fills_the_disk() {
    let situation = short(2, vec![pod("database", 0, 0), pod("hog", 0, 800)], vec![claim(5, &["database"])]);
    assert!(situation.overfillers().is_empty());
    assert_eq!(remedy(&situation), "hog Node");
    assert_eq!(remedy(&short(60, vec![pod("hog", 0, 600)], vec![claim(290, &[])])), "hog Node");
    let alone = short(2, vec![pod("database", 0, 0), pod("quiet", 0, 1)], vec![claim(5, &["database"])]);
    assert_eq!(shown(&alone.overfillers()), "database Pod");
}

#[test]
fn only_pods_that_are_needed_to_end_the_shortage_go() {
    for (missing, pods, expected) in [
        (60, vec![pod("small", 0, 5)], "nothing"),
        (2, vec![pod("small", 0, 5)], "nothing"),
        (60, vec![pod("small", 0, 5), pod("important", 9, 800)], "important Node"),
        (60, vec![pod("large", 0, 70), pod("important", 9, 800)], "large Others"),
        (60, vec![pod("a", 0, 30), pod("b", 0, 40)], "b Others"),
        (60, vec![pod("a", 0, 30), pod("system", i32::MAX, 800)], "nothing"),
    ] {
        assert_eq!(remedy(&short(missing, pods, Vec::new())), expected);
    }
}

#[test]
fn a_cache_counts_once_and_only_if_all_of_its_pods_may_go() {
    let user =
        |uid: &str, priority| Candidate { cache: Cache { id: 1, size: 50, charged: 50 }, ..pod(uid, priority, 0) };
    assert_eq!(remedy(&short(40, vec![user("a", 0), user("b", 0)], Vec::new())), "a Node");
    assert_eq!(remedy(&short(60, vec![user("a", 0), user("b", 0)], Vec::new())), "nothing");
    assert_eq!(remedy(&short(40, vec![user("a", 0), user("system", i32::MAX)], Vec::new())), "nothing");
}

#[test]
fn an_only_copy_goes_only_if_it_is_needed_to_end_the_shortage() {
    for (missing, used, expected) in [
        (3, 0, "[Scratch]"),
        (12, 0, "[Scratch, Logs]"),
        (30, 0, "[Files]"),
        (54, 0, "[Scratch, Logs, Files]"),
        (60, 0, "nothing"),
        (60, 800, "running Node"),
    ] {
        let holdings = vec![(Holding::Scratch, 5), (Holding::Logs, 10), (Holding::Files, 40)];
        let situation = Situation { holdings, ..short(missing, vec![pod("running", 0, used)], Vec::new()) };
        assert_eq!(remedy(&situation), expected, "{missing} {used}");
    }
}

#[test]
fn a_pod_that_is_about_to_take_the_rest_goes_although_the_disk_stays_short() {
    for (missing, total, continues, expected) in
        [(110, 50, true, "writer Others"), (110, 30, true, ""), (110, 50, false, ""), (150, 1, true, "")]
    {
        let growth = Growth { total, continues };
        let own = HashMap::from([("writer".to_owned(), growth)]);
        let situation = Situation { growth: own, ..short(missing, vec![pod("writer", 0, total)], Vec::new()) };
        assert_eq!(shown(&situation.runaways()), expected);
        let within_its_capacity = Claim { growth, ..claim(0, &["writer"]) };
        let situation = short(missing, vec![pod("writer", 0, 0), pod("idle", 0, 5)], vec![within_its_capacity]);
        assert_eq!(shown(&situation.runaways()), expected);
    }
}

#[test]
fn a_claim_that_is_mostly_excess_loses_its_writer_before_a_larger_neighbour() {
    let situation = short(2, vec![pod("writer", 0, 0), pod("neighbour", 0, 800)], vec![claim(14, &["writer"])]);
    assert_eq!(shown(&situation.overfillers()), "writer Pod");
}

#[test]
fn results_that_wait_for_room_push_out_nothing() {
    let holdings = vec![(Holding::Files, 100)];
    let situation = Situation { holdings, waiting: 700, ..short(60, vec![pod("neighbour", 0, 100)], Vec::new()) };
    assert_eq!(remedy(&situation), "nothing");
}

#[test]
fn of_writers_that_fill_the_disk_together_the_largest_goes() {
    let growth = [("a", 25), ("b", 30)].map(|(uid, total)| (uid.to_owned(), Growth { total, continues: true })).into();
    let situation = Situation { growth, ..short(110, vec![pod("a", 0, 25), pod("b", 0, 30)], Vec::new()) };
    assert_eq!(shown(&situation.runaways()), "b Others");
}
