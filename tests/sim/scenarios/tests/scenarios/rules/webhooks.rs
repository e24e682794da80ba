//! The timers of webhooks: retries, late runs, and a receiver that is down while the delivering server dies.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Instant;

use proto::etcdserverpb::MoveLeaderRequest;
use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::job_history::metric;
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::sim::{Direction, Firewall, Rule, scenario};
use tests::simulated;
use tests::store_client::block_on;
use tests::team::Team;
use tests::webhooks::receiver::{Receiver, Reply, TOKEN};
use tests::webhooks::{add, create_cron_job, wait_for_status, webhook};

use crate::rules::{SOON, assert_elapsed, in_cluster};

/// Creates a Job that fails at its deadline.
fn create_failing_job(client: &Client, name: &str) {
    let job = simulated::job(name, "run=1h", json!({"activeDeadlineSeconds": 1}));
    eventually(seconds(120), || match client.try_create(&job) {
        Err(error) if !error.to_string().contains("already exists") => Err(error.into()),
        _ => Ok(()),
    });
}

fn is_delivering(log: &str) -> bool {
    log.rfind("this server now delivers webhook events") > log.rfind("this server no longer delivers webhook events")
}

#[test]
fn a_server_that_cannot_open_connections_leaves_the_delivery_to_another() {
    scenario(|| {
        let members = Members::start(Program::Server);
        let receiver = Receiver::accepting();
        add(&members.admin(0, "default"), "pager", &receiver.url, &[]);
        let faulty = eventually(seconds(10), || {
            (0..3).find(|member| is_delivering(&members.log(*member))).ok_or("no server delivers".to_owned())
        });
        // A Raft leader would lose the lock when it resigns, and so would a follower that has yet to connect to its leader.
        let sound = (faulty + 1) % 3;
        if members.leader() == faulty {
            block_on(async {
                let target_id = members.store(sound).status().await.unwrap().header.unwrap().member_id;
                members.store(faulty).maintenance().move_leader(MoveLeaderRequest { target_id }).await.unwrap();
            });
        }
        create_failing_job(&members.admin(faulty, "default"), "early");
        receiver.wait_for("failed", "job", "early");
        std::thread::sleep(seconds(5));
        assert!(is_delivering(&members.log(faulty)));

        let firewall = Firewall { rule: Rule::RejectNew, direction: Direction::Outbound, port: None };
        members.machine(faulty).set_firewall(Some(firewall));
        create_failing_job(&members.admin(sound, "default"), "late");
        receiver.wait_for("failed", "job", "late");
        assert!(!is_delivering(&members.log(faulty)));
    });
}

#[test]
fn a_receiver_that_is_down_across_a_leader_change_gets_every_event() {
    scenario(|| {
        let mut team = Team::start();
        team.join_server("b", &[]);
        team.join_server("c", &[]);
        let (is_up, attempted) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(BTreeSet::new())));
        let (up, ids) = (is_up.clone(), attempted.clone());
        let receiver = Receiver::start(move |request| {
            ids.lock().unwrap().insert(request.headers["webhook-id"].clone());
            if up.load(Ordering::Relaxed) { Reply::Status(200) } else { Reply::Close }
        });
        let secret = add(&team.admin(), "pager", &receiver.url, &[]);
        let (names, began) = (["before-1", "before-2", "during-1", "during-2"], Instant::now());
        names[..2].iter().for_each(|name| create_failing_job(&team.admin(), name));
        let status =
            wait_for_status(&team.admin(), "pager", |status| status["backlog"] == 2 && status["lastError"].is_string());
        assert!(status["sealed"] == true && !status.to_string().contains(TOKEN), "{status}");

        let leader = eventually(seconds(60), || {
            ["a", "b", "c"]
                .into_iter()
                .find(|name| is_delivering(&team.log(name)))
                .ok_or("no server delivers".to_owned())
        });
        team.kill(leader);
        names[2..].iter().for_each(|name| create_failing_job(&team.admin(), name));
        wait_for_status(&team.admin(), "pager", |status| status["backlog"] == 4);
        std::thread::sleep(seconds(60).saturating_sub(began.elapsed()));

        is_up.store(true, Ordering::Relaxed);
        let recovered = Instant::now();
        for name in names {
            assert!(receiver.wait_for("failed", "job", name).is_signed_with(&secret));
        }
        // The longest delay between two attempts is 30 seconds.
        assert_elapsed(recovered, 0.0..32.0);
        let status = wait_for_status(&team.admin(), "pager", |status| status["backlog"] == 0);
        assert_eq!(status["dropped"], json!({}));
        assert_eq!(attempted.lock().unwrap().len(), names.len(), "every attempt for one Job has the same id");
    });
}

