//! What a failing node excuses, and what it must not cost.

use serde_json::{Value, json};

use super::super::attempts;
use super::super::interrupted::check_outages;
use super::super::progress::check_idle;
use super::waiting::beside_room;
use super::{Script, avoided, boundary, interrupted, limits, stand_ins};
use crate::record::{Event, NodeFault};

fn gang() -> Value {
    json!({"scheduling": {"schedulingPolicy": {"gang": {}}}})
}

/// Ends a Pod of the Job `a`, and counts it.
fn count(script: &mut Script, pod: &str, phase: &str) {
    let status = json!({"status": {phase.to_lowercase(): 1}});
    script.wait(1).end(pod, phase).commit([(pod, json!({"metadata": {"finalizers": []}})), ("a", status)]);
}

#[test]
fn a_pod_that_its_node_killed_is_neither_a_failure_nor_a_success() {
    for phase in ["Failed", "Succeeded"] {
        boundary(check_outages, ["n2", "n1"], |script, node| {
            count(script.run("a", "red", 4, &["n1"]).crash(node), "a-0", phase);
        });
        boundary(check_outages, [phase, "Running"], |script, before| {
            count(script.run("a", "red", 4, &["n1"]).end("a-0", before).crash("n1"), "a-0", phase);
        });
    }
}

#[test]
fn the_failure_of_a_killed_ranks_peer_is_free() {
    boundary(check_outages, ["Succeeded", "Running"], |script, phase| {
        script.run("a", "red", 4, &["n1", "n2"]).end("a-0", phase).crash("n1");
        count(script.note(Event::PeerLost { pod_uid: "a-1".to_owned(), node: "n1".to_owned() }), "a-1", "Failed");
    });
}

#[test]
fn a_loss_counts_only_beyond_the_limit() {
    boundary(check_outages, [1, 2], |script, limit| {
        script.spec = json!({"requeueLimit": limit});
        script.run("a", "red", 4, &["n1"]).crash("n1").wait(1).end("a-0", "Failed");
        count(script.pod("again", "a", 0, "n2").crash("n2"), "again", "Failed");
    });
}

#[test]
fn a_time_limit_starts_again_unless_it_had_passed() {
    for allowed in [(10, 2), (8, 10)] {
        boundary(check_outages, [allowed, (8, 2)], |script, (before, after)| {
            script.spec = json!({"activeDeadlineSeconds": 10});
            script.submit("a", "red", 4).set_time("a", "status.startTime", 0).run("a", "red", 4, &["n1"]);
            script.wait(before).crash("n1").end("a-0", "Failed").wait(after).condition(
                "a",
                "FailureTarget",
                "DeadlineExceeded",
            );
        });
    }
}

#[test]
fn an_interrupted_pod_counts_only_if_its_job_fails_for_another_reason() {
    boundary(interrupted::check, ["Failed", "Running"], |script, peer| {
        let conditions = json!([{"type": "FailureTarget", "status": "True", "reason": "BackoffLimitExceeded"}]);
        let (released, failed) =
            (json!({"metadata": {"finalizers": []}}), json!({"status": {"failed": 2, "conditions": conditions}}));
        script.run("a", "red", 4, &["n1", "n2"]).preempt("a-0").end("a-1", peer);
        script.commit([("a-0", released.clone()), ("a-1", released), ("a", failed)]);
    });
}

#[test]
fn a_gang_restarts_whole_after_a_crash_unless_its_mode_is_single() {
    boundary(attempts::check, ["single", "all"], |script, mode| {
        script.spec = gang();
        script.run("a", "red", 4, &["n1", "n2"]).set("a", "spec.scheduling.disruptionMode", json!({mode: {}}));
        script.crash("n1").wait(1).end("a-0", "Failed").pod("again", "a", 0, "n2").wait(1);
    });
}

#[test]
fn a_pod_outlasts_a_limit_only_until_the_outage_is_resolved() {
    boundary(limits::check, [25, 30], |script, seconds| {
        script.run("a", "guest", 4, &["n1"]).crash("n1").preempt("a-0").wait(seconds);
    });
    boundary(limits::check, [10, 15], |script, seconds| {
        script.spec = json!({"activeDeadlineSeconds": 10});
        script.run("a", "red", 4, &["n1", "n2"]).crash("n1").wait(8).end("a-0", "Failed");
        script.note(Event::NodeRecovered { node: "n1".to_owned(), fault: NodeFault::Crash }).wait(seconds);
    });
}

#[test]
fn a_job_waits_beside_a_node_that_it_avoids_unless_no_other_fits() {
    for wrong in [("n1", "n3"), ("n2", "n1")] {
        boundary(check_idle, [("n2", "n3"), wrong], |script, (avoided, unready)| {
            beside_room(script).avoid("a", avoided).unready(unready).wait(9);
        });
    }
    boundary(check_idle, [true, false], |script, strict| {
        let avoidance = json!({"strict": strict, "nodes": [{"name": "n2", "failures": 1}]});
        beside_room(script).set("a", "status.avoidance", avoidance).wait(9);
    });
}

#[test]
fn a_job_waits_beside_a_node_without_the_memory() {
    boundary(check_idle, [17, 16], |script, memory| {
        script.memory = memory;
        beside_room(script).run("b", "blue", 1, &["n2"]).wait(9);
    });
}

