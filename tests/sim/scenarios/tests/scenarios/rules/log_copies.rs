//! Each archived log has a second copy, gets a lost one back, and stays until its space is needed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::SystemTime;

use serde_json::{Value, json};
use tests::cluster::Client;
use tests::patience::{eventually, seconds};
use tests::process::assert_has;
use tests::sim::scenario;
use tests::simulated::job;
use tests::team::Team;

/// The servers a, b and so on with these flags, and one node.
fn start(servers: &[&[&str]]) -> Team {
    let mut team = Team::prepare(tests::joining::simulated());
    team.init("a", servers[0]);
    for (name, flags) in ["b", "c"].into_iter().zip(&servers[1..]) {
        team.join_server(name, flags);
    }
    team.join_agent("n1", &[]);
    team
}

fn submit(client: &Client, name: &str, tasks: usize, parallelism: usize) {
    let spec = json!({"completionMode": "Indexed", "completions": tasks, "parallelism": parallelism});
    let mut printing = job(name, "run=1s", spec);
    printing["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate-log"] = json!("result\n");
    client.create(&printing);
}

/// Waits for the Job, and deletes it with its Pods.
#[track_caller]
fn finish(client: &Client, name: &str) {
    client.wait_for_job(name, "Complete", seconds(120));
    client.delete("job", name);
    client.wait_for_pods(name, seconds(120), <[Value]>::is_empty);
}

#[track_caller]
fn until_ok(client: &Client, args: &[&str]) -> String {
    eventually(seconds(120), || match client.raftsman(args) {
        ran if ran.code == Some(0) => Ok(ran.stdout),
        ran => Err(ran.to_string()),
    })
}

fn logs_below(dir: &Path) -> BTreeSet<PathBuf> {
    let mut logs = BTreeSet::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.extension().is_some_and(|result| result == "ok") {
            logs.insert(path);
        } else {
            logs.extend(logs_below(&path));
        }
    }
    logs
}

fn archived(team: &Team, server: &str) -> BTreeSet<PathBuf> {
    logs_below(&team.data_dir(server).join("log-archive"))
}

/// Waits until these servers have this many logs, and each at least `copies` times.
#[track_caller]
fn wait_for_copies(team: &Team, servers: &[&str], logs: usize, copies: usize) {
    eventually(seconds(120), || {
        let mut counts = BTreeMap::<String, usize>::new();
        for path in servers.iter().flat_map(|server| archived(team, server)) {
            *counts.entry(path.file_name().unwrap().to_string_lossy().into_owned()).or_default() += 1;
        }
        let is_done = counts.len() == logs && counts.values().all(|count| *count >= copies);
        if is_done { Ok(()) } else { Err(format!("{:?}", counts.values())) }
    });
}

#[test]
fn logs_get_two_copies_when_the_cluster_grows_and_after_a_disk_is_wiped_under_a_sweep() {
    scenario(|| {
        let mut team = start(&[&[]]);
        submit(&team.admin_at("a"), "early", 3, 3);
        finish(&team.admin_at("a"), "early");
        team.join_server("b", &[]);
        team.join_server("c", &[]);
        tests::joining::wait_for_members(&team, &["a", "b", "c"]);
        wait_for_copies(&team, &["a", "b", "c"], 3, 2);

        let client = team.admin_at("b");
        submit(&client, "sweep", 40, 4);
        sleep(seconds(5));
        team.kill("a");
        fs::remove_dir_all(team.data_dir("a")).unwrap();
        sleep(seconds(10));
        finish(&client, "sweep");
        for (name, tasks) in [("early", 3), ("sweep", 40)] {
            assert_eq!(client.raftsman(&["job", "logs", name]).ok().matches("result").count(), tasks);
        }
        until_ok(&client, &["member", "remove", "a"]);
        team.join_server("d", &[]);
        wait_for_copies(&team, &["b", "c", "d"], 43, 2);
        until_ok(&client, &["member", "list", "--check"]);
    });
}

