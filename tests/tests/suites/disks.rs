//! Members whose disks fill up, and store alarms.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use serde_json::json;
use tests::cluster::Client;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::Ran;
use tests::small_disk::{SmallDisk, large_secret};

/// Large enough for the store to keep a ballast file.
const DISK: &str = "size=400m";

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
        healthy.create(&large_secret(written));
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
