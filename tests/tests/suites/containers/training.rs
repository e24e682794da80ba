//! What NCCL needs of a container: locked memory and NUMA memory policies.

use std::process::Command;

use serde_json::json;
use tests::cluster::{Client, Daemon};
use tests::process::binary;
use tests::turn::LIGHT;

use super::{container, create_all, pod, wait_for_log};

#[test]
fn containers_inherit_the_memlock_limit_and_those_with_gpus_may_set_numa_policies() {
    let (_turn, directory) = (LIGHT.take(), tempfile::tempdir().unwrap());
    let devices = json!([{"name": "0", "containerEdits": {"env": ["GPU=0"]}}]);
    let cdi = json!({"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": devices});
    std::fs::write(directory.path().join("gpu.json"), cdi.to_string()).unwrap();
    let (mut command, data) = (Command::new("prlimit"), directory.path().join("data"));
    command.arg("--memlock=61440").arg(binary("raftsman"));
    command.args(["dev", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", "--data-dir"]).arg(&data);
    command.arg("--cdi-spec-dir").arg(directory.path());
    let mut daemon = Daemon::launch(directory.path(), "dev", command);
    daemon.wait_ready();
    let client = Client::at(&data, "default");

    let calls = format!("{}, {}, {}", libc::SYS_get_mempolicy, libc::SYS_set_mempolicy, libc::SYS_mbind);
    let denied = format!("perl -le 'print 0 + grep {{ syscall($_, 0, 0, 0, 0, 0, 0) < 0 && $! == 1 }} {calls}'");
    let script = format!("echo memlock=`ulimit -l` denied=`{denied}` nice=`nice -n -40 nice 2>&1 | grep -c '^-20'`");
    let cases = [
        ("plain", json!({}), "denied=3 nice=0"),
        ("nice", json!({"securityContext": {"capabilities": {"add": ["SYS_NICE"]}}}), "denied=0 nice=1"),
        ("gpu", json!({"resources": {"limits": {"nvidia.com/gpu": "1"}}}), "denied=0 nice=0"),
    ];
    let stays = format!("trap exit TERM; {script}; sleep 600 & wait");
    let pods = cases.each_ref().map(|(name, more, _)| pod(name, &container("main", &stays, more), &json!({})));
    create_all(&client, &pods);
    for (name, _, expected) in cases {
        let expected = format!("memlock=60 {expected}\n");
        client.wait_for_pod(name, "Running");
        assert_eq!(client.kubectl(&["exec", name, "--", "sh", "-c", &script]).ok(), expected, "{name}");
        wait_for_log(&client, name, &expected);
    }
}
