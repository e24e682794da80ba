//! Objects that release 0.1 stored with invalid values.

use proto::etcdserverpb::PutRequest;
use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::seconds;
use tests::simulated::job;
use tests::store_client::{Identity, StoreClient, block_on};

use super::{Stream, parse, rpc, simulated};

/// Valid text, and text of the same length that release 0.1 took over gRPC.
const REPLACED: [(&str, &str); 3] = [("1001Ki", "9000GB"), (r#"{"f:mark":{}}"#, "{cut off here"), ("110m", "0.11")];

/// Replaces values in the stored bytes of an object.
fn spoil(cluster: &Cluster, key: &str) {
    block_on(async {
        let store = StoreClient::new(&cluster.daemon.ready.field("client"), &Identity::of(&cluster.data().join("pki")));
        let stored = store.get(key).await.unwrap().kvs.remove(0).value;
        let mut value = stored.to_vec();
        for (valid, invalid) in REPLACED {
            while let Some(at) = value.windows(valid.len()).position(|window| window == valid.as_bytes()) {
                value[at..at + valid.len()].copy_from_slice(invalid.as_bytes());
            }
        }
        assert_ne!(value, stored, "{key}");
        store
            .kv()
            .put(PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() })
            .await
            .unwrap();
    });
}

#[test]
fn they_can_be_read_run_changed_and_deleted() {
    let cluster = simulated();
    let client = cluster.client();
    for (name, simulate, suspend) in [("running", "run=300s,exit=0", false), ("waiting", "run=0s,exit=0", true)] {
        let mut job = job(name, simulate, json!({"suspend": suspend}));
        let template = &mut job["spec"]["template"];
        template["spec"]["containers"][0]["resources"] = json!({"limits": {"memory": "1001Ki", "cpu": "110m"}});
        let entry =
            json!({"manager": "m", "operation": "Update", "fieldsType": "FieldsV1", "fieldsV1": {"f:mark": {}}});
        template["metadata"]["managedFields"] = json!([entry]);
        client.create(&job);
    }
    client.wait_for_job("waiting", "Suspended", seconds(60));
    client.wait_for("job", "running", seconds(60), |job| job["status"]["ready"] == 1);
    let pod = client.list("pods", "job-name=running")[0]["metadata"]["name"].as_str().unwrap().to_owned();
    for key in ["jobs/default/running", "jobs/default/waiting", &format!("pods/default/{pod}")] {
        spoil(&cluster, &format!("/registry/{key}"));
    }

    // A page of an exact revision is read from the store, not from the cache.
    let revision = parse(&rpc(&client, "JobService/List", &json!({})).ok())["metadata"]["resourceVersion"].clone();
    let exact =
        format!("/apis/batch/v1/jobs?resourceVersionMatch=Exact&resourceVersion={}", revision.as_str().unwrap());
    for list in [client.kubectl(&["get", "jobs", "-o", "json"]), client.kubectl(&["get", "--raw", &exact])] {
        let job = &parse(&list.ok())["items"][1];
        assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["resources"], json!({"limits": {"cpu": "0.11"}}));
        let noted = job["metadata"]["annotations"]["raftsman.io/invalid-values"].as_str().unwrap();
        assert!(noted.contains("resources.limits.memory: \"9000GB\"") && noted.contains("fieldsV1"), "{noted}");
    }
    let mut watch = Stream::open(&client, "raftsman.v1.PodService/Watch", &json!({"namespace": "default"}));
    assert_eq!(watch.next()["events"][0]["pod"]["metadata"]["name"], pod);
    assert!(client.kubectl(&["describe", "nodes,jobs,pods"]).ok().contains(&pod));

    let read = parse(&rpc(&client, "JobService/Get", &json!({"name": "waiting"})).ok());
    rpc(&client, "JobService/Update", &json!({"job": read, "dry_run": ["All"]})).ok();
    client.kubectl(&["patch", "job", "waiting", "-p", r#"{"spec": {"suspend": false}}"#]).ok();
    client.wait_for_job("waiting", "Complete", seconds(60));

    // The agent reports the Pod's end, and the Job controller counts it and removes its finalizer.
    client.kubectl(&["drain", "-l", "kubernetes.io/os", "--force", "--timeout=60s"]).ok();
    client.kubectl(&["get", "pod", &pod]).fails(1);
    client.wait_for("job", "running", seconds(60), |job| job["status"]["failed"] == 1);
    client.kubectl(&["delete", "jobs", "--all", "--cascade=foreground", "--timeout=60s"]).ok();
}
