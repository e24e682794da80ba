//! When a Job or its Pod may wait, stop or stay unfinished.

use serde_json::json;

use super::super::progress::{check_finishes, check_idle};
use super::super::{arrays, attempts};
use super::{Script, boundary, stand_ins};
use crate::record::{Branch, Event};

/// `a` waits, and only `n2` has room for it.
pub fn beside_room(script: &mut Script) -> &mut Script {
    script.run("busy", "blue", 6, &["n1"]).submit("a", "red", 4)
}

#[test]
fn a_preempting_array_starts_each_task_that_fits() {
    boundary(check_idle, [5, 4], |script, cpus| {
        beside_room(script).run("b", "guest", cpus, &["n2"]).evict("b");
        script.set("a", "spec", json!({"completions": 9, "parallelism": 2})).promise("a", 2, "n2").wait(9);
    });
}

#[test]
fn a_preemptor_ignores_other_flavors_only_while_its_victims_stop() {
    boundary(check_idle, ["Running", "Failed"], |script, phase| {
        script.commit([("full", json!({"kind": "ResourceFlavor", "spec": {"nodeLabels": {"model": "full"}}}))]);
        beside_room(script).evict("busy").promise("a", 1, "n1").set(
            "a",
            "status.queue.hold.flavors.cpu",
            json!("full"),
        );
        script.end("busy-0", phase).set("busy", "status.queue.admission.count", json!(0)).wait(9);
    });
}

#[test]
fn a_back_off_excuses_a_wait_until_it_ends() {
    for path in ["status.backOff.until", "status.waiting.until"] {
        boundary(check_idle, [12, 15], |script, seconds| {
            beside_room(script).set_time("a", path, 10).wait(seconds);
        });
    }
    for wrong in [(1, 15), (2, 12)] {
        boundary(check_idle, [(1, 12), wrong], |script, (completions, seconds)| {
            beside_room(script).set("a", "spec", json!({"backoffLimitPerIndex": 1, "completions": completions}));
            script.pod("a-0", "a", 0, "n2").end("a-0", "Failed").wait(seconds);
        });
    }
}

#[test]
fn a_wait_is_excused_by_a_stop_policy_strict_order_orphans_or_a_restart() {
    boundary(check_idle, ["red", "guest"], |script, queue| {
        beside_room(script).set(queue, "spec.stopPolicy", json!("Hold")).wait(9);
    });
    boundary(check_idle, [8, 9], |script, cpus| {
        beside_room(script).run("b", "blue", 1, &["n2"]).submit("first", "red", cpus);
        script
            .set("red", "spec.queueingStrategy", json!("StrictFIFO"))
            .set("a", "status.queue.sequence", json!(1))
            .wait(9);
    });
    boundary(check_idle, ["deleted", "busy"], |script, owner| {
        let metadata = json!({"deletionTimestamp": "", "ownerReferences": [{"uid": owner}]});
        beside_room(script).set("busy-0", "metadata", metadata).wait(9);
    });
    boundary(check_idle, [19, 21], |script, seconds| {
        beside_room(script).note(Event::Fault { kind: "kill", detail: "a for 1s".to_owned() }).wait(seconds);
    });
}

#[test]
fn only_a_job_that_has_waited_a_minute_may_reserve_quota_in_its_queue() {
    boundary(check_idle, [-60, -50], |script, created| {
        beside_room(script).run("b", "blue", 1, &["n2"]).submit("first", "red", 8);
        script.set_time("first", "metadata.creationTimestamp", created).wait(9);
    });
}

#[test]
fn a_job_finishes_unless_it_is_cancelled_or_its_nodes_are_gone() {
    boundary(check_finishes, ["Failed", "FailureTarget"], |script, condition| {
        script.submit("a", "red", 8).condition("a", condition, "Cancelled");
    });
    boundary(check_finishes, ["n2", "n1"], |script, node| {
        script.submit("a", "red", 8).unready("n1").unready(node);
    });
}

#[test]
fn only_a_restore_excuses_missing_results() {
    for check in [check_finishes, attempts::check] {
        boundary(check, [2, 1], |script, branches| {
            script.submit("a", "red", 8).submit("b", "red", 8).set("b", "spec.scheduling.restart", json!("All"));
            script.condition("b", "Complete", "").record.branches.resize_with(branches, Branch::default);
        });
    }
}

