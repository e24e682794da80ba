//! A receiver that is down while the delivering server dies.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use tests::cluster::{Client, job};
use tests::patience::{eventually, seconds};
use tests::team::Team;

use super::receiver::{Receiver, Reply, TOKEN};
use super::{add, wait_for_status};

/// Creates a Job that fails at its deadline, because the cluster has no node.
fn create_failing_job(client: &Client, name: &str) {
    let job: serde_json::Value = serde_json::from_str(&job(name, "true", r#""activeDeadlineSeconds": 1"#)).unwrap();
    eventually(seconds(120), || match client.try_create(&job) {
        Err(error) if !error.to_string().contains("already exists") => Err(error.into()),
        _ => Ok(()),
    });
}

fn is_delivering(log: &str) -> bool {
    log.rfind("this server now delivers webhook events") > log.rfind("this server no longer delivers webhook events")
}

/// `RAFTSMAN_WEBHOOK_OUTAGE_SECONDS` makes the outage last at least that long.
#[test]
fn a_receiver_that_is_down_across_a_leader_change_gets_every_event() {
    let outage = std::env::var("RAFTSMAN_WEBHOOK_OUTAGE_SECONDS").map_or(0, |text| text.parse().unwrap());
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
        ["a", "b", "c"].into_iter().find(|name| is_delivering(&team.log(name))).ok_or("no server delivers".to_owned())
    });
    team.kill(leader);
    names[2..].iter().for_each(|name| create_failing_job(&team.admin(), name));
    wait_for_status(&team.admin(), "pager", |status| status["backlog"] == 4);
    std::thread::sleep(seconds(outage).saturating_sub(began.elapsed()));

    is_up.store(true, Ordering::Relaxed);
    for name in names {
        assert!(receiver.wait_for("failed", "job", name).is_signed_with(&secret));
    }
    let status = wait_for_status(&team.admin(), "pager", |status| status["backlog"] == 0);
    assert_eq!(status["dropped"], serde_json::json!({}));
    assert_eq!(attempted.lock().unwrap().len(), names.len(), "every attempt for one Job has the same id");
}
