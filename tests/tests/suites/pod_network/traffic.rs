//! Traffic within a Pod, between Pods, and to the outside.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::cluster::job;
use tests::dice::rounds;
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};

use super::{SERVE, ask, wait_for_output, wait_until_clean};

#[test]
fn pods_have_their_own_network_on_two_nodes() {
    let mut cluster = PodCluster::start(&["n1", "n2"]);
    pods_on_one_port_each_reach_their_own_sidecar(&cluster);
    indexed_pods_exchange_100_mb_by_name(&cluster);
    the_ranks_of_a_gang_reach_rank_0(&cluster);
    cluster.apply(&pod("left", "n1", SERVE));
    cluster.apply(&pod("right", "n2", SERVE));
    outbound_traffic_has_the_address_of_the_node(&cluster);
    host_network_pods_share_the_node_and_reach_other_pods(&cluster);
    the_vxlan_device_returns_with_its_mac_address(&mut cluster);
    let status = cluster.team.raftsman(&["status"]).ok();
    assert!(status.contains("on by default, used by 2 of 2 nodes; Pods 10.48.0.0/12"), "{status}");
    a_node_is_a_peer_until_its_last_attached_pod_ends(&mut cluster);
}

fn the_ranks_of_a_gang_reach_rank_0(cluster: &PodCluster) {
    let script = "[ $PET_NODE_RANK = 0 ] && exec busybox nc -l -p $MASTER_PORT -e /bin/hostname
        until busybox nc -w 2 $MASTER_ADDR $MASTER_PORT </dev/null | grep -x ranks-0; do sleep 1; done";
    let flags = "job run --rm --name ranks --image busybox --array 2 --gang --timeout 2m -- sh -c";
    let arguments: Vec<&str> = flags.split(' ').chain([script]).collect();
    assert!(cluster.team.raftsman(&arguments).ok().contains("ranks-0"));
}

fn a_node_is_a_peer_until_its_last_attached_pod_ends(cluster: &mut PodCluster) {
    cluster.team.start_as("n2", &["agent", "--pod-network=false"]);
    let right = cluster.ip("right");
    wait_for_output("right", || cluster.exec("left", &ask(&right)));
    let mentions = format!("(bridge fdb show dev rmvxlan; nft list ruleset) | grep -cwF {}", cluster.team.host("n2"));
    cluster.on("n1", &mentions).ok();
    cluster.admin().delete("pod", "right");
    wait_for_output("0", || cluster.on("n1", &mentions));
}

fn pods_on_one_port_each_reach_their_own_sidecar(cluster: &PodCluster) {
    let count = rounds("RAFTSMAN_SIDECAR_PODS", 10);
    let replies = tempfile::tempdir().unwrap();
    let script = format!("until {} >/replies/$(hostname); do sleep 1; done; exec sleep 600", ask("127.0.0.1"));
    let mut manifest: Value =
        serde_json::from_str(&job("sidecars", &script, &format!(r#""parallelism": {count}"#))).unwrap();
    let spec = &mut manifest["spec"]["template"]["spec"];
    spec["nodeSelector"] = json!({"kubernetes.io/hostname": "n1"});
    spec["terminationGracePeriodSeconds"] = json!(0);
    spec["initContainers"] = json!([{
        "name": "proxy", "image": "busybox", "restartPolicy": "Always", "command": ["/bin/sh", "-c", SERVE],
        "ports": [{"containerPort": 8080}],
    }]);
    spec["volumes"] = json!([{"name": "replies", "hostPath": {"path": replies.path()}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "replies", "mountPath": "/replies"}]);
    cluster.apply(&manifest);
    eventually(seconds(180), || {
        let files = std::fs::read_dir(replies.path()).unwrap().map(Result::unwrap);
        let own = files.filter(|file| file.file_name() == std::fs::read_to_string(file.path()).unwrap().trim()).count();
        if own == count { Ok(()) } else { Err(format!("{own} Pods have reached their sidecars")) }
    });
    cluster.admin().wait_for_all("pods", "job-name=sidecars", seconds(60), |pods| {
        let running = pods.iter().filter(|pod| pod["status"]["phase"] == "Running");
        let addresses: BTreeSet<&str> = running.filter_map(|pod| pod["status"]["podIP"].as_str()).collect();
        if addresses.len() == count { Ok(()) } else { Err(format!("{addresses:?}")) }
    });
    cluster.admin().delete("job", "sidecars");
    wait_until_clean(cluster, "n1");
}

fn indexed_pods_exchange_100_mb_by_name(cluster: &PodCluster) {
    const PROGRAM: &str = r#"
import os, socket, time, zlib
if os.environ["JOB_COMPLETION_INDEX"] == "0":
    peer, address = socket.create_server(("", 9000)).accept()
    size = checksum = 0
    while chunk := peer.recv(1 << 20):
        size, checksum = size + len(chunk), zlib.crc32(chunk, checksum)
    print(address[0], size, checksum)
else:
    while True:
        try:
            peer = socket.create_connection(("pair-0.pair", 9000))
            break
        except OSError:
            time.sleep(0.2)
    data = os.urandom(1_000_000) * 100
    peer.sendall(data)
    peer.shutdown(socket.SHUT_WR)
    peer.recv(1)
    print(peer.getsockname()[0], len(data), zlib.crc32(data))
"#;
    cluster.apply(&json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "pair"},
        "spec": {"clusterIP": "None", "selector": {"job-name": "pair"}},
    }));
    let fields = r#""completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimit": 0"#;
    let mut manifest: Value = serde_json::from_str(&job("pair", "", fields)).unwrap();
    let spec = &mut manifest["spec"]["template"]["spec"];
    spec["subdomain"] = json!("pair");
    spec["containers"][0]["command"] = json!(["/usr/bin/python3", "-c", PROGRAM]);
    spec["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"labelSelector": {"matchLabels": {"job-name": "pair"}}, "topologyKey": "kubernetes.io/hostname"},
    ]}});
    cluster.apply(&manifest);
    cluster.admin().wait_for_job("pair", "Complete", seconds(180));
    let pods = cluster.admin().list("pods", "job-name=pair");
    assert_ne!(pods[0]["spec"]["nodeName"], pods[1]["spec"]["nodeName"]);
    let [received, sent] = [0, 1].map(|index| cluster.finish(pods[index]["metadata"]["name"].as_str().unwrap()));
    assert_eq!(received, sent);
    assert!(sent.starts_with(&format!("{} 100000000 ", pods[1]["status"]["podIP"].as_str().unwrap())), "{sent}");
    // The Pods still exist, but they have ended.
    wait_until_clean(cluster, "n1");
    wait_until_clean(cluster, "n2");
}

