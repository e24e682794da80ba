//! Shares between queues and between users.

use std::thread::sleep;
use std::time::Instant;

use serde_json::json;
use tests::cluster::Client;
use tests::jobs::{names, wait_complete};
use tests::patience::seconds;
use tests::process::text;
use tests::queue_fixture::job;
use tests::queues::wait_held;

use super::{on_nodes, on_server, set_policy};
use crate::rules::assert_elapsed;

#[test]
fn an_array_returns_borrowed_quota_between_its_tasks() {
    on_nodes(1, |lab| {
        lab.queue("create sweep --cohort all --weight 1");
        lab.queue("create main --cohort all --weight 9");
        lab.start(job("array", "sweep", 16).indexed(10_000, 4).simulate("run=3s"));
        for (name, cpus) in [("small", 16), ("whole-node", 64)] {
            lab.start(job(name, "main", cpus).simulate("run=1s"));
            lab.runs(&["array"; 4]);
        }
        lab.assert_no_victims();
    });
}

#[test]
fn a_limit_on_jobs_binds_only_its_own_queue() {
    on_nodes(1, |lab| {
        lab.queue("create research --cohort all --weight 2");
        lab.queue("create reports --cohort all");
        lab.queue("update reports --jobs 1");
        sleep(seconds(1));
        ["a", "b", "c"].iter().for_each(|name| lab.start(job(name, "research", 1)));
        lab.start(job("first", "reports", 1));
        lab.submit(job("second", "reports", 1));
        wait_held(lab, "second", "WaitingForQuota");
        lab.assert_no_victims();
    });
}

#[test]
fn priority_does_not_override_the_weights_of_queues() {
    on_nodes(1, |lab| {
        lab.queue("create heavy --cohort all --weight 9");
        lab.queue("create light --cohort all --weight 1");
        for number in 0..14 {
            lab.submit(job(&format!("h{number}"), "heavy", 64).simulate("run=1s"));
            lab.submit(job(&format!("l{number}"), "light", 64).simulate("run=1s").pod(json!({"priority": 1})));
        }
        lab.wait_for_job("h13", "Complete", seconds(35));
        let light = names(lab, "pods").iter().filter(|pod| pod.starts_with('l')).count();
        // Two beside the 14, and the next may have started.
        assert!((2..=3).contains(&light), "the light queue has run {light} Jobs");
        lab.assert_no_victims();
    });
}

#[test]
fn past_usage_counts_after_a_restart() {
    on_server(|members, lab| {
        let _agent = members.simulated_agent("n1");
        ["busy", "idle", "other"].iter().for_each(|queue| lab.queue(&format!("create {queue} --cohort all")));
        lab.start(job("past", "busy", 64).simulate("run=10s"));
        wait_complete(lab, "past");
        lab.start(job("blocker", "other", 64));
        lab.submit(job("older", "busy", 64));
        lab.submit(job("newer", "idle", 64));
        lab.wait_for("clusterqueue", "busy", seconds(65), |queue| {
            queue["status"]["rememberedUsage"]["share"].as_u64() > Some(0)
        });
        members.kill(0);
        members.restart(0);
        lab.delete("job", "blocker");
        lab.wait(15, |running| running == ["newer"]);
    });
}

#[test]
fn the_user_with_less_usage_goes_first_if_the_queue_says_so() {
    on_nodes(1, |lab| {
        let [alice, bob] = ["alice", "bob"].map(|user| {
            let home = lab.data().join(user);
            std::fs::create_dir(&home).unwrap();
            lab.raftsman(&["user", "add", user, "--role", "edit", "--out", text(&home.join("admin.kubeconfig"))]).ok();
            Client::at(&home, "default")
        });
        ["fair", "fifo"].iter().for_each(|queue| lab.queue(&format!("create {queue} --cpu 8")));
        set_policy(lab, "fair", "fair-users", "true");
        for queue in ["fair", "fifo"] {
            alice.create(&job(&format!("{queue}-past"), queue, 8).simulate("run=3s").0);
            alice.create(&job(&format!("{queue}-alice"), queue, 8).0);
            bob.create(&job(&format!("{queue}-bob"), queue, 8).0);
        }
        lab.runs(&["fair-bob", "fifo-alice"]);
        lab.assert_no_victims();
    });
}

#[test]
fn fair_preemption_equalizes_shares_after_the_minimum_run_time() {
    on_nodes(1, |lab| {
        for queue in ["a", "b"] {
            lab.queue(&format!("create {queue} --cohort all"));
            set_policy(lab, queue, "fair-preemption", "true");
            set_policy(lab, queue, "min-run-time", "8s");
        }
        let begun = Instant::now();
        (1..=4).for_each(|number| lab.start(job(&format!("a{number}"), "a", 16)));
        (1..=4).for_each(|number| lab.submit(job(&format!("b{number}"), "b", 16)));
        lab.wait(8, |running| running.contains(&"b1"));
        assert_elapsed(begun, 7.0..11.0);
        lab.wait(0, |running| matches!(running, [_, _, "b1", "b2"]));
        // By then the new Jobs are unprotected, and the victims may preempt.
        sleep(seconds(15));
        let victims = lab.victims();
        assert!(victims.len() == 2 && victims.iter().all(|name| name.starts_with('a')), "{victims:?}");
    });
}
