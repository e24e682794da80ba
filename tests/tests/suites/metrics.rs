//! Metrics: what both ports tell, in which form, and whether the dashboard and the scrape file ask for what there is.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::json;
use tests::cluster::{Client, Cluster, Daemon, job};
use tests::exposition::{Exposition, metrics_of, scrape};
use tests::image::Layer;
use tests::patience::{eventually, seconds};
use tests::peers::peer;
use tests::process::{Ran, binary, deployed, free_port, top};
use tests::registry::{Registry, written};
use tests::small_disk::SmallDisk;
use tests::team::Team;
use tests::turn::LIGHT;

/// What the API's port tells.
fn api_port(client: &Client) -> Exposition {
    Exposition::parse(&client.get_raw("/metrics").unwrap())
}

/// What the store's port tells those who have the control plane's certificate.
fn store_port(cluster: &Cluster) -> Exposition {
    let pki = cluster.data().join("pki");
    let mut command = Command::new(peer("kubectl"));
    command.arg("--server").arg(cluster.daemon.ready.field("client"));
    command.arg("--certificate-authority").arg(pki.join("store-ca.crt"));
    command.arg("--client-certificate").arg(pki.join("store-client.crt"));
    command.arg("--client-key").arg(pki.join("store-client.key"));
    command.args(["get", "--raw", "/metrics"]).env("HOME", cluster.data()).env_remove("KUBECONFIG");
    Exposition::parse(&Ran::run(&mut command).ok())
}

fn missing<'a>(names: &BTreeSet<String>, wanted: &[&'a str]) -> Vec<&'a str> {
    wanted.iter().copied().filter(|name| !names.contains(*name)).collect()
}

/// The expressions of a dashboard.
fn expressions(value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(fields) => {
            found.extend(fields.get("expr").and_then(|expression| expression.as_str()).map(str::to_owned));
            fields.values().for_each(|value| expressions(value, found));
        }
        serde_json::Value::Array(items) => items.iter().for_each(|item| expressions(item, found)),
        _ => {}
    }
}

