//! `raftsman dev` by a normal user, as on a laptop: containers are isolated in a user namespace.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::os::unix::fs::chown;
use std::process::Command;

use tests::cluster::{Client, Daemon};
use tests::patience::seconds;
use tests::process::binary;
use tests::turn::LIGHT;

const NOBODY: u32 = 65_534;

#[test]
fn a_normal_user_runs_containers() {
    let _turn = LIGHT.take();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    std::fs::create_dir(&data).unwrap();
    for path in [folder.path(), &data] {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    // As in a desktop's terminal, where systemd has set a floor for the OOM score.
    let mut command = Command::new("choom");
    command.args(["-n", "100", "--", "setpriv"]);
    command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "--bounding-set=-all,+dac_read_search"]);
    // The programs under test may lie where only root may look.
    command.args(["--inh-caps=-all,+dac_read_search", "--ambient-caps=-all,+dac_read_search"]);
    command.arg(binary("raftsman")).args(["dev", "--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(&data);
    let mut daemon = Daemon::launch(folder.path(), "laptop", command);
    daemon.wait_ready();
    let client = Client::at(&data, "default");
    let script = "id -u; echo /proc/[0-9]*; hostname; test -r /etc/shadow && echo reads what is root\\'s; exit 0";
    let job = serde_json::json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a"},
        "spec": {"template": {"metadata": {"labels": {"a": "b"}}, "spec": {"restartPolicy": "Never", "hostname": "own",
            "containers": [{"name": "main", "image": "any", "command": ["/bin/sh", "-c", script]}]}}},
    });
    client.create(&job);
    client.wait_for_job("a", "Complete", seconds(90));
    assert_eq!(client.kubectl(&["logs", "job/a"]).ok(), "0\n/proc/1\nown\n");
    // A pause container asks for a score below that floor.
    let containers = ["one", "two"]
        .map(|name| serde_json::json!({"name": name, "image": "any", "command": ["cat", "/proc/self/oom_score_adj"]}));
    client.create(&serde_json::json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "paused"},
        "spec": {"restartPolicy": "Never", "shareProcessNamespace": true, "containers": containers},
    }));
    client.wait_for_pod("paused", "Succeeded");
    assert_eq!(client.logs("paused", Some("one")).unwrap(), "1000\n");
    // Without cgroups, the shim adds up the processes. Each dd holds its buffer until the pipe's reader exits.
    let hold = "for i in 1 2; do dd if=/dev/zero bs=40M count=1 | { head -c 1; sleep 7; } & done; wait";
    client.kubectl(&["run", "--restart=Never", "--image=any", "b", "--command", "--", "sh", "-c", hold]).ok();
    client.kubectl(&["run", "--restart=Never", "--image=any", "c", "--command", "--", "sleep", "100"]).ok();
    client.wait_for_condition("pod", "c", "Ready", seconds(60));
    assert_eq!(client.kubectl(&["exec", "c", "--", "sh", "-c", "id -u; exit 7"]).code, Some(7));
    client.kubectl(&["delete", "pod", "c", "--grace-period=0", "--force"]).ok();
    let ended = &client.wait_for_pod("b", "Succeeded")["status"]["containerStatuses"][0]["state"]["terminated"];
    let number = |field: &str| ended[field].as_u64().unwrap();
    assert!((78 << 20..110 << 20).contains(&number("peakMemoryBytes")) && number("cpuMilliseconds") > 0, "{ended}");
}
