//! Members of a store as an operator has them: processes with certificates, changed by `raftsman member`.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use tests::connection::Request;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, until_ok};
use tests::process::{Ran, binary};
use tests::sim::scenario;
use tests::simulated::template;
use tests::store_client::block_on;

/// Waits for the end of a member that ends by itself; what it logged last.
fn end(group: &mut Members, index: usize) -> String {
    let code = eventually(seconds(60), || match group.daemon_mut(index).ended() {
        Some(ended) => Ok(ended.code()),
        None => Err(format!("it runs: {}", group.log(index))),
    });
    assert_eq!(code, Some(1), "{}", group.log(index));
    group.log(index)
}

fn put(group: &Members, index: usize, value: &str) {
    let (url, identity) = group.stores().swap_remove(index);
    eventually(seconds(60), || {
        block_on(async {
            let store = tests::store_client::StoreClient::new(&url, &identity);
            store.put("k", value).await.map(drop).map_err(|status| status.to_string())
        })
    });
}

fn get(group: &Members, index: usize) -> String {
    let (url, identity) = group.stores().swap_remove(index);
    eventually(seconds(60), || {
        block_on(async {
            let store = tests::store_client::StoreClient::new(&url, &identity);
            let kvs = store.get("k").await.map_err(|status| status.to_string())?.kvs;
            Ok(String::from_utf8_lossy(&kvs.first().ok_or("no such key")?.value).into_owned())
        })
    })
}

#[test]
fn an_operator_adds_transfers_kills_removes_and_replaces_members() {
    scenario(|| {
        let mut group = Members::start(Program::Store);
        put(&group, 0, "1");
        let listed = group.member(&[0, 1, 2], &["list"]).ok();
        assert_eq!(listed.lines().count(), 4, "{listed}");
        assert_eq!(listed.matches("leader").count(), 1, "{listed}");

        // A fourth, as a voter.
        let d = group.add();
        let url = group.peer_url(d);
        let id = until_ok(|| group.member(&[0, 1, 2], &["add", "d", "--peer-url", &url]));
        let unstarted = group.member(&[1], &["list"]).ok();
        assert!(unstarted.contains("unstarted") && unstarted.contains(&id), "{unstarted}");
        group.launch_as(d, "existing", &[], &[]);
        group.wait_ready(d);
        assert_eq!(get(&group, d), "1");
        until_ok(|| group.member(&[2, 3], &["transfer", "d"]));
        assert_eq!(group.leader(), d);
        // kill -9, and back without being a new member.
        group.kill(d);
        put(&group, 0, "2");
        group.restart(d);
        assert_eq!(get(&group, d), "2");
        let json: serde_json::Value = serde_json::from_str(&group.member(&[3], &["list", "-o", "json"]).ok()).unwrap();
        let ids: Vec<_> = json["members"].as_array().unwrap().iter().map(|member| &member["id"]).collect();
        assert!(ids.len() == 4 && ids.contains(&&serde_json::json!(id)), "{json}");

        // Its disk is lost.
        group.kill(d);
        std::fs::remove_dir_all(group.data_dir(d)).unwrap();
        group.launch(d);
        let log = end(&mut group, d);
        assert!(log.contains(&format!("d is member {id}")) && log.contains("raftsman member remove"), "{log}");
        let exists = group.member(&[0], &["add", "d", "--peer-url", "https://127.0.0.1:1"]).fails(1);
        assert!(exists.contains("member d already exists"), "{exists}");
        until_ok(|| group.member(&[0], &["remove", "d"]));
        let missing = group.member(&[0], &["remove", "d"]).fails(1);
        assert!(missing.contains("member \"d\" not found"), "{missing}");
        std::fs::remove_dir_all(group.data_dir(d)).unwrap();
        let again = until_ok(|| group.member(&[0], &["add", "d", "--peer-url", &url]));
        assert_ne!(again, id);
        group.launch_as(d, "existing", &[], &[]);
        group.wait_ready(d);
        assert_eq!(get(&group, d), "2");

        // Removed while it runs: it ends, and says why.
        until_ok(|| group.member(&[0], &["remove", &again]));
        let log = end(&mut group, d);
        assert!(log.contains(&format!("member d ({again}) was removed from its cluster")), "{log}");
        put(&group, 1, "3");
    });
}