#[test]
fn a_request_times_out_after_thirty_seconds_and_retries_back_off() {
    in_cluster(|client| {
        let ((sender, attempts), is_first) = (mpsc::channel(), AtomicBool::new(true));
        let receiver = Receiver::start(move |_| {
            sender.send(Instant::now()).unwrap();
            if is_first.swap(false, Ordering::Relaxed) { Reply::Hang } else { Reply::Status(503) }
        });
        add(&client, "pager", &receiver.url, &[]);
        create_failing_job(&client, "etl");
        let mut previous = attempts.recv_timeout(SOON).unwrap();
        for (timeout, delay) in [(30.0, 1.0), (0.0, 2.0), (0.0, 4.0), (0.0, 8.0)] {
            let next = attempts.recv_timeout(seconds(35)).unwrap();
            // Jitter takes up to half of the delay, and the dispatcher checks twice a second.
            assert_elapsed(previous, timeout + delay / 2.0 - 0.05..timeout + delay + 0.6);
            previous = next;
        }
        let hanging = Receiver::start(|_| Reply::Hang);
        add(&client, "hanging", &hanging.url, &[]);
        let error = webhook(&client, &["test", "hanging"], "").fails(1);
        assert!(error.contains("no response within 25 seconds"), "{error}");
    });
}

