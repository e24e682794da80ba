//! Containers are confined as they were by release 0.2.0 (5b3836f).
//!
//! To record a release, run this test with its directory in `RAFTSMAN_BIN`, and `RAFTSMAN_RECORD=1`.

use std::fs;

use serde_json::json;
use tests::cluster::Cluster;
use tests::process::top;

use super::{create_all, pod};

#[test]
fn containers_are_confined_as_in_the_last_release() {
    let client = Cluster::shared("recording");
    let node = fs::read_dir("/proc/self/ns").unwrap().map(|entry| fs::read_link(entry.unwrap().path()).unwrap());
    let node = format!("{:?}", Vec::from_iter(node));
    let restricted = json!({"runAsUser": 4321, "runAsGroup": 8765, "capabilities": {"drop": ["ALL"]}});
    let escalating = json!({"allowPrivilegeEscalation": true, "capabilities": {"add": ["SYS_PTRACE"]}});
    let cases = [
        ("plain", json!({}), false),
        ("restricted", restricted.clone(), false),
        ("restricted-shared", restricted, true),
        ("escalating-shared", escalating, true),
    ];
    let pods = cases.each_ref().map(|(name, security, shares_processes)| {
        let main = json!({"name": "main", "image": "any", "securityContext": security,
            "command": ["bash", "-c", include_str!("recorded/describe.sh").replace('$', "$$")],
            "env": [{"name": "NODE", "value": node}, {"name": "OWN", "value": name}],
            "resources": {"limits": {"cpu": "2", "memory": "128Mi"}, "requests": {"cpu": "1m"}},
            "volumeMounts": [{"name": "v", "mountPath": "/mnt", "readOnly": true}]});
        pod(
            name,
            &main,
            &json!({"shareProcessNamespace": shares_processes, "volumes": [{"name": "v", "emptyDir": {}}]}),
        )
    });
    create_all(&client, &pods);
    for (name, ..) in cases {
        client.wait_for_pod(name, "Succeeded");
        let (found, path) = (
            client.logs(name, None).unwrap(),
            top().join(format!("tests/tests/suites/containers/recorded/{name}.txt")),
        );
        if std::env::var_os("RAFTSMAN_RECORD").is_some() {
            fs::write(&path, &found).unwrap();
        }
        assert_eq!(found, fs::read_to_string(path).unwrap(), "{name}");
    }
}
