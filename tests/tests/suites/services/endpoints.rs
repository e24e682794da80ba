//! Endpoints and EndpointSlices, from selectors and from users.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};

use super::{apply, endpoints, list, service, slice, wait_for};

/// `HOSTNAME:PORT ready` for each backend in the Service's slices.
fn backends(client: &Client, service: &str) -> Vec<String> {
    let mut backends = Vec::new();
    for slice in client.list("endpointslices", &format!("kubernetes.io/service-name={service}")) {
        for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
            let name = endpoint["hostname"].as_str().or(endpoint["targetRef"]["name"].as_str());
            let name = name.or(endpoint["addresses"][0].as_str()).unwrap();
            backends.push(format!("{name}:{} {}", slice["ports"][0]["port"], endpoint["conditions"]["ready"]));
        }
    }
    backends.sort();
    backends
}

#[test]
fn the_backends_of_a_selector_follow_its_pods() {
    let client = Cluster::shared("endpoints");
    let script = "until [ -e /dev/shm/end ]; do sleep 0.2; done";
    let spec = r#""completions": 2, "parallelism": 2, "completionMode": "Indexed""#;
    let mut job: Value = serde_json::from_str(&job("job", script, spec)).unwrap();
    let pod = &mut job["spec"]["template"]["spec"];
    pod["subdomain"] = json!("peers");
    pod["containers"][0]["readinessProbe"] =
        json!({"exec": {"command": ["test", "-e", "/dev/shm/up"]}, "periodSeconds": 1});
    let peers = json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": {"job-name": "job"}});
    let first = json!({"selector": {"job-name": "job", "batch.kubernetes.io/job-completion-index": "0"}});
    apply(&client, &list([service("peers", peers), service("first", first), job])).ok();

    wait_for(["job-0:80 true", "job-1:80 true"], || backends(&client, "peers"));
    let pod = client.list("pods", "batch.kubernetes.io/job-completion-index=0").remove(0);
    let (name, ip) = (pod["metadata"]["name"].as_str().unwrap(), pod["status"]["podIP"].as_str().unwrap());
    wait_for([format!("{name}:80 false")], || backends(&client, "first"));
    assert_eq!(client.get("endpoints", "first")["subsets"][0]["notReadyAddresses"][0]["ip"], ip);
    client.wait_for_pod(name, "Running");
    client.kubectl(&["exec", name, "--", "touch", "/dev/shm/up"]).ok();
    wait_for([format!("{name}:80 true")], || backends(&client, "first"));
    for shown in [&["get", "endpoints", "first"], &["describe", "service", "first"]] {
        let shown = client.kubectl(shown).ok();
        assert!(shown.contains(&format!("{ip}:80")), "{shown}");
    }

    // The Pod keeps its address in its status after it has ended.
    client.kubectl(&["exec", name, "--", "touch", "/dev/shm/end"]);
    assert_eq!(client.wait_for_pod(name, "Succeeded")["status"]["podIP"], ip);
    wait_for(["job-1:80 true"], || backends(&client, "peers"));
    wait_for(Value::Null, || client.get("endpoints", "first")["subsets"].clone());

    client.kubectl(&["delete", "endpoints,endpointslices", "--all"]).ok();
    wait_for(["job-1:80 true"], || backends(&client, "peers"));
    client.kubectl(&["delete", "services,jobs", "--all"]).ok();
    wait_for(0, || client.list("endpoints,endpointslices", "").len());
}

#[test]
fn only_an_admin_points_a_service_at_an_address() {
    let client = Cluster::shared("outside");
    let (server, of_api) = (client.api().replace("https://", ""), ["get", "endpoints", "kubernetes", "-n", "default"]);
    wait_for(true, || client.kubectl_anywhere(&of_api).stdout.contains(&server));
    apply(&client, &list([service("db", json!({})), endpoints("db", "192.0.2.1")])).ok();
    wait_for(["192.0.2.1:5432 true"], || backends(&client, "db"));
    apply(&client, &endpoints("db", "192.0.2.2")).ok();
    wait_for(["192.0.2.2:5432 true"], || backends(&client, "db"));
    for object in [endpoints("db", "127.0.0.1"), slice("db", "127.0.0.1")] {
        let error = apply(&client, &object).fails(1);
        assert!(error.contains("may not be in the loopback range"), "{error}");
    }

    client.kubectl(&["create", "rolebinding", "editor", "--clusterrole=edit", "--user=editor"]).ok();
    assert!(client.kubectl(&["--as=editor", "get", "endpoints,endpointslices"]).ok().contains("192.0.2.2:5432"));
    for object in [endpoints("other", "192.0.2.3"), slice("other", "192.0.2.3")] {
        let error = client.kubectl_with(&["--as=editor", "create", "-f", "-"], &object.to_string()).fails(1);
        assert!(error.contains("Forbidden"), "{error}");
    }

    client.kubectl(&["delete", "service", "db"]).ok();
    wait_for(0, || backends(&client, "db").len());
    assert_eq!(client.get("endpoints", "db")["subsets"][0]["addresses"][0]["ip"], "192.0.2.2");
}
