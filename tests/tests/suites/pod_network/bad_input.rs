//! A node that cannot have the Pod network says why, stays Ready, and runs no Pod without it.

use std::process::Command;

use serde_json::{Value, json};
use tests::patience::seconds;
use tests::pod_network::{PodCluster, pod};
use tests::process::{Ran, binary};
use tests::team::Setup;

use super::{condition, network_of};

/// Waits until the node is Ready and its `NetworkUnavailable` condition and taint agree with `problem`.
#[track_caller]
pub(super) fn wait_for_problem(cluster: &PodCluster, name: &str, problem: Option<&str>) {
    cluster.admin().wait_for("node", name, seconds(90), |node| {
        let unavailable = condition(node, "NetworkUnavailable");
        let says = |words| unavailable["status"] == "True" && unavailable["message"].as_str().unwrap().contains(words);
        let holds = problem.map_or(unavailable["status"] == "False", says)
            && node["spec"]["taints"].to_string().contains("network-unavailable") == problem.is_some();
        holds && condition(node, "Ready")["status"] == "True"
    });
}

#[test]
fn a_node_without_a_usable_network_says_why_and_recovers() {
    let flags = ["--pod-cidr=10.48.0.0/28", "--node-prefix-length=29"];
    let setup = Setup { server_flags: flags.map(String::from).into(), ..Setup::default() };
    let mut cluster = PodCluster::start_with(setup, &[]);
    an_overlapping_route_keeps_pods_waiting(&mut cluster);
    an_exhausted_subnet_keeps_one_pod_waiting(&cluster);
    a_second_agent_leaves_the_first_one_alone(&mut cluster);
    nft_is_missing_and_then_the_range_is_exhausted(&mut cluster);
}

fn an_overlapping_route_keeps_pods_waiting(cluster: &mut PodCluster) {
    let route = format!("10.48.0.4/30 via {}", cluster.team.host("outside"));
    cluster.on("n1", &format!("ip route add {route}")).ok();
    let before = network_of(cluster, "n1");
    cluster.team.join_agent("n1", &[]);
    let problem = "the Pod range 10.48.0.0/28 overlaps the route to 10.48.0.4/30";
    wait_for_problem(cluster, "n1", Some(problem));
    assert!(cluster.team.raftsman(&["status"]).ok().contains(problem));
    let doctor = cluster.on("n1", &format!("{} doctor --role agent", binary("raftsman").display()));
    assert!(doctor.stdout.contains("overlaps the route to 10.48.0.4/30"), "{doctor}");

    cluster.apply(&pod("p0", "n1", "exec sleep 600"));
    cluster.admin().wait_for_event("p0", problem);
    let mut host = pod("host", "n1", "echo ran");
    (host["spec"]["hostNetwork"], host["spec"]["nodeName"]) = (json!(true), Value::Null);
    cluster.apply(&host);
    assert_eq!(cluster.finish("host"), "ran\n");
    assert_eq!(cluster.admin().get("pod", "p0")["status"]["phase"], "Pending");
    assert_eq!(network_of(cluster, "n1"), before);

    cluster.on("n1", &format!("ip route delete {route}")).ok();
    wait_for_problem(cluster, "n1", None);
    assert_eq!(cluster.ip("p0"), "10.48.0.2");
}

fn an_exhausted_subnet_keeps_one_pod_waiting(cluster: &PodCluster) {
    let names = ["p1", "p2", "p3", "p4"];
    let pods = names.map(|name| pod(name, "n1", "exec sleep 600"));
    cluster.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}));
    let reused = names.map(|name| cluster.ip(name))[0].clone();
    // A flow of the Pod that is about to go.
    cluster.on("n1", "echo 600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout").ok();
    cluster.exec("p1", &format!("bash -c 'echo x >/dev/udp/{}/9'", cluster.team.host("outside"))).ok();
    let flows = format!("grep -c 'src={reused} .*dport=9 ' /proc/net/nf_conntrack");
    assert_eq!(cluster.on("n1", &flows).stdout, "1\n");
    cluster.apply(&pod("p5", "n1", "exec sleep 600"));
    cluster.admin().wait_for_event("p5", "Pod subnet 10.48.0.0/29 is exhausted");
    cluster.admin().delete("pod", "p1");
    assert_eq!(cluster.ip("p5"), reused);
    assert_eq!(cluster.on("n1", &flows).stdout, "0\n");
}

fn a_second_agent_leaves_the_first_one_alone(cluster: &mut PodCluster) {
    let (url, token, before) = (cluster.team.url(), cluster.team.token(&[]), network_of(cluster, "n1"));
    let (program, data) = (binary("raftsman"), cluster.team.data_dir("twin"));
    let flags =
        format!("--join {url} --token {token} --node-name twin --image-root '*=/' --data-dir {}", data.display());
    let twin = cluster
        .spawn_on("n1", &format!("exec {} agent {flags} --eviction-hard 'memory.available<1'", program.display()));
    cluster.admin().wait_for("node", "twin", seconds(60), |_| true);
    wait_for_problem(cluster, "twin", Some(&cluster.team.data_dir("n1").display().to_string()));
    let refusal = cluster.on("n1", &format!("{} node reset-network --force", program.display())).fails(1);
    assert!(refusal.contains("is running; stop it first"), "{refusal}");
    drop(twin);
    // The route to the second node's subnet is new.
    let after = network_of(cluster, "n1");
    assert_eq!(
        after.split_inclusive('\n').filter(|line| !line.starts_with("10.48.0.8/29")).collect::<String>(),
        before
    );
}

fn nft_is_missing_and_then_the_range_is_exhausted(cluster: &mut PodCluster) {
    let (url, token, before) = (cluster.team.url(), cluster.team.token(&[]), network_of(cluster, "n2"));
    let (program, data) = (binary("raftsman"), cluster.team.data_dir("n2"));
    let flags = format!("--join {url} --token {token} --node-name n2 --image-root '*=/' --data-dir {}", data.display());
    let agent = format!("exec {} agent {flags} --eviction-hard 'memory.available<1'", program.display());
    let hide = "mount -t tmpfs none $(dirname $(readlink -f $(command -v nft)))";
    let without_nft = cluster.spawn_on("n2", &format!("exec unshare --mount sh -c \"{hide} && {agent}\""));
    cluster.admin().wait_for("node", "n2", seconds(60), |_| true);
    wait_for_problem(cluster, "n2", Some("nftables"));
    drop(without_nft);
    assert_eq!(network_of(cluster, "n2"), before);

    cluster.team.start_as("n2", &["agent"]);
    wait_for_problem(cluster, "n2", Some("the Pod range 10.48.0.0/28 is probably exhausted"));
    cluster.admin().delete("node", "twin");
    assert_eq!(cluster.wait_for_network("n2"), "10.48.0.8/29");
    wait_for_problem(cluster, "n2", None);
}

#[test]
fn invalid_flags_are_usage_errors() {
    for (flag, words) in [
        ("--pod-cidr=10.48.0.1/16", "the range is 10.48.0.0/16"),
        ("--pod-cidr=fd00::/48", "expected an IPv4 range"),
        ("--service-cidr=127.0.0.0/16", "which is reserved"),
        ("--service-cidr=10.0.0.0/8", "must be from 12 to 24"),
        ("--node-prefix-length=30", "16..=29"),
        ("--vxlan-port=0", "--vxlan-port"),
        ("--pod-network=maybe", "--pod-network"),
    ] {
        let stderr = Ran::run(Command::new(binary("raftsman")).args(["apiserver", flag])).fails(2);
        assert!(stderr.contains(words), "{flag}: {stderr}");
    }
}
