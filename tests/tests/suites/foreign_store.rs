//! The API server on a store that is not ours: a real etcd cluster of three members with mutual TLS, two
//! `raftsman server --store-endpoints` beside each other on it, and an agent that knows both.

use tests::cluster::Daemon;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::process::{binary, example, free_port};
use tests::runs::Runs;

const WIDE: &str = r#"{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "wide"}, "spec": {"parallelism": 300, "completions": 300,
  "template": {"spec": {"restartPolicy": "Never", "nodeSelector": {"there": "is-none"}, "containers": [{"name": "a", "image": "a"}]}}}}"#;

/// A control plane without a store of its own; its API listens where the member of the same number would.
fn start_server(etcd: &Members, index: usize) -> Daemon {
    let name = etcd.name(index);
    let data = etcd.folder().join(format!("server-{name}")).display().to_string();
    let (pki, api) = (etcd.pki().join(name), format!("{}:6443", etcd.host(index)));
    let file = |name: &str| pki.join(name).display().to_string();
    let endpoints: Vec<String> = (0..etcd.count()).map(|index| etcd.client_url(index)).collect();
    let (endpoints, folder) = (endpoints.join(","), pki.display().to_string());
    let (ca, certificate, key) = (file("store-ca.crt"), file("store-client.crt"), file("store-client.key"));
    let mut args = vec!["server", "--name", name, "--data-dir", &data, "--pki-dir", &folder, "--listen-api", &api];
    args.extend(["--store-endpoints", &endpoints]);
    // The other one finds the same files in --pki-dir by itself.
    if index == 0 {
        args.extend(["--store-ca", &ca, "--store-cert", &certificate, "--store-key", &key]);
    }
    Daemon::start(etcd.folder(), &format!("server-{name}"), &args)
}

#[test]
fn jobs_run_on_an_etcd_cluster_and_survive_its_members_and_ours() {
    let mut etcd = Members::start_with(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Etcd) });
    let mut first = start_server(&etcd, 0);
    let _second = start_server(&etcd, 1);
    let _agent = etcd.agent("n1");
    let client = etcd.admin(0, "default");

    client.kubectl(&["create", "-f", &example("pi.yaml")]).ok();
    client.wait_for_job("pi", "Complete", seconds(120));
    let pi = client.kubectl(&["logs", "job/pi"]).ok();
    assert!(pi.starts_with("3.14159265358979"), "{pi}");

    // A stock etcd takes less in one transaction than our store. The Pods of a wide Job are made all the same; no node fits them.
    client.create_from(WIDE);
    client.wait_for_all("pods", "job-name=wide", seconds(60), |pods| match pods.len() {
        300 => Ok(()),
        some => Err(format!("{some} Pods of 300 are there")),
    });
    client.delete("job", "wide");

    // The example's half minutes are two seconds here.
    let paral = std::fs::read_to_string(example("paral.yaml")).expect("an example").replace("sleep 30", "sleep 2");
    client.create_from(&paral);
    client.wait_for("job", "paral", seconds(60), |job| job["status"]["succeeded"].as_u64() > Some(0));
    let leader = etcd.leader();
    etcd.kill(leader);
    let paral = client.wait_for_job("paral", "Complete", seconds(120));
    assert_eq!(paral["status"]["succeeded"], 8, "{}", paral["status"]);
    assert!(paral["status"]["failed"].is_null(), "{}", paral["status"]);

    // The first holds the claims. Nobody is preferred on a foreign store: the second inherits them after their lease.
    first.kill();
    let client = etcd.admin(1, "default");
    let runs = Runs::new(etcd.folder(), "heirs", 4);
    client.create_from(&runs.manifest(2, 1));
    client.wait_for_job("heirs", "Complete", seconds(120));
    runs.expect_each_once(&client);
}

#[test]
fn a_store_that_is_not_there_is_waited_for() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let mut command = std::process::Command::new(binary("raftsman"));
    let endpoint = format!("http://127.0.0.1:{}", free_port());
    command.args(["apiserver", "--insecure", "--listen-api", "127.0.0.1:0", "--store-endpoints", &endpoint]);
    let mut daemon = Daemon::launch(folder.path(), "apiserver", command);
    eventually(seconds(60), || match daemon.log().contains("cannot read from the store; retrying") {
        true => Ok(()),
        false => Err(daemon.log()),
    });
    assert!(daemon.ended().is_none(), "{}", daemon.log());
    assert_eq!(daemon.stop(), Some(0));
}
