//! The alerts and verdicts that a night deserves: one for each root cause, and none for a healthy pipeline.

use std::thread::sleep;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::exposition::Exposition;
use tests::patience::seconds;
use tests::simulated;
use tests::webhooks::receiver::{Receiver, Reply};
use tests::webhooks::{add, create_cron_job};

use crate::rules::{SOON, in_cluster};

/// A webhook for all alerts, once the delivering server has begun its periodic checks.
fn pager(client: &Client, name: &str, flags: &[&str]) -> Receiver {
    let receiver = Receiver::accepting();
    add(client, name, &receiver.url, &[&["--start-within", "8s"], flags].concat());
    sleep(seconds(13));
    receiver
}

/// Each event as its type, subject and verdict, sorted.
fn events(receiver: &Receiver) -> Vec<String> {
    let line = |body: &Value| {
        let data = &body["data"];
        let subject = data["cronJob"].as_str().or(data["job"].as_str()).unwrap();
        format!("{} {subject} {}", body["type"].as_str().unwrap(), data["verdict"].as_str().unwrap())
    };
    let mut lines: Vec<String> = receiver.accepted().iter().map(|request| line(&request.body)).collect();
    lines.sort();
    lines
}

fn spec(simulate: &str, depends_on: &Value) -> Value {
    json!({"backoffLimit": 0, "dependsOn": depends_on, "template": simulated::template(simulate)})
}

fn create_job(client: &Client, name: &str, simulate: &str, after: &[&str]) {
    let depends_on: Vec<Value> = after.iter().map(|name| json!({"name": name})).collect();
    let mut job = simulated::job(name, simulate, json!({"backoffLimit": 0, "dependsOn": depends_on}));
    job["metadata"]["labels"] = json!({"step": name});
    client.create(&job);
}

fn simulate(client: &Client, cron_job: &str, simulate: &str) {
    let spec = json!({"jobTemplate": {"spec": {"template": simulated::template(simulate)}}});
    client.patch("cronjob", cron_job, &json!({"spec": spec}));
}

fn grid(client: &Client, cron_job: &str) -> Value {
    serde_json::from_str(&client.raftsman(&["cron", "history", cron_job, "-o", "json"]).ok()).unwrap()
}

/// Asserts that `cron list`, `cron history` and both metrics show this health.
#[track_caller]
fn assert_health(client: &Client, cron_job: &str, verdict: &str, is_failing: bool) {
    let steps = grid(client, cron_job)["steps"].clone();
    let step = steps.as_array().unwrap().iter().find(|step| step["name"] == cron_job).unwrap();
    assert_eq!(step["health"]["verdict"], verdict, "{step}");
    let listed = client.raftsman(&["cron", "list", cron_job]).ok();
    assert!(listed.contains(&verdict.replace("Succeeded", "Complete")), "{listed}");
    let metrics = Exposition::parse(&client.get_raw("/metrics").unwrap());
    let labels = format!("cronjob=\"{cron_job}\"");
    assert_eq!(metrics.value("raftsman_cronjob_last_run_failed", &labels), Some(f64::from(u8::from(is_failing))));
    assert_eq!(metrics.value("raftsman_cronjob_verdict", &format!("{labels},verdict=\"{verdict}\"")), Some(1.0));
}

/// Sleeps until this second of the next minute.
fn sleep_until(second: u64) {
    sleep(seconds(60 + second - std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() % 60));
}

#[test]
fn a_pipeline_alerts_only_for_its_root_cause_and_a_backfill_clears_nothing() {
    in_cluster(|client| {
        let (client, all) = (&client, pager(&client, "all", &[]));
        let heartbeat = pager(client, "heartbeat", &["--events", "succeeded"]);
        let step = |name, simulate, on: Value| {
            create_cron_job(client, name, "8", json!({"schedule": "* * * * *"}), spec(simulate, &on));
        };
        step("extract", "run=25s", json!([]));
        step("load", "run=1s", json!([{"cronJob": "extract"}]));
        step("report", "run=1s", json!([{"cronJob": "load"}]));
        step("onerror", "run=1s", json!([{"cronJob": "extract", "condition": "Failed"}]));
        step("afterwards", "run=1s", json!([{"cronJob": "onerror"}]));
        sleep_until(35);
        assert_eq!(events(&all), [""; 0]);
        assert_eq!(events(&heartbeat), ["extract", "load", "report"].map(|name| format!("succeeded {name} Succeeded")));
        assert_health(client, "report", "Succeeded", false);
        assert_health(client, "afterwards", "Skipped", false);

        simulate(client, "extract", "run=2s,exit=3");
        sleep_until(10);
        assert_eq!(events(&all), ["failed extract Failed"]);
        let failed = all.accepted()[0].body["data"].clone();
        assert_eq!((&failed["blockedCount"], &failed["blockedCronJobs"]), (&json!(2), &json!(["load", "report"])));
        assert_health(client, "report", "Blocked", true);
        let steps = grid(client, "load")["steps"].clone();
        let report = steps.as_array().unwrap().iter().find(|step| step["name"] == "report").unwrap();
        assert_eq!(report["runs"][1]["rootCause"]["uid"], failed["jobUid"], "{report}");

        simulate(client, "extract", "run=1s");
        let pings = heartbeat.accepted().len();
        let range = ["--from", "2029-03-01T00:00", "--to", "2029-03-01T00:02"];
        client.raftsman(&[&["cron", "backfill", "extract", "load"][..], &range].concat()).ok();
        sleep(seconds(20));
        assert_eq!(events(&all), ["failed extract Failed"]);
        client.raftsman(&["cron", "run", "extract", "-e", "DRY=1"]).ok();
        sleep(SOON);
        assert_eq!(heartbeat.accepted().len(), pings, "a backfill and a run with changes prove nothing");
        assert_health(client, "extract", "Failed", true);

        sleep_until(10);
        assert_eq!(events(&all), ["failed extract Failed", "recovered extract Succeeded"]);
        assert_health(client, "report", "Succeeded", false);
    });
}

