use api::proto::batch_v1::Job;
use api::proto::core_v1::PodSpec;
use api::proto::json::decode;
use api::proto::kueue_v1beta2::ClusterQueue;

use super::*;
use crate::VictimRecord;

fn queue(preemption: &str) -> ClusterQueue {
    let json = format!(
        r#"{{"spec": {{"namespaceSelector": {{}}, "preemption": {{"withinClusterQueue": "{preemption}"}},
            "resourceGroups": [{{"coveredResources": ["raftsman.io/jobs"],
            "flavors": [{{"name": "f", "resources": [{{"name": "raftsman.io/jobs", "nominalQuota": "1"}}]}}]}}]}}}}"#
    );
    decode(json.as_bytes()).unwrap().value
}

/// A ledger with the queue `ns/q`, which runs one Job at a time.
fn one_at_a_time() -> Ledger {
    let mut ledger = Ledger::default();
    ledger.engine.set_flavor("f", Some(&Default::default()));
    ledger.engine.set_cluster_queue("q", Some(&queue("Never")));
    ledger.engine.set_local_queue("ns", "q", Some(&decode(br#"{"spec": {"clusterQueue": "q"}}"#).unwrap().value));
    ledger
}

/// The sequence is the name's letter.
fn job(name: &str, is_admitted: bool) -> Job {
    let admission = if is_admitted { r#", "admission": {"clusterQueue": "q", "count": 1}"# } else { "" };
    let json = format!(
        r#"{{"metadata": {{"namespace": "ns", "uid": "{name}"}}, "spec": {{"template": {{"spec": {{}}}}}},
            "status": {{"queue": {{"name": "q", "sequence": {}{admission}}}}}}}"#,
        name.as_bytes()[0]
    );
    decode(json.as_bytes()).unwrap().value
}

fn observe(ledger: &mut Ledger, name: &str, version: i64, is_admitted: bool) {
    ledger.observe(&name.into(), Subject::Job(name.into()), version, Workload::of_job(&job(name, is_admitted), &[]));
}

fn add_pod(ledger: &mut Ledger, name: &str) {
    let job = job(name, true);
    let charge = Charge::of_job(&job, api::job_demand::held(&job).unwrap());
    ledger.add_pod(&name.into(), "ns/pod".into(), &charge, PodCharge::default(), false);
}

/// The grants that are issued now, as `NAME@VERSION`.
fn grants(ledger: &mut Ledger) -> Vec<String> {
    let updates = ledger.decide(&mut crate::nodes::Unlimited, Instant::default()).0.into_iter();
    updates.filter_map(|update| Some(format!("{}@{}", update.id, update.issued?.1?))).collect()
}

#[test]
fn a_grant_holds_quota_until_a_newer_version_declines_it() {
    let mut ledger = one_at_a_time();
    observe(&mut ledger, "b", 2, false);
    observe(&mut ledger, "a", 1, false);
    assert_eq!(grants(&mut ledger), ["a@1"]);
    ledger.observe(&"a".into(), Subject::Job("a".into()), 1, None);
    assert_eq!(grants(&mut ledger), ["a@1"], "the same version may be being written");
    observe(&mut ledger, "a", 3, false);
    assert_eq!(grants(&mut ledger), ["a@3"]);
    ledger.observe(&"a".into(), Subject::Job("a".into()), 4, None);
    assert_eq!(grants(&mut ledger), ["b@2"]);
}

#[test]
fn a_deleted_job_holds_quota_for_pods_that_the_informer_has_not_reported_yet() {
    let mut ledger = one_at_a_time();
    observe(&mut ledger, "a", 1, false);
    observe(&mut ledger, "b", 2, false);
    assert_eq!(grants(&mut ledger), ["a@1"]);
    ledger.remove_job(&"a".into(), 5);
    ledger.pods_reached(4);
    assert_eq!(grants(&mut ledger), [""; 0]);
    add_pod(&mut ledger, "a");
    ledger.pods_reached(5);
    assert_eq!(grants(&mut ledger), [""; 0]);
    ledger.remove_pod(&"a".into(), "ns/pod");
    assert_eq!(grants(&mut ledger), ["b@2"]);
    assert_eq!(ledger.records.len(), 1);
}

#[test]
fn a_deleted_queue_leaves_no_state_once_its_jobs_have_ended() {
    for has_ended in [true, false] {
        let mut ledger = one_at_a_time();
        let end = |ledger: &mut Ledger| {
            ["a", "b"].into_iter().for_each(|name| ledger.observe(&name.into(), Subject::Job(name.into()), 3, None));
            grants(ledger);
        };
        observe(&mut ledger, "a", 1, true);
        observe(&mut ledger, "b", 2, false);
        grants(&mut ledger);
        if has_ended {
            end(&mut ledger);
        }
        ledger.engine.set_cluster_queue("q", None);
        ledger.engine.set_local_queue("ns", "q", None);
        grants(&mut ledger);
        end(&mut ledger);
        assert!(ledger.engine.queues.is_empty() && ledger.engine.locals.is_empty() && ledger.engine.pools.is_empty());
    }
}

#[test]
fn a_new_leader_charges_the_pods_of_a_job_that_it_never_saw() {
    let mut ledger = one_at_a_time();
    observe(&mut ledger, "b", 2, false);
    add_pod(&mut ledger, "a");
    assert_eq!(grants(&mut ledger), [""; 0]);
    ledger.remove_pod(&"a".into(), "ns/pod");
    assert_eq!(grants(&mut ledger), ["b@2"]);
}

#[test]
fn a_job_is_still_new_if_only_its_pods_have_been_seen() {
    let mut ledger = one_at_a_time();
    add_pod(&mut ledger, "a");
    assert_eq!(ledger.version("a"), None);
    observe(&mut ledger, "a", 7, true);
    assert_eq!(ledger.version("a"), Some(7));
}

#[test]
fn a_running_pod_counts_with_the_defaults_that_it_was_created_with() {
    let quota = br#"{"metadata": {"name": "cap"}, "spec": {"hard": {"limits.cpu": "4"}}}"#;
    let quotas = [Arc::new(decode(quota).unwrap().value)];
    let pod = |cpus: i32| -> PodSpec {
        let json = format!(r#"{{"containers": [{{"resources": {{"limits": {{"cpu": "{cpus}"}}}}}}]}}"#);
        decode(json.as_bytes()).unwrap().value
    };
    // What the Pod is said to use over time, the default for new Pods, and whether another Job fits.
    for (history, default_cpus, fits) in [(&[3][..], 1, true), (&[4], 1, false), (&[1], 3, true), (&[4, 3], 1, true)] {
        let mut ledger = one_at_a_time();
        let unlimited = decode(br#"{"spec": {"namespaceSelector": {}}}"#).unwrap().value;
        ledger.engine.set_cluster_queue("q", Some(&unlimited));
        ledger.engine.set_resource_quotas("ns", &quotas);
        for (name, version, is_admitted) in [("a", 1, true), ("b", 2, false)] {
            let job = job(name, is_admitted);
            let mut workload = Workload::of_job(&job, &[]).unwrap();
            workload.count_against(&quotas, &job, &pod(default_cpus));
            ledger.observe(&name.into(), Subject::Job(name.into()), version, Some(workload));
        }
        let running = job("a", true);
        let charge = Charge::of_job(&running, api::job_demand::held(&running).unwrap());
        for cpus in history {
            let in_namespace = PodCharge::of(&api::quota::Usage::of_pod(&pod(*cpus), false), &quotas);
            ledger.add_pod(&"a".into(), "ns/pod".into(), &charge, in_namespace, false);
        }
        assert_eq!(grants(&mut ledger) == ["b@2"], fits, "{history:?}, {default_cpus}");
    }
}

#[test]
fn a_preemption_is_recorded_once_with_the_revisions_and_the_unstored_grants() {
    let mut ledger = one_at_a_time();
    ledger.engine.set_cluster_queue("q", Some(&queue("LowerOrNewerEqualPriority")));
    observe(&mut ledger, "b", 1, false);
    assert_eq!(grants(&mut ledger), ["b@1"]);
    assert_eq!(ledger.preemptions(), []);

    observe(&mut ledger, "a", 2, false);
    ledger.jobs_reached(2);
    ledger.pods_reached(1);
    grants(&mut ledger);
    let allotment = |name: &str| Allotment {
        workload: name.into(),
        count: 1,
        flavors: [(api::queue::JOBS.to_owned(), "f".to_owned())].into(),
        nodes: Vec::new(),
        placed: 0,
    };
    let expected = PreemptionRecord {
        number: 1,
        revisions: Revisions { jobs: 2, pods: 1 },
        grants: vec![allotment("b")],
        promises: Vec::new(),
        preemptor: allotment("a"),
        victims: vec![VictimRecord {
            ground: Ground::InQueue,
            workload: Some("b".into()),
            is_whole: true,
            pods: Vec::new(),
        }],
    };
    assert_eq!(ledger.preemptions(), [expected]);
    grants(&mut ledger);
    assert_eq!(ledger.preemptions(), []);
}
