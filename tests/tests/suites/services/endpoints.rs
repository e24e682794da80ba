//! Endpoints and EndpointSlices, from selectors and from users.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::patience::seconds;

use super::{apply, endpoints, list, service, slice, wait_for_api_endpoint};

/// `HOSTNAME:PORT ready` for each backend in the Service's slices.
fn backends(slices: &[Value]) -> Vec<String> {
    let mut backends = Vec::new();
    for slice in slices {
        for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
            let name = endpoint["hostname"].as_str().or(endpoint["targetRef"]["name"].as_str());
            let name = name.or(endpoint["addresses"][0].as_str()).unwrap();
            backends.push(format!("{name}:{} {}", slice["ports"][0]["port"], endpoint["conditions"]["ready"]));
        }
    }
    backends.sort();
    backends
}

#[track_caller]
fn wait_for_backends(client: &Client, service: &str, expected: &[&str]) {
    let selector = format!("kubernetes.io/service-name={service}");
    client.wait_for_all("endpointslices", &selector, seconds(90), |slices| match backends(slices) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?} instead of {expected:?}")),
    });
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

    wait_for_backends(&client, "peers", &["job-0:80 true", "job-1:80 true"]);
    let pod = client.list("pods", "batch.kubernetes.io/job-completion-index=0").remove(0);
    let (name, ip) = (pod["metadata"]["name"].as_str().unwrap(), pod["status"]["podIP"].as_str().unwrap());
    wait_for_backends(&client, "first", &[&format!("{name}:80 false")]);
    client.wait_for("endpoints", "first", seconds(90), |first| first["subsets"][0]["notReadyAddresses"][0]["ip"] == ip);
    client.wait_for_pod(name, "Running");
    client.kubectl(&["exec", name, "--", "touch", "/dev/shm/up"]).ok();
    wait_for_backends(&client, "first", &[&format!("{name}:80 true")]);
    client.wait_for("endpoints", "first", seconds(90), |first| first["subsets"][0]["addresses"][0]["ip"] == ip);
    for shown in [&["get", "endpoints", "first"], &["describe", "service", "first"]] {
        let shown = client.kubectl(shown).ok();
        assert!(shown.contains(&format!("{ip}:80")), "{shown}");
    }

    // The Pod keeps its address in its status after it has ended.
    client.kubectl(&["exec", name, "--", "touch", "/dev/shm/end"]);
    assert_eq!(client.wait_for_pod(name, "Succeeded")["status"]["podIP"], ip);
    wait_for_backends(&client, "peers", &["job-1:80 true"]);
    client.wait_for("endpoints", "first", seconds(90), |first| first["subsets"].is_null());

    client.kubectl(&["delete", "endpoints,endpointslices", "--all"]).ok();
    wait_for_backends(&client, "peers", &["job-1:80 true"]);
    client.kubectl(&["delete", "services,jobs", "--all"]).ok();
    for kind in ["endpoints", "endpointslices"] {
        client.wait_for_all(kind, "", seconds(90), |left| left.first().map_or(Ok(()), |it| Err(it.to_string())));
    }
}

#[test]
fn only_an_admin_points_a_service_at_an_address() {
    let client = Cluster::shared("outside");
    wait_for_api_endpoint(&client, &client.api());
    apply(&client, &list([service("db", json!({})), endpoints("db", "192.0.2.1")])).ok();
    wait_for_backends(&client, "db", &["192.0.2.1:5432 true"]);
    apply(&client, &endpoints("db", "192.0.2.2")).ok();
    wait_for_backends(&client, "db", &["192.0.2.2:5432 true"]);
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

    client.delete("service", "db");
    wait_for_backends(&client, "db", &[]);
    assert_eq!(client.get("endpoints", "db")["subsets"][0]["addresses"][0]["ip"], "192.0.2.2");
}
