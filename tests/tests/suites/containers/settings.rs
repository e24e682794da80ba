//! How the agent was started, and what of that reaches its containers.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use tests::cluster::{Client, Daemon};
use tests::image::busybox_root;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::turn::LIGHT;

use super::{container, create_all, pod};

/// `raftsman dev` with its data in `directory/data`, in a mount namespace of its own, after a shell has run `setup` in `directory`.
fn dev_after(setup: &str, directory: &Path, flags: &[&str]) -> Daemon {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &format!("{setup} && exec \"$@\""), "sh"]).arg(binary("raftsman"));
    command.args(["dev", "--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0", "--data-dir"]);
    command.arg(directory.join("data")).args(flags).current_dir(directory);
    command.env("RAFTSMAN_IMAGE_ROOT", format!("any={}", directory.join("image").display()));
    Daemon::launch(directory, "dev", command)
}

#[test]
fn settings_reach_containers_and_the_umask_does_not() {
    let (_turn, directory) = (LIGHT.take(), tempfile::tempdir().unwrap());
    let directory = directory.path();
    busybox_root(&directory.join("image"));
    let config = "container-open-files = 3000\ncontainer-log-max-size = \"4Ki\"\ncontainer-log-max-files = 2\n";
    fs::write(directory.join("config.toml"), config).unwrap();
    let mut daemon = dev_after("umask 077", directory, &["--config", "config.toml", "--node-ip", "127.0.0.5"]);
    daemon.wait_ready();
    let client = Client::at(&directory.join("data"), "default");
    let mounts = json!({
        "workingDir": "/scratch/a/b",
        "volumeMounts": [{"name": "host", "mountPath": "/mnt/host"}, {"name": "scratch", "mountPath": "/scratch"}],
    });
    let host_path = json!({"path": directory.join("host"), "type": "DirectoryOrCreate"});
    let spec = json!({
        "securityContext": {"runAsUser": 4321, "runAsGroup": 4321},
        "volumes": [{"name": "host", "hostPath": host_path}, {"name": "scratch", "emptyDir": {}}],
    });
    let looks = container("main", "umask; ulimit -Sn; stat -c %a / /etc/hosts /mnt /mnt/host .", &mounts);
    let prints = container("main", "for part in $(seq 20); do seq 200; done; echo last", &json!({}));
    create_all(&client, &[pod("looks", &looks, &spec), pod("prints", &prints, &json!({}))]);
    assert_eq!(client.output("looks"), "0022\n3000\n755\n644\n755\n755\n755\n");
    let pod = client.wait_for_pod("prints", "Succeeded");
    assert_eq!(pod["status"]["podIP"], "127.0.0.5");
    let run = directory.join("data/agent/pods").join(pod["metadata"]["uid"].as_str().unwrap()).join("main/0");
    let has_file = |number| ["", ".zst"].iter().any(|ending| run.join(format!("output.{number}{ending}")).exists());
    assert_eq!([0, 1, 2, 3].map(has_file), [true, false, true, true]);
}

#[test]
fn a_data_directory_on_overlayfs_is_refused_at_the_start() {
    let (_turn, directory) = (LIGHT.take(), tempfile::tempdir().unwrap());
    let mount = "mkdir -p image lower upper work data/agent && \
                 mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work,volatile overlay data/agent";
    let mut daemon = dev_after(mount, directory.path(), &[]);
    let ended = eventually(seconds(60), || daemon.ended().ok_or_else(|| "it runs".to_owned()));
    let log = daemon.log();
    assert!(ended.code() == Some(1) && log.contains("cannot be on overlayfs") && log.contains("--data-dir"), "{log}");
}

#[test]
fn settings_out_of_bounds_are_usage_errors() {
    for (flag, value) in [
        ("--container-log-max-size", "1000"),
        ("--container-log-max-size", "10MB"),
        ("--container-log-max-size", "2Ti"),
        ("--container-log-max-files", "1"),
        ("--container-open-files", "0"),
        ("--node-ip", "0.0.0.0"),
    ] {
        let said = Ran::run(Command::new(binary("raftsman")).args(["agent", flag, value])).fails(2);
        assert!(said.contains(&format!("invalid value '{value}' for '{flag}")), "{said}");
    }
}
