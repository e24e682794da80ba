//! A queue with `--jobs 1` runs its Jobs in order and without overlap, while its leader is killed.
//!
//! `RAFTSMAN_LEADER_KILLS=n` runs ten Jobs for each of n kills.

use client::api::job_state::JobState;
use client::api::proto::batch_v1::Job;
use client::{Client, ListOptions};
use serde_json::json;
use tests::dice::rounds;
use tests::hearing::connect;
use tests::patience::{eventually, seconds};
use tests::queue_audit::{Audit, Limit};
use tests::queues::{create_queue, queued};
use tests::sim::scenario;
use tests::simulated;
use tests::store_client::block_on;

use crate::rules::SOON;

const JOBS_PER_KILL: usize = 10;

async fn complete(client: &Client) -> Result<usize, String> {
    let jobs = client.list::<Job>(ListOptions::default()).await.map_err(|error| error.to_string())?.items;
    Ok(jobs.iter().filter(|job| JobState::of(job) == JobState::Complete).count())
}

#[test]
fn jobs_run_one_by_one_in_order_while_the_leader_is_killed() {
    scenario(|| {
        let kills = rounds("RAFTSMAN_LEADER_KILLS", 2);
        let mut members = simulated::prepare(3);
        (0..3).for_each(|member| members.launch(member));
        (0..3).for_each(|member| members.wait_ready(member));
        // Its Pods are not given up if it misses heartbeats during an election.
        let mut node = simulated::launch_node(&members, "n0");
        node.wait_ready();
        let admin = members.admin(0, "default");
        create_queue(&admin, &["--jobs", "1"]);
        admin.raftsman(&["queue", "hold", "default"]).ok();
        let audit = Audit::start(&members, &[("default", Limit::Jobs(1))]);

        // Many are created in the same second, and their names sort the other way.
        let names: Vec<String> = (0..kills * JOBS_PER_KILL).rev().map(|number| format!("j{number:03}")).collect();
        let jobs: Vec<_> =
            names.iter().map(|name| queued(&admin, simulated::job(name, "run=150ms", json!({})))).collect();
        admin.create(&json!({"apiVersion": "v1", "kind": "List", "items": jobs}));
        admin.raftsman(&["queue", "resume", "default"]).ok();

        let wait_for = |members: &_, count: usize| {
            eventually(seconds(30), || match block_on(async { complete(&connect(members).await).await })? {
                complete if complete >= count => Ok(complete),
                complete => Err(format!("{complete} of {count} Jobs are complete")),
            })
        };
        for kill in 0..kills {
            let complete = wait_for(&members, kill * JOBS_PER_KILL + 1);
            let leader = members.leader();
            members.kill(leader);
            println!("killed {} after {complete} Jobs", members.name(leader));
            members.leader();
            members.restart(leader);
        }
        wait_for(&members, names.len());
        let findings = eventually(SOON, || match audit.findings() {
            findings if findings.started.len() >= names.len() => Ok(findings),
            findings => Err(format!("{findings:?}")),
        });
        assert_eq!((findings.violations, findings.started), (Vec::new(), names));
    });
}
