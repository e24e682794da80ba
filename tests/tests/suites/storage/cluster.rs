//! Storage on a cluster of one server and two nodes.

use serde_json::{Value, json};
use tests::team::Team;

use super::{assert_has, bound_volume, claim, create, pod, volume, wait_for};

fn on(node: &str) -> Value {
    json!({"nodeSelector": {"kubernetes.io/hostname": node}})
}

/// The steps share the cluster, and the last one removes a node.
#[test]
fn volumes_on_two_nodes() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    team.join_agent("n2", &[]);
    an_unknown_class_waits_for_the_command_in_its_warning(&team);
    read_write_once_is_on_one_node_at_a_time(&team);
    nodes_and_tenants_have_only_what_they_need(&team);
    the_default_class_is_retroactive_and_its_deletion_lasts(&mut team);
    a_deleted_node_is_explained(&mut team);
}

fn an_unknown_class_waits_for_the_command_in_its_warning(team: &Team) {
    let client = team.admin();
    let warning = create(&client, &claim("data", &json!({"storageClassName": "longhorn"})));
    let command = warning.split('`').nth(1).unwrap();
    assert_eq!(command, "raftsman storage-class create longhorn --local");
    client.create(&pod("writer", "data", "echo kept > /srv/f", &on("n2")));
    wait_for(&client, "describe pvc data", command);
    client.wait_for_event("writer", command);
    assert_eq!(client.kubectl(&["get", "pv", "-o=name"]).ok(), "");

    let command: Vec<&str> = command.split(' ').skip(1).collect();
    assert_has(&team.raftsman(&command).ok(), "longhorn created");
    assert_has(&team.raftsman(&command).ok(), "longhorn unchanged");
    client.output("writer");
    client.create(&pod("reader", "data", "cat /srv/f", &json!({})));
    assert_eq!(client.output("reader"), "kept\n");
    assert_eq!(client.get("pod", "reader")["spec"]["nodeName"], "n2");
    client.create(&pod("elsewhere", "data", "true", &on("n1")));
    client.wait_for_event("elsewhere", "1 node(s) didn't match PersistentVolume's node affinity");
    client.wait_for_event("elsewhere", "is on node n2");

    let retaining = [&command[..], &["--retain"]].concat();
    assert_has(&team.raftsman(&retaining).fails(1), "add --replace");
    assert_has(&team.raftsman(&[&retaining[..], &["--replace"]].concat()).ok(), "longhorn replaced");
    assert_has(&team.raftsman(&["storage-class", "create", "x", "--shared", "mnt"]).fails(2), "absolute path");
    assert_has(&team.raftsman(&["storage-class", "create", "X", "--local"]).fails(2), "metadata.name");
}

fn read_write_once_is_on_one_node_at_a_time(team: &Team) {
    let (client, root) = (team.admin(), team.folder().join("shared"));
    std::fs::create_dir(&root).unwrap();
    team.raftsman(&["storage-class", "create", "nfs", "--shared", root.to_str().unwrap()]).ok();
    client.create(&claim("once", &json!({"storageClassName": "nfs"})));
    bound_volume(&client, "once");
    client.create(&pod("first", "once", "echo first > /srv/f; sleep 600", &on("n1")));
    client.wait_for_pod("first", "Running");
    client.create(&pod("scheduled", "once", "cat /srv/f", &on("n2")));
    client.create(&pod("assigned", "once", "cat /srv/f", &json!({"nodeName": "n2"})));
    client.wait_for_event("assigned", "ReadWriteOnce and is in use on node n1");
    assert_eq!(client.get("pod", "scheduled")["status"]["phase"], "Pending");
    client.kubectl(&["delete", "pod", "first"]).ok();
    assert_eq!([client.output("assigned"), client.output("scheduled")], ["first\n"; 2]);
}

fn nodes_and_tenants_have_only_what_they_need(team: &Team) {
    let client = team.admin();
    let local = bound_volume(&client, "data");
    let as_node = |node: &str, args: &[&str], input: &str| {
        let kubeconfig = team.data_dir(node).join("node.kubeconfig");
        client.kubectl_with(&[args, &["--kubeconfig", kubeconfig.to_str().unwrap()]].concat(), input)
    };
    for args in [["get", "pvc", "data"], ["get", "pv", &local]] {
        as_node("n2", &args, "").ok();
        assert_has(&as_node("n1", &args, "").fails(1), "Forbidden");
    }
    for args in
        [&["get", "pvc"][..], &["get", "pv"], &["get", "sc"], &["delete", "pv", &local], &["delete", "pvc", "data"]]
    {
        assert_has(&as_node("n2", args, "").fails(1), "Forbidden");
    }
    as_node("n2", &["get", "pv", "--field-selector=status.deletion.node=n2"], "").ok();
    assert_has(&as_node("n2", &["get", "pv", "--field-selector=status.deletion.node=n1"], "").fails(1), "Forbidden");
    let mut ordered = client.get("pv", &local);
    ordered["status"]["deletion"] = json!({"node": "n2"});
    let replace = ["replace", "--raw", &format!("/api/v1/persistentvolumes/{local}/status"), "-f", "-"];
    assert_has(&as_node("n2", &replace, &ordered.to_string()).fails(1), "a node may only");

    client.kubectl(&["create", "rolebinding", "tenant", "--clusterrole=admin", "--user=tenant"]).ok();
    let as_tenant = |object: &Value| client.kubectl_with(&["create", "--as=tenant", "-f", "-"], &object.to_string());
    assert_has(&as_tenant(&volume("host", &json!({"hostPath": {"path": "/srv"}}))).fails(1), "forbidden");
    for (verb, resource) in
        [("create", "storageclasses"), ("patch", "persistentvolumes"), ("patch", "namespaces/default")]
    {
        assert_eq!(client.kubectl(&["auth", "can-i", "--as=tenant", verb, resource]).stdout, "no\n", "{resource}");
    }
    as_tenant(&claim("intruder", &json!({"storageClassName": "longhorn", "volumeName": local}))).ok();
    wait_for(&client, "describe pvc intruder", "already bound to a different claim");
}

fn the_default_class_is_retroactive_and_its_deletion_lasts(team: &mut Team) {
    let client = team.admin();
    client.kubectl(&["delete", "sc", "local"]).ok();
    team.kill("a");
    team.restart("a");
    assert_has(&create(&client, &claim("classless", &json!({}))), "there is no default storage class");
    let root = team.folder().join("shared");
    team.raftsman(&["storage-class", "create", "nfs", "--shared", root.to_str().unwrap(), "--default"]).ok();
    bound_volume(&client, "classless");
    assert_eq!(client.get("pvc", "classless")["spec"]["storageClassName"], "nfs");
    assert_has(&team.raftsman(&["storage-class", "create", "new", "--local", "--default"]).ok(), "nfs is no longer");
}

fn a_deleted_node_is_explained(team: &mut Team) {
    let client = team.admin();
    let name = bound_volume(&client, "data");
    let directory = client.get("pv", &name)["status"]["directory"]["path"].as_str().unwrap().to_owned();
    team.stop("n2");
    client.kubectl(&["delete", "node", "n2"]).ok();
    client.create(&pod("stranded", "data", "true", &json!({})));
    client.wait_for_event("stranded", "is on node n2, which has been deleted");
    client.kubectl(&["delete", "pvc", "data"]).ok();
    wait_for(&client, &format!("describe pv {name}"), "VolumeFailedDelete");
    client.kubectl(&["delete", "pv", &name]).ok();
    assert_eq!(std::fs::read_to_string(format!("{directory}/f")).unwrap(), "kept\n");
}