#[test]
fn only_an_earlier_job_that_has_waited_a_minute_may_reserve_its_resource_quota() {
    for wrong in [(-30, 1), (-60, 3)] {
        boundary(check_idle, [(-60, 1), wrong], |script, (created, sequence)| {
            script.commit([("quota", json!({"kind": "ResourceQuota", "spec": {"hard": {"requests.cpu": 8}}}))]);
            script.run("running", "red", 2, &["n1"]).submit("large", "blue", 8).submit("small", "red", 2);
            script.set("large", "status.queue.sequence", json!(sequence)).set(
                "small",
                "status.queue.sequence",
                json!(2),
            );
            script.set_time("large", "metadata.creationTimestamp", created).wait(9);
        });
    }
}

#[test]
fn an_admitted_pod_may_wait_after_an_outside_change_for_an_urgent_pod_or_for_its_wave() {
    boundary(stand_ins::check, ["drain", "create"], |script, verb| {
        script.run("a", "red", 4, &[""]).act(verb, "n1").wait(9);
    });
    boundary(stand_ins::check, [1, 0], |script, priority| {
        script.run("a", "red", 4, &[""]).submit("b", "", 8).set("b", "status.queue", json!(null));
        script.pod("b-0", "b", 0, "n1").set("b-0", "spec.priority", json!(priority)).wait(9);
    });
    boundary(stand_ins::check, [5, 4], |script, cpus| {
        script.run("a", "red", cpus, &["n1", "n2", ""]).wait(9);
    });
}

#[test]
fn an_array_stops_a_pod_only_for_a_cause_of_its_own() {
    let causes: [fn(&mut Script, &str); 3] = [
        |script, job| _ = script.set(job, "status.waiting.reason", json!("PodsReadyTimeout")),
        |script, job| _ = script.evict(job),
        |script, job| _ = script.act("patch", job),
    ];
    for cause in causes {
        boundary(arrays::check, ["a", "b"], |script, job| {
            script.spec = json!({"completions": 9});
            cause(script.run("a", "red", 4, &["n1"]).run("b", "red", 4, &["n1"]), job);
            script.set("a-0", "metadata.deletionTimestamp", json!("")).wait(1);
        });
    }
}

#[test]
fn a_requeued_array_stops_only_a_pod_whose_start_is_not_stored_yet() {
    for wrong in [("Running", "Requeued"), ("Pending", "Admitted")] {
        boundary(arrays::check, [("Pending", "Requeued"), wrong], |script, (phase, condition)| {
            script.spec = json!({"completions": 9});
            let owned = json!({"ownerReferences": [{"uid": "a"}]});
            let pod = json!({"kind": "Pod", "metadata": owned, "spec": {"nodeName": "n2"}, "status": {"phase": phase}});
            script.run("a", "red", 4, &["n1"]).commit([("late", pod)]).condition("a", condition, "PodsReadyTimeout");
            script.wait(1).set("late", "metadata.deletionTimestamp", json!("")).wait(1);
            script.set("late", "status.phase", json!("Running")).wait(1);
        });
    }
}

#[test]
fn a_job_waits_for_the_quota_of_an_orphan_only_if_that_is_in_its_cohort() {
    boundary(check_idle, ["all", "other"], |script, cohort| {
        script.set("red", "spec.cohortName", json!("alone")).set("guest", "spec.cohortName", json!(cohort));
        script.run("gone", "guest", 4, &["n1"]).orphan("gone", "gone-0").submit("a", "blue", 8).wait(9);
    });
}

#[test]
fn a_job_that_exceeds_its_cohort_may_reserve_only_if_its_resource_quota_makes_it_run_in_waves() {
    boundary(check_idle, [20, 24], |script, cpus| {
        script.commit([("quota", json!({"kind": "ResourceQuota", "spec": {"hard": {"requests.cpu": cpus}}}))]);
        script.run("busy", "guest", 6, &["n1"]).submit("a", "guest", 4).submit("large", "red", 8);
        script.set("large", "spec", json!({"completions": 3, "parallelism": 3})).wait(9);
    });
}

#[test]
fn a_job_that_exceeds_its_cohort_blocks_a_strict_queue_only_if_its_resource_quota_makes_it_run_in_waves() {
    boundary(check_idle, [20, 24], |script, cpus| {
        script.commit([("quota", json!({"kind": "ResourceQuota", "spec": {"hard": {"requests.cpu": cpus}}}))]);
        script.set("red", "spec.queueingStrategy", json!("StrictFIFO"));
        beside_room(script).run("b", "blue", 1, &["n2"]).submit("large", "red", 8);
        script.set("large", "spec", json!({"completions": 3, "parallelism": 3}));
        script.set("a", "status.queue.sequence", json!(1)).wait(9);
    });
}
