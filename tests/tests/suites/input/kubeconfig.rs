//! Which cluster and namespace a command reaches.

use std::path::Path;

use axum::http::StatusCode;
use tests::cluster::{Client, Cluster};
use tests::process::Ran;

use super::{job, raftsman_in, submit, write};

/// A kubeconfig with one context, cluster and user of this name. Its CA and token are files next to it.
fn install(client: &Client, home: &Path, file: &str, name: &str) {
    let (server, namespace) = (client.api(), &client.namespace);
    let text = format!(
        "current-context: {name}
clusters: [{{name: {name}, cluster: {{server: '{server}', certificate-authority: {name}.crt}}}}]
users: [{{name: {name}, user: {{tokenFile: {name}.token}}}}]
contexts: [{{name: {name}, context: {{cluster: {name}, user: {name}, namespace: {namespace}}}}}]
"
    );
    write(home, file, &text);
    let beside = |extension: &str| home.join(file).with_file_name(format!("{name}.{extension}"));
    std::fs::copy(client.data().join("pki/ca.crt"), beside("crt")).unwrap();
    std::fs::write(beside("token"), client.token()).unwrap();
}

/// Two namespaces, told apart by their only Job: `a` and `b`.
fn two_namespaces() -> (Client, Client) {
    let a = Cluster::shared("kubeconfig");
    let b = Client::at(a.data(), &format!("{}-b", a.namespace));
    a.kubectl_anywhere(&["create", "namespace", &b.namespace]).ok();
    submit(&a, job("a"), &[]).ok();
    submit(&b, job("b"), &[]).ok();
    (a, b)
}

#[test]
fn a_list_of_files_is_merged_as_by_kubectl() {
    let (a, b) = two_namespaces();
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    install(&a, home, "one/config", "a");
    install(&b, home, "two/config", "b");
    install(&b, home, "three/config", "a");
    write(home, "current", "current-context: b\nclusters: null\n");
    for (list, flags, expected) in [
        ("one/config:two/config", &[][..], "a"),
        ("current:one/config:two/config", &[], "b"),
        ("missing::one/config:two/config", &["--context", "b"], "b"),
        ("three/config:one/config", &[], "b"),
        ("one/config", &["--kubeconfig", "two/config"], "b"),
        ("one/config", &["-n", &b.namespace], "b"),
        ("one/config", &["-n", "", "--context", ""], "a"),
    ] {
        let mut kubectl = a.kubectl_command(&["get", "jobs", "-o", "name"]);
        let mut raftsman = raftsman_in(home, &["job", "list", "-o", "name"]);
        for command in [&mut kubectl, &mut raftsman] {
            let listed = Ran::run(command.args(flags).current_dir(home).env("KUBECONFIG", list)).ok();
            assert_eq!(listed, format!("job.batch/{expected}\n"), "{command:?}");
        }
    }
}

#[test]
fn the_dev_cluster_is_a_default_but_never_a_fallback() {
    let (a, b) = two_namespaces();
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let list = |flags: &[&str]| Ran::run(raftsman_in(home, &["job", "list", "-o", "name"]).args(flags));
    assert!(list(&[]).fails(3).contains(".kube/config does not exist"));
    install(&b, home, ".kube/config", "b");
    assert_eq!(list(&[]).ok(), "job.batch/b\n");
    install(&a, home, "state/raftsman/admin.kubeconfig", "a");
    assert_eq!(list(&[]).ok(), "job.batch/a\n");
    assert_eq!(list(&["--context", "b"]).ok(), "job.batch/b\n");
    assert!(list(&["--context", "c"]).fails(1).contains("no context \"c\""));

    write(home, "job.yaml", &job("stray"));
    write(home, "empty", "");
    let proxied = std::fs::read_to_string(home.join(".kube/config")).unwrap();
    write(home, ".kube/proxied", &proxied.replace("{server:", &format!("{{proxy-url: '{}', server:", a.api())));
    for (kubeconfig, expected) in [
        ("mistyped", "KUBECONFIG=mistyped names no existing file"),
        ("mistyped:gone", "KUBECONFIG=mistyped:gone names no existing file"),
        (".kube", "cannot read .kube"),
        ("empty", "current-context is not set"),
        ("job.yaml", "job.yaml is not a kubeconfig"),
        (".kube/proxied", "proxy-url is not supported"),
    ] {
        for args in [["job", "submit", "job.yaml"], ["job", "cancel", "a"]] {
            let said = Ran::run(raftsman_in(home, &args).env("KUBECONFIG", kubeconfig)).fails(1);
            assert!(said.contains(expected), "{said}");
        }
    }
    assert_eq!(list(&[]).ok(), "job.batch/a\n");
}

#[test]
fn a_kubernetes_cluster_in_the_default_kubeconfig_is_named_as_such() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let status = r#"{"kind":"Status","apiVersion":"v1","status":"Failure"}"#;
    // Kubernetes has no gRPC API. It rejects the path in one of these ways, depending on the user's permissions.
    for response in [
        (StatusCode::NOT_FOUND, "404 page not found\n"),
        (StatusCode::FORBIDDEN, status),
        (StatusCode::UNAUTHORIZED, ""),
    ] {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let router = axum::Router::new().fallback(move |_request: axum::body::Bytes| async move { response });
        runtime.spawn(axum::serve(listener, router).into_future());

        let home = tempfile::tempdir().unwrap();
        let contexts = "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]";
        write(
            home.path(),
            ".kube/config",
            &format!("{contexts}\nclusters: [{{name: a, cluster: {{server: '{server}'}}}}]"),
        );
        write(home.path(), "job.yaml", &job("a"));
        for args in [["job", "submit", "job.yaml"], ["job", "cancel", "a"], ["node", "drain", "a"]] {
            let said = Ran::run(&mut raftsman_in(home.path(), &args)).fails(1);
            assert!(said.contains(&format!("{server} is not a Raftsman API server")), "{said}");
        }
    }
}
