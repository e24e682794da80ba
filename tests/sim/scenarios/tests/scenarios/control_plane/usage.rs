//! Accounting across evictions, leader changes and repeated writes.

use std::thread::sleep;
use std::time::Instant;

use client::api::proto::raftsman_v1::{UsageAddRequest, UsageRecord, UsageRow};
use client::api::time::{parse_rfc3339, to_micro_time};
use client::election::{self, Candidacy};
use client::{Config, Fence};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::fields::{each, parse};
use tests::job_history::history;
use tests::patience::seconds;
use tests::queues::{create_queue, queued, resources};
use tests::sim::scenario;
use tests::{jobs, simulated};

fn report(client: &Client, args: &[&str]) -> Value {
    parse(&client.raftsman(&[&["usage", "-o", "json"], args].concat()).ok())
}

fn total_seconds(report: &Value, amount: &str) -> f64 {
    report["total"][amount].as_f64().unwrap() * 3600.0
}

#[test]
fn usage_and_history_cover_every_run_across_a_failover() {
    scenario(|| {
        let mut members = simulated::prepare(3);
        (0..3).for_each(|index| members.launch(index));
        (0..3).for_each(|index| members.wait_ready(index));
        let _node = simulated::add_node(&members, "node");
        let (leader, client) = (members.leader(), members.admin(members.follower(), "team"));
        client.create_namespace();
        create_queue(&client, &["--cpu", "8"]);
        let mut job = queued(&client, simulated::job("train", "run=80s", json!({})));
        *resources(&mut job) = json!({"requests": {"cpu": "8"}});
        client.create(&job);
        jobs::wait_ready(&client, "train", 1);
        let started = Instant::now();
        sleep(seconds(20));
        client.raftsman(&["queue", "hold", "team", "--drain"]).ok();
        client.wait_for_pods("train", seconds(30), <[Value]>::is_empty);
        let first = started.elapsed().as_secs_f64();
        sleep(seconds(10));
        let recorded = total_seconds(&report(&client, &[]), "cpuHours") / 8.0;
        assert!((recorded - first).abs() < 0.5, "{recorded} s of {first} s");

        client.raftsman(&["queue", "resume", "team"]).ok();
        sleep(seconds(60));
        assert!(total_seconds(&report(&client, &[]), "podHours") > first + 40.0, "a running Pod is recorded");
        members.kill(leader);
        sleep(seconds(30));
        client.wait_for_job("train", "Complete", seconds(30));
        let done = report(&client, &[]);
        let second = total_seconds(&done, "cpuHours") / 8.0 - recorded;
        assert!((79.0..80.5).contains(&second), "{second} s");
        assert_eq!(
            [each(&done["items"], "/queue"), each(&done["items"], "/user")],
            [json!(["team"]), json!(["admin"])]
        );

        members.restart(leader);
        members.stop(members.leader());
        sleep(seconds(70));
        let running = (0..3).find(|index| members.runs(*index)).unwrap();
        let client = members.admin(running, "team");
        client.delete("job", "train");
        assert_eq!(report(&client, &[]), done, "an idle leader writes nothing");
        let record = &history(&client, &["train"])[0];
        assert_eq!(record["evictions"], 1);
        assert!((99..=102).contains(&record["durationSeconds"].as_i64().unwrap()), "{record}");
    });
}

#[test]
fn a_graceful_stop_records_the_usage_of_short_pods() {
    scenario(|| {
        let mut members = simulated::prepare(1);
        members.launch(0);
        members.wait_ready(0);
        let (_node, client) = (simulated::add_node(&members, "node"), members.admin(0, "default"));
        client.create(&simulated::job("short", "run=500ms", json!({"completions": 10})));
        client.wait_for_job("short", "Complete", seconds(30));
        members.stop(0);
        members.restart(0);
        sleep(seconds(10));
        let recorded = total_seconds(&report(&client, &[]), "podHours");
        assert!((4.9..6.5).contains(&recorded), "{recorded} s");
    });
}

#[test]
fn usage_is_added_once_under_the_fence_and_expires_day_by_day() {
    scenario(|| {
        let cluster = Cluster::start(&["--runtime", "simulated"]);
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let api =
                client::Client::connect(&Config::from_kubeconfig(cluster.client().kubeconfig()).unwrap()).unwrap();
            let candidacy = Candidacy { claim: "test".into(), holder: "test".into(), lease_seconds: 60 };
            let (_prefer, preferred) = tokio::sync::watch::channel(false);
            let (mut held, _) = election::run(api.clone(), candidacy, preferred, Default::default());
            let epoch = held.wait_for(Option::is_some).await.unwrap().as_ref().unwrap().epoch;
            let add = |epoch, sequence, day: &str| {
                let rows = vec![UsageRow { pod_seconds: 3600.0, ..Default::default() }];
                api.add_usage(UsageAddRequest {
                    fence: Some(Fence { claim: "test".into(), epoch }),
                    sequence,
                    watermark: parse_rfc3339(&format!("{day}T12:00:00Z")).map(to_micro_time),
                    records: vec![UsageRecord {
                        day: day.into(),
                        namespace: "gone".into(),
                        rows,
                        ..Default::default()
                    }],
                })
            };
            for (sequence, day) in
                [(1, "2020-01-01"), (2, "2020-01-02"), (2, "2020-01-02"), (3, "2030-01-01"), (4, "2030-01-01")]
            {
                add(epoch, sequence, day).await.unwrap();
            }
            assert!(add(epoch - 1, 5, "2030-01-01").await.unwrap_err().is_conflict());
        });
        let items = &report(&cluster.client(), &["-A", "--from=2019-01-01", "--by=day"])["items"];
        assert_eq!(each(items, "/day"), json!(["2020-01-02", "2030-01-01"]));
        assert_eq!(each(items, "/podHours"), json!([1.0, 2.0]));
    });
}
