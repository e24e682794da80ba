//! The verbs of `cron` with several CronJobs.

use serde_json::{Value, json};
use tests::cluster::{Cluster, job};
use tests::patience::{eventually, seconds};

use super::{IDLE, assert_has, json_of, lines, sh};

#[test]
fn every_verb_takes_names_selectors_and_an_output_format() {
    let client = Cluster::shared("cron-habits");
    for (name, team) in [("a", "x"), ("b", "x"), ("c", "y")] {
        let job: Value = serde_json::from_str(&job(name, "true", IDLE)).unwrap();
        let spec = json!({"schedule": "0 0 1 1 *", "jobTemplate": {"spec": job["spec"]}});
        let metadata = json!({"name": name, "labels": {"team": team}});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": spec}));
    }
    let both = |suffix: &str| lines("cronjob.batch", &["a", "b"], suffix);
    assert_eq!(sh(&client, "r cronjobs get -l team=x -o name").ok(), both(""));
    assert_eq!(json_of(&client, "r cj get cj/c -o json")["kind"], "CronJob");
    let paused = sh(&client, "r cron suspend a gone cronjob/b --note why");
    assert_eq!(paused.stdout, both(" paused"));
    assert_has(&paused.fails(1), "cronjobs.batch \"gone\" not found");
    assert_has(&sh(&client, "r cron list b -o wide").ok(), "why");
    assert_eq!(sh(&client, "r cron resume --all").ok(), both(" resumed"));

    assert!(sh(&client, "r cron next a").ok().starts_with("TIME "));
    assert!(sh(&client, "r cron next a b").ok().starts_with("NAME "));
    let next = json_of(&client, "r cron next -l team=x -c 1 -o json");
    assert_eq!(next["items"][1]["name"], "b");
    assert_has(next["items"][1]["time"].as_str().unwrap(), "-01-01T00:00:00Z");

    let range = "--from 2025-01-01 --to 2025-01-02";
    assert_eq!(sh(&client, "r cron run --all --dry-run").ok().matches("created (dry run)").count(), 3);
    let planned = sh(&client, &format!("r cron backfill a b {range} --dry-run -o name")).ok();
    assert_eq!(sh(&client, "r job list -o name").ok(), "");
    assert_eq!(sh(&client, &format!("r cron backfill -l team=x {range} -o name")).ok(), planned);
    assert_eq!(planned.lines().count(), 2);
    assert_eq!(json_of(&client, "r cron run c --name now -o json")["metadata"]["name"], "now");

    assert_eq!(sh(&client, "r cron delete -l team=x --dry-run").ok(), both(" deleted (dry run)"));
    assert_eq!(sh(&client, "r cron delete a b").ok(), both(" deleted"));
    eventually(seconds(60), || match sh(&client, "r cron list -o name; r job list -o name").ok() {
        left if left == "cronjob.batch/c\njob.batch/now\n" => Ok(()),
        left => Err(left),
    });
}

#[test]
fn a_chain_starts_upstream_first_and_shows_which_day_failed() {
    let client = Cluster::shared("cron-chain");
    let create = "r cron create --schedule '0 2 * * *' --suspend --image busybox";
    sh(
        &client,
        &format!("{create} z --keep-successful 0 -- sh -c 'echo $CRONJOB_SCHEDULED_TIME | grep -v 2025-03-04'"),
    )
    .ok();
    sh(&client, &format!("{create} m --after z -- true; {create} a --after m -- true")).ok();
    let steps = sh(&client, "r cron run --all --dry-run -o name | cut -c11 | xargs").ok();
    assert_eq!(steps, "z m a\n");

    let range = "--from 2025-03-03 --to 2025-03-05";
    let started = sh(&client, &format!("r cron backfill a m z {range}"));
    assert_has(
        &started.stderr,
        "CronJob z has 2 scheduled times in the range, from 2025-03-03T02:00:00Z to 2025-03-04T",
    );
    assert!(started.ok().starts_with("job.batch/z-29016120 created\n"));
    let failed = sh(&client, "r job watch a-29016120 a-29017560").fails(1);
    assert_has(&failed, "(scheduled for 2025-03-04T02:00:00Z)");
    assert_has(&sh(&client, "r job list a-29017560 -o wide").ok(), "2025-03-04T02:00:00Z");
    assert_has(&sh(&client, "r job retry a-29017560").fails(1), "retry z-29017560");

    // The history limit deletes the successful Job, so only the CronJob's record knows of it.
    eventually(seconds(60), || match sh(&client, &format!("r cron backfill z {range} --dry-run")) {
        ran if ran.stderr.contains("z-29016120 repeats a run that has succeeded") => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert_eq!(sh(&client, &format!("r cron backfill z {range} --skip-succeeded")).ok(), "");
    assert_has(&sh(&client, "r cron backfill z --from 2025-03-05 --to 2025-03-03").fails(2), "is before --from");
}

#[test]
fn a_run_is_followed_and_its_logs_and_command_outlive_it() {
    let client = Cluster::shared("cron-follow");
    let flags = "--schedule '0 9 * * fri-sun' --suspend --image busybox -e CODE=0";
    sh(&client, &format!("r cron create a {flags} -- sh -c 'echo code $CODE; exit $CODE'")).ok();
    assert_has(&sh(&client, "r cron logs a").fails(1), "has no runs");
    assert_has(&sh(&client, "r cron logs b").fails(1), "not found");
    let failed = sh(&client, "r cron run a --follow --name old -e CODE=7");
    assert_eq!((failed.code, failed.stdout.as_str()), (Some(7), "code 7\n"), "{failed}");
    assert_eq!(sh(&client, "r cron run a -f --name new").ok(), "code 0\n");
    assert_eq!(sh(&client, "r cron logs a --failed").ok(), "code 7\n");
    assert_eq!(sh(&client, "r cron logs a -f").ok(), "code 0\n");

    client.delete("job", "new");
    client.wait_until_gone("job", "new", seconds(60));
    eventually(seconds(60), || match sh(&client, "r cron logs a") {
        ran if ran.stdout == "code 0\n" => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert_has(&sh(&client, "r job get new").fails(1), "raftsman job history new");
    for command in ["r job history new", "r job why new", "r job why old"] {
        assert_has(&sh(&client, command).ok(), "sh -c 'echo code $CODE; exit $CODE'\n");
    }
    let records = json_of(&client, "r job history --verdict complete -o json");
    let [record] = records["items"].as_array().unwrap().as_slice() else { panic!("{records}") };
    assert_eq!(record["command"], json!(["sh", "-c", "echo code $CODE; exit $CODE"]));
    assert_eq!(record["job"]["spec"]["template"]["spec"]["containers"][0]["image"], "busybox");
}

#[test]
fn a_followed_run_from_a_manifest_exits_with_the_code_of_the_container_that_failed() {
    let client = Cluster::shared("cron-follow-manifest");
    let container =
        |name: &str, script: &str| json!({"name": name, "image": "busybox", "command": ["sh", "-c", script]});
    for (name, policy) in [("never", "Never"), ("restart", "OnFailure")] {
        let pod = json!({"restartPolicy": policy, "containers": [container("a", "true"), container("b", "exit 5")]});
        let job = json!({"backoffLimit": 0, "completionMode": "Indexed", "completions": 1, "template": {"spec": pod}});
        let spec = json!({"schedule": "@yearly", "suspend": true, "jobTemplate": {"spec": job}});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}));
        sh(&client, &format!("r cron run {name} --follow")).fails(5);
    }
}
