//! Bin packing and reservations on two simulated nodes.

use std::time::Instant;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::exposition::scrape;
use tests::patience::{eventually, seconds};
use tests::process::free_port;
use tests::sim::scenario;

use crate::rules::{SOON, assert_elapsed};

const RESERVED_FOR_OTHERS: &str = "node(s) were reserved for other pods";

/// A cluster whose Pods request CPU in quarters of a node.
struct Site {
    client: Client,
    quarter_millis: u64,
}

impl Site {
    fn of(cluster: &Cluster) -> Site {
        let client = cluster.client();
        let quarter_millis = client.wait_for_all("nodes", "kubernetes.io/hostname", SOON, |nodes| {
            let cpus: Vec<_> = nodes.iter().filter_map(|node| node["status"]["allocatable"]["cpu"].as_str()).collect();
            let [cpu, _] = cpus[..] else { return Err(format!("{nodes:?}")) };
            Ok(cpu.strip_suffix('m').map_or_else(|| cpu.parse::<u64>().unwrap() * 1000, |it| it.parse().unwrap()) / 4)
        });
        Site { client, quarter_millis }
    }

    /// `extra` is merged into the spec.
    fn template(&self, quarters: u64, run: &str, extra: Value) -> Value {
        let resources = json!({"requests": {"cpu": format!("{}m", quarters * self.quarter_millis)}});
        let mut spec = json!({
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "any", "resources": resources}],
        });
        spec.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!({"metadata": {"annotations": {"raftsman.io/simulate": format!("run={run},exit=0")}}, "spec": spec})
    }

    /// The Pod runs until it is deleted.
    fn pod(&self, name: &str, quarters: u64, extra: Value) {
        let mut pod = self.template(quarters, "36000s", extra);
        (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = (json!("v1"), json!("Pod"), json!(name));
        self.client.create(&pod);
    }

    fn job(&self, name: &str, template: Value, mut spec: Value) {
        spec["template"] = template;
        self.client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
    }

    #[track_caller]
    fn node_of(&self, name: &str) -> String {
        let pod = self.client.wait_for("pod", name, seconds(15), |pod| pod["spec"]["nodeName"].is_string());
        pod["spec"]["nodeName"].as_str().unwrap().to_owned()
    }

    /// Waits until the Pod's message contains the text. Returns the message and the nominated node.
    #[track_caller]
    fn told(&self, name: &str, text: &str) -> (String, String) {
        let message = |pod: &Value| pod["status"]["conditions"][0]["message"].as_str().unwrap_or_default().to_owned();
        let pod = self.client.wait_for("pod", name, seconds(15), |pod| {
            assert!(pod["spec"]["nodeName"].is_null(), "{name} was bound");
            message(pod).contains(text)
        });
        (message(&pod), pod["status"]["nominatedNodeName"].as_str().unwrap_or_default().to_owned())
    }
}

fn on(node: &str) -> Value {
    json!({"nodeSelector": {"kubernetes.io/hostname": node}})
}

fn flags<'a>(timeout: &'a str, metrics: &'a str) -> Vec<&'a str> {
    let flags = "--runtime simulated --nodes 2 --scoring-strategy MostAllocated --reserve-after 5s";
    flags.split(' ').chain(["--reservation-timeout", timeout, "--listen-metrics", metrics]).collect()
}

#[track_caller]
fn metric_reaches(address: &str, name: &str, least: f64) {
    eventually(seconds(15), || match scrape(address)?.value(name, "") {
        Some(value) if value >= least => Ok(()),
        other => Err(format!("{name}: {other:?}")),
    });
}

#[test]
fn a_reservation_admits_only_backfill_and_survives_a_restart_and_a_cordon() {
    scenario(|| {
        let metrics = format!("127.0.0.1:{}", free_port());
        let mut cluster = Cluster::start(&flags("1h", &metrics));
        let site = Site::of(&cluster);

        // Packing leaves a whole node free.
        let deadline = |seconds: u64| json!({"activeDeadlineSeconds": seconds});
        ["a", "b"].into_iter().for_each(|name| site.pod(name, 1, deadline(7200)));
        let first = site.node_of("a");
        assert_eq!(site.node_of("b"), first);
        site.pod("service", 3, json!({}));
        let second = site.node_of("service");
        assert_ne!(second, first);

        // Only the first node has a known end.
        let created = Instant::now();
        site.pod("big", 4, json!({}));
        let (message, nominated) = site.told("big", "Reserved node");
        // Creation times are whole seconds, and reservations are granted once a second.
        assert_elapsed(created, 4.0..6.25);
        let expected =
            format!("0/2 nodes are available: 2 Insufficient cpu. Reserved node {first}; expected to start by 20");
        assert!(message.starts_with(&expected), "{message}");
        assert_eq!(nominated, first);
        metric_reaches(&metrics, "raftsman_scheduler_reserved_nodes", 1.0);

        site.pod("endless", 1, on(&first));
        assert!(!site.told("endless", RESERVED_FOR_OTHERS).0.contains("big"), "it names no other Pod");
        site.job("short", site.template(1, "0s", on(&first)), deadline(1800));
        site.client.wait_for_job("short", "Complete", seconds(15));

        site.job("huge", site.template(5, "0s", json!({})), json!({}));
        site.client.wait_for("job", "huge", seconds(15), |job| {
            job["status"]["waiting"]["message"].to_string().contains("It would not fit even if the nodes were empty.")
        });

        // The new leader has made a pass when it has placed `urgent`.
        let metrics = format!("127.0.0.1:{}", free_port());
        cluster.kill_and_restart(&flags("1h", &metrics));
        let site = Site::of(&cluster);
        site.pod("urgent", 1, json!({"priority": 1, "nodeSelector": on(&first)["nodeSelector"]}));
        assert_eq!(site.node_of("urgent"), first);
        site.told("endless", RESERVED_FOR_OTHERS);

        site.client.raftsman(&["node", "cordon", &first]).ok();
        let (message, nominated) = site.told("big", &format!("Reserved node {second};"));
        assert!(message.ends_with("expected to start when running Pods end."), "{message}");
        assert_eq!(nominated, second);
        site.client.delete("pod", "service");
        assert_eq!(site.node_of("big"), second);
        assert!(site.client.get("pod", "big")["status"]["nominatedNodeName"].is_null());
    });
}

#[test]
fn a_reservation_yields_to_a_driver_and_still_beats_a_stream_of_small_pods() {
    scenario(|| {
        let metrics = format!("127.0.0.1:{}", free_port());
        let cluster = Cluster::start(&flags("3s", &metrics));
        let site = Site::of(&cluster);
        site.pod("driver", 1, json!({}));
        let node = site.node_of("driver");
        site.pod("big", 4, on(&node));
        site.told("big", "Reserved node");
        let reserved = Instant::now();

        site.job("executors", site.template(1, "0s", on(&node)), json!({"parallelism": 3, "completions": 6}));
        site.client.wait_for_job("executors", "Complete", seconds(30));
        assert_elapsed(reserved, 2.9..4.5);
        metric_reaches(&metrics, "raftsman_scheduler_reservation_yields_total", 1.0);

        // Two endless streams, out of step, and more Pods than fit: the node never becomes empty by itself.
        for (name, run) in [("stream1", "2s"), ("stream2", "3s")] {
            site.job(name, site.template(1, run, on(&node)), json!({"parallelism": 3, "completions": 100_000}));
        }
        site.client.wait_for("job", "stream2", seconds(15), |job| job["status"]["succeeded"].is_u64());
        site.client.delete("pod", "driver");
        assert_eq!(site.node_of("big"), node);
    });
}
