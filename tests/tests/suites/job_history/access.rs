//! Who may read records and retry from them.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::job_history::{fail, history, idle_job, results};
use tests::patience::seconds;
use tests::process::{Ran, binary};

/// Runs `raftsman ARGS` as a ServiceAccount of the client's namespace.
fn runner(admin: &Client, account: &str) -> impl Fn(&[&str]) -> Ran {
    admin.kubectl(&["create", "serviceaccount", account]).ok();
    let token = admin.kubectl(&["create", "token", account]).ok();
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c", "namespace": admin.namespace}}],
        "clusters": [{"name": "c", "cluster": {"server": admin.api(), "certificate-authority": admin.data().join("pki/ca.crt")}}],
        "users": [{"name": "c", "user": {"token": token.trim()}}],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
    move |args| Ran::run(Command::new(binary("raftsman")).args(args).env("RAFTSMAN_KUBECONFIG", file.path()))
}

fn bind(admin: &Client, account: &str, role: &str) {
    admin
        .kubectl(&["create", "rolebinding", account, role, &format!("--serviceaccount={}:{account}", admin.namespace)])
        .ok();
}

#[test]
fn records_need_get_on_their_jobs() {
    let (admin, other) = (Cluster::shared("history"), Cluster::shared("history"));
    for (client, name) in [(&admin, "open"), (&admin, "secret"), (&other, "foreign")] {
        client.create(&idle_job(name));
        client.delete("job", name);
    }
    let [viewer, narrow, nobody] = ["viewer", "narrow", "nobody"].map(|account| runner(&admin, account));
    bind(&admin, "viewer", "--clusterrole=view");
    admin.kubectl(&["create", "role", "one", "--verb=get", "--resource=jobs", "--resource-name=open"]).ok();
    bind(&admin, "narrow", "--role=one");

    assert_eq!(viewer(&["job", "history", "-A", "-o", "name"]).ok(), "job.batch/secret\njob.batch/open\n");
    viewer(&["job", "history", "-n", &other.namespace]).fails(4);
    viewer(&["job", "retry", "open"]).fails(4);
    assert_eq!(narrow(&["job", "history", "open", "-o", "name"]).ok(), "job.batch/open\n");
    assert_eq!(narrow(&["job", "history", "-A", "-o", "name"]).ok(), "");
    narrow(&["job", "history"]).fails(4);
    narrow(&["job", "history", "secret"]).fails(4);
    nobody(&["job", "history", "-A"]).fails(4);
    assert_eq!(results(&admin, &["-A", "foreign"]), ["foreign Cancelled"]);
}

#[test]
fn a_retry_of_a_deleted_job_is_the_callers_and_passes_todays_admission() {
    let admin = Cluster::shared("history");
    let mut job = idle_job("host");
    job["spec"]["managedBy"] = Value::Null;
    job["spec"]["suspend"] = json!(true);
    job["status"] = json!({"createdBy": "forged"});
    admin.create(&job);
    admin.patch("job", "host/status", &json!({"status": {"createdBy": "forged"}}));
    admin.delete("job", "host");
    assert_eq!(history(&admin, &["host"])[0]["startedBy"], "admin");

    let editor = runner(&admin, "editor");
    bind(&admin, "editor", "--clusterrole=edit");
    editor(&["job", "retry", "host"]).ok();
    admin.delete("job", "host-r1");
    assert_eq!(
        history(&admin, &["host-r1"])[0]["startedBy"],
        format!("system:serviceaccount:{}:editor", admin.namespace)
    );

    let retrier = runner(&admin, "retrier");
    admin.create(
        &json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "retry"}, "rules": [
            {"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["get", "list"]},
            {"apiGroups": ["batch"], "resources": ["jobs/retry"], "verbs": ["create"]},
        ]}),
    );
    bind(&admin, "retrier", "--role=retry");
    assert!(retrier(&["job", "retry", "host"]).fails(4).contains(r#"cannot create resource "jobs""#));

    admin.kubectl(&["label", "namespace", &admin.namespace, "pod-security.kubernetes.io/enforce=restricted"]).ok();
    admin.raftsman(&["job", "retry", "host"]).ok();
    admin.raftsman(&["job", "resume", "host-r2"]).ok();
    admin.wait_for_events("involvedObject.name=host-r2", seconds(120), "violates PodSecurity");
    admin.delete("job", "host-r2");
}

#[test]
fn a_new_namespace_of_the_same_name_has_no_records() {
    let client = Cluster::shared("history");
    client.create(&idle_job("failed"));
    fail(&client, "failed", json!({}));
    client.create(&idle_job("running"));
    assert_eq!(results(&client, &[]), ["failed Failed"]);
    client.start_delete("namespace", &client.namespace);
    client.wait_until_gone("namespace", &client.namespace, seconds(120));
    client.create_namespace();
    assert_eq!(results(&client, &[]), [""; 0]);
    assert!(client.raftsman(&["job", "retry", "failed"]).fails(1).contains("not found"));
}