#[test]
fn replaced_and_rejected_runs_are_failures_with_their_cause_and_a_cancelled_one_is_not() {
    in_cluster(|client| {
        let (client, all) = (&client, pager(&client, "all", &["--events", "failed,recovered,missed"]));
        let mut job = spec("run=1h", &json!([]));
        job["template"]["spec"]["nodeSelector"] = json!({"pool": "none"});
        create_cron_job(client, "stuck", "0", json!({"schedule": "@every 10s", "concurrencyPolicy": "Replace"}), job);
        let replaced = all.wait_for("failed", "cronJob", "stuck").body["data"].clone();
        let message = replaced["message"].as_str().unwrap();
        assert!(
            replaced["reason"] == "Replaced" && message.contains("Replace") && message.contains("selector"),
            "{replaced}"
        );
        assert_health(client, "stuck", "Replaced", true);
        let run = grid(client, "stuck")["steps"][0]["runs"][0]["verdict"].clone();
        assert_eq!(
            (&run["verdict"], &run["uid"], &run["message"]),
            (&json!("Replaced"), &replaced["jobUid"], &json!(message))
        );
        client.delete("cronjob", "stuck");

        create_cron_job(client, "kept", "0", json!({"schedule": "@every 240h"}), spec("run=1h", &json!([])));
        client.raftsman(&["cron", "run", "kept", "--name", "now"]).ok();
        let cancel = "/apis/batch/v1/namespaces/default/jobs/now/cancel";
        tests::connection::Request::write("POST", cancel, &json!({})).call(client.kubeconfig().as_ref()).unwrap();
        client.wait_for("cronjob", "kept", seconds(10), |kept| kept["status"]["runs"].is_array());
        assert_health(client, "kept", "Cancelled", false);

        let quota = json!({"hard": {"count/jobs.batch": "0"}});
        client.create(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": quota}));
        create_cron_job(client, "sync", "0", json!({"schedule": "@every 10s"}), spec("run=1s", &json!([])));
        let missed = all.wait_for("missed", "cronJob", "sync").body["data"].clone();
        assert!(missed["verdict"] == "Rejected" && missed["message"].as_str().unwrap().contains("quota"), "{missed}");
        assert_health(client, "sync", "Rejected", true);
        client.delete("resourcequota", "q");
        client.wait_for("cronjob", "sync", seconds(90), |sync| sync["status"]["runs"].is_array());
        client.patch("cronjob", "sync", &json!({"spec": {"suspend": true}}));
        sleep(SOON);
        assert_health(client, "sync", "Succeeded", false);
        assert!(!events(&all).iter().any(|event| event.contains("kept")));
    });
}

#[test]
fn a_blocked_job_alerts_once_where_its_root_cause_did_not() {
    in_cluster(|client| {
        let (client, all) = (&client, pager(&client, "all", &[]));
        let filtered = pager(client, "filtered", &["--selector", "step in (b,c,d)"]);
        create_job(client, "a", "run=2s,exit=3", &[]);
        for (name, after) in [("b", "a"), ("c", "b"), ("d", "b")] {
            create_job(client, name, "run=1s", &[after]);
        }
        client.wait_for_job("d", "Failed", seconds(10));
        sleep(SOON);
        assert_eq!(
            (events(&all), events(&filtered)),
            (vec!["failed a Failed".into()], vec!["failed b Blocked".into()])
        );
        assert_eq!(all.accepted()[0].body["data"]["blockedJobs"], json!(["b", "c", "d"]));
        assert_eq!(filtered.accepted()[0].body["data"]["rootCause"]["message"], "exit 3");
        assert_eq!(filtered.accepted()[0].body["data"]["blockedJobs"], json!(["c", "d"]));

        create_job(client, "dropped", "run=1h", &[]);
        create_job(client, "orphan", "run=1s", &["dropped"]);
        create_job(client, "orphan-2", "run=1s", &["orphan"]);
        client.raftsman(&["job", "cancel", "dropped"]).ok();
        create_job(client, "typo", "run=1s", &["nowhere"]);
        create_job(client, "typo-2", "run=1s", &["typo"]);
        for name in ["unplaced", "unplaced-2"] {
            let mut job = simulated::job(name, "run=1s", json!({}));
            job["spec"]["template"]["spec"]["nodeSelector"] = json!({"pool": "none"});
            client.create(&job);
        }
        create_job(client, "behind", "run=1s", &["unplaced"]);
        sleep(seconds(60));
        let expected = ["failed a Failed", "failed orphan Blocked", "stuck typo Waiting", "stuck unplaced Waiting"];
        assert_eq!(events(&all), expected);
        assert_eq!(all.wait_for("stuck", "job", "typo").body["data"]["blockedJobs"], json!(["typo-2"]));
        assert_eq!(
            all.wait_for("stuck", "job", "unplaced").body["data"]["blockedJobs"],
            json!(["behind", "unplaced-2"])
        );
    });
}

#[test]
fn a_missing_claim_gets_the_same_alert_whatever_it_is_called() {
    in_cluster(|client| {
        let (client, all) = (&client, pager(&client, "all", &[]));
        let claims = ["data", "preserved-data", "reserved", "never", "insufficient-cpu", "exceeded-quota"];
        for claim in claims {
            let mut job = simulated::job(claim, "run=1s", json!({}));
            let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}});
            job["spec"]["template"]["spec"]["volumes"] = json!([volume]);
            client.create(&job);
            sleep(seconds(40));
        }
        let mut expected = claims.map(|claim| format!("stuck {claim} Waiting"));
        expected.sort();
        assert_eq!(events(&all), expected);
        for claim in claims {
            let alert = all.wait_for("stuck", "job", claim).body["data"].clone();
            let why: Value = serde_json::from_str(&client.raftsman(&["job", "why", claim, "-o=json"]).ok()).unwrap();
            let causes = json!([{"type": "ClaimMissing", "name": claim, "count": 0}]);
            assert_eq!((&alert["causes"], &why["causes"]), (&causes, &causes));
            let step = format!("Create the PersistentVolumeClaim {claim} ");
            assert!(why["nextStep"].as_str().unwrap().starts_with(&step), "{why}");
        }
    });
}

