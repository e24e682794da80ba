//! What an idle node costs a server: its connections, and the memory of its streams.

use std::fs;

use client::watch::{Event, WatchOptions};
use proto::core_v1::ConfigMap;
use serde_json::json;
use tests::cluster::{Client, Cluster, Daemon};
use tests::exposition::Exposition;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, wait_until};

fn metric(admin: &Client, name: &str, label: &str) -> f64 {
    Exposition::parse(&admin.get_raw("/metrics").unwrap()).value(name, label).unwrap_or_default()
}

/// The bytes that the server has allocated, from its next sample.
fn allocated(admin: &Client) -> f64 {
    let sample = || metric(admin, "raftsman_capacity_used_bytes", r#"resource="memory""#);
    let earlier = sample();
    wait_until("the server measures its memory", || sample() != earlier);
    sample()
}

/// The number of TCP connections that a daemon has open to the port of `url`.
fn connections(daemon: &Daemon, url: &str) -> usize {
    let port: u16 = url.rsplit(':').next().unwrap().parse().unwrap();
    let files = fs::read_dir(format!("/proc/{}/fd", daemon.pid())).unwrap();
    let files: Vec<_> = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()).collect();
    let is_open = |socket: &&str| {
        let columns: Vec<_> = socket.split_whitespace().collect();
        columns[2].ends_with(&format!(":{port:04X}")) && files.contains(&format!("socket:[{}]", columns[9]).into())
    };
    fs::read_to_string(format!("/proc/{}/net/tcp", daemon.pid())).unwrap().lines().filter(is_open).count()
}

#[test]
fn certificate_checks_share_the_agents_connection_also_after_an_outage() {
    let flags = vec!["--allow-simulated-nodes".to_owned()];
    let setup = Setup { count: 1, flags, nodes: vec!["n".into()], ..Setup::of(Program::Server) };
    let mut members = Members::start_with(setup);
    let agent = members.simulated_agent("n");
    let has_one_connection = |members: &Members| {
        let checks = metric(&members.admin(0, "default"), "grpc_server_handled_total", r#"grpc_method="Check""#);
        match connections(&agent, &members.api_url(0)) {
            1 if checks >= 2.0 => Ok(()),
            open => Err(format!("{open} connections after {checks} checks")),
        }
    };
    eventually(seconds(60), || has_one_connection(&members));

    members.kill(0);
    // Longer than the interval, so that a check fails.
    std::thread::sleep(seconds(6));
    members.restart(0);
    eventually(seconds(60), || has_one_connection(&members));
}

#[test]
fn a_waiting_stream_keeps_neither_its_handler_nor_its_first_message() {
    const STREAMS: usize = 500;
    const BYTES_MAX: f64 = 16_000.0;
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let admin = cluster.client();
    let data = json!({"text": "x".repeat(20_000)});
    admin.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": data}));
    let before = allocated(&admin);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _watches = runtime.block_on(async {
        let api = client::Client::connect(&client::Config::from_kubeconfig(admin.kubeconfig()).unwrap()).unwrap();
        let options = WatchOptions { field_selector: "metadata.name=large".into(), ..WatchOptions::default() };
        let mut watches = Vec::new();
        for _ in 0..STREAMS {
            let mut watch = api.watch::<ConfigMap>(options.clone()).await.unwrap();
            assert!(matches!(watch.next().await.unwrap().unwrap().events[0], Event::Added(_)));
            watches.push(watch);
        }
        watches
    });
    let bytes = (allocated(&admin) - before) / STREAMS as f64;
    assert!(bytes < BYTES_MAX, "{bytes} bytes for each stream");
}
