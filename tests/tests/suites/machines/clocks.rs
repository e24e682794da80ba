//! Clocks that are days off, and their correction.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tests::patience::{eventually, seconds};
use tests::team::{Setup, Team};

use super::{SIMULATED, assert_has, clock_shift, raftsman, text, wait_for};
use crate::backups::bucket::Bucket;

/// The clock of the daemons that it launches.
struct Clock {
    library: PathBuf,
    link: PathBuf,
}

impl Clock {
    fn new(team: &Team, days: i64) -> Clock {
        let clock = Clock { library: clock_shift(team.folder()), link: team.folder().join("shift") };
        clock.set(days);
        clock
    }

    fn set(&self, days: i64) {
        let new = self.link.with_extension("new");
        std::os::unix::fs::symlink((days * 86_400).to_string(), &new).unwrap();
        fs::rename(new, &self.link).unwrap();
    }

    fn launch(&self, team: &mut Team, name: &str, args: &[&str]) {
        team.launch(name, args, &[("LD_PRELOAD", text(&self.library)), ("CLOCK_SHIFT", text(&self.link))]);
    }

    fn start(&self, team: &mut Team, name: &str, args: &[&str]) {
        self.launch(team, name, args);
        team.wait_ready(name);
    }

    fn join_agent(&self, team: &mut Team) {
        let (url, token) = (team.url(), team.data_dir("a").join("agent.token"));
        self.start(team, "n1", &[&["agent", "--join", &url, "--token-file", text(&token)], &SIMULATED[..]].concat());
    }
}

fn job(name: &str) -> Value {
    serde_json::from_str(&tests::cluster::job(name, "true", r#""backoffLimit": 1"#)).unwrap()
}

#[test]
fn snapshots_are_chosen_and_deleted_by_revision() {
    let mut team = Team::prepare(Setup::default());
    let (clock, directory) = (Clock::new(&team, 0), team.data_dir("a").join("snapshots"));
    let listed = || raftsman(&["snapshot", "list", "-o", "name", text(&directory)]).stdout;
    let mut take = |days| {
        let (before, saved) = (listed(), team.log("a").matches("saved the snapshot").count());
        clock.set(days);
        let flags = ["server", "--init", "--snapshot-schedule", "@yearly", "--snapshot-retention", "2"];
        clock.start(&mut team, "a", &flags);
        eventually(seconds(90), || {
            (team.log("a").matches("saved the snapshot").count() > saved).then_some(()).ok_or_else(|| team.log("a"))
        });
        team.stop("a");
        listed().lines().find(|line| !before.contains(line)).unwrap().to_owned()
    };
    let (ahead, right) = (take(400), take(0));
    assert_eq!(listed(), format!("{right}\n{ahead}\n"));
    assert_has(&raftsman(&["snapshot", "verify", text(&directory)]).fails(0), &[&right, "clock was wrong"]);

    let bucket = Bucket::start();
    let key = |path: &str| path.rsplit('/').next().unwrap().to_owned();
    bucket.contents().objects.extend([&ahead, &right].map(|path| (key(path), fs::read(path).unwrap())));
    let verified = raftsman(&[&["snapshot", "verify", "s3://backups"], &bucket.flags()[..]].concat());
    assert_has(&verified.fails(0), &[&key(&right)]);

    let behind = take(-400);
    assert_eq!(listed(), format!("{behind}\n{right}\n"));
    let (new, key) = (team.data_dir("new"), team.data_dir("a").join("recovery.key"));
    let restored = raftsman(&[
        "snapshot",
        "restore",
        text(&directory),
        "--name=new",
        "--data-dir",
        text(&new),
        "--recovery-key",
        text(&key),
    ]);
    assert_has(&restored.fails(0), &[&behind]);

    // The restored cluster has a new ID, so its revisions are never compared with those of the abandoned history.
    team.start_as("new", &["server", "--snapshot-destination", text(&directory)]);
    wait_for(&["snapshots of 2 clusters", &behind], || raftsman(&["snapshot", "verify", text(&directory)]).stderr);
}

#[test]
fn a_cluster_that_was_created_with_a_clock_ahead_works_after_the_correction() {
    let mut team = Team::prepare(Setup::default());
    let clock = Clock::new(&team, 3);
    clock.start(&mut team, "a", &["server", "--init"]);
    clock.join_agent(&mut team);
    team.kill("n1");
    team.restart("a");
    // Unlike our own client, kubectl checks the dates of the CA.
    team.admin().kubectl(&["get", "nodes"]).ok();
    team.start_as("n1", &["agent", "--runtime", "simulated"]);
    team.admin().create(&job("after"));
    team.admin().wait_for_job("after", "Complete", seconds(90));
}

#[test]
fn a_cronjob_follows_steps_of_the_clock() {
    let mut team = Team::prepare(Setup::default());
    let clock = Clock::new(&team, 0);
    clock.start(&mut team, "a", &["server", "--init"]);
    let admin = team.admin();
    let spec = json!({"schedule": "@every 20h", "jobTemplate": {"spec": job("")["spec"]}});
    admin.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec}));
    admin.wait_for("cronjob", "tick", seconds(90), |tick| tick["status"]["nextScheduleTimes"].is_array());
    let started =
        |runs: u64| admin.wait_for("cronjob", "tick", seconds(90), |tick| tick["status"]["counts"]["started"] == runs);
    clock.set(9);
    started(1);
    assert_has(&team.raftsman(&["status"]).ok(), &["server a is 9d ahead"]);
    clock.set(0);
    admin.wait_for_event_of("CronJob", "tick", "The clock was set back");
    clock.set(1);
    started(2);
}

#[test]
fn status_names_the_server_and_the_node_whose_clocks_are_off() {
    let mut team = Team::start();
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    let status = |team: &Team| team.raftsman(&["status", "-o", "json"]).stdout;
    assert!(!status(&team).contains("ClockSkew"));
    let clock = Clock::new(&team, 40);
    clock.start(&mut team, "c", &["server"]);
    clock.join_agent(&mut team);
    wait_for(&["ClockSkew", ": server c is 40d ahead, node n1 is 40d ahead;"], || status(&team));

    // The retry does not wait for the date of the failure.
    let mut failing = job("failing");
    failing["spec"]["template"]["metadata"] = json!({"annotations": {"raftsman.io/simulate": "exit=1"}});
    team.admin().create(&failing);
    team.admin().wait_for_job("failing", "Failed", seconds(90));
    assert!(!status(&team).contains("dated in the future"));

    team.kill("c");
    clock.set(-1);
    clock.launch(&mut team, "c", &["server"]);
    wait_for(&["member c is unreachable", "check its clock"], || status(&team));
}
