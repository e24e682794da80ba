//! Which victims a preemptor needs.

use serde_json::json;

use super::super::fixtures::allotment;
use super::super::preemption::{check_minimal, check_sufficient};
use super::{boundary, contended, permitted, preemptors, rank_owner, set_class, unqueued};
use crate::decision::Ground;

#[test]
fn a_victim_without_a_preemptor_is_left_to_the_previous_checker() {
    boundary(check_sufficient, ["guest", "red"], |script, queue| {
        contended(script, 8).submit("owner", queue, 8).wait(1).evict_for("owner", &["a"]);
        script.expect(permitted::check, usize::from(queue == "guest"));
    });
    for check in [check_minimal, preemptors::check] {
        boundary(check, [8, 4], |script, cpus| {
            contended(script, cpus).evict_for("owner", &["a", "c"]).end("a-0", "Failed").end("c-0", "Failed").wait(9);
            script.expect(check_sufficient, if cpus == 8 { 2 } else { 0 });
        });
    }
}

#[test]
fn the_victims_of_a_later_decision_do_not_make_up_for_missing_ones() {
    boundary(check_sufficient, [&["a", "b"][..], &["a"]], |script, victims| {
        contended(script, 8).submit("other", "blue", 4).evict_for("owner", victims);
        if victims.len() == 1 {
            script.wait_millis(100).evict_for("other", &["b"]);
        }
    });
}

#[test]
fn victims_must_make_room_for_all_promised_pods_of_an_array() {
    boundary(check_sufficient, [1, 2], |script, count| {
        contended(script, 4).set("owner", "spec", json!({"completions": 9, "parallelism": 2})).wait(1);
        script.evict_for("owner", &["a"]).decision().preemptor.count = count;
    });
}

#[test]
fn a_recorded_promise_excuses_a_victim_only_by_the_room_that_it_takes() {
    for harmless in [(2, "n2", true), (3, "n1", true), (3, "n2", false)] {
        boundary(check_minimal, [(3, "n2", true), harmless], |script, (cpus, node, is_recorded)| {
            script.run("a", "guest", 4, &["n1"]).submit("owner", "red", 6).submit("rival", "guest", cpus).wait(1);
            script.evict_for("owner", &["a"]).promise("rival", 1, node);
            script.engine().promises.extend(is_recorded.then(|| allotment("rival", 1, &[node])));
        });
    }
}

#[test]
fn only_a_recorded_grant_excuses_a_victim() {
    boundary(check_minimal, [true, false], |script, is_recorded| {
        script.run("a", "guest", 4, &["n1"]).submit("owner", "red", 8).submit("rival", "blue", 8).wait(1);
        script.evict_for("owner", &["a"]).run("rival", "blue", 8, &["n2"]);
        script.engine().grants.extend(is_recorded.then(|| allotment("rival", 1, &[])));
    });
}

#[test]
fn a_pending_pod_excuses_a_victim_only_by_the_room_that_it_takes() {
    for harmless in [(2, "n2", true), (3, "n1", true), (3, "n2", false)] {
        boundary(check_minimal, [(3, "n2", true), harmless], |script, (cpus, node, is_pending)| {
            script.run("a", "guest", 4, &["n1"]).submit("owner", "red", 6);
            if is_pending {
                unqueued(script, "rival", cpus);
            }
            script.wait(1).evict_for("owner", &["a"]);
            unqueued(script, "rival", cpus).set("rival-0", "spec.nodeName", json!(node));
        });
    }
}

#[test]
fn the_scheduler_may_count_a_grant_that_is_stored_just_after_its_decision() {
    boundary(check_minimal, [0, 1], |script, seconds| {
        script.run("a", "guest", 4, &["n1"]).submit("rival", "blue", 3);
        set_class(unqueued(script, "urgent", 6), "urgent", 9).wait(1).preempt_for("urgent-0", "a-0");
        script.wait(seconds).run("rival", "blue", 3, &["n2"]);
    });
}

#[test]
fn only_an_unqueued_pod_need_not_wait_for_stopping_pods() {
    boundary(check_minimal, [false, true], |script, is_queued| {
        contended(script, 4).set("c", "spec.suspend", json!(true));
        if is_queued {
            script.wait(1).evict_for("owner", &["a"]);
        } else {
            set_class(unqueued(script, "urgent", 4), "urgent", 9).wait(1).preempt_for("urgent-0", "a-0");
        }
    });
}

