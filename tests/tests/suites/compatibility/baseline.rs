//! The data of a release before the previous one is served only when no member holds its cluster version back.

use std::fs;

use serde_json::{Value, json};
use tests::cluster::Daemon;
use tests::exposition::scrape;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has};
use tests::turn::HEAVY;

use super::data::claim_addresses;
use super::{etcdctl, expected, raftsman, unpack};

const RELEASE: &str = "589df17d";
const HELD_BACK: &str = "it is held back by member c. Start every member with this release, or remove one that is lost \
                         (raftsman member remove c)";

#[test]
fn nothing_is_served_or_changed_until_the_missing_member_is_removed() {
    let _turn = HEAVY.take();
    let _addresses = claim_addresses();
    let dir = tempfile::tempdir().unwrap();
    let expected = expected(RELEASE, "cluster.json");
    unpack(RELEASE, "cluster.tar.gz", dir.path());
    let host = |name: &str| expected["hosts"][name].as_str().unwrap();
    let cluster = ["a", "b", "c"].map(|name| format!("{name}=http://{}:2380", host(name))).join(",");
    let format = || {
        let marker: Value = serde_json::from_slice(&fs::read(dir.path().join("a/store/member.json")).unwrap()).unwrap();
        marker["format"].as_u64().unwrap()
    };
    let released_format = format();
    let mut servers = ["a", "b"].map(|name| {
        let mut command = raftsman(&["server", "--insecure", "--name", name, "--initial-cluster", &cluster]);
        for (flag, port) in [("client", 2379), ("peer", 2380), ("api", 6443)] {
            command.arg(format!("--listen-{flag}={}:{port}", host(name)));
        }
        command.arg("--data-dir").arg(dir.path().join(name));
        Daemon::launch(dir.path(), name, command)
    });
    let kubeconfig = dir.path().join("kubeconfig");
    let config = json!({
        "clusters": [{"name": "a", "cluster": {"server": format!("http://{}:6443", host("a"))}}],
        "contexts": [{"name": "a", "context": {"cluster": "a"}}],
        "current-context": "a",
    });
    fs::write(&kubeconfig, config.to_string()).unwrap();
    let run = |args: &[&str]| Ran::run(raftsman(args).arg("--kubeconfig").arg(&kubeconfig));
    let store = format!("http://{}:2379", host("a"));

    eventually(seconds(90), || if servers[0].log().contains(HELD_BACK) { Ok(()) } else { Err(servers[0].log()) });
    assert_has(&run(&["job", "list"]).stderr, &[HELD_BACK]);
    assert_has(&run(&["status", "-o=json"]).stdout, &["UpgradeBlocked", HELD_BACK]);
    eventually(seconds(60), || {
        let finding =
            scrape(&format!("{}:6443", host("a")))?.value("raftsman_health_findings", r#"kind="UpgradeBlocked""#);
        if finding == Some(1.0) { Ok(()) } else { Err(format!("the finding's metric is {finding:?}")) }
    });
    let keys = etcdctl(&store, &["get", "--prefix", "/registry/", "--keys-only"]).ok();
    let is_registration = |key: &str| key.starts_with("/registry/raftsman.io/");
    assert!(keys.split_whitespace().all(is_registration), "no object is written: {keys}");
    assert_eq!(format(), released_format, "the release can still open its directory");

    run(&["member", "remove", "c"]).ok();
    servers.iter_mut().for_each(Daemon::wait_ready);
    run(&["job", "list"]).ok();
    assert!(!run(&["status", "-o=json"]).stdout.contains("UpgradeBlocked"));
    assert!(format() > released_format);
    let pairs = |listing: &str| serde_json::from_str::<Value>(listing).unwrap()["kvs"].take();
    let released = pairs(expected["commands"][1][1].as_str().unwrap());
    assert!(released.is_array());
    let revision = format!("--rev={}", expected["compacted"]);
    assert_eq!(pairs(&etcdctl(&store, &["get", "--prefix", "key", &revision, "-w=json"]).ok()), released);
}
