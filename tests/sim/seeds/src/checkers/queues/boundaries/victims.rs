//! Who may be preempted, and what must follow.

use std::time::Duration;

use serde_json::json;

use super::super::preemption::{check_minimal, check_starts, check_sufficient};
use super::{Script, boundary, contended, permitted};

fn set_quota(script: &mut Script, queue: &str, quotas: &[(&str, i64)]) {
    let resources = Vec::from_iter(quotas.iter().map(|(name, quota)| json!({"name": name, "nominalQuota": quota})));
    script.set(queue, "spec.resourceGroups", json!([{"flavors": [{"name": "any", "resources": resources}]}]));
}

/// Lets `owner` preempt the Jobs of its own queue that have a lower priority.
fn rank_owner(script: &mut Script, priority: i64) -> &mut Script {
    script.set("red", "spec.preemption.withinClusterQueue", json!("LowerPriority"));
    script.set("owner", "status.queue", json!({"priority": priority, "priorityFromClass": true})).wait(1)
}

/// `owner` has preempted `a`, which has stopped. `other` could have preempted it too.
fn freed(script: &mut Script) -> &mut Script {
    contended(script, 4).submit("other", "blue", 4).evict("a").promise("owner", 1, "n1").wait(1).end("a-0", "Failed")
}

#[test]
fn quota_that_is_only_held_is_not_borrowed() {
    boundary(permitted::check, [5, 4], |script, cpus| {
        script.run("a", "blue", cpus, &["n1", "n2"]).submit("next", "blue", 8).promise("next", 1, "n2");
        script.submit("owner", "red", 8).wait(1).evict("a");
    });
}

#[test]
fn a_stopping_job_borrows_only_while_it_is_stuck() {
    boundary(permitted::check, ["n2", "n3"], |script, node| {
        script.run("a", "blue", 8, &["n1"]).run("b", "blue", 8, &["n2"]).set("b", "spec.suspend", json!(true));
        script.unready(node).submit("owner", "red", 8).wait(1).evict("a");
    });
}

#[test]
fn only_an_ended_pod_of_an_array_has_returned_its_quota() {
    boundary(permitted::check, [9, 1], |script, completions| {
        script.run("own", "red", 4, &["n2"]).set("own", "spec.completions", json!(completions)).end("own-0", "Failed");
        script.run("a", "guest", 8, &["n1"]).submit("owner", "red", 8).wait(1).evict("a");
    });
}

#[test]
fn only_a_recently_preempted_job_must_not_preempt() {
    for allowed in [("EvictionByEvictionAPI", 1), ("Preempted", 10)] {
        boundary(permitted::check, [allowed, ("Preempted", 1)], |script, (reason, seconds)| {
            contended(script, 4).set("owner", "status.queue.eviction.reason", json!(reason));
            script.set_time("owner", "status.queue.eviction.time", 0).wait(seconds).evict("a");
        });
    }
}

#[test]
fn a_later_victim_is_blamed_instead_of_an_earlier_one() {
    let mut script = Script::new();
    script.run("a", "blue", 8, &["n1"]).run("b", "blue", 8, &["n2"]).submit("owner", "red", 8).wait(1).evict("a");
    script.expect(permitted::check, 0);
    script.record.branches[0].ended += Duration::from_millis(100);
    script.evict("b").expect(permitted::check, 1);
}

#[test]
fn a_finishing_job_frees_quota_early_only_if_it_could_be_a_victim() {
    boundary(permitted::check, [1, 0], |script, priority| {
        script.run("own", "red", 4, &["n2"]).run("a", "guest", 8, &["n1"]).submit("owner", "red", 8);
        rank_owner(script, priority).evict("a").condition("own", "Complete", "");
    });
}

#[test]
fn borrowed_memory_is_reclaimed_whether_or_not_the_owner_lists_it() {
    for listed in [&[("cpu", 8), ("memory", 16)][..], &[("cpu", 8)]] {
        boundary(permitted::check, [15, 16], |script, quota| {
            set_quota(script, "red", listed);
            set_quota(script, "blue", &[("cpu", 8), ("memory", quota)]);
            script.memory = 16;
            script.run("a", "blue", 4, &["n1"]).submit("owner", "red", 8).wait(1).evict("a");
        });
    }
}

