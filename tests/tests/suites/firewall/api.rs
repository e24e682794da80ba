//! The kind NetworkPolicy on a cluster without the Pod network.

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::seconds;

use super::{app, policy};

#[test]
fn a_policy_is_validated_and_warns_where_it_has_no_effect() {
    let client = Cluster::shared("policy");
    let create = |name, spec| client.kubectl_with(&["create", "-f", "-"], &policy(name, spec).to_string());
    let rule = json!({"from": [{"ipBlock": {"cidr": "2001:db8::/32"}}], "ports": [{"port": 80}]});
    let created = create("db", json!({"podSelector": app("db"), "ingress": [rule]}));
    for words in ["not enforced, because no node has the Pod network", "--pod-network", "IPv6 blocks match nothing"] {
        assert!(created.stderr.contains(words), "{}", created.stderr);
    }
    let spec = &client.get("netpol", "db")["spec"];
    assert_eq!(
        (&spec["policyTypes"], &spec["ingress"][0]["ports"][0]["protocol"]),
        (&json!(["Ingress"]), &json!("TCP"))
    );
    let table = client.kubectl(&["get", "networkpolicies"]).ok();
    assert!(table.contains("POD-SELECTOR") && table.contains("app=db"), "{table}");

    let rejected = create("bad", json!({"egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.1/8"}}]}]})).fails(1);
    assert!(rejected.contains("spec.egress[0].to[0].ipBlock.cidr") && rejected.contains("bits set"), "{rejected}");
    let rules = |count| json!({"ingress": vec![json!({}); count]});
    assert!(create("huge", rules(1001)).fails(1).contains("at most 1000 ingress and egress rules"));
    let crowded = create("large", rules(1000)).stderr;
    assert!(crowded.contains("\"large\" isolates its Pods but allows nothing"), "{crowded}");

    let values: Vec<String> = (0..6000).map(|index| index.to_string()).collect();
    let wide = json!({"podSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": values}]}});
    create("wide", wide.clone()).ok();
    let rejected = create("wider", wide).fails(1);
    assert!(rejected.contains("at most 10000 terms in spec.podSelector"), "{rejected}");
}

#[test]
fn a_terminating_namespace_keeps_its_policies_until_its_pods_are_gone() {
    let client = Cluster::shared("policy");
    let mut pod = tests::pod_network::pod("held", "absent", "true");
    pod["metadata"]["finalizers"] = json!(["example.com/hold"]);
    client.create(&pod);
    client.create(&policy("deny", json!({})));
    client.kubectl(&["create", "configmap", "other"]).ok();
    client.start_delete("namespace", &client.namespace);
    let wait_until_gone = |kind: &str| {
        client.wait_for_all(kind, "", seconds(60), |left| left.first().map_or(Ok(()), |one| Err(one.to_string())));
    };
    let namespace =
        client.wait_for_condition("namespace", &client.namespace, "NamespaceFinalizersRemaining", seconds(60));
    for expected in ["NamespaceDeletionContentFailure", "pods. has 1 resource", "example.com/hold in 1 resource"] {
        assert!(namespace["status"].to_string().contains(expected), "{namespace}");
    }
    assert!(client.find("configmap", "other").is_some());
    assert_eq!(client.list("networkpolicies", "").len(), 1);
    client.kubectl(&["delete", "pod", "held", "--force", "--wait=false"]).ok();
    client.patch("pod", "held", &json!({"metadata": {"finalizers": null}}));
    wait_until_gone("networkpolicies");
    client.wait_until_gone("namespace", &client.namespace, seconds(60));
}
