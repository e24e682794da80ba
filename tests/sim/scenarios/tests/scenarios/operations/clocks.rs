//! Clocks that are days off, and their correction.

use std::fs;

use serde_json::json;
use tests::bucket::Bucket;
use tests::patience::{eventually, seconds, wait_for_text};
use tests::process::{assert_has, raftsman, text};
use tests::sim::{Machine, scenario};
use tests::simulated::{job, template};
use tests::team::{Setup, Team};

fn shift_clock(team: &Team, name: &str, days: i64) {
    Machine::at(team.data_dir(name)).set_clock_offset(days * 86_400_000);
}

#[test]
fn snapshots_are_chosen_and_deleted_by_revision() {
    scenario(|| {
        let mut team = Team::prepare(Setup::default());
        let directory = team.data_dir("a").join("snapshots");
        let listed = || raftsman(&["snapshot", "list", "-o", "name", text(&directory)]).stdout;
        let mut take = |days| {
            let (before, saved) = (listed(), team.log("a").matches("saved the snapshot").count());
            shift_clock(&team, "a", days);
            let flags = ["server", "--init", "--snapshot-schedule", "@yearly", "--snapshot-retention", "2"];
            team.start_as("a", &flags);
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
        wait_for_text(&["snapshots of 2 clusters", &behind], || {
            raftsman(&["snapshot", "verify", text(&directory)]).stderr
        });
    });
}

#[test]
fn a_cronjob_follows_steps_of_the_clock() {
    scenario(|| {
        let team = Team::start();
        let admin = team.admin();
        let spec = json!({"schedule": "@every 20h", "jobTemplate": {"spec": {"template": template("run=1s")}}});
        admin.create(&json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec}));
        admin.wait_for("cronjob", "tick", seconds(90), |tick| tick["status"]["nextScheduleTimes"].is_array());
        let started = |runs: u64| {
            admin.wait_for("cronjob", "tick", seconds(90), |tick| tick["status"]["counts"]["started"] == runs)
        };
        shift_clock(&team, "a", 9);
        started(1);
        assert_has(&team.raftsman(&["status"]).ok(), &["server a is 9d ahead"]);
        shift_clock(&team, "a", 0);
        admin.wait_for_event_of("CronJob", "tick", "The clock was set back");
        shift_clock(&team, "a", 1);
        started(2);
    });
}

#[test]
fn status_names_the_server_and_the_node_whose_clocks_are_off() {
    scenario(|| {
        let mut team = Team::start();
        team.join_server("b", &[]);
        team.join_server("c", &[]);
        let status = |team: &Team| team.raftsman(&["status", "-o", "json"]).stdout;
        assert!(!status(&team).contains("ClockSkew"));
        team.kill("c");
        shift_clock(&team, "c", 40);
        shift_clock(&team, "n1", 40);
        team.start_as("c", &["server"]);
        team.join_agent("n1", &["--runtime", "simulated"]);
        wait_for_text(&["ClockSkew", ": server c is 40d ahead, node n1 is 40d ahead;"], || status(&team));

        // The retry does not wait for the date of the failure.
        team.admin().create(&job("failing", "exit=1", json!({"backoffLimit": 1})));
        team.admin().wait_for_job("failing", "Failed", seconds(30));
        assert!(!status(&team).contains("dated in the future"));

        team.kill("c");
        shift_clock(&team, "c", -1);
        team.launch("c", &["server"], &[]);
        wait_for_text(&["member c is unreachable", "check its clock"], || status(&team));
    });
}
