//! What excuses a preemptor that does not start.

use serde_json::json;

use super::super::preemptors::check;
use super::{Script, boundary, contended, set_class, unqueued};

/// `owner` has preempted `a` on `n1`, which has stopped. `other` could have preempted it too.
fn freed(script: &mut Script) -> &mut Script {
    contended(script, 4).submit("other", "blue", 4).evict_for("owner", &["a"]);
    script.promise("owner", 1, "n1").wait(1).end("a-0", "Failed")
}

/// `owner` stores its grant, and has no Pod on a node.
fn granted(script: &mut Script) -> &mut Script {
    script.run("owner", "red", 4, &[""])
}

#[test]
fn only_the_preemptors_own_stop_excuses_it() {
    boundary(check, ["owner", "other"], |script, job| {
        freed(script).set(job, "spec.suspend", json!(true)).wait(9);
    });
}

#[test]
fn a_preemptor_may_be_preempted_at_once_only_for_a_newcomer() {
    boundary(check, ["new", "other"], |script, rival| {
        granted(freed(script).submit("new", "blue", 4)).evict_for(rival, &["owner"]).wait(9);
    });
}

#[test]
fn a_preemptor_may_be_preempted_at_once_for_a_job_whose_room_has_grown() {
    boundary(check, ["b-0", "c-0"], |script, pod| {
        granted(freed(script).end(pod, "Succeeded")).evict_for("other", &["owner"]);
        script.decision().preemptor.nodes = vec!["n1".to_owned()];
        script.wait(9);
    });
}

#[test]
fn an_eviction_excuses_a_preemptor_only_with_a_later_cause() {
    for wrong in [("FailedCreate", false), ("Unschedulable", true)] {
        for excused in [("FailedCreate", true), ("ClusterQueueStopped", false)] {
            boundary(check, [excused, wrong], |script, (reason, has_new_pod)| {
                granted(freed(script));
                if has_new_pod {
                    unqueued(script, "new", 1);
                }
                script.set("owner", "status.queue.eviction.reason", json!(reason)).wait(9);
            });
        }
    }
}

#[test]
fn a_preemptor_starts_after_its_own_back_off_without_new_victims() {
    for wrong in [("other", 1, false), ("owner", 9, false), ("owner", 1, true)] {
        boundary(check, [("owner", 1, false), wrong], |script, (job, delay, evicts)| {
            freed(script).set(job, "status.failed", json!(1)).set_time(job, "status.backOff.until", 10).wait(10);
            if evicts {
                script.evict_for("owner", &["b"]).end("b-0", "Failed");
            }
            script.wait(delay).run("owner", "red", 4, &["n1"]).wait(9);
        });
    }
}

#[test]
fn only_a_start_that_is_due_after_the_end_is_excused() {
    boundary(check, [2, 3], |script, seconds| {
        freed(script).wait(seconds);
    });
}

#[test]
fn only_a_timely_outside_change_excuses_a_preemptor() {
    boundary(check, [2, 4], |script, seconds| {
        freed(script).wait(seconds).act("drain", "Node n1").wait(9);
    });
}

#[test]
fn only_an_outside_change_of_a_related_object_excuses_a_preemptor() {
    for objects in [
        ["Node n1", "Node n2"],
        ["Job owner {}", "Job other {}"],
        ["Pod a-* (Background)", "Pod c-* (Background)"],
        ["ClusterQueue blue {}", "ClusterQueue solo {}"],
    ] {
        boundary(check, objects, |script, object| {
            freed(script).act("patch", object).wait(9);
        });
    }
}

#[test]
fn only_a_newcomer_that_is_ahead_in_the_same_queue_may_take_the_quota() {
    for wrong in [("new", "red", 0), ("new", "blue", 1), ("other", "red", 1)] {
        boundary(check, [("new", "red", 1), wrong], |script, (job, queue, priority)| {
            freed(script).submit(job, queue, 4).set(job, "status.queue.priority", json!(priority));
            script.run(job, queue, 4, &["n2"]).wait(9);
        });
    }
}