fn outbound_traffic_has_the_address_of_the_node(cluster: &PodCluster) {
    let program = "import socket\nserver = socket.create_server(('', 8080))\nwhile True:\n peer, address = server.accept()\n \
                   peer.sendall(address[0].encode())\n peer.close()";
    let _server = cluster.spawn_on("outside", &format!("/usr/bin/python3 -c \"{program}\""));
    cluster.ip("left");
    wait_for_output(&cluster.team.host("n1"), || cluster.exec("left", &ask(&cluster.team.host("outside"))));
    let link = cluster.exec("left", "ip address show dev eth0").ok();
    assert!(link.contains("mtu 1450") && !link.contains("inet6"), "{link}");
}

fn host_network_pods_share_the_node_and_reach_other_pods(cluster: &PodCluster) {
    let mut manifest = pod("host", "n1", "exec sleep 600");
    manifest["spec"]["hostNetwork"] = json!(true);
    assert_eq!(cluster.run(&manifest), cluster.team.host("n1"));
    let namespace = "readlink /proc/self/ns/net";
    assert_eq!(cluster.exec("host", namespace).ok(), cluster.on("n1", namespace).ok());
    for name in ["left", "right"] {
        let address = cluster.ip(name);
        wait_for_output(name, || cluster.exec("host", &ask(&address)));
    }
}

fn the_vxlan_device_returns_with_its_mac_address(cluster: &mut PodCluster) {
    let (left, right) = (cluster.ip("left"), cluster.ip("right"));
    let mac = "ip -oneline link show rmvxlan up | grep -o 'link/ether [^ ]*'";
    let before = cluster.on("n2", mac).ok();
    let recovers = |cluster: &PodCluster| {
        wait_for_output(before.trim(), || cluster.on("n2", mac));
        wait_for_output("right", || cluster.exec("left", &ask(&right)));
        wait_for_output("left", || cluster.exec("right", &ask(&left)));
    };
    // The peer cannot learn anything new.
    cluster.team.daemon("n1").signal(libc::SIGSTOP);
    cluster.on("n2", "ip link delete rmvxlan").ok();
    wait_for_output("left", || cluster.on("n2", &ask(&left)));
    cluster.team.daemon("n1").signal(libc::SIGCONT);
    recovers(cluster);

    // The uplink leaves the node's namespace and returns, while the agent is stopped and the device is lost too.
    cluster.team.kill("n2");
    let address = cluster.team.host("n2");
    let script = format!(
        "set -e; uplink=$(ip -brief address | awk '/{address}\\// {{print $1}}'); ip link delete rmvxlan
         unshare --net sh -c \"nsenter --net=/proc/$$/ns/net ip link set $uplink netns \\$\\$ && ip link set $uplink netns $$\"
         ip address add {address}/24 dev $uplink; ip link set $uplink up"
    );
    cluster.on("n2", &script).ok();
    cluster.team.restart("n2");
    recovers(cluster);
    assert_eq!(cluster.admin().get("pod", "right")["status"]["containerStatuses"][0]["restartCount"], 0);
}
