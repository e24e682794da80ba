//! Who may be preempted.

use serde_json::json;

use super::super::fixtures::allotment;
use super::{Script, boundary, contended, permitted, rank_owner};
use crate::decision::{Allotment, Ground};

fn set_quota(script: &mut Script, queue: &str, quotas: &[(&str, i64)]) {
    let resources = Vec::from_iter(quotas.iter().map(|(name, quota)| json!({"name": name, "nominalQuota": quota})));
    script.set(queue, "spec.resourceGroups", json!([{"flavors": [{"name": "any", "resources": resources}]}]));
}

#[test]
fn quota_that_is_only_held_is_not_borrowed() {
    boundary(permitted::check, [5, 4], |script, cpus| {
        script.run("a", "blue", cpus, &["n1", "n2"]).submit("next", "blue", 8).promise("next", 1, "n2");
        script.submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]);
    });
}

#[test]
fn a_stopping_job_borrows_only_while_it_is_stuck() {
    boundary(permitted::check, ["n2", "n3"], |script, node| {
        script.run("a", "blue", 8, &["n1"]).run("b", "blue", 8, &["n2"]).set("b", "spec.suspend", json!(true));
        script.unready(node).submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]);
    });
    boundary(permitted::check, [30, 29], |script, overdue| {
        script.run("a", "blue", 8, &["n1"]).run("b", "blue", 8, &["n2"]).set("b", "spec.suspend", json!(true));
        script.set_time("b-0", "metadata.deletionTimestamp", 0);
        script.submit("owner", "red", 8).wait(overdue).evict_for("owner", &["a"]);
    });
}

#[test]
fn only_an_ended_pod_of_an_array_has_returned_its_quota() {
    boundary(permitted::check, [9, 1], |script, completions| {
        script.run("own", "red", 4, &["n2"]).set("own", "spec.completions", json!(completions)).end("own-0", "Failed");
        script.run("a", "guest", 8, &["n1"]).submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]);
    });
}

#[test]
fn only_a_recently_preempted_job_must_not_preempt() {
    for allowed in [("EvictionByEvictionAPI", 1), ("Preempted", 10)] {
        boundary(permitted::check, [allowed, ("Preempted", 1)], |script, (reason, seconds)| {
            contended(script, 4).set("owner", "status.queue.eviction.reason", json!(reason));
            script.set_time("owner", "status.queue.eviction.time", 0).wait(seconds).evict_for("owner", &["a"]);
        });
    }
}

#[test]
fn the_victims_of_an_earlier_decision_borrow_no_more() {
    for is_stored in [true, false] {
        let mut script = Script::new();
        script.run("a", "blue", 8, &["n1"]).run("b", "blue", 8, &["n2"]).submit("owner", "red", 8).wait(1);
        script.decide("owner", &["a"]);
        if is_stored {
            script.evict("a").wait_millis(100).evict_for("owner", &["b"]);
        } else {
            script.evict_for("owner", &["b"]).evict("a");
        }
        script.expect(permitted::check, 1);
    }
}

#[test]
fn a_finishing_job_frees_quota_early_only_if_it_is_a_victim() {
    boundary(permitted::check, [&["a", "own"][..], &["a"]], |script, victims| {
        script.run("own", "red", 4, &["n2"]).run("a", "guest", 8, &["n1"]).submit("owner", "red", 8);
        rank_owner(script, 1).decide("owner", victims).evict("a").condition("own", "Complete", "");
    });
}

#[test]
fn borrowed_memory_is_reclaimed_whether_or_not_the_owner_lists_it() {
    for listed in [&[("cpu", 8), ("memory", 16)][..], &[("cpu", 8)]] {
        boundary(permitted::check, [15, 16], |script, quota| {
            set_quota(script, "red", listed);
            set_quota(script, "blue", &[("cpu", 8), ("memory", quota)]);
            script.memory = 16;
            script.run("a", "blue", 4, &["n1"]).submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]);
        });
    }
}

#[test]
fn only_an_owner_evicts_work_that_is_charged_nothing() {
    boundary(permitted::check, ["red", "guest"], |script, queue| {
        set_quota(script, "blue", &[("memory", 32)]);
        script.run("a", "blue", 4, &["n1"]).submit("owner", queue, 8).wait(1).evict_for("owner", &["a"]);
    });
}

#[test]
fn unlisted_memory_is_reclaimed_beyond_the_queues_part_by_a_modest_owner() {
    for forbidden in [(16, 16), (17, 17)] {
        boundary(permitted::check, [(17, 16), forbidden], |script, (used, wanted)| {
            script.memory = used;
            script.run("a", "blue", 1, &["n1", "n2"]).memory = wanted;
            script.submit("owner", "red", 4).wait(1).evict_for("owner", &["a"]);
        });
    }
}

#[test]
fn only_the_recorded_preemptor_and_ground_justify_a_victim() {
    for wrong in [("owner", Ground::Reclaim), ("other", Ground::Reclaim), ("owner", Ground::PodPriority)] {
        boundary(permitted::check, [("owner", Ground::InQueue), wrong], |script, (preemptor, ground)| {
            script.run("a", "red", 8, &["n1"]).submit("other", "blue", 8).submit("owner", "red", 8);
            rank_owner(script, 1).evict_for(preemptor, &["a"]).on_ground(ground);
        });
    }
}

