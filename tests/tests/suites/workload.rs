//! Jobs as people write them: with an image, volumes, limits and a user, on nodes that come and go.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::image::Layer;
use tests::members::{Members, Program, Setup};
use tests::objects::Selector::Fields;
use tests::patience::seconds;
use tests::registry::Registry;

/// One container with 64 MiB of memory at most and a volume at /work, by a normal user. `spec` goes into the Job's spec.
fn job(name: &str, image: &str, policy: &str, script: &str, spec: Value) -> Value {
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {"template": {"spec": {
            "restartPolicy": policy,
            "securityContext": {"runAsUser": 1234, "runAsNonRoot": true, "fsGroup": 77},
            "volumes": [
                {"name": "work", "emptyDir": {}},
                {"name": "map", "configMap": {"name": "m"}},
                {"name": "secret", "secret": {"secretName": "s"}},
            ],
            "containers": [{
                "name": "main", "image": image, "command": ["/bin/sh", "-c", script],
                "resources": {"limits": {"memory": "64Mi"}},
                "volumeMounts": [
                    {"name": "work", "mountPath": "/work"},
                    {"name": "map", "mountPath": "/map"},
                    {"name": "secret", "mountPath": "/secret"},
                ],
            }],
        }}},
    });
    job["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    job
}

#[test]
fn a_job_gets_all_that_it_asks_for_and_no_more_memory() {
    let (registry, cluster) = (Registry::start(), Cluster::start(&["--image-root", "unused=/"]));
    let client = cluster.client();
    client.kubectl(&["create", "configmap", "m", "--from-literal=greeting=hello"]).ok();
    client.kubectl(&["create", "secret", "generic", "s", "--from-literal=name=world"]).ok();
    let image = registry.push("app", &[Layer::busybox().tar()], &json!({}));
    let script = "id -u; id -G; echo $(cat /map/greeting) $(cat /secret/name) > /work/said; cat /work/said";
    client.create(&job("all", &image, "Never", script, json!({})));
    client.wait_for_job("all", "Complete", seconds(60));
    assert_eq!(client.kubectl(&["logs", "job/all"]).ok(), "1234\n0 77\nhello world\n");

    // The same container again, with what it had left in its volume.
    let eat = "exec busybox dd if=/dev/zero of=/dev/null bs=200M count=1";
    let once = format!("[ -e /work/tried ] && exit 0; echo > /work/tried; {eat}");
    client.create(&job("restarts", &image, "OnFailure", &once, json!({})));
    // Another Pod, as often as the Job allows.
    client.create(&job("replaced", &image, "Never", eat, json!({"backoffLimit": 1})));
    client.wait_for_job("restarts", "Complete", seconds(60));
    let pods = client.list("pods", "job-name=restarts");
    let status = &pods[0]["status"]["containerStatuses"][0];
    assert_eq!((pods.len(), &status["restartCount"]), (1, &json!(1)));
    let killed = |state: &Value| assert_eq!((&state["reason"], &state["exitCode"]), (&json!("OOMKilled"), &json!(137)));
    killed(&status["lastState"]["terminated"]);
    let failed = client.wait_for_job("replaced", "Failed", seconds(90));
    assert_eq!(failed["status"]["failed"], 2, "{failed}");
    let pods = client.list("pods", "job-name=replaced");
    assert_eq!(pods.len(), 2);
    pods.iter().for_each(|pod| killed(&pod["status"]["containerStatuses"][0]["state"]["terminated"]));
}

#[test]
fn a_job_goes_on_elsewhere_when_its_node_is_drained() {
    let nodes = vec!["n1".to_owned(), "n2".to_owned()];
    let members = Members::start_with(Setup { count: 1, nodes, ..Setup::of(Program::Server) });
    let _agents = [members.agent("n1"), members.agent("n2")];
    let client = members.admin(0, "default");
    let end = members.folder().join("end");
    let script = format!("until [ -e {} ]; do sleep 0.1; done", end.display());
    let container = json!({"name": "main", "image": "i", "command": ["/bin/sh", "-c", script]});
    let pod = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]});
    let spec = json!({"completions": 6, "parallelism": 6, "template": {"spec": pod}});
    client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": spec}));
    let are = |on: [usize; 2]| {
        client.wait_for_all("pods", Fields("status.phase=Running"), seconds(60), |pods| {
            let found = ["n1", "n2"].map(|node| pods.iter().filter(|pod| pod["spec"]["nodeName"] == node).count());
            if found == on { Ok(()) } else { Err(format!("{found:?} Pods run")) }
        });
    };
    are([3, 3]);
    let said = client.kubectl_anywhere(&["drain", "n1", "--timeout=60s"]).ok();
    assert!(said.contains("node/n1 cordoned") && said.contains("node/n1 drained"), "{said}");
    are([0, 6]);
    fs::write(end, "").unwrap();
    let job = client.wait_for_job("j", "Complete", seconds(60));
    assert_eq!(job["status"]["succeeded"], 6, "{job}");
}
