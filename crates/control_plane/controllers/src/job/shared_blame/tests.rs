//! Findings from failures and runs.

use api::time::{self, Instant};
use serde_json::{Value, json};

use super::evidence::{self, Failure, Run};
use super::record::Record;
use super::rollout::Rollout;

fn at(seconds: i64) -> Instant {
    time::later(Instant::UNIX_EPOCH, seconds)
}

/// A place is a node such as `a`, or one of its devices such as `a0`.
fn devices(place: &str) -> Vec<String> {
    place[1..].chars().map(|number| format!("gpu={number}")).collect()
}

fn fail(record: &mut Record, places: &str, second: i64) {
    for (number, place) in places.split(' ').enumerate() {
        let failure = Failure {
            job_uid: format!("{second}-{number}"),
            node: place[..1].to_owned(),
            devices: devices(place),
            started: at(second),
            ended: at(second),
            ..Failure::default()
        };
        record.replace(&[], &[failure]);
    }
}

fn run(place: &str, second: i64) -> Run {
    let node = place[..1].to_owned();
    Run { node, devices: devices(place), created: at(second), started: at(second), has_succeeded: false }
}

fn record(failed: &str, running: &str) -> Record {
    let mut record = Record::default();
    fail(&mut record, failed, 0);
    record.set_runs(running.split_whitespace().map(|place| run(place, 0)).collect(), at(0));
    record
}

fn excluded(record: &Record, second: i64) -> String {
    let nodes = record.findings(at(second)).into_iter().map(|finding| finding.node).filter(|node| node.excluded);
    Vec::from_iter(nodes.map(|node| node.name + &node.devices.concat().replace("gpu=", ""))).join(" ")
}

#[test]
fn what_three_failures_have_in_common_is_excluded_unless_the_jobs_fail_everywhere() {
    for (failed, running, expected) in [
        ("a a", "b", ""),
        ("a a a", "b", "a"),
        ("a a a", "", "a"),
        ("a a a b", "", ""),
        ("a a a b b b", "c", "a b"),
        ("a a a b b b c c c", "d", ""),
        ("a0 a0 a0 a1", "a2", "a0"),
        ("a0 a0 a0 a1", "b", ""),
        ("a01 a02 a03", "b0", "a0"),
        ("a0 a1 a2", "b0", "a"),
    ] {
        assert_eq!(excluded(&record(failed, running), 1), expected, "{failed} beside {running}");
    }
}

#[test]
fn periods_grow_only_while_comparable_pods_work() {
    for (created, periods) in [(0, [60, 900, 3600, 3600]), (-3600, [60, 120, 120, 120])] {
        let mut record = record("a a a", "");
        record.set_runs(vec![run("b", created)], at(0));
        let mut now = 0;
        for period in periods {
            now += period;
            assert_eq!([excluded(&record, now - 1), excluded(&record, now)], ["a", ""], "{now}");
            fail(&mut record, "a", now);
        }
        fail(&mut record, "c", now + 200);
        assert_eq!(excluded(&record, now + 200), "", "the failures have moved on");
    }
}

#[test]
fn trying_one_fix_after_another_keeps_the_period_short() {
    let mut record = record("a a a", "b");
    for now in [70, 200, 330] {
        let job_uid = now.to_string();
        let attempt = Failure {
            job_uid,
            node: "a".into(),
            job_created: at(now),
            started: at(now),
            ended: at(now),
            ..Failure::default()
        };
        record.replace(&[], &[attempt]);
        assert_eq!([excluded(&record, now + 119), excluded(&record, now + 120)], ["a", ""], "{now}");
    }
}

#[test]
fn only_a_later_pod_that_works_in_the_same_place_clears_it() {
    for (place, started, now, expected) in
        [("a0", 1, 11, ""), ("a0", 1, 10, "a0"), ("a0", -1, 50, "a0"), ("a1", 1, 50, "a0"), ("a", 1, 50, "a0")]
    {
        let mut record = record("a0 a0 a0", "");
        record.set_runs(vec![run(place, started)], at(now));
        assert_eq!(excluded(&record, now), expected, "{place} from {started} to {now}");
    }
}

#[test]
fn a_record_is_bounded_in_size_and_age() {
    let mut record = record("a a a", "");
    (1..1000).for_each(|second| fail(&mut record, "b", second));
    record.forget_node("b");
    assert!(record.has_streak(), "one node does not displace the others");
    (1..1000).for_each(|second| fail(&mut record, "b c d e f g h i", second));
    "b c d e f g h i".split(' ').for_each(|node| record.forget_node(node));
    assert_eq!(record.last_failure(), None);
    fail(&mut record, "a", 0);
    record.expire(at(7 * 86_400));
    assert_eq!(record.last_failure(), None);
}

#[test]
fn a_job_counts_once_unless_it_has_compared_nodes() {
    let blamed = |spec: Value, avoidance: Value| {
        let job = json!({"spec": spec, "status": {"avoidance": avoidance}}).to_string();
        let failures = evidence::failures(&api::proto::json::decode(job.as_bytes()).unwrap().value);
        String::from_iter(failures.into_iter().map(|failure| failure.node))
    };
    let suspect = |name| json!({"name": name, "failures": 3});
    let broken = json!({"name": "b", "failures": 3, "avoidedUntil": "2100-01-01T00:00:00Z"});
    assert_eq!(blamed(json!({}), json!({"nodes": [suspect("a")]})), "a");
    assert_eq!(blamed(json!({}), json!({"nodes": [suspect("a"), suspect("b")]})), "");
    assert_eq!(blamed(json!({}), json!({"nodes": [suspect("a"), broken]})), "bbb");
    assert_eq!(blamed(json!({}), json!({"nodes": [suspect("a")], "gangNodes": ["c"]})), "c");
    assert_eq!(blamed(json!({"avoidFailedNodes": false}), json!({"nodes": [suspect("a")]})), "");
}

#[test]
fn one_job_tries_a_node_again_before_the_others() {
    for (is_probe, expected) in [(true, [1, 0, 2, 4]), (false, [100, 0, 0, 0])] {
        let mut rollout = Rollout::new((0..100).map(|number| number.to_string()).collect(), is_probe);
        assert_eq!([0, 2, 3, 6].map(|second| rollout.take(at(second)).len()), expected);
    }
}
