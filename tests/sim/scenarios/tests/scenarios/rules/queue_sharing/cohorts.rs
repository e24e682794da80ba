use serde_json::json;
use tests::cluster::Client;
use tests::exposition::Exposition;
use tests::jobs::{create_all, names};
use tests::patience::eventually;
use tests::process::assert_has;

use super::{create_queue, job, running, wait_for, wait_reason, wait_running};
use crate::rules::SOON;

/// Waits until so many Jobs of the teams `a` and `b` run, none of which is in `gone`.
#[track_caller]
fn wait_shares(client: &Client, expected: [usize; 2], gone: &[String]) -> Vec<String> {
    client.wait_for_all("jobs", "kueue.x-k8s.io/queue-name", SOON, |jobs| {
        let running = running(jobs);
        let shares = ['a', 'b'].map(|team| running.iter().filter(|name| name.starts_with(team)).count());
        let is_new = running.iter().all(|name| !gone.contains(name));
        if shares == expected && is_new { Ok(running) } else { Err(format!("{running:?}")) }
    })
}

fn delete(client: &Client, jobs: &[String]) {
    jobs.iter().for_each(|job| client.start_delete("job", job));
}

pub fn weights_divide_the_cluster(client: &Client) {
    for (team, weight) in [("a", "2"), ("b", "1")] {
        client.raftsman(&["queue", "create", team, "--cohort", "teams", "--weight", weight]).ok();
        wait_for(client, "localqueue", team, "/status/conditions/0/status", "True");
    }
    // Six of these fit the node's 64 CPUs. The team with the lower weight is first, and takes them all.
    let jobs = |team: &'static str| (10..22).map(move |number| job(&format!("{team}{number}"), team, "10"));
    create_all(client, jobs("b"));
    let first = wait_shares(client, [0, 6], &[]);
    create_all(client, jobs("a"));
    wait_for(client, "clusterqueue", "a", "/status/pendingWorkloads", 12);
    delete(client, &first);
    let second = wait_shares(client, [4, 2], &first);
    delete(client, &second);
    wait_shares(client, [4, 2], &second);
    for team in ["a", "b"] {
        wait_for(client, "clusterqueue", team, "/status/fairSharing/weightedShare", 313);
    }
    delete(client, &names(client, "jobs"));
    for team in ["a", "b"] {
        wait_for(client, "clusterqueue", team, "/status/admittedWorkloads", 0);
    }
}

pub fn idle_quota_is_lent_and_comes_back(client: &Client) {
    create_queue(client, "busy", "any", "1", json!({"cohortName": "lab"}));
    create_queue(client, "patient", "any", "1", json!({"cohortName": "lab"}));
    create_queue(
        client,
        "firm",
        "any",
        "1",
        json!({"cohortName": "lab", "preemption": {"reclaimWithinCohort": "Any"}}),
    );
    create_all(client, (1..=4).map(|number| job(&format!("busy{number}"), "busy", "1")));
    wait_running(client, &["busy1", "busy2", "busy3"]);
    let usage = json!({"name": "cpu", "total": "3", "borrowed": "2"});
    wait_for(client, "clusterqueue", "busy", "/status/flavorsUsage/0/resources/0", usage);

    client.create(&job("firm", "firm", "1"));
    wait_running(client, &["busy1", "busy2", "firm"]);
    assert_has(&wait_reason(client, "busy3", "Evicted", "Preempted"), &["another queue of the cohort reclaims"]);

    client.create(&job("patient", "patient", "1"));
    wait_reason(client, "patient", "QuotaReserved", "WaitingForQuota");
    client.delete("job", "busy1");
    wait_running(client, &["busy2", "firm", "patient"]);
    eventually(SOON, || {
        let metrics = Exposition::parse(&client.get_raw("/metrics").unwrap());
        assert_eq!(metrics.faults, Vec::<String>::new());
        let values = [
            metrics.value("kueue_pending_workloads", r#"cluster_queue="busy""#),
            metrics.value("kueue_cluster_queue_resource_usage", r#"cohort="lab""#),
            metrics.value("kueue_preempted_workloads_total", r#""firm",reason="InCohortReclamation""#),
        ];
        if values == [2.0, 3.0, 1.0].map(Some) { Ok(()) } else { Err(format!("{values:?}")) }
    });
}
