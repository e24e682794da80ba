//! Members whose disks fill up, and store alarms.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::io::Read;

use base64::Engine;
use serde_json::json;
use tests::cluster::{Client, job};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::Ran;
use tests::small_disk::SmallDisk;

/// Large enough for the store to keep a ballast file.
const DISK: &str = "size=400m";

/// Creates a Secret of 500 kB that does not compress.
fn create_large(client: &Client, number: u64) -> Ran {
    let mut bytes = vec![0; 500_000];
    std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut bytes).unwrap();
    let data = base64::engine::general_purpose::STANDARD.encode(bytes);
    let metadata = json!({"name": format!("large-{number}"), "labels": {"size": "large"}});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"data": data}});
    client.kubectl_with(&["create", "--validate=false", "-f", "-"], &secret.to_string())
}

fn readyz(client: &Client) -> Ran {
    client.kubectl(&["get", "--raw", "/readyz"])
}

fn wait_ready(client: &Client) {
    eventually(seconds(60), || Ok(client.get_raw("/readyz")?));
}

#[test]
fn one_members_full_disk_affects_that_member_only() {
    let mut members = Members::prepare(Setup::of(Program::Server));
    let disk = SmallDisk::mount(&members.data_dir(2), DISK);
    (0..3).for_each(|index| members.launch(index));
    (0..3).for_each(|index| members.wait_ready(index));
    members.wait_for_cluster_version();
    let (healthy, affected) = (members.admin(0, "default"), members.admin(2, "default"));
    eventually(seconds(60), || match members.member(&[0], &["transfer", "c"]) {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });

    // Nearly full: the member says so and gives up leadership. Writes go on, even through it.
    disk.fill(4);
    members.wait_listed(0, "alarms", &json!([[], [], ["LOWDISK"]]));
    eventually(seconds(60), || if members.leader() == 2 { Err("c still leads".into()) } else { Ok(()) });
    assert!(readyz(&affected).fails(1).contains("alarms failed: LOWDISK"));
    readyz(&healthy).ok();
    affected.kubectl(&["create", "configmap", "while-low"]).ok();

    // Completely full, and whatever the member releases is taken too, until one of its writes fails.
    let mut written = 0;
    while !members.log(2).contains("restarts as soon as") {
        assert!(written < 100, "no write has failed:\n{}", members.log(2));
        disk.fill(0);
        create_large(&healthy, written).ok();
        written += 1;
    }
    disk.fill(0);
    healthy.kubectl(&["create", "configmap", "while-full"]).ok();
    readyz(&healthy).ok();

    disk.free();
    wait_ready(&affected);
    members.wait_listed(2, "alarms", &json!([[], [], []]));
    affected.kubectl(&["get", "configmap", "while-low", "while-full"]).ok();
    members.agree();
}

/// The Pod tolerates 20 s without a renewal of its node's Lease, and the alarms last longer than that.
#[test]
fn alarms_cost_no_running_pod_and_clear_by_themselves() {
    let flags =
        ["--quota-backend-bytes", "4000000", "--default-unreachable-toleration", "40s"].map(str::to_owned).into();
    let mut members =
        Members::prepare(Setup { count: 1, nodes: vec!["n1".into()], flags, ..Setup::of(Program::Server) });
    let disk = SmallDisk::mount(&members.data_dir(0), DISK);
    members.restart(0);
    let _agent = members.agent("n1");
    let client = members.admin(0, "default");
    let script = "until [ -e /dev/shm/end ]; do sleep 0.2; done";
    for name in ["survivor", "unwanted"] {
        client.create_from(&job(name, script, r#""backoffLimit": 0"#));
        client.wait_for("job", name, seconds(60), |job| job["status"]["ready"] == 1);
    }
    let tolerations = client.list("pods", "job-name=survivor")[0]["spec"]["tolerations"].to_string();
    assert!(tolerations.contains(r#"unreachable","operator":"Exists","tolerationSeconds":40"#), "{tolerations}");

    // The only member's disk is no minority's. With this quota it counts as low below 16 MB.
    disk.fill(3);
    members.wait_listed(0, "alarms", &json!([["LOWDISK", "NOSPACE"]]));
    disk.free();
    wait_ready(&client);

    // kubectl repeats the rejected request for ten seconds.
    let rejected = (0..20).map(|number| create_large(&client, number)).find(|ran| ran.code != Some(0));
    let rejected = rejected.map(|ran| ran.stderr).unwrap_or_default();
    assert!(rejected.contains("database space exceeded; delete objects"), "{rejected}");
    assert!(readyz(&client).fails(1).contains("alarms failed: NOSPACE"));
    // The server restarts, the controllers win their election, and a Job is deleted with its Pod, all under the alarm.
    members.stop(0);
    members.restart(0);
    let restarted = std::time::Instant::now();
    client.kubectl(&["delete", "job", "unwanted", "--cascade=foreground", "--timeout=60s"]).ok();
    std::thread::sleep(seconds(32).saturating_sub(restarted.elapsed()));
    client.kubectl(&["exec", "job/survivor", "--", "true"]).ok();
    // The container may end, and kill this command, before it exits.
    client.kubectl(&["exec", "job/survivor", "--", "touch", "/dev/shm/end"]);
    client.wait_for_job("survivor", "Complete", seconds(60));
    members.wait_listed(0, "alarms", &json!([["NOSPACE"]]));

    client.kubectl(&["delete", "secrets", "-l", "size=large"]).ok();
    wait_ready(&client);
    client.kubectl(&["create", "configmap", "afterwards"]).ok();
}