#[test]
fn a_damaged_copy_and_an_emptied_directory_are_replaced() {
    scenario(|| {
        let team = start(&[&[], &[], &["--log-archive=off"]]);
        let client = team.admin_at("a");
        submit(&client, "sweep", 3, 3);
        finish(&client, "sweep");
        wait_for_copies(&team, &["a", "b"], 3, 2);
        let damage = |path: &Path, position: fn(usize) -> usize| {
            let intact = fs::read(path).unwrap();
            let mut damaged = intact.clone();
            damaged[position(intact.len())] ^= 0xff;
            fs::write(path, damaged).unwrap();
            intact
        };
        let own: Vec<PathBuf> = archived(&team, "a").into_iter().collect();
        let intact = [damage(&own[0], |_| 0), damage(&own[1], |length| length - 1)];
        assert_eq!(client.raftsman(&["job", "logs", "sweep"]).ok().matches("result").count(), 3);
        assert_eq!([&own[0], &own[1]].map(|path| fs::read(path).unwrap()), intact);

        // Nobody reads this one.
        let unread = archived(&team, "b").pop_last().unwrap();
        let intact = damage(&unread, |length| length - 1);
        eventually(seconds(120), || (fs::read(&unread).unwrap() == intact).then_some(()).ok_or_else(String::new));

        fs::remove_dir_all(team.data_dir("b").join("log-archive")).unwrap();
        wait_for_copies(&team, &["a", "b"], 3, 2);
    });
}

#[test]
fn a_log_that_was_deleted_for_space_is_not_copied_back() {
    scenario(|| {
        let mut team = start(&[&[], &["--log-archive-max-size=64Ki"], &["--log-archive=off"]]);
        let client = team.admin_at("a");
        submit(&client, "sweep", 23, 1);
        finish(&client, "sweep");
        wait_for_copies(&team, &["a"], 23, 1);
        sleep(seconds(10));
        let kept = archived(&team, "b");
        assert!((1..=16).contains(&kept.len()), "{kept:?}");
        team.restart("b");
        sleep(seconds(200));
        assert_eq!(archived(&team, "b"), kept);
        until_ok(&client, &["member", "list", "--check"]);
    });
}

#[test]
fn a_log_with_one_copy_is_reported_and_stays_on_its_node_without_being_a_backlog() {
    scenario(|| {
        let mut team = start(&[&[], &["--log-archive-min-free=1Ei"], &["--log-archive=off"]]);
        let client = team.admin_at("b");
        submit(&client, "sweep", 3, 3);
        finish(&client, "sweep");
        sleep(seconds(60));
        assert!(!client.get("node", "n1")["status"]["conditions"].to_string().contains("LogBacklog"));
        assert_has(&client.raftsman(&["member", "list", "--check"]).fails(1), &["no second copy: 3 on a"]);
        assert_has(&client.raftsman(&["status"]).stdout, &["no second copy: 3 on a"]);

        team.kill("a");
        sleep(seconds(10));
        assert_has(&client.raftsman(&["job", "logs", "sweep"]).stderr, &["log archive of server a cannot be reached"]);
        assert_has(&client.raftsman(&["member", "remove", "a"]).fails(1), &["no other server has taken 3", "--force"]);
        fs::remove_dir_all(team.data_dir("a").join("log-archive")).unwrap();
        team.restart("a");
        wait_for_copies(&team, &["a"], 3, 1);

        team.start_as("b", &["server"]);
        wait_for_copies(&team, &["a", "b"], 3, 2);
        until_ok(&team.admin_at("a"), &["member", "list", "--check"]);
    });
}

#[test]
fn age_deletes_a_log_only_if_its_job_has_no_record_or_a_retention_is_set() {
    scenario(|| {
        let mut team = start(&[&[]]);
        let client = team.admin_at("a");
        submit(&client, "live", 1, 1);
        submit(&client, "recorded", 1, 1);
        finish(&client, "recorded");
        wait_for_copies(&team, &["a"], 2, 1);
        let readable = archived(&team, "a");
        let first = readable.first().unwrap();
        let forgotten = first.parent().unwrap().with_file_name("00000000-0000-4000-8000-000000000000");
        fs::create_dir(&forgotten).unwrap();
        fs::write(forgotten.join(first.file_name().unwrap()), fs::read(first).unwrap()).unwrap();
        for path in archived(&team, "a") {
            File::open(path).unwrap().set_modified(SystemTime::now() - seconds(40 * 24 * 3600)).unwrap();
        }
        team.start_as("a", &["server"]);
        sleep(seconds(30));
        assert_eq!(archived(&team, "a"), readable);
        assert_eq!(team.admin_at("a").raftsman(&["job", "logs", "recorded"]).ok(), "result\n");
        team.start_as("a", &["server", "--log-archive-retention=30d"]);
        wait_for_copies(&team, &["a"], 0, 0);
    });
}
