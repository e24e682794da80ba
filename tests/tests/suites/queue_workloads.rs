//! Kueue's Workloads, through kubectl.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::fields::{each, parse};
use tests::jobs::create_all;
use tests::patience::seconds;
use tests::process::assert_has;
use tests::queues::{cluster_queue, cpu_job, kueue, local_queue};

const PATH: &str = "/apis/kueue.x-k8s.io/v1beta2/namespaces/workloads/workloads";

#[test]
fn queued_jobs_have_workloads() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let client = cluster.client().new_namespace("workloads");
    client.create(&kueue("ResourceFlavor", "any", json!({})));
    let unqueued = tests::simulated::job("b-unqueued", "run=0s", json!({}));
    let [first, second] = ["a", "c"].map(|name| cpu_job(name, "q", "50m", json!({"parallelism": 2})));
    create_all(
        &client,
        [cluster_queue("workloads", "any", "100m"), local_queue("q", "workloads"), first, unqueued, second],
    );
    let job = client.wait_for_job("a", "Admitted", seconds(120));
    let uid = job["metadata"]["uid"].as_str().unwrap();
    let name = format!("job-a-{}", &uid[..5]);

    let table = client.kubectl(&["get", "kwl", "--chunk-size=1"]).ok();
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["NAME", "QUEUE", "RESERVED", "IN", "ADMITTED", "FINISHED", "AGE"]);
    assert_eq!((rows.len(), &rows[1][..4]), (3, &[&name, "q", "workloads", "True"][..]), "{table}");
    assert_has(&client.kubectl(&["describe", "workload", &name]).ok(), &["QuotaReserved"]);
    let old = parse(&client.kubectl(&["get", "workloads.v1beta1.kueue.x-k8s.io", &name, "-o=json"]).ok());
    assert_eq!(old["apiVersion"], "kueue.x-k8s.io/v1beta1");
    assert_eq!(old["status"]["admission"]["podSetAssignments"][0]["resourceUsage"]["cpu"], "100m");
    let names = |query: &str| each(&parse(&get(&client, query))["items"], "/metadata/name");
    assert_eq!(names(&format!("labelSelector=kueue.x-k8s.io/job-uid%3D{uid}")), json!([name]));
    assert_eq!(names(&format!("fieldSelector=metadata.name%3D{name},spec.queueName%3Dq")), json!([name]));
    assert_eq!(names("fieldSelector=spec.queueName!%3Dq"), json!([]));
    for absent in ["a", "job-a-zzzzz"] {
        assert_has(
            &client.kubectl(&["get", "workload", absent]).fails(1),
            &[&format!("workloads.kueue.x-k8s.io \"{absent}\" not found")],
        );
    }
    assert_has(&client.kubectl(&["explain", "workload.spec.active"]).ok(), &["suspends or resumes"]);
    assert_has(&client.kubectl(&["api-resources", "--verbs=watch"]).ok(), &["kwl"]);
    let pending = "/apis/visibility.kueue.x-k8s.io/v1beta2/clusterqueues/workloads/pendingworkloads";
    assert_has(&client.kubectl(&["get", "--raw", pending]).ok(), &["job-c-"]);

    only_active_can_be_changed(&client, &name);
    client.kubectl(&["delete", "namespace", "workloads", "--timeout=120s"]).ok();
    assert_eq!(names(""), json!([]));
}

fn get(client: &Client, query: &str) -> String {
    client.get_raw(&format!("{PATH}?{query}")).unwrap()
}

fn only_active_can_be_changed(client: &Client, name: &str) {
    let patch =
        |spec: Value| client.kubectl(&["patch", "kwl", name, "--type=merge", "-p", &json!({"spec": spec}).to_string()]);
    assert_has(&patch(json!({"active": false, "priority": 9})).fails(1), &["only spec.active can be changed"]);
    assert_has(&client.kubectl(&["delete", "kwl", name]).fails(1), &["delete the Job instead"]);
    assert_eq!(client.get("job", "a")["spec"]["suspend"], false);

    let version = parse(&get(client, ""))["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    patch(json!({"active": false})).ok();
    assert_eq!(client.get("job", "a")["spec"]["suspend"], true);
    let wait = ["wait", "--for=condition=Admitted", "--timeout=120s", "kwl", "-l"];
    let second = format!("kueue.x-k8s.io/job-uid={}", client.get("job", "c")["metadata"]["uid"].as_str().unwrap());
    client.kubectl(&[&wait[..], &[&second]].concat()).ok();
    client.delete("job", "a");

    let query = format!("watch=true&timeoutSeconds=1&resourceVersion={version}&fieldSelector=metadata.name%3D{name}");
    let events = tests::patience::eventually(seconds(120), || {
        let events: Vec<Value> = get(client, &query).lines().map(parse).collect();
        if events.last().is_some_and(|event| event["type"] == "DELETED") {
            Ok(events)
        } else {
            Err(format!("{events:?}"))
        }
    });
    assert!(events.iter().all(|event| event["object"]["metadata"]["name"] == name), "{events:?}");
    assert!(events.iter().any(|event| event["type"] == "MODIFIED" && event["object"]["spec"]["active"] == false));
}
