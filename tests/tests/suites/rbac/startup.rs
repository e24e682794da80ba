//! What happens to roles when a server starts.

use client::{Config, Group, GroupResult, ListOptions, Write};
use proto::core_v1::ConfigMap;
use proto::meta_v1::ObjectMeta;
use proto::rbac_v1::{RoleBinding, RoleRef, Subject};
use serde_json::json;
use tests::cluster::{Client, Cluster, Daemon, RECORDED_NODE, RELEASE_0_1};
use tests::patience::seconds;
use tests::process::free_port;

use super::{User, assert_has, refused, sh};

fn start(directory: &std::path::Path, api: &str) -> Daemon {
    let data = directory.join("data").display().to_string();
    let args = ["dev", "--data-dir", &data, "--listen-api", api, "--listen-client", "127.0.0.1:0"];
    Daemon::start(directory, "dev", &args)
}

fn connect(client: &Client) -> client::Client {
    client::Client::connect(&Config::from_kubeconfig(client.kubeconfig()).unwrap()).unwrap()
}

#[test]
fn the_data_of_release_0_1_gets_the_default_roles_and_each_start_repairs_them() {
    let mut cluster = Cluster::start_from(RELEASE_0_1);
    let admin = cluster.client();
    admin.wait_for("clusterrole", "edit", seconds(60), |_| true);
    let user = User::new(&admin, "user");
    assert_has(&sh(&user, "k api-resources; k auth whoami").ok(), "system:serviceaccount:default:user");
    refused(&user, "k get pods", "Forbidden");
    sh(&User::bound_to(&admin, "viewer", "view"), "k get pods").ok();

    let custom = json!({"verbs": ["get"], "nonResourceURLs": ["/custom"]});
    let kept = json!({"metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}, "subjects": null});
    let damage = format!(
        "k delete clusterrole view; k patch clusterrole system:monitoring -p '{}'
        k patch clusterrolebinding raftsman:anonymous-reviews -p '{kept}'
        k delete clusterrolebinding system:monitoring; k create clusterrolebinding system:monitoring --clusterrole edit --user u",
        json!({"rules": [custom]}),
    );
    sh(&admin, &damage).ok();

    cluster.kill_and_restart(&[RECORDED_NODE]);
    let rules = admin.get("clusterrole", "system:monitoring")["rules"].clone();
    assert!(rules[0] == custom && rules.to_string().contains("/metrics"), "{rules}");
    assert_has(&admin.get("clusterrole", "view")["rules"].to_string(), "pods/log");
    assert_eq!(admin.get("clusterrolebinding", "system:monitoring")["roleRef"]["name"], "system:monitoring");
    assert!(admin.get("clusterrolebinding", "raftsman:anonymous-reviews")["subjects"].is_null());
}

/// `RAFTSMAN_TEST_BINDINGS` sets their number.
#[test]
fn a_server_that_loads_many_bindings_never_denies_falsely() {
    let count: usize = std::env::var("RAFTSMAN_TEST_BINDINGS").map_or(4000, |count| count.parse().unwrap());
    let (directory, api) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
    let mut daemon = start(directory.path(), &api);
    let admin = Client::at(&directory.path().join("data"), "default");
    // A token from the file is accepted before the store has been read, unlike a ServiceAccount's.
    let pki = admin.data().join("pki");
    let token = format!(
        "k create rolebinding zed --clusterrole view --user zed >&2; $RAFTSMAN token create --user zed --pki-dir {}",
        pki.display()
    );
    let user = User::with_token(&admin, &sh(&admin, &token).ok());
    let binding = |number: usize| RoleBinding {
        metadata: Some(ObjectMeta { namespace: "default".into(), name: format!("b{number}"), ..Default::default() }),
        subjects: vec![Subject { kind: "User".into(), name: format!("u{number}"), ..Default::default() }],
        role_ref: Some(RoleRef { kind: "ClusterRole".into(), name: "edit".into(), ..Default::default() }),
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let group =
        |first| Group { writes: (first..first + 200).map(binding).map(Write::create).collect(), ..Default::default() };
    for first in (0..count).step_by(200) {
        let results = runtime.block_on(connect(&admin).commit(vec![group(first)])).unwrap();
        assert!(matches!(results[..], [GroupResult::Committed { .. }]), "{results:?}");
    }

    daemon.kill();
    std::thread::scope(|threads| {
        let starting = threads.spawn(|| start(directory.path(), &api));
        let begun = std::time::Instant::now();
        while let Err(error) = runtime.block_on(connect(&user).list::<ConfigMap>(ListOptions::namespace("default"))) {
            assert!(!error.is_unauthorized() && begun.elapsed() < seconds(120), "{error}");
            std::thread::sleep(seconds(1) / 100);
        }
        drop(starting.join().unwrap());
    });
}
