//! A node whose machine restarts: all that ran there has ended at once, and nobody saw how.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::process::Command;

use serde_json::json;
use tests::cluster::Daemon;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

/// Ends what an agent has started, and takes away what is in memory: processes, mounts and control groups.
fn end_all(agent: &str) {
    let processes = || {
        let all = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let is_of_agent =
            |pid: &String| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(agent));
        all.filter(is_of_agent).collect::<Vec<_>>()
    };
    eventually(seconds(20), || match processes() {
        left if left.is_empty() => Ok(()),
        left => {
            Ran::run(Command::new("kill").arg("-9").args(&left));
            Err(format!("{left:?} are left"))
        }
    });
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    for mount in mounts.lines().filter_map(|line| line.split(' ').nth(4)).filter(|mount| mount.contains(agent)) {
        Ran::run(Command::new("umount").arg(mount)).ok();
    }
}

/// An agent to which the kernel gives another boot id.
fn agent_after_reboot(members: &Members) -> Daemon {
    let id = members.folder().join("boot_id");
    fs::write(&id, "00000000-0000-4000-8000-000000000000\n").unwrap();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", "mount --bind $0 /proc/sys/kernel/random/boot_id && exec \"$@\""]);
    command.arg(id).arg(binary("raftsman"));
    members.start_agent("n1", command)
}

#[test]
fn pods_go_on_as_their_policy_says() {
    let members = Members::start_with(Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
    let mut agent = members.agent("n1");
    let client = members.admin(0, "default");
    let runs = members.folder().join("runs");
    // What the init container makes lies in memory.
    let script = format!(
        "read word < /mnt/made || exit 9; echo $word >> {runs}; [ $(wc -l < {runs}) = 2 ] || sleep 600",
        runs = runs.display()
    );
    let container = |name: &str, script: &str| json!({"name": name, "image": "i", "command": ["/bin/sh", "-c", script], "volumeMounts": [{"name": "v", "mountPath": "/mnt"}]});
    let spec = |policy: &str, script: &str| {
        json!({
            "restartPolicy": policy, "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}],
            "initContainers": [container("init", "echo made > /mnt/made")], "containers": [container("main", script)],
        })
    };
    for (name, spec) in [("again", spec("OnFailure", &script)), ("never", spec("Never", "sleep 600"))] {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        client.create(&pod);
        client.wait_for_pod(name, "Running");
    }
    eventually(seconds(20), || fs::read_to_string(&runs).map_err(|error| error.to_string()));

    agent.kill();
    end_all(&members.folder().join("agent-n1").display().to_string());
    let agent = agent_after_reboot(&members);
    assert!(!agent.log().contains("taking over the node"), "it recognizes its own Lease: {}", agent.log());

    let failed = client.wait_for_pod("never", "Failed");
    let ended = &failed["status"]["containerStatuses"][0]["state"]["terminated"];
    assert_eq!((&ended["exitCode"], &ended["reason"]), (&json!(255), &json!("Unknown")), "{failed}");
    let done = client.wait_for_pod("again", "Succeeded");
    assert_eq!(fs::read_to_string(&runs).unwrap(), "made\nmade\n");
    let [init, main] = ["initContainerStatuses", "containerStatuses"].map(|list| done["status"][list][0].clone());
    assert_eq!((&init["restartCount"], &main["restartCount"]), (&json!(1), &json!(1)), "{done}");
    assert_eq!(main["lastState"]["terminated"]["exitCode"], 255, "{done}");
}