/// Repairs the three missing claims of a Job one by one, and returns each alert as its type and claim.
/// The second claim is the obstacle for less than `--start-within`, and the third is never created.
fn alerts_through_repairs(client: &Client, create: impl FnOnce(Value)) -> Vec<String> {
    let receiver = Receiver::accepting();
    add(client, "all", &receiver.url, &["--start-within", "30s"]);
    let mut spec = spec("run=1s", &json!([]));
    let volume = |claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}});
    spec["template"]["spec"]["volumes"] = json!(["input", "model", "output"].map(volume));
    create(spec);
    sleep_until(45);
    for (claim, pause) in [("input", 25), ("model", 90)] {
        client.create(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}));
        sleep(seconds(pause));
    }
    let alerts = receiver.accepted();
    assert!(alerts.windows(2).all(|pair| pair[0].body["id"] != pair[1].body["id"]));
    let line = |body: &Value| format!("{} {}", body["type"], body["data"]["causes"][0]["name"]).replace('"', "");
    alerts.iter().map(|alert| line(&alert.body)).collect()
}

#[test]
fn a_job_that_stays_stuck_after_a_repair_gets_another_alert() {
    in_cluster(|client| {
        let alerts = alerts_through_repairs(&client, |spec| {
            client
                .create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "train"}, "spec": spec}));
        });
        assert_eq!(alerts, ["stuck input", "stuck output"]);
    });
}

#[test]
fn a_late_run_that_stays_stuck_after_a_repair_gets_another_alert() {
    in_cluster(|client| {
        let alerts = alerts_through_repairs(&client, |spec| {
            create_cron_job(&client, "train", "30", json!({"schedule": "1 * * * *"}), spec);
        });
        assert_eq!(alerts, ["late input", "stuck output"]);
    });
}

