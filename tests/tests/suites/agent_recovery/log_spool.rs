//! What a node keeps of a finished run, its log and its usage, while the archive or the agent is not ready.

use std::fs;
use std::path::Path;

use serde_json::Value;
use tests::cluster::job_with;
use tests::exposition::scrape;
use tests::patience::{eventually, seconds};
use tests::process::free_port;
use tests::small_disk::SmallDisk;

use super::Site;

const EXPIRES: &str = r#""backoffLimit": 0, "ttlSecondsAfterFinished": 0"#;
const MEGABYTE: &str = "head -c 750000 /dev/zero | base64 -w 4000";

impl Site {
    pub(super) fn submit(&self, name: &str, script: &str, spec: &str, restart: &str) {
        self.client.create(&serde_json::from_str::<Value>(&job_with(name, script, spec, restart)).unwrap());
    }

    pub(super) fn restart_server(&mut self, flags: &[&str]) {
        self.members.kill(0);
        self.members.launch_as(0, "new", flags, &[]);
        self.members.wait_ready(0);
    }

    #[track_caller]
    fn expect_log(&self, job: &str, line: &str) {
        eventually(seconds(120), || match self.client.raftsman(&["job", "logs", job]) {
            ran if ran.code == Some(0) && ran.stdout.contains(line) => Ok(()),
            ran => Err(ran.to_string()),
        });
    }
}

#[track_caller]
fn expect_metric(address: &str, name: &str, label: &str, expected: f64) {
    eventually(seconds(120), || match scrape(address)?.value(&format!("raftsman_agent_{name}"), label) {
        Some(value) if value == expected => Ok(()),
        other => Err(format!("{name} {label} is {other:?}")),
    });
}

#[track_caller]
pub(super) fn expect_entries(directory: &Path, expected: usize) {
    eventually(seconds(120), || {
        let names: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        if names.len() == expected { Ok(()) } else { Err(format!("{} has {names:?}", directory.display())) }
    });
}

#[test]
fn logs_wait_for_the_archive_within_a_bound() {
    let mut site = Site::start();
    site.restart_server(&["--log-archive-min-free", "1Pi"]);
    let disk = SmallDisk::mount(&site.path("n1"), "size=20m");
    let metrics = format!("127.0.0.1:{}", free_port());
    let flags = ["--listen-metrics", &metrics, "--log-spool-size", "512Ki", "--eviction-hard", "nodefs.available<5Mi"];
    let mut agent = site.agent("n1", &flags);
    let (pods, spool) = (disk.path().join("agent/pods"), disk.path().join("agent/log-spool"));

    // The bound does not count a log that its Pod still has, but disk pressure takes it.
    site.submit("large", MEGABYTE, "", "Never");
    site.client.wait_for_job("large", "Complete", seconds(120));
    expect_metric(&metrics, "log_spool_runs", "", 1.0);
    let has_backlog = |node: &Value| node["status"]["conditions"].to_string().contains("LogBacklog");
    site.client.wait_for("node", "n1", seconds(60), has_backlog);
    let about = nix::sys::statvfs::statvfs(disk.path()).unwrap();
    let excess = about.blocks_available() * about.fragment_size() - (5 << 20);
    fs::write(disk.path().join("ballast"), vec![1; usize::try_from(excess).unwrap() + 100_000]).unwrap();
    expect_metric(&metrics, "logs_dropped_total", "disk", 1.0);
    expect_entries(&pods, 0);
    fs::remove_file(disk.path().join("ballast")).unwrap();

    // Its third start prunes the first run.
    let tries = site.path("tries").display().to_string();
    let third = format!("echo >> {tries}; echo try $(wc -l < {tries}); [ $(wc -l < {tries}) = 3 ]");
    site.submit("restarted", &third, "", "OnFailure");
    site.submit("expired", "echo table 42 is missing; exit 7", EXPIRES, "Never");
    site.submit("flood", MEGABYTE, EXPIRES, "Never");
    expect_metric(&metrics, "logs_dropped_total", "size", 1.0);
    expect_entries(&pods, 1);
    site.expect_log("expired", "table 42 is missing");

    let (started, alive) = (site.path("orphan.runs").display().to_string(), site.path("").display().to_string());
    let script =
        format!("trap 'echo goodbye; exit 1' TERM; echo >> {started}; while [ -e {alive} ]; do sleep 0.2; done");
    site.submit("orphan", &script, "", "Never");
    site.wait_for_run("orphan");
    site.client.wait_for_job("restarted", "Complete", seconds(120));
    site.client.wait_for("job", "orphan", seconds(60), |job| job["status"]["ready"] == 1);
    agent.kill();
    site.client.kubectl(&["delete", "job", "orphan", "restarted"]).ok();
    site.client.kubectl(&["delete", "pods", "--all", "--force", "--grace-period=0"]).ok();
    agent = site.agent("n1", &flags);
    expect_entries(&pods, 0);
    expect_metric(&metrics, "log_spool_runs", "", 5.0);

    site.restart_server(&["--log-archive-min-free", "0"]);
    expect_entries(&spool, 0);
    expect_metric(&metrics, "log_uploads_total", "stored", 5.0);
    site.client.wait_for("node", "n1", seconds(60), |node| !has_backlog(node));
    assert_eq!(agent.stop(), Some(0));
    site.expect_log("expired", "table 42 is missing");
    site.expect_log("orphan", "goodbye");
    site.expect_log("restarted", "try 3");
    assert!(agent.log().matches("cannot upload").count() <= 2, "once for each agent at most: {}", agent.log());
}

#[test]
fn usage_is_measured_while_no_agent_runs() {
    let site = Site::start();
    let mut agent = site.agent("n1", &[]);
    let mut container = site.container("measured");
    let (script, done) = (container["command"][2].as_str().unwrap().to_owned(), site.path("done.runs"));
    container["command"][2] = format!("{script}; dd if=/dev/zero of=/dev/null bs=80M count=1; echo > {done:?}").into();
    site.run("measured", serde_json::json!({"containers": [container]}));
    agent.kill();
    site.release("measured");
    site.wait_for_run("done");
    let _agent = site.agent("n1", &[]);
    let pod = site.client.wait_for_pod("measured", "Succeeded");
    let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
    assert!((75 << 20..110 << 20).contains(&ended["peakMemoryBytes"].as_u64().unwrap()), "{ended}");
}