#[test]
fn only_an_owner_evicts_work_that_is_charged_nothing() {
    boundary(permitted::check, ["red", "guest"], |script, queue| {
        set_quota(script, "blue", &[("memory", 32)]);
        script.run("a", "blue", 4, &["n1"]).submit("owner", queue, 8).wait(1).evict("a");
    });
}

#[test]
fn unlisted_memory_is_reclaimed_beyond_the_queues_part_by_a_modest_owner() {
    for forbidden in [(16, 16), (17, 17)] {
        boundary(permitted::check, [(17, 16), forbidden], |script, (used, wanted)| {
            script.memory = used;
            script.run("a", "blue", 1, &["n1", "n2"]).memory = wanted;
            script.submit("owner", "red", 4).wait(1).evict("a");
        });
    }
}

#[test]
fn a_victim_without_a_preemptor_is_left_to_the_previous_checker() {
    boundary(check_sufficient, ["guest", "red"], |script, queue| {
        contended(script, 8).submit("owner", queue, 8).wait(1).evict("a");
        script.expect(permitted::check, usize::from(queue == "guest"));
    });
    for check in [check_minimal, check_starts] {
        boundary(check, [8, 4], |script, cpus| {
            contended(script, cpus).evict("a").evict("c").end("a-0", "Failed").end("c-0", "Failed").wait(9);
            script.expect(check_sufficient, if cpus == 8 { 2 } else { 0 });
        });
    }
}

#[test]
fn a_rival_excuses_a_victim_only_by_the_room_that_it_takes() {
    for (queue, is_bound) in [("blue", true), ("", true), ("guest", false)] {
        for harmless in [(2, "n2"), (3, "n1")] {
            boundary(check_minimal, [(3, "n2"), harmless], |script, (cpus, node)| {
                script.run("a", "guest", 4, &["n1"]).submit("owner", "red", 6).wait(1).evict("a");
                if is_bound {
                    script.run("rival", queue, cpus, &[node]);
                } else {
                    script.submit("rival", queue, cpus).promise("rival", 1, node);
                }
            });
        }
    }
}

#[test]
fn only_an_unqueued_pod_need_not_wait_for_stopping_pods() {
    boundary(check_minimal, [false, true], |script, is_queued| {
        script.commit([("urgent", json!({"kind": "PriorityClass", "value": 9}))]);
        contended(script, 4).set("owner", "spec.template.spec.priorityClassName", json!("urgent"));
        if !is_queued {
            script.set("owner", "status.queue", json!(null)).pod("owner-0", "owner", 0, "");
        }
        script.set("c", "spec.suspend", json!(true)).wait(1).evict("a");
    });
}

#[test]
fn a_reclaimer_evicts_in_its_own_queue_only_to_stay_within_its_quota() {
    boundary(check_minimal, [1, 0], |script, held| {
        script.run("a", "guest", 8, &["n1"]).run("b", "blue", 4, &["n2"]).run("own", "red", 2, &["n2"]);
        script.submit("next", "red", 1).promise("next", held, "n2").submit("owner", "red", 6);
        rank_owner(script, 1).evict("a").evict("own");
    });
}

#[test]
fn only_the_preemptors_own_stop_excuses_it() {
    boundary(check_starts, ["owner", "other"], |script, job| {
        freed(script).set(job, "spec.suspend", json!(true)).wait(9);
    });
}

#[test]
fn a_preemptor_starts_after_its_own_back_off_without_new_victims() {
    for wrong in [("other", 1, false), ("owner", 9, false), ("owner", 1, true)] {
        boundary(check_starts, [("owner", 1, false), wrong], |script, (job, delay, evicts)| {
            freed(script).set(job, "status.failed", json!(1)).set_time(job, "status.backOff.until", 10).wait(10);
            if evicts {
                script.evict("b").end("b-0", "Failed");
            }
            script.wait(delay).run("owner", "red", 4, &["n1"]).wait(9);
        });
    }
}

#[test]
fn a_start_is_excused_by_the_end_an_outside_change_or_a_more_urgent_job() {
    boundary(check_starts, [2, 3], |script, seconds| {
        freed(script).wait(seconds);
    });
    boundary(check_starts, [2, 4], |script, seconds| {
        freed(script).wait(seconds).act("drain", "n1").wait(9);
    });
    boundary(check_starts, [1, 0], |script, priority| {
        freed(script).submit("new", "red", 4).set("new", "status.queue.priority", json!(priority));
        script.run("new", "red", 4, &["n1"]).wait(9);
    });
}