#[test]
fn a_newcomer_with_a_priority_class_must_rank_higher_and_take_the_same_node() {
    for wrong in [(5, "n1"), (9, "n2")] {
        boundary(check, [(9, "n1"), wrong], |script, (priority, node)| {
            set_class(script.submit("owner", "red", 4), "owner", 5);
            set_class(freed(script).submit("new", "", 4), "new", priority).pod("new-0", "new", 0, node).wait(9);
        });
    }
}

#[test]
fn only_the_failure_of_its_own_node_excuses_a_preemptor() {
    boundary(check, ["n1", "n2"], |script, node| {
        freed(script).unready(node).wait(9);
    });
    boundary(check, ["n1", "n2"], |script, node| {
        freed(script).avoid("owner", node).wait(9);
    });
}

#[test]
fn another_nodes_failure_excuses_a_preemptor_only_if_it_waits_for_the_quota_of_a_pod_there() {
    boundary(check, ["all", "other"], |script, cohort| {
        script.run("a", "guest", 4, &["n1", "n1"]).run("stopping", "blue", 8, &["n2"]);
        script.set("blue", "spec.cohortName", json!(cohort)).set("stopping", "spec.suspend", json!(true));
        script.submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]).end("a-0", "Failed").end("a-1", "Failed");
        script.wait(1).unready("n2").end("stopping-0", "Failed").wait(9);
    });
}

#[test]
fn only_the_promise_of_a_newcomer_that_is_ahead_in_the_same_queue_ends_another() {
    for wrong in [("new", "red", 0), ("new", "blue", 1), ("other", "red", 1)] {
        boundary(check, [("new", "red", 1), wrong], |script, (job, queue, priority)| {
            freed(script).submit(job, queue, 4).set(job, "status.queue.priority", json!(priority));
            script.decide(job, &[]).wait(9);
        });
    }
}

#[test]
fn a_preemptor_waits_for_the_victims_of_another_only_if_that_is_expected_to_start_first() {
    boundary(check, [30, 31], |script, expected| {
        freed(script).evict_for("other", &["c"]).promise("other", 1, "n2");
        script.set_time("owner", "status.queue.hold.expectedStart", 30);
        script.set_time("other", "status.queue.hold.expectedStart", expected).wait(10).end("c-0", "Failed");
        script.run("other", "blue", 4, &["n2"]).run("owner", "red", 4, &["n1"]).wait(9);
    });
}

#[test]
fn resuming_a_job_excuses_a_preemptor_only_if_it_was_returning_its_room() {
    boundary(check, [true, false], |script, was_suspended| {
        contended(script, 4).set("c", "spec.suspend", json!(was_suspended)).wait(1).evict_for("owner", &["a"]);
        script.end("a-0", "Failed").end("c-0", "Failed").wait(1).act("patch", "Job c {}").wait(9);
    });
}

#[test]
fn resuming_a_job_excuses_a_preemptor_only_if_their_room_is_related() {
    boundary(check, ["all", "other"], |script, cohort| {
        script.run("a", "guest", 8, &["n1"]).run("paused", "blue", 8, &["n2"]).submit("owner", "red", 8);
        script.set("blue", "spec.cohortName", json!(cohort)).set("paused", "spec.suspend", json!(true));
        script.wait(1).evict_for("owner", &["a"]).end("a-0", "Failed").end("paused-0", "Failed");
        script.wait(1).act("patch", "Job paused {}").wait(9);
    });
}

#[test]
fn a_preemptor_waits_for_a_whole_eviction_only_if_that_includes_its_own_victim() {
    boundary(check, ["array", "b"], |script, evicted| {
        script.run("array", "guest", 4, &["n1", "n1"]).run("b", "guest", 8, &["n2"]);
        script.set("array", "status.queue.admission.minCount", json!(1));
        script.submit("owner", "red", 4).submit("other", "blue", 4).wait(1).decide("owner", &["array"]);
        let chosen = &mut script.decision().victims[0];
        (chosen.is_whole, chosen.pods) = (false, vec!["array-1".to_owned()]);
        script.preempt("array-1").wait(1).evict_for("other", &[evicted]).end("array-1", "Failed");
        script.wait(10).end(&format!("{evicted}-0"), "Failed");
        script.run("other", "blue", 4, &["n2"]).run("owner", "red", 4, &["n1"]).wait(9);
    });
}