#[test]
fn a_receiver_that_is_gone_gets_nothing_until_an_update_even_after_a_restart() {
    scenario(|| {
        let mut cluster = Cluster::start(&["--runtime", "simulated"]);
        let (client, requests) = (cluster.client(), Arc::new(AtomicUsize::new(0)));
        let counter = requests.clone();
        let receiver = Receiver::start(move |_| match counter.fetch_add(1, Ordering::Relaxed) {
            0 => Reply::Text(410, TOKEN),
            _ => Reply::Status(200),
        });
        add(&client, "pager", &receiver.url, &[]);
        create_failing_job(&client, "before");
        let status = wait_for_status(&client, "pager", |status| status["stopped"] == true);
        assert_eq!(status["lastError"], "HTTP 410 Gone");

        cluster.kill_and_restart(&["--runtime", "simulated"]);
        let client = cluster.client();
        create_failing_job(&client, "after");
        wait_for_status(&client, "pager", |status| status["backlog"] == 2);
        std::thread::sleep(seconds(35));
        let stopped = || metric(&client, "raftsman_webhook_stopped", r#"webhook="pager""#) > 0.0;
        assert_eq!((requests.load(Ordering::Relaxed), stopped()), (1, true));
        let list = webhook(&client, &["list"], "");
        assert!(list.stdout.contains("STOPPED") && list.stderr.contains("webhook update pager --resume"), "{list}");
        assert!(webhook(&client, &["test", "pager"], "").fails(1).contains("accepted the test event, but"));

        webhook(&client, &["update", "pager", "--resume"], "").ok();
        let status = wait_for_status(&client, "pager", |status| status["backlog"] == 0);
        assert_eq!((&status["delivered"], &status["stopped"], stopped()), (&json!(2), &json!(false), false));
    });
}

#[test]
fn headers_reach_another_origin_only_if_they_are_given_again() {
    in_cluster(|client| {
        let (first, second) = (Receiver::accepting(), Receiver::accepting());
        add(&client, "pager", &first.url, &["--header", "X-Key: s3cret", "--header", "X-Team: a"]);
        let update = |flags: &[&str]| webhook(&client, &[&["update", "pager"], flags].concat(), "");
        let sent = |receiver: &Receiver| {
            webhook(&client, &["test", "pager"], "").ok();
            let headers = receiver.accepted().pop().unwrap().headers;
            json!([headers.get("x-key"), headers.get("x-team")])
        };
        update(&["--url", &format!("{}/moved", first.url), "--rotate-secret"]).ok();
        let error = update(&["--url", &second.url, "--header", "X-Team: b"]).fails(1);
        assert!(error.contains("--remove-header x-key") && !error.contains("s3cret"), "{error}");
        assert_eq!(sent(&first), json!(["s3cret", "a"]));
        let status = wait_for_status(&client, "pager", |_| true);
        assert!(status["headerNames"] == json!(["x-key", "x-team"]) && !status.to_string().contains("s3cret"));

        update(&["--url", &second.url, "--header", "X-Team: b", "--remove-header", "X-Key"]).ok();
        assert_eq!(sent(&second), json!([null, "b"]));
    });
}

#[test]
fn a_webhook_gets_all_alerts_unless_it_names_its_events() {
    in_cluster(|client| {
        add(&client, "pager", "http://127.0.0.1:1/", &[]);
        let events = || wait_for_status(&client, "pager", |_| true)["events"].clone();
        assert_eq!(events(), json!(["failed", "recovered", "late", "missed", "stuck"]));
        webhook(&client, &["update", "pager", "--events", "succeeded,stuck"], "").ok();
        assert_eq!(events(), json!(["stuck", "succeeded"]));
    });
}

#[test]
fn runs_are_reported_late_and_missed_but_not_for_a_suspension() {
    in_cluster(|client| {
        let (client, good) = (&client, Receiver::accepting());
        let secret = add(client, "good", &good.url, &["--events", "late,missed"]);
        let mut stuck = json!({"template": simulated::template("")});
        stuck["template"]["spec"]["nodeSelector"] = json!({"pool": "none"});
        create_cron_job(client, "paused", "1", json!({"schedule": "@every 1s", "suspend": true}), stuck.clone());
        // A new leader does not check for late runs in its first ten seconds.
        std::thread::sleep(seconds(15));
        // The schedule ends before the resume, so all of its times are in the suspension.
        let now = client::api::time::rfc3339(chrono::Utc::now());
        client.patch("cronjob", "paused", &json!({"spec": {"suspend": false, "stopAfter": now}}));
        client.wait_for("cronjob", "paused", SOON, |paused| {
            paused["status"]["counts"]["missed"].as_i64() > Some(0) && paused["status"]["active"].is_array()
        });

        create_cron_job(client, "stuck", "3", json!({"schedule": "@every 2s", "concurrencyPolicy": "Forbid"}), stuck);
        let created = Instant::now();
        let late = good.wait_for("late", "cronJob", "stuck").body["data"].clone();
        // The first run is due after one to two seconds and late after three more. The check runs every two.
        assert_elapsed(created, 4.0..8.5);
        assert!(late["message"].as_str().unwrap().starts_with("the run scheduled for "), "{late}");
        good.wait(|body| body["data"]["cronJob"] == "stuck" && body["data"]["reason"] == "ConcurrencyLimit");
        client.delete("cronjob", "stuck");
        wait_for_status(client, "good", |status| status["backlog"] == 0);
        let of_pause: Vec<_> =
            good.accepted().into_iter().filter(|it| it.body["data"]["cronJob"] == "paused").collect();
        assert!(of_pause.is_empty(), "{of_pause:?}");
        assert!(good.accepted().iter().all(|request| request.is_signed_with(&secret)));
    });
}