#[test]
fn every_family_is_explained_and_the_dashboard_asks_for_what_there_is() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client();
    client.create_from(&job("counted", "true", r#""completions": 3"#));
    client.wait_for_job("counted", "Complete", seconds(60));
    let (api, store) = eventually(seconds(30), || {
        // Informers hear of the end a moment after the API does, each for itself.
        let api = api_port(&client);
        let pods = api.value("raftsman_pods", "phase=\"Succeeded\"");
        let jobs = api.value("raftsman_jobs", "state=\"complete\"");
        match (pods, jobs) {
            (Some(3.0), Some(1.0)) => Ok((api, store_port(&cluster))),
            seen => Err(format!("Pods that have succeeded and Jobs that are complete: {seen:?}")),
        }
    });
    assert_eq!(api.faults, Vec::<String>::new(), "the API's port");
    assert_eq!(store.faults, Vec::<String>::new(), "the store's port");
    assert_eq!(api.value("raftsman_nodes", "ready=\"true\""), Some(1.0));
    assert!(
        api.value("raftsman_reconcile_total", "controller=\"job-controller\",result=\"committed\"").unwrap() >= 2.0
    );
    assert!(api.value("scheduler_schedule_attempts_total", "result=\"scheduled\"").unwrap() >= 3.0);
    assert!(api.value("apiserver_request_total", "verb=\"POST\",group=\"batch\"").unwrap() >= 1.0);
    assert_eq!(store.value("etcd_server_has_leader", ""), Some(1.0));
    assert!(store.value("etcd_disk_wal_fsync_duration_seconds_count", "").unwrap() >= 3.0);
    assert!(store.value("grpc_server_handled_total", "grpc_method=\"Txn\",grpc_code=\"OK\"").unwrap() >= 3.0);

    // One number, two witnesses: the Txns that the API server sent and those that the store was asked for.
    let sent = api.value("etcd_request_duration_seconds_count", "operation=\"txn\"").unwrap();
    assert!(store.value("etcd_mvcc_txn_total", "").unwrap() >= sent, "{sent} were sent");

    let (api, store) = (api.names(), store.names());
    let both: Vec<_> = api.intersection(&store).filter(|name| !is_of_the_process(name)).collect();
    assert_eq!(both, ["grpc_server_handled_total"], "each port tells its own, so that nothing is counted twice");
    assert_eq!(missing(&store, &OF_ETCD), Vec::<&str>::new());
    assert_eq!(missing(&api, &OF_KUBERNETES), Vec::<&str>::new());

    let dashboard: serde_json::Value = serde_json::from_str(&deployed("grafana.json")).unwrap();
    let mut asked = Vec::new();
    expressions(&dashboard, &mut asked);
    assert!(asked.len() > 30, "the dashboard's queries were not found");
    // `dev` takes no scheduled snapshots.
    drop((client, cluster));
    let server = api_port(&Team::start().admin()).names();
    let all: BTreeSet<String> = [api, store, server].into_iter().flatten().collect();
    // These need a failed Job, a CronJob or a queue. The reference is generated from a cluster that has them.
    let reference = std::fs::read_to_string(top().join("docs/reference/metrics.md")).unwrap();
    let is_of_objects = |name: &str| ["kube_", "kueue_", "raftsman_cronjob_"].iter().any(|it| name.starts_with(it));
    let is_documented = |name: &str| reference.contains(&format!("`{}`", name.trim_end_matches("_bucket")));
    let exists = |name: &String| all.contains(name) || (is_of_objects(name) && is_documented(name));
    let unknown: Vec<String> =
        asked.iter().flat_map(|expression| metrics_of(expression)).filter(|name| !exists(name)).collect();
    assert_eq!(unknown, Vec::<String>::new(), "the dashboard asks for metrics that nobody tells");
}

fn is_of_the_process(name: &str) -> bool {
    name.starts_with("process_") || name == "raftsman_build"
}

/// Names that dashboards and alerts for etcd ask for.
const OF_ETCD: [&str; 23] = [
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_is_learner",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_failed_total",
    "etcd_server_slow_apply_total",
    "etcd_server_version",
    "etcd_cluster_version",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_mvcc_put_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_server_quota_backend_bytes",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_lease_granted_total",
    "grpc_server_handled_total",
];

/// Names that dashboards and alerts for Kubernetes ask for.
const OF_KUBERNETES: [&str; 14] = [
    "apiserver_request_total",
    "apiserver_request_duration_seconds_bucket",
    "apiserver_current_inflight_requests",
    "apiserver_longrunning_requests",
    "apiserver_watch_events_total",
    "apiserver_watch_cache_events_received_total",
    "apiserver_resource_objects",
    "etcd_request_duration_seconds_bucket",
    "workqueue_depth",
    "workqueue_adds_total",
    "workqueue_queue_duration_seconds_bucket",
    "workqueue_work_duration_seconds_bucket",
    "scheduler_pending_pods",
    "scheduler_schedule_attempts_total",
];

#[test]
fn the_plaintext_port_tells_everything_once() {
    let folder = tempfile::tempdir().unwrap();
    let pki = folder.path().join("pki").display().to_string();
    Ran::run(Command::new(binary("raftsman")).args(["pki", "create", "--out", &pki, "--server", "a=127.0.0.1"])).ok();
    let (data, address) = (folder.path().join("data").display().to_string(), format!("127.0.0.1:{}", free_port()));
    let mut args = vec!["server", "--name", "a", "--data-dir", &data, "--listen-metrics", &address];
    let folder_of_a = format!("{pki}/a");
    args.extend(["--pki-dir", &folder_of_a, "--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0"]);
    let _daemon = Daemon::start(folder.path(), "server", &args);
    let seen = scrape(&address).unwrap();
    assert_eq!(seen.faults, Vec::<String>::new());
    let wanted = ["etcd_server_has_leader", "apiserver_resource_objects", "workqueue_depth", "process_open_fds"];
    assert_eq!(missing(&seen.names(), &wanted), Vec::<&str>::new());
    let answered = |service: &str| seen.value("grpc_server_handled_total", &format!("grpc_service=\"{service}"));
    assert!(answered("etcdserverpb.KV").is_some() && answered("raftsman.v1.JobService").is_some());
    // It leads, so its controllers and its scheduler do soon.
    eventually(seconds(60), || {
        let seen = scrape(&address)?;
        let leads = |name| seen.value(name, "") == Some(1.0);
        match leads("raftsman_controllers_leading") && leads("raftsman_scheduler_leading") {
            true => Ok(()),
            false => Err("nobody leads".to_owned()),
        }
    });
}

#[test]
fn components_of_their_own_have_metrics_of_their_own() {
    let cluster = Cluster::shared("metrics");
    for (command, wanted) in
        [("controllers", "raftsman_controllers_leading"), ("scheduler", "raftsman_scheduler_leading")]
    {
        let folder = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let args = [command, "--kubeconfig", &cluster.kubeconfig(), "--listen-metrics", &address];
        let _daemon = Daemon::start(folder.path(), command, &args);
        let seen = scrape(&address).unwrap();
        assert_eq!(seen.faults, Vec::<String>::new());
        assert_eq!(missing(&seen.names(), &[wanted, "process_open_fds"]), Vec::<&str>::new(), "{command}");
    }
}

/// A Pod that runs one script in `image`, with little memory.
fn pod(name: &str, image: &str, script: &str) -> serde_json::Value {
    let resources = json!({"limits": {"memory": "32Mi"}});
    let main = json!({"name": "main", "image": image, "command": ["/bin/sh", "-c", script], "resources": resources});
    let spec = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [main]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// Waits until each metric, summed over the series with its label, has its value.
#[track_caller]
fn wait_for_values(address: &str, expected: &[(&str, &str, f64)]) -> Exposition {
    eventually(seconds(60), || {
        let seen = scrape(address)?;
        let values = expected.iter().map(|(name, label, value)| (name, label, value, seen.value(name, label)));
        let wrong: Vec<_> = values.filter(|(_, _, value, actual)| *actual != Some(**value)).collect();
        if wrong.is_empty() { Ok(seen) } else { Err(format!("name, label, expected, actual: {wrong:?}")) }
    })
}

#[test]
fn the_agent_counts_what_happens_to_its_pods() {
    let _turn = LIGHT.take();
    let registry = Registry::start();
    let pulled = registry.push("pulled:1", &[Layer::busybox().tar()], &json!({}));
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&directory.path().join("data"), "size=190m");
    let address = format!("127.0.0.1:{}", free_port());
    let config = written(directory.path(), "dev.toml", &format!("listen-metrics = '{address}'"));
    let mut args = vec!["dev", "--config", &config, "--data-dir", disk.path().to_str().unwrap(), "--image-root=own=/"];
    args.extend(["--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", "--eviction-hard=nodefs.available<25%"]);
    let _daemon = Daemon::start(directory.path(), "dev", &args);
    let client = Client::at(disk.path(), "default");
    let mut stays = pod("stays", "own", "head -c 14M /dev/zero > /mnt/file; sleep 600");
    stays["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    stays["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/mnt"}]);
    stays["spec"]["initContainers"] = json!([{"name": "init", "image": "own", "command": ["true"]}]);
    let mut unstartable = pod("unstartable", "own", "");
    unstartable["spec"]["containers"][0]["command"] = json!(["/no/such"]);
    let absent = pod("absent", &format!("{}/absent:1", registry.address), "");
    let hog = pod("hog", "own", "dd if=/dev/zero of=/dev/null bs=96M count=1");
    let items = [stays, unstartable, absent, hog, pod("pulled", &pulled, "exit 3")];
    client.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
    client.wait_for_event("absent", "Failed to pull");
    client.delete("pod", "absent");
    let seen = wait_for_values(
        &address,
        &[
            ("kubelet_running_pods", "", 1.0),
            ("kubelet_running_containers", "container_state=\"running\"", 1.0),
            ("kubelet_started_pods_total", "", 3.0),
            ("kubelet_started_containers_total", "\"container\"", 3.0),
            ("kubelet_started_containers_total", "\"init_container\"", 1.0),
            ("kubelet_started_containers_errors_total", "", 1.0),
            ("kubelet_terminated_containers_total", "exit_code=\"3\",reason=\"Error\"", 1.0),
            ("kubelet_terminated_containers_total", "reason=\"OOMKilled\"", 1.0),
            ("kubelet_pod_start_duration_seconds_count", "", 3.0),
            ("kubelet_image_pull_duration_seconds_count", "", 1.0),
            ("raftsman_agent_image_pulls_total", "success", 1.0),
            ("kubelet_evictions", "", 0.0),
        ],
    );
    assert_eq!(seen.faults, Vec::<String>::new());
    assert!(seen.value("raftsman_agent_image_pulls_total", "error") >= Some(1.0));
    assert!(seen.value("raftsman_agent_lease_renewals_total", "success") >= Some(1.0));
    assert!(seen.value("raftsman_agent_lease_renewal_timestamp_seconds", "") > Some(1e9));
    // Its files end this shortage, and the unused image does not.
    disk.fill(20);
    wait_for_values(&address, &[("kubelet_evictions", "nodefs.available", 1.0), ("kubelet_running_pods", "", 0.0)]);
}

#[test]
fn the_monitoring_token_reads_metrics_and_nothing_else() {
    let client = Cluster::shared("monitoring");
    let token = std::fs::read_to_string(client.data().join("monitoring.token")).unwrap();
    let seen = Exposition::parse(&client.kubectl_as(token.trim(), &["get", "--raw", "/metrics"]).ok());
    assert_eq!(missing(&seen.names(), &["apiserver_request_total", "process_max_fds"]), Vec::<&str>::new());
    for kind in ["jobs", "secrets", "nodes"] {
        let refused = client.kubectl_as(token.trim(), &["get", kind]).fails(1);
        assert!(refused.contains("Forbidden"), "{kind}: {refused}");
    }
}

#[test]
fn the_scrape_file_names_the_servers_and_agents_of_the_compose_file() {
    let (scrape, compose) = (deployed("prometheus.yml"), deployed("docker-compose.yml"));
    let jobs = scrape.lines().filter_map(|line| line.trim().strip_prefix("- targets: [")?.strip_suffix(']'));
    let jobs: Vec<Vec<&str>> = jobs.map(|list| list.split(", ").collect()).collect();
    assert_eq!(jobs.iter().map(Vec::len).collect::<Vec<_>>(), [3, 3], "{jobs:?}");
    let roles = [("server", "RAFTSMAN_LISTEN_METRICS"), ("agent", "RAFTSMAN_AGENT_LISTEN_METRICS")];
    for ((role, variable), targets) in roles.iter().zip(jobs) {
        for target in targets {
            let (host, port) = target.split_once(':').unwrap();
            assert!(compose.contains(&format!("{variable}: 0.0.0.0:{port}")), "{target} is not served");
            assert!(compose.contains(&format!("\n  {host}:\n    <<: *{role}")), "{host} is not a {role}");
        }
    }
}