#[test]
fn who_must_not_come_in_does_not_and_the_group_goes_on() {
    scenario(|| {
        let mut group = Members::start(Program::Store);
        put(&group, 0, "1");
        // Certificates of another authority, and of this one but not of a peer.
        let foreign = tempfile::tempdir().unwrap();
        let out = foreign.path().join("pki");
        let mut create = Command::new(binary("raftsman"));
        let d = group.add();
        let server = format!("d={}", group.host(d));
        create.args(["pki", "create", "--server", &server, "--out"]).arg(&out);
        Ran::run(&mut create).ok();
        let url = group.peer_url(d);
        until_ok(|| group.member(&[0], &["add", "d", "--peer-url", &url]));
        let (own, kept) = (group.pki().join("d"), group.pki().join("d.kept"));
        std::fs::rename(&own, &kept).unwrap();
        std::fs::rename(out.join("d"), &own).unwrap();
        group.launch_as(d, "existing", &[], &[]);
        eventually(seconds(60), || {
            let log = group.log(d);
            match log.contains("waiting") && log.to_lowercase().contains("certificate") {
                true => Ok(()),
                false => Err(log),
            }
        });
        group.kill(d);
        std::fs::remove_dir_all(&own).unwrap();
        std::fs::rename(&kept, &own).unwrap();
        for end in ["crt", "key"] {
            std::fs::copy(own.join(format!("peer.{end}")), own.join(format!("kept.{end}"))).unwrap();
            std::fs::copy(own.join(format!("store.{end}")), own.join(format!("peer.{end}"))).unwrap();
        }
        group.launch_as(d, "existing", &[], &[]);
        let log = end(&mut group, d);
        assert!(log.contains("peer.crt") && log.contains("raftsman-store:d"), "{log}");
        // The right ones are let in, so it was the certificates.
        for end in ["crt", "key"] {
            std::fs::rename(own.join(format!("kept.{end}")), own.join(format!("peer.{end}"))).unwrap();
        }
        group.launch_as(d, "existing", &[], &[]);
        group.wait_ready(d);
        assert_eq!(get(&group, d), "1");
    });
}

#[test]
fn a_clock_one_hour_off_harms_nobody() {
    scenario(|| {
        let mut group = Members::start(Program::Store);
        let victim = group.follower();
        put(&group, 0, "1");
        // An hour ahead: raft and leases count on monotonic clocks, so nothing is different.
        group.kill(victim);
        group.machine(victim).set_clock_offset(3600 * 1000);
        group.launch(victim);
        group.wait_ready(victim);
        put(&group, victim, "2");
        // An hour behind, the certificates are not valid yet: it says so, and stays out.
        group.kill(victim);
        group.machine(victim).set_clock_offset(-3600 * 1000);
        group.launch(victim);
        eventually(seconds(60), || {
            let log = group.log(victim);
            match log.contains("waiting") && log.contains("not valid yet") && log.contains("clock") {
                true => Ok(()),
                false => Err(log),
            }
        });
        let other = (victim + 1) % 3;
        put(&group, other, "3");
        group.kill(victim);
        group.machine(victim).set_clock_offset(0);
        group.restart(victim);
        assert_eq!(get(&group, victim), "3");
    });
}

#[test]
fn no_job_is_early_where_the_leaders_clock_runs_ahead() {
    scenario(|| {
        let mut group = Members::start(Program::Server);
        let fast = group.follower();
        group.kill(fast);
        group.machine(fast).set_clock_offset(100 * 1000);
        group.launch(fast);
        group.wait_ready(fast);
        until_ok(|| group.member(&[0], &["transfer", group.name(fast)]));
        // The controllers go where the store's leader is.
        let client = group.admin(fast, "default");
        let is_fast = |holder: &str| holder.starts_with(group.name(fast));
        group.admin(fast, "kube-system").wait_for("lease", "controllers", seconds(60), |lease| {
            lease["spec"]["holderIdentity"].as_str().is_some_and(is_fast)
        });
        let spec = json!({"schedule": "@every 15s", "jobTemplate": {"spec": {"template": template("run=1s")}}});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "m"}, "spec": spec}));
        let first =
            client.wait_for_all("jobs", "", seconds(300), |jobs| jobs.first().cloned().ok_or("no Job".to_owned()));
        let seen = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let time =
            first["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"].as_str().unwrap();
        let late = seen.as_secs_f64() - client::api::time::parse_rfc3339(time).unwrap().timestamp() as f64;
        assert!((0.0..1.0).contains(&late), "{first} was seen {late} s after its time");
    });
}