#[test]
fn a_pod_need_not_wait_for_the_victim_that_a_queue_has_just_chosen() {
    boundary(check_minimal, [true, false], |script, is_full| {
        contended(script, 4).evict_for("owner", &["c"]).promise("owner", 1, "n2");
        if !is_full {
            script.end("b-0", "Succeeded").condition("b", "Complete", "").wait(1);
        }
        set_class(unqueued(script.wait_millis(150), "urgent", 4), "urgent", 9).preempt_for("urgent-0", "a-0");
        if is_full {
            // The earlier preemptor starts on a node that it was not promised.
            script.wait_millis(80).set("owner", "status.queue.hold", json!(null)).run("owner", "red", 4, &["n3"]);
        }
    });
}

#[test]
fn a_reclaimer_evicts_in_its_own_queue_only_to_stay_within_its_quota() {
    boundary(check_minimal, [1, 0], |script, held| {
        script.run("a", "guest", 8, &["n1"]).run("b", "blue", 4, &["n2"]).run("own", "red", 2, &["n2"]);
        script.submit("next", "red", 1).promise("next", held, "n2").submit("owner", "red", 6);
        rank_owner(script, 1).evict_for("owner", &["a", "own"]);
    });
}

#[test]
fn only_a_victim_of_the_same_decision_makes_another_needless() {
    boundary(check_minimal, [false, true], |script, is_same| {
        script.run("a", "guest", 4, &["n1"]).run("own", "red", 4, &["n1"]).run("b", "guest", 8, &["n2"]);
        script.submit("owner", "red", 4).wait(1);
        if is_same {
            script.evict_for("owner", &["a", "b"]);
        } else {
            // The newer Job starts so soon that no state shows its promise.
            script.evict_for("owner", &["a"]).promise("owner", 1, "n1").wait_millis(190).submit("newer", "blue", 4);
            script.evict_for("newer", &["b"]).end("b-0", "Succeeded").run("newer", "blue", 4, &["n2"]);
        }
    });
}

#[test]
fn a_victim_is_needed_only_for_the_recorded_preemptor() {
    boundary(check_minimal, ["large", "small"], |script, preemptor| {
        script.run("a", "solo", 4, &["n1"]).run("b", "solo", 6, &["n2"]);
        set_class(script.submit("large", "red", 8), "large", 9);
        set_class(script.submit("small", "red", 4), "small", 9).wait(1);
        script.evict_for(preemptor, &["a"]).on_ground(Ground::PodPriority);
    });
}

#[test]
fn the_stopping_pod_of_an_array_frees_quota_only_above_its_minimum() {
    boundary(check_minimal, [2, 1], |script, minimum| {
        script.set("blue", "spec.stopPolicy", json!("Hold")).run("victim", "guest", 2, &["n2"]);
        script.spec = json!({"completions": 9, "parallelism": 2});
        script.run("array", "red", 2, &["n1", "n1"]).set("array-0", "metadata.deletionTimestamp", json!(""));
        let annotations = json!({"kueue.x-k8s.io/job-min-parallelism": minimum.to_string()});
        script.set("array", "metadata.annotations", annotations);
        script.submit("owner", "red", 4).wait(1).evict_for("owner", &["victim"]);
    });
}

#[test]
fn a_victim_makes_room_together_with_another_job_only_if_that_jobs_queue_is_being_drained() {
    boundary(check_sufficient, ["HoldAndDrain", "Hold"], |script, policy| {
        script.run("a", "guest", 4, &["n1"]).run("b", "blue", 4, &["n1"]).run("c", "blue", 1, &["n2"]);
        script.submit("owner", "red", 8).set("blue", "spec.stopPolicy", json!(policy));
        script.wait(1).evict_for("owner", &["a"]);
    });
}

#[test]
fn a_victim_is_needed_beside_a_free_node_only_if_a_promise_confines_the_preemptors_claim() {
    for wrong in [("other", "n1"), ("data", "n2")] {
        boundary(check_minimal, [("data", "n1"), wrong], |script, (claim, node)| {
            let volumes = |name: &str| json!([{"persistentVolumeClaim": {"claimName": name}}]);
            script.commit(["data", "other"].map(|name| (name, json!({"kind": "PersistentVolumeClaim"}))));
            script.run("a", "guest", 4, &["n1"]).submit("first", "red", 4).promise("first", 1, node);
            script.set("first", "spec.template.spec.volumes", volumes(claim));
            script.submit("owner", "red", 4).set("owner", "spec.template.spec.volumes", volumes("data"));
            script.wait(1).evict_for("owner", &["a"]);
        });
    }
}

#[test]
fn a_victim_is_needed_in_place_of_a_stopping_pod_only_if_that_is_stuck() {
    boundary(check_minimal, [30, 29], |script, overdue| {
        script.run("a", "guest", 8, &["n1"]).run("b", "guest", 8, &["n2"]).set("b", "spec.suspend", json!(true));
        script.set_time("b-0", "metadata.deletionTimestamp", 0);
        script.submit("owner", "red", 8).wait(overdue).evict_for("owner", &["a"]);
    });
}
