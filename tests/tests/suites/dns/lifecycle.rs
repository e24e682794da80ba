//! The DNS process through failures of the agent, of itself and of API servers.

use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use tests::cluster::Daemon;
use tests::patience::{eventually, seconds};
use tests::pod_network::{PodCluster, pod};
use tests::process::{binary, copy_program};

use super::fixtures::{apply, dns_processes, probe, service};

/// How long the agent stays down. `make test SIZE=long` sets two minutes.
fn outage() -> std::time::Duration {
    seconds(std::env::var("RAFTSMAN_DNS_OUTAGE_SECONDS").map_or(3, |text| text.parse().unwrap()))
}

/// Waits until the `steady` probe has made more rounds. It does not retry, so this also shows that no earlier round failed.
#[track_caller]
fn wait_for_progress(directory: &Path) {
    let rounds = || std::fs::read_to_string(directory.join("rounds")).ok()?.parse::<u64>().ok();
    let before = eventually(seconds(90), || rounds().ok_or("the probe has not started".to_owned()));
    eventually(seconds(60), || rounds().filter(|now| *now > before + 10).ok_or(format!("stuck at round {before}")));
}

/// Waits until exactly one DNS process runs, and it is not `previous`.
#[track_caller]
fn wait_for_successor(data_dir: &Path, previous: i32) -> i32 {
    eventually(seconds(60), || match dns_processes(data_dir)[..] {
        [pid] if pid != previous => Ok(pid),
        ref pids => Err(format!("{pids:?}, previously {previous}")),
    })
}

#[track_caller]
fn wait_for_exit(data_dir: &Path) {
    eventually(seconds(60), || Some(dns_processes(data_dir)).filter(Vec::is_empty).ok_or("it still runs".to_owned()));
}

/// Starts a Pod that keeps resolving a Service and using one connection to it. Returns the directory with its progress.
fn start_steady_traffic(cluster: &PodCluster) -> PathBuf {
    let progress = cluster.team.folder().join("progress");
    std::fs::create_dir(&progress).unwrap();
    let mut steady =
        pod("steady", "n1", &probe(&format!("steady echo.default.svc.cluster.local '{}'", progress.display())));
    steady["spec"]["volumes"] = json!([{"name": "progress", "hostPath": {"path": progress}}]);
    steady["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "progress", "mountPath": progress}]);
    let echo = service("echo", &json!({"selector": {"app": "echo"}, "ports": [{"port": 7000}]}));
    apply(&cluster.admin(), &[echo, pod("echo", "n1", &probe("echo")), steady]);
    wait_for_progress(&progress);
    progress
}

#[test]
fn no_query_or_connection_is_lost_to_a_stopped_agent_or_an_upgrade() {
    let mut cluster = PodCluster::start(&["n1"]);
    let (data_dir, progress) = (cluster.team.data_dir("n1"), start_steady_traffic(&cluster));
    let first = wait_for_successor(&data_dir, 0);

    assert_eq!(cluster.team.stop("n1"), Some(0));
    std::thread::sleep(outage());
    wait_for_progress(&progress);
    cluster.team.restart("n1");
    cluster.apply(&pod("after", "n1", "getent hosts echo"));
    cluster.finish("after");
    assert_eq!(dns_processes(&data_dir), [first], "the same build keeps its process");

    // An upgrade: the agent comes back from another file.
    cluster.team.kill("n1");
    let upgraded = cluster.team.folder().join("raftsman");
    copy_program(binary("raftsman"), &upgraded);
    let mut command = cluster.team.network().command(cluster.team.place("n1"), &upgraded);
    command.args(["agent", "--node-name", "n1", "--data-dir"]).arg(&data_dir);
    let mut agent = Daemon::launch(cluster.team.folder(), "upgraded", command);
    agent.wait_ready();
    let second = wait_for_successor(&data_dir, first);
    assert_eq!(std::fs::read_link(format!("/proc/{second}/exe")).unwrap(), upgraded);
    wait_for_progress(&progress);

    // A crash loses at most the queries that the process had read, so the strict probe ends first.
    cluster.exec("steady", "kill -USR1 1");
    cluster.finish("steady");
    cluster.run(&pod("idle", "n1", "exec sleep 1000"));
    kill(Pid::from_raw(second), Signal::SIGKILL).unwrap();
    cluster.exec("idle", &probe("latency echo.default.svc.cluster.local 1")).ok();
    wait_for_successor(&data_dir, second);

    // Neither an agent nor a Pod remains.
    cluster.admin().kubectl(&["delete", "pods", "--all"]).ok();
    agent.kill();
    wait_for_exit(&data_dir);
}

#[test]
fn the_kubernetes_service_fails_over_without_the_agent() {
    let mut cluster = PodCluster::start(&[]);
    let servers = ["a", "b", "c"];
    servers[1..].iter().for_each(|server| cluster.team.join_server(server, &[]));
    cluster.team.join_agent("n1", &[]);
    let data_dir = cluster.team.data_dir("n1");

    // kubectl exec needs the agent, so the Pod takes its orders from files.
    let orders = cluster.team.folder().join("orders");
    std::fs::create_dir(&orders).unwrap();
    std::fs::copy(cluster.team.data_dir("a").join("pki/ca.crt"), orders.join("ca.crt")).unwrap();
    let script = "while sleep 0.1; do [ -e request ] || continue; rm request; \
                  curl -sS --noproxy '*' --cacert ca.crt https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT/version >new 2>&1; \
                  mv new response; done";
    let mut client = pod("client", "n1", script);
    client["spec"]["volumes"] = json!([{"name": "orders", "hostPath": {"path": orders}}]);
    client["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "orders", "mountPath": orders}]);
    client["spec"]["containers"][0]["workingDir"] = json!(orders);
    cluster.run(&client);
    eventually(seconds(90), || {
        let config = std::fs::read_to_string(data_dir.join("agent/dns/config.json")).unwrap_or_default();
        let knows = |server: &&str| config.contains(&format!("\"{}\"", cluster.team.host(server)));
        if servers.iter().all(knows) { Ok(()) } else { Err(config) }
    });
    let request = || {
        std::fs::write(orders.join("request"), "").unwrap();
        let response = eventually(seconds(60), || {
            std::fs::read_to_string(orders.join("response")).map_err(|error| error.to_string())
        });
        std::fs::remove_file(orders.join("response")).unwrap();
        assert!(response.contains("gitVersion"), "{response}");
    };
    cluster.team.kill("n1");
    // A server that hangs still accepts connections.
    for server in servers {
        cluster.team.daemon(server).signal(libc::SIGSTOP);
        request();
        cluster.team.daemon(server).signal(libc::SIGCONT);
    }
    for server in ["a", "b"] {
        cluster.team.kill(server);
        request();
    }

    // The Pod still runs, but the directory is gone.
    std::fs::remove_dir_all(data_dir.join("agent/dns")).unwrap();
    wait_for_exit(&data_dir);
}