#[test]
fn member_list_shows_dead_members_also_without_a_quorum() {
    scenario(|| {
        let mut group = Members::start(Program::Store);
        group.wait_listed(0, "clusterVersion", &json!(vec![proto::CLUSTER_VERSION; 3]));
        until_ok(|| group.member(&[0], &["list", "--check"]));

        group.kill(2);
        group.wait_listed(0, "health", &json!(["healthy", "healthy", "unreachable"]));
        let listed = group.member(&[0], &["list"]).ok();
        let dead: Vec<&str> = listed.lines().find(|line| line.starts_with("c ")).unwrap().split_whitespace().collect();
        assert_eq!((dead[2], dead[5]), ("unknown", "unreachable"), "{listed}");
        assert!(group.member(&[0], &["list", "--check"]).fails(1).contains("c ("));
        let kubeconfig = group.pki().join("a/store.kubeconfig");
        let cluster = json!({"server": group.client_url(0), "certificate-authority": "store-ca.crt"});
        let user = json!({"client-certificate": "store-client.crt", "client-key": "store-client.key"});
        let config = json!({"clusters": [{"cluster": cluster}], "users": [{"user": user}]});
        std::fs::write(&kubeconfig, config.to_string()).unwrap();
        eventually(seconds(60), || {
            let metrics = tests::exposition::Exposition::parse(&Request::get("/metrics").call(&kubeconfig)?);
            let of_dead = |name: &str| metrics.value(name, dead[1]);
            let seen = [of_dead("etcd_network_active_peers"), of_dead("etcd_network_peer_sent_failures_total")];
            let has_round_trips = metrics.names().contains("etcd_network_peer_round_trip_time_seconds_bucket");
            if seen[0] == Some(0.0) && seen[1] > Some(0.0) && has_round_trips {
                Ok(())
            } else {
                Err(format!("{seen:?}"))
            }
        });

        group.kill(1);
        let listed = group.member(&[0], &["list"]);
        let count = |word: &str| listed.stdout.matches(word).count();
        assert_eq!([count("unhealthy"), count("unreachable"), count("leader")], [1, 2, 0], "{listed}");
        assert!(listed.fails(1).contains("no quorum"));
    });
}

#[test]
fn a_corrupt_alarm_clears_when_its_member_is_removed_or_by_command() {
    scenario(|| {
        let group = Members::start(Program::Store);
        group.wait_listed(0, "clusterVersion", &json!(vec![proto::CLUSTER_VERSION; 3]));
        let (url, identity) = group.stores().swap_remove(2);
        let write = || block_on(async { group.store(0).put("k", "v").await });
        let accuse = || {
            block_on(async {
                let store = tests::store_client::StoreClient::new(&url, &identity);
                let member_id = store.status().await.unwrap().header.unwrap().member_id;
                let alarm = proto::etcdserverpb::AlarmRequest { action: 1, member_id, alarm: 2 };
                store.maintenance().alarm(alarm).await.unwrap();
            });
            group.wait_listed(0, "alarms", &json!([[], [], ["CORRUPT"]]));
            assert!(write().unwrap_err().message().contains("corrupt cluster"));
        };
        accuse();
        group.member(&[0], &["disarm"]).ok();
        write().unwrap();
        accuse();
        until_ok(|| group.member(&[0], &["remove", "c"]));
        put(&group, 0, "after");
    });
}

/// With the default of 100 ms, this link causes an election every few seconds.
#[test]
fn a_longer_heartbeat_interval_keeps_the_leader_over_a_slow_link() {
    scenario(|| {
        let flags = vec!["--heartbeat-interval".to_owned(), "700ms".to_owned()];
        let group = Members::start_with(Setup { flags, ..Setup::of(Program::Store) });
        for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            group.machine(from).delay_to(&group.machine(to), std::time::Duration::from_millis(200));
        }
        let before = group.term(0);
        for round in 0..20 {
            put(&group, round % 3, &round.to_string());
            assert_eq!(get(&group, (round + 1) % 3), round.to_string());
        }
        assert_eq!(group.term(0), before);
    });
}