#[test]
fn running_work_is_not_evicted_because_its_queue_borrows_for_an_unstored_grant() {
    for is_stored_first in [false, true] {
        boundary(permitted::check, [5, 4], |script, cpus| {
            script.run("a", "blue", cpus, &["n1", "n2"]).submit("late", "blue", 4).promise("late", 3, "n2");
            script.submit("owner", "red", 8).wait(1).decide("owner", &["a", "late"]);
            script.engine().grants.push(allotment("late", 3, &[]));
            if is_stored_first {
                script.wait_millis(1).run("late", "blue", 4, &["", "", ""]).evict("a").evict("late");
            } else {
                script.evict("a").wait_millis(1).run("late", "blue", 4, &["", "", ""]).evict("late");
            }
        });
    }
}

#[test]
fn a_grant_with_a_pod_counts_as_borrowed_only_once_the_engine_has_seen_it_stored() {
    boundary(permitted::check, [true, false], |script, is_seen| {
        script.run("a", "blue", 4, &["n1"]).run("late", "blue", 8, &["n2"]).submit("owner", "red", 8).wait(1);
        let unstored = (!is_seen).then(|| Allotment { placed: 1, ..allotment("late", 1, &[]) });
        script.evict_for("owner", &["a"]).engine().grants.extend(unstored);
    });
}

#[test]
fn a_victim_that_borrows_cpus_may_go_before_one_that_borrows_memory() {
    for (memory_quota, violations) in [(16, 0), (21, 2)] {
        let mut script = Script::new();
        set_quota(&mut script, "red", &[("cpu", 12), ("memory", 32)]);
        set_quota(&mut script, "blue", &[("cpu", 4), ("memory", memory_quota)]);
        script.run("cpus", "blue", 2, &["n1"]).memory = 21;
        script.run("memory", "blue", 3, &["n1"]).submit("owner", "red", 8).wait(1);
        script.evict_for("owner", &["cpus", "memory"]).expect(permitted::check, violations);
    }
}

#[test]
fn an_unstored_grant_is_reclaimed_only_if_it_borrows() {
    boundary(permitted::check, [5, 4], |script, cpus| {
        script.run("a", "blue", 4, &["n1"]).submit("late", "blue", cpus).submit("owner", "red", 8).wait(1);
        script.decide("owner", &["late"]).engine().grants.push(allotment("late", 1, &[]));
        script.wait_millis(1).run("late", "blue", cpus, &["n2"]).evict("late");
    });
}

#[test]
fn a_queues_own_victim_ends_its_borrowing_only_if_it_was_chosen_first() {
    let own = ("owner", "a");
    let reclaimed = ("lender", "b");
    boundary(permitted::check, [[reclaimed, own], [own, reclaimed]], |script, decisions| {
        script.run("a", "red", 8, &["n1"]).run("b", "red", 8, &["n2"]).submit("lender", "blue", 8);
        rank_owner(script.submit("owner", "red", 8), 1);
        for (preemptor, victim) in decisions {
            script.decide(preemptor, &[victim]);
        }
        script.evict("a").evict("b");
    });
}

#[test]
fn fair_sharing_spares_a_new_pod_only_once_it_is_on_a_node() {
    boundary(permitted::check, ["", "n1"], |script, node| {
        let settings = json!({"raftsman.io/fair-preemption": "true", "raftsman.io/min-run-time": "3s"});
        for queue in ["blue", "guest"] {
            script.set(queue, "metadata.annotations", settings.clone());
        }
        script.run("a", "blue", 6, &["n1"]).run("b", "blue", 8, &["n2"]).submit("fair", "guest", 4);
        script.end("a-0", "Failed").wait(10).pod("a-1", "a", 0, node).wait(1);
        script.evict_for("fair", &["a"]).on_ground(Ground::FairShare);
    });
}

#[test]
fn a_job_borrows_by_its_own_growth_as_soon_as_that_is_granted() {
    boundary(permitted::check, [3, 2], |script, granted| {
        script.run("a", "blue", 4, &["n1"]).submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]);
        let grant = Allotment { flavors: Default::default(), placed: 1, ..allotment("a", granted, &[]) };
        script.decision().engine.as_mut().unwrap().grants.push(grant);
    });
}

#[test]
fn a_job_reclaims_for_one_pod_only_if_its_resource_quota_could_never_take_all() {
    boundary(permitted::check, [8, 12], |script, cpus| {
        script.commit([("quota", json!({"kind": "ResourceQuota", "spec": {"hard": {"requests.cpu": cpus}}}))]);
        script.run("a", "guest", 8, &["n1"]).submit("owner", "red", 6);
        script.set("owner", "spec", json!({"completions": 2, "parallelism": 2})).wait(1).evict_for("owner", &["a"]);
        script.decision().preemptor.count = 1;
    });
}

#[test]
fn an_orphan_counts_as_borrowed_only_until_it_is_deleted() {
    boundary(permitted::check, [json!(null), json!("")], |script, deleted| {
        script.run("a", "blue", 8, &["n1"]).run("b", "blue", 4, &["n2"]).orphan("b", "b-0");
        script.set("b-0", "metadata.deletionTimestamp", deleted);
        script.submit("owner", "red", 8).wait(1).evict_for("owner", &["a"]);
    });
}

#[test]
fn a_grant_borrows_beside_a_job_that_ends_before_it_is_stored() {
    boundary(permitted::check, [5, 4], |script, cpus| {
        script.run("a", "blue", 4, &["n1"]).submit("late", "blue", cpus).submit("owner", "red", 8).wait(1);
        script.decide("owner", &["late"]).engine().grants.push(allotment("late", 1, &[]));
        script.wait_millis(1).condition("a", "Complete", "").run("late", "blue", cpus, &["n2"]).evict("late");
    });
}