#[test]
fn a_retry_returns_to_its_node_only_by_choice_or_if_no_other_fits() {
    for allowed in [("n2", true), ("n3", false)] {
        boundary(avoided::check, [allowed, ("n3", true)], |script, (unready, avoids)| {
            script.spec = json!({"avoidFailedNodes": avoids});
            let status = json!({"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"exitCode": 1}}}]});
            script
                .run("a", "red", 4, &["n1"])
                .set("a-0", "status", status)
                .unready(unready)
                .wait(10)
                .pod("again", "a", 0, "n1");
        });
    }
}

#[test]
fn nodes_are_kept_briefly_and_only_for_a_gang_that_lost_one() {
    for wrong in [("Preempted", 9), ("NodeFailure", 130)] {
        boundary(check_idle, [("NodeFailure", 120), wrong], |script, (reason, seconds)| {
            let returned = json!([{"type": "Admitted", "status": "False", "lastTransitionTime": script.time(0)}]);
            beside_room(script).submit("g", "red", 8).set("g", "spec", gang());
            script.set("g", "spec", json!({"completions": 2, "parallelism": 2})).set(
                "g",
                "status.conditions",
                returned,
            );
            script
                .set("g", "status.queue.eviction.reason", json!(reason))
                .wait(seconds)
                .condition("n1", "Ready", "")
                .wait(3);
        });
    }
}

#[test]
fn an_admitted_pod_may_lose_a_node_only_after_its_grant() {
    let losses: [fn(&mut Script) -> &mut Script; 2] = [|it| it.unready("n1"), |it| it.avoid("a", "n1")];
    for lose in losses {
        boundary(stand_ins::check, [0, 1], |script, seconds| {
            lose(script.submit("a", "red", 4)).wait(seconds).run("a", "red", 4, &[""]).wait(9);
        });
    }
}

/// Confines the flavor `any` to `n1`, and gives `red` this quota in a flavor that has all nodes.
fn with_second_flavor(script: &mut Script, quota: i64) -> &mut Script {
    let flavors = [("any", 8), ("other", quota)]
        .map(|(name, cpus)| json!({"name": name, "resources": [{"name": "cpu", "nominalQuota": cpus}]}));
    script.commit([("any", json!({"kind": "ResourceFlavor", "spec": {"nodeLabels": {"model": "x"}}}))]);
    script.set("n1", "metadata.labels.model", json!("x"));
    script.set("red", "spec.resourceGroups", json!([{"flavors": flavors}]))
}

#[test]
fn a_job_stays_in_its_flavor_if_that_had_another_node_when_it_created_its_pod() {
    boundary(avoided::check, [0, 1], |script, seconds| {
        let status = json!({"allocatable": {"cpu": "8"}, "conditions": [{"type": "Ready", "status": "True"}]});
        script.commit([("n3", json!({"kind": "Node", "metadata": {"labels": {"model": "x"}}, "status": status}))]);
        with_second_flavor(script, 8).run("a", "red", 4, &["n1"]).end("a-0", "Failed").avoid("a", "n1");
        script.wait(10).unready("n3").wait(seconds).pod("again", "a", 0, "n1").wait(1);
    });
}

#[test]
fn the_pods_of_a_job_run_in_waves_if_a_claim_confines_them_to_one_node() {
    let claim = json!([{"persistentVolumeClaim": {"claimName": "data"}}]);
    boundary(stand_ins::check, [claim, json!([])], |script, volumes| {
        script.commit([("data", json!({"kind": "PersistentVolumeClaim"}))]);
        script.spec = json!({"template": {"spec": {"volumes": volumes}}});
        script.run("a", "red", 4, &["n1", "n1", ""]).wait(9);
    });
}

#[test]
fn a_job_without_pods_leaves_a_flavor_whose_only_node_it_avoids() {
    for allowed in [("Running", 8), ("Failed", 0)] {
        boundary(avoided::check, [allowed, ("Failed", 8)], |script, (phase, quota)| {
            with_second_flavor(script, quota)
                .run("a", "red", 4, &["n1"])
                .end("a-0", phase)
                .avoid("a", "n1")
                .wait(10)
                .pod("again", "a", 1, "n1")
                .wait(1);
        });
    }
}

#[test]
fn a_retry_returns_only_after_half_of_its_time_limit_and_if_the_other_nodes_are_full() {
    for wrong in [(9, 6), (11, 4)] {
        boundary(avoided::check, [(11, 6), wrong], |script, (seconds, used)| {
            script.run("other", "blue", used, &["n2"]).run("a", "red", 4, &["n1"]);
            script.set("a", "spec.activeDeadlineSeconds", json!(20)).set_time("a", "status.startTime", 0);
            script.end("a-0", "Failed").avoid("a", "n1").wait(seconds).pod("again", "a", 0, "n1");
        });
    }
}

#[test]
fn an_admitted_pod_may_lose_a_node_whose_avoidance_had_lapsed_at_its_grant() {
    boundary(stand_ins::check, [100, 400], |script, millis| {
        script.submit("a", "red", 4).avoid("a", "n1").wait(5).set("a", "status.avoidance.nodes", json!([]));
        script.wait_millis(100).avoid("a", "n1").wait_millis(millis).run("a", "red", 4, &[""]).wait(9);
    });
}
