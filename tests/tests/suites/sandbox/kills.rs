//! The agent is killed at random while Pods come and go. `make test SIZE=long` runs 1,000 Pods, 100 at a time.

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use serde_json::{Value, json};
use tests::dice::{Dice, rounds};
use tests::patience::{eventually, seconds};
use tests::pod_network::PodCluster;

use super::{container, wait_until_clean};

/// Each container appends its network namespace, its actual and its promised address, and the times of its start and end.
const SCRIPT: &str = "begun=$(date +%s%N); sleep 0.5; \
    echo $(readlink /proc/self/ns/net) $(hostname -I) $IP $begun $(date +%s%N) >> /mnt/$HOSTNAME";

fn job(name: &str, pods: usize, at_once: usize, records: &std::path::Path) -> Value {
    let [init, main] = ["init", "main"].map(|name| {
        let mut container = container(name, SCRIPT);
        container["env"] = json!([{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]);
        container["volumeMounts"] = json!([{"name": "records", "mountPath": "/mnt"}]);
        container
    });
    let spec = json!({
        "restartPolicy": "Never", "initContainers": [init], "containers": [main],
        "volumes": [{"name": "records", "hostPath": {"path": records}}],
    });
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {
        "completions": pods, "parallelism": at_once, "backoffLimit": 0, "template": {"spec": spec},
    }})
}

/// The time during which a Pod used its address.
fn interval(pod: &Value, record: &str) -> (u128, u128) {
    let (name, ip) = (&pod["metadata"]["name"], pod["status"]["podIP"].as_str().unwrap());
    let lines: Vec<Vec<&str>> = record.lines().map(|line| line.split(' ').collect()).collect();
    let [init, main] = &lines[..] else { panic!("{name} did not run each container once: {record}") };
    assert_eq!(init[..3], main[..3], "{name} lost its sandbox between its containers");
    assert_eq!(main[1..3], [ip, ip], "{name} reports another address than it had");
    (init[3].parse().unwrap(), main[4].parse().unwrap())
}

#[test]
fn a_killed_agent_uses_no_address_twice_and_leaves_nothing() {
    let pods = rounds("RAFTSMAN_NETWORK_PODS", 24);
    let at_once = (pods / 4).min(100);
    let mut cluster = PodCluster::start(&["n1"]);
    let (admin, records) = (cluster.admin(), cluster.team.folder().join("records"));
    fs::create_dir(&records).unwrap();
    // The Pods of one Job have firewall rules of their own.
    let selector = json!({"matchLabels": {"job-name": "isolated"}});
    cluster
        .apply(&json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "peers"},
        "spec": {"podSelector": selector, "ingress": [{"from": [{"podSelector": selector}]}]}}));
    for name in ["open", "isolated"] {
        cluster.apply(&job(name, pods / 2, at_once / 2, &records));
    }

    let (mut dice, mut kills, begun) = (Dice::thrown(), 0, Instant::now());
    let begun_pods = || fs::read_dir(&records).unwrap().count();
    while begun_pods() < pods {
        // Each agent gets something done, however busy the machine is.
        let before = begun_pods();
        eventually(seconds(120), || match begun_pods() {
            now if now > before || now == pods => Ok(()),
            _ => Err(format!("{:?}\n{}", admin.try_list("jobs", ""), cluster.team.log("n1"))),
        });
        std::thread::sleep(dice.millis(0..20 * at_once as u64));
        cluster.team.kill("n1");
        cluster.team.restart("n1");
        kills += 1;
    }
    for name in ["open", "isolated"] {
        admin.wait_for_job(name, "Complete", seconds(300));
    }

    let mut uses: BTreeMap<String, Vec<(u128, u128)>> = BTreeMap::new();
    for pod in admin.list("pods", "job-name") {
        let record = fs::read_to_string(records.join(pod["metadata"]["name"].as_str().unwrap())).unwrap();
        uses.entry(pod["status"]["podIP"].as_str().unwrap().to_owned()).or_default().push(interval(&pod, &record));
    }
    assert_eq!(uses.values().map(Vec::len).sum::<usize>(), pods);
    for (ip, intervals) in &mut uses {
        intervals.sort_unstable();
        assert!(intervals.windows(2).all(|pair| pair[0].1 < pair[1].0), "two Pods had {ip} at once: {intervals:?}");
    }
    wait_until_clean(&cluster, "n1");
    eventually(seconds(60), || {
        let rules = cluster.on("n1", "nft list table inet raftsman").ok();
        let mut words = rules.split(|c: char| !c.is_ascii_alphanumeric() && c != '.');
        let is_of_pod =
            |word: &str| uses.contains_key(word) || word.strip_prefix("rmpod").is_some_and(|id| !id.is_empty());
        if words.any(is_of_pod) { Err(rules.clone()) } else { Ok(()) }
    });
    println!("{pods} Pods on {} addresses, {kills} kills, {:.0?}", uses.len(), begun.elapsed());
}
