//! The order in which containers stop, and what becomes of a program that exits with 0 when the node tells it to stop.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};

use super::{container, create_all, ending, pod, wait_for_field, wait_for_log, with};

const OBEDIENT: &str = "trap 'exit 0' TERM; echo up; sleep 600 & wait";

/// A Pod whose second sidecar needs the first one while it stops. The main container runs `script` when both are up.
fn with_sidecars(name: &str, script: &str) -> Value {
    let mount = json!({"volumeMounts": [{"name": "v", "mountPath": "/mnt"}]});
    let sidecar = |name: &str, on_stop: &str| {
        let script = format!("trap '{on_stop}; exit 0' TERM; touch /mnt/{name}; sleep 600 & wait");
        container(name, &script, &with(json!({"restartPolicy": "Always"}), &mount))
    };
    let sidecars = [sidecar("tunnel", "rm /mnt/tunnel"), sidecar("shipper", "sleep 0.5; ls /mnt/tunnel")];
    let script = format!("until [ -e /mnt/tunnel ] && [ -e /mnt/shipper ]; do sleep 0.1; done; {script}");
    let spec = json!({"initContainers": sidecars, "volumes": [{"name": "v", "emptyDir": {}}]});
    pod(name, &container("main", &script, &mount), &spec)
}

fn disruption(pod: &Value) -> Option<&str> {
    let conditions = pod["status"]["conditions"].as_array().unwrap();
    let is_it = |condition: &&Value| condition["type"] == "DisruptionTarget" && condition["status"] == "True";
    conditions.iter().find(is_it).and_then(|condition| condition["reason"].as_str())
}

#[test]
fn sidecars_stop_in_reverse_order() {
    let client = Cluster::shared("sidecar-order");
    client.create(&with_sidecars("p", "true"));
    client.wait_for_pod("p", "Succeeded");
    assert_eq!(client.logs("p", Some("shipper")).unwrap(), "/mnt/tunnel\n");
}

#[test]
fn a_container_stopped_by_its_probe_has_failed_whatever_its_exit_code() {
    let client = Cluster::shared("unhealthy");
    let probe = json!({
        "exec": {"command": ["test", "!", "-e", "/dev/shm/sick"]},
        "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 1,
    });
    let main = container(
        "main",
        "trap 'exit 0' TERM; touch /dev/shm/sick; sleep 600 & wait",
        &json!({"livenessProbe": probe}),
    );
    create_all(
        &client,
        &[pod("never", &main, &json!({})), pod("again", &main, &json!({"restartPolicy": "OnFailure"}))],
    );
    let failed = client.wait_for_pod("never", "Failed");
    assert_eq!(ending(&failed["status"]["containerStatuses"][0]["state"]), ("Unhealthy", 0));
    assert_eq!(disruption(&failed), None, "it was the program's own fault");
    assert_eq!(
        wait_for_field(&client, "again", "/status/containerStatuses/0/lastState/terminated/reason"),
        "Unhealthy"
    );
    client.start_delete("pod", "again");
}

#[test]
fn a_shutdown_marks_the_pods_that_it_cuts_short_and_no_others() {
    let mut cluster = Cluster::start(&[]);
    let client = cluster.client();
    let none = json!({});
    let main = |script| container("main", script, &none);
    let init = json!({"initContainers": [container("init", OBEDIENT, &none)]});
    // Its work is done when the shutdown comes, but its sidecar is still stopping.
    let lingers = "trap 'echo told; trap \"exit 0\" TERM' TERM; touch /dev/shm/up; while :; do sleep 0.1; done";
    let lingers = json!({"initContainers": [container("sidecar", lingers, &json!({"restartPolicy": "Always"}))]});
    let done = main("until [ -e /dev/shm/up ]; do sleep 0.1; done");
    create_all(
        &client,
        &[
            with_sidecars("obedient", OBEDIENT),
            pod("fails", &main("trap 'exit 3' TERM; echo up; sleep 600 & wait"), &none),
            pod("init", &main("true"), &init),
            pod("done", &done, &with(lingers, &json!({"terminationGracePeriodSeconds": 600}))),
            pod("machine", &main(OBEDIENT), &none),
        ],
    );
    for name in ["obedient", "fails", "machine"] {
        wait_for_log(&client, name, "up");
    }
    for (name, container, text) in [("init", "init", "up"), ("done", "sidecar", "told")] {
        eventually(seconds(60), || {
            Some(client.logs(name, Some(container))?).filter(|log| !log.contains(text)).map_or(Ok(()), Err)
        });
    }
    // An init system that shuts the machine down sends SIGTERM to the shims.
    let uid = client.get("pod", "machine")["metadata"]["uid"].as_str().unwrap().to_owned();
    let start = fs::read_to_string(cluster.data().join(format!("agent/pods/{uid}/main/0/start"))).unwrap();
    let shim = start.lines().find_map(|line| line.strip_prefix("shim_pid=")).unwrap().parse().unwrap();
    // SAFETY: no pointers; the shim belongs to this test's cluster.
    unsafe { libc::kill(shim, libc::SIGTERM) };
    client.wait_for_pod("machine", "Succeeded");

    assert_eq!(cluster.daemon.stop(), Some(0));
    cluster.kill_and_restart(&[]);
    for (name, phase, statuses, code) in [
        ("obedient", "Succeeded", "containerStatuses", 0),
        ("machine", "Succeeded", "containerStatuses", 0),
        ("fails", "Failed", "containerStatuses", 3),
        ("init", "Failed", "initContainerStatuses", 0),
    ] {
        let pod = client.wait_for_pod(name, phase);
        assert_eq!(disruption(&pod), Some("TerminationByKubelet"), "{name}");
        assert_eq!(ending(&pod["status"][statuses][0]["state"]), ("NodeShutdown", code), "{name}");
    }
    assert_eq!(disruption(&client.wait_for_pod("done", "Succeeded")), None);
    assert_eq!(client.logs("obedient", Some("shipper")).unwrap(), "/mnt/tunnel\n");
}

#[test]
fn an_eviction_survives_an_agent_that_dies_before_reporting_it() {
    let mut cluster = Cluster::start(&[]);
    let client = cluster.client();
    let main = container("main", OBEDIENT, &json!({}));
    client.create(&pod("p", &main, &json!({"restartPolicy": "OnFailure"})));
    wait_for_log(&client, "p", "up");
    let uid = client.get("pod", "p")["metadata"]["uid"].as_str().unwrap().to_owned();
    let run = cluster.data().join(format!("agent/pods/{uid}/main/0"));
    cluster.daemon.kill();
    // What the agent does for an eviction before it reports anything.
    fs::write(run.join("interruption"), "reason=Evicted\nmessage=low on memory\ndisruption=true\n").unwrap();
    fs::write(run.join("control"), "stop 30000\n").unwrap();
    eventually(seconds(60), || fs::metadata(run.join("exit")).map_err(|error| error.to_string()));
    cluster.kill_and_restart(&[]);
    let pod = client.wait_for_pod("p", "Failed");
    assert_eq!((&pod["status"]["reason"], &pod["status"]["message"]), (&json!("Evicted"), &json!("low on memory")));
    assert_eq!(disruption(&pod), Some("TerminationByKubelet"));
    assert_eq!(ending(&pod["status"]["containerStatuses"][0]["state"]), ("Evicted", 0));
}