#[test]
fn only_the_failure_of_its_own_node_excuses_a_preemptor() {
    boundary(check_starts, ["n1", "n2"], |script, node| {
        freed(script).unready(node).wait(9);
    });
    boundary(check_starts, ["n1", "n2"], |script, node| {
        freed(script).avoid("owner", node).wait(9);
    });
}

#[test]
fn a_preemptor_in_the_victims_queue_does_not_justify_a_reclaim() {
    boundary(
        permitted::check,
        ["a workload ranks higher", "another queue of the cohort reclaims"],
        |script, message| {
            script.run("a", "red", 8, &["n1"]).submit("other", "blue", 8).submit("owner", "red", 8);
            rank_owner(script, 1).set("a", "status.queue.eviction.message", json!(message)).evict("a");
        },
    );
}

#[test]
fn a_rivals_hold_takes_no_room_from_an_earlier_promise() {
    boundary(check_minimal, [0, 1], |script, seconds| {
        script.run("a", "guest", 4, &["n1"]).submit("owner", "red", 6).promise("owner", 1, "n2").wait(seconds);
        script.evict("a").submit("rival", "guest", 3).promise("rival", 1, "n2");
    });
}

#[test]
fn the_victim_of_a_newer_job_makes_no_earlier_victim_needless() {
    for wrong in [("blue", false), ("guest", true)] {
        boundary(check_minimal, [("blue", true), wrong], |script, (queue, is_promised)| {
            script.run("a", "guest", 2, &["n1"]).run("own", "red", 6, &["n1"]).run("b", "guest", 8, &["n2"]);
            script.submit("owner", "red", 2).wait(1).evict("a");
            script.record.branches[0].ended += std::time::Duration::from_millis(200);
            script.submit("newer", queue, 4).evict("b");
            if is_promised {
                script.promise("newer", 1, "n2");
            }
        });
    }
}

#[test]
fn a_promise_counts_as_borrowed_only_if_it_is_granted_and_reclaimed_too() {
    for wrong in [(true, false), (false, true)] {
        boundary(permitted::check, [(true, true), wrong], |script, (is_promised, is_reclaimed)| {
            script.run("a", "blue", 4, &["n1"]).submit("late", "blue", 4).submit("owner", "red", 8);
            if is_promised {
                script.promise("late", 3, "n2");
            }
            script.wait(1).evict("a");
            script.record.branches[0].ended += std::time::Duration::from_millis(1);
            script.run("late", "blue", 4, &["n1", "n2", "n2"]);
            if is_reclaimed {
                script.evict("late");
            }
        });
    }
}

#[test]
fn a_queues_own_victim_ends_its_borrowing_only_if_it_came_first() {
    let (own, reclaimed) = ("a workload ranks higher", "another queue of the cohort reclaims");
    for wrong in [(own, 1), (reclaimed, 0)] {
        boundary(permitted::check, [(own, 0), wrong], |script, (message, milliseconds)| {
            let eviction = |message| json!({"evictions": 1, "eviction": {"reason": "Preempted", "message": message}});
            script.run("a", "red", 8, &["n1"]).run("b", "red", 8, &["n2"]).submit("lender", "blue", 8);
            rank_owner(script.submit("owner", "red", 8), 1).set("a", "status.queue", eviction(message));
            script.record.branches[0].ended += std::time::Duration::from_millis(milliseconds);
            script.set("b", "status.queue", eviction(reclaimed));
        });
    }
}

#[test]
fn a_change_of_quota_excuses_only_the_victims_before_it() {
    for wrong in [8, 9] {
        boundary(check_minimal, [2, wrong], |script, lent| {
            script.run("a", "guest", 2, &["n1"]).run("b", "guest", 6, &["n1"]).run("c", "guest", 8, &["n2"]);
            script.submit("owner", "red", 2).wait(1).evict("a");
            script.record.branches[0].ended += std::time::Duration::from_millis(50);
            set_quota(script, "blue", &[("cpu", lent)]);
            script.evict("b");
        });
    }
}