#[test]
fn a_run_whose_upstream_never_ends_or_is_suspended_is_late_once() {
    in_cluster(|client| {
        let (client, all) = (&client, pager(&client, "all", &[]));
        let once = json!({"schedule": "* * * * *", "stopAfter": "2030-01-01T00:01:30Z"});
        let step = |name, simulate, on: Value| create_cron_job(client, name, "8", once.clone(), spec(simulate, &on));
        step("hangs", "run=1h", json!([]));
        step("paused", "run=1s", json!([]));
        client.patch("cronjob", "paused", &json!({"spec": {"suspend": true}}));
        for (name, after) in [("load", "hangs"), ("report", "load"), ("mail", "paused")] {
            step(name, "run=1s", json!([{"cronJob": after}]));
        }
        sleep_until(55);
        assert_eq!(events(&all), ["late mail Waiting"]);
        sleep(seconds(90));
        assert_eq!(events(&all), ["late load Waiting", "late mail Waiting"]);
        let late = all.wait_for("late", "cronJob", "load").body["data"].clone();
        assert_eq!((&late["rootCause"]["cronJob"], &late["blockedCount"]), (&json!("hangs"), &json!(1)), "{late}");
    });
}

#[test]
fn a_recovery_never_follows_a_later_failure_and_alerts_have_the_local_date() {
    in_cluster(|client| {
        let (client, all, slack) = (&client, Receiver::accepting(), Receiver::accepting());
        let repaired = std::time::Instant::now() + seconds(60);
        let picky = Receiver::start(move |request| {
            let fails = request.body["type"] == "recovered" && std::time::Instant::now() < repaired;
            Reply::Status(if fails { 503 } else { 204 })
        });
        for (name, receiver, format) in [("all", &all, "json"), ("picky", &picky, "json"), ("slack", &slack, "slack")] {
            add(client, name, &receiver.url, &["--format", format]);
        }
        let nightly = json!({"schedule": "30 0 * * *", "timeZone": "Europe/Berlin"});
        create_cron_job(client, "sync", "0", nightly, spec("run=1s", &json!([])));
        for (day, exit) in [(2, 1), (3, 0), (4, 1)] {
            let at = format!("2029-12-0{day}T00:30");
            simulate(client, "sync", &format!("run=1s,exit={exit}"));
            client.raftsman(&["cron", "backfill", "sync", "--from", &at, "--to", &at]).ok();
            sleep(seconds(10));
        }
        let types = |receiver: &Receiver| -> Vec<Value> {
            receiver.accepted().iter().map(|it| it.body["type"].clone()).collect()
        };
        assert_eq!(types(&picky), ["failed", "failed"], "the second does not wait for retries");
        sleep(seconds(65));
        assert_eq!(types(&picky), ["failed", "failed"]);
        assert_eq!(types(&all), ["failed", "recovered", "failed"]);
        let (first, local) = (all.accepted()[0].body["data"].clone(), "2029-12-02T00:30:00+01:00");
        assert_eq!([&first["scheduledTime"], &first["scheduledLocalTime"]], ["2029-12-01T23:30:00Z", local]);
        assert!(slack.accepted()[0].text.contains(local));
    });
}

#[test]
fn a_cron_job_whose_run_cannot_start_is_listed_as_stuck_and_deleting_it_names_its_dependents() {
    in_cluster(|client| {
        let schedule = json!({"schedule": "* * * * *", "concurrencyPolicy": "Forbid"});
        create_cron_job(&client, "extract", "0", schedule.clone(), spec("run=1s", &json!([])));
        sleep_until(10);
        assert_health(&client, "extract", "Succeeded", false);
        let job = json!({"template": {"spec": {"nodeSelector": {"pool": "none"}}}});
        client.patch("cronjob", "extract", &json!({"spec": {"jobTemplate": {"spec": job}}}));
        sleep_until(20);
        let listed = client.raftsman(&["cron", "list", "-o", "wide"]).ok();
        assert!(listed.contains(" Stuck ") && listed.contains("selector"), "{listed}");

        create_cron_job(&client, "load", "0", schedule, spec("run=1s", &json!([{"cronJob": "extract"}])));
        assert_eq!(client.raftsman(&["cron", "delete", "extract", "load", "--dry-run"]).stderr, "");
        let deleted = client.raftsman(&["cron", "delete", "extract"]);
        assert!(deleted.stderr.contains("load depends on extract"), "{deleted}");
    });
}

#[test]
fn the_retry_of_an_earlier_job_is_no_recovery_for_a_newer_one() {
    in_cluster(|client| {
        let all = pager(&client, "all", &["--events", "failed,recovered"]);
        create_job(&client, "load", "run=10s", &[]);
        client.delete("job", "load");
        client.wait_until_gone("job", "load", seconds(60));
        client.raftsman(&["job", "retry", "load"]).ok();
        create_job(&client, "load", "run=1s,exit=3", &[]);
        client.raftsman(&["job", "watch", "load-r1"]).ok();
        sleep(SOON);
        assert_eq!(events(&all), ["failed load Failed"]);
        client.raftsman(&["job", "watch", "--selector", "step=load"]).fails(1);
    });
}
