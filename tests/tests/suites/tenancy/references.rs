//! Objects in a tenant's own namespace that name the other one's objects. Controllers and agents act on them with their own
//! permissions.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, job};
use tests::patience::seconds;

use super::Tenant;
use super::victim::{NAME, SECRET, Victim};

/// The name of the tenant's objects. It must not appear in the other namespace.
const INTRUDER: &str = "intruder";

fn setup(name: &str) -> (Client, Tenant) {
    let other = Cluster::shared(name);
    let tenant = Tenant::new(&other, "edit");
    (other, tenant)
}

fn parsed_job(name: &str, script: &str, spec: &str) -> Value {
    serde_json::from_str(&job(name, script, spec)).unwrap()
}

fn pod(name: &str, script: &str) -> Value {
    let spec = &parsed_job(name, script, "")["spec"]["template"]["spec"];
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// References to `owner`, and to an owner that cannot be looked up, which keeps the garbage collector away.
fn owned_by(owner: &Value) -> Value {
    let meta = &owner["metadata"];
    json!([
        {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": meta["name"], "uid": meta["uid"], "controller": true, "blockOwnerDeletion": true},
        {"apiVersion": "example.com/v1", "kind": "Anchor", "name": "anchor", "uid": "anchor"},
    ])
}

#[test]
fn names_resolve_only_in_their_own_namespace() {
    let victim = Victim::new(Cluster::shared("names-of"));
    let (other, tenant) = (&victim.client.namespace, Tenant::new(&victim.client, "edit"));
    let depending = |on: &str| parsed_job(INTRUDER, "env", &format!(r#""dependsOn": [{{"name": "{on}"}}]"#));
    for on in [format!("{other}/{NAME}"), format!("../{other}/{NAME}")] {
        let rejected = tenant.kubectl(&["create", "-f", "-"], &depending(&on).to_string()).fails(1);
        assert!(rejected.contains("spec.dependsOn[0].name: Invalid value"), "{rejected}");
    }
    // A status and a uid are the server's to set.
    let mut forged = depending(NAME);
    forged["metadata"]["uid"] = victim.client.get("job", NAME)["metadata"]["uid"].clone();
    forged["status"] = json!({"dependencies": [{"name": NAME, "state": "Met"}]});
    tenant.create(&forged);
    tenant
        .admin
        .wait_for("job", INTRUDER, seconds(120), |job| job.to_string().contains(&format!("Waiting for {NAME}")));

    let mut reader = pod("reader", "env; cat /etc/hosts");
    let optional = json!({"name": NAME, "optional": true});
    reader["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": optional}, {"configMapRef": optional}]);
    reader["spec"]["subdomain"] = json!(NAME);
    tenant.create(&reader);
    let log = tenant.admin.output("reader");
    assert!(log.contains("PATH=") && !log.contains(SECRET) && !log.contains(&format!(".{other}.svc")), "{log}");

    let mut impostor = pod("impostor", "true");
    impostor["spec"]["serviceAccountName"] = json!(NAME);
    let rejected = tenant.kubectl(&["create", "-f", "-"], &impostor.to_string()).fails(1);
    assert!(rejected.contains(&format!("{}/{NAME}", tenant.namespace())), "{rejected}");
    let account = format!("--as=system:serviceaccount:{other}:{NAME}");
    assert!(tenant.kubectl(&["get", "--raw", "/api", &account], "").fails(1).contains("cannot impersonate"));

    let visible = tenant.kubectl(&["get", "jobs,pods,events", "-o", "json"], "").ok();
    victim.assert_not_in(&visible, "the tenant's namespace");
    assert_eq!(tenant.admin.list("pods", "").len(), 1, "the dependent Job has no Pod");
}

#[test]
fn a_job_adopts_no_pod_from_another_namespace() {
    let (other, tenant) = setup("adoption");
    let mut selecting =
        parsed_job(NAME, "exec sleep 3600", r#""manualSelector": true, "selector": {"matchLabels": {"app": "a"}}"#);
    selecting["spec"]["template"]["metadata"] = json!({"labels": {"app": "a"}});
    let mut intruder = pod(INTRUDER, "true");
    // Unowned Pods are indexed by namespace and by this label.
    intruder["metadata"]["labels"] = json!({"app": "a", "batch.kubernetes.io/controller-uid": other.namespace});
    intruder["spec"]["schedulingGates"] = json!([{"name": "example.com/never"}]);
    tenant.create(&intruder);
    let before = tenant.admin.get("pod", INTRUDER);
    other.create(&selecting);
    // A Job adopts before it creates.
    other.wait_for_all("pods", "app=a", seconds(120), |pods| pods.first().map(drop).ok_or("no Pod".to_owned()));
    assert_eq!(tenant.admin.get("pod", INTRUDER)["metadata"], before["metadata"]);
    other.kubectl(&["delete", "job", NAME, "--wait=false"]).ok();
}

#[test]
fn a_cron_job_counts_no_run_from_another_namespace() {
    let (other, tenant) = setup("cron-owner");
    other.kubectl(&["create", "cronjob", NAME, "--image=busybox", "--schedule=0 0 1 1 *", "--", "true"]).ok();
    let mut intruder = parsed_job(INTRUDER, "echo forged > /dev/termination-log", "");
    intruder["metadata"]["ownerReferences"] = owned_by(&other.get("cronjob", NAME));
    intruder["metadata"]["annotations"] = json!({"cronjob.kubernetes.io/instantiate": "manual"});
    tenant.create(&intruder);
    tenant.admin.wait_for_job(INTRUDER, "Complete", seconds(120));
    other.kubectl(&["create", "job", "genuine", &format!("--from=cronjob/{NAME}")]).ok();
    other
        .wait_for("cronjob", NAME, seconds(120), |cron_job| cron_job["status"]["runs"].to_string().contains("genuine"));
    let visible = other.kubectl(&["get", "cronjobs,events", "-o", "json"]).ok();
    assert!(!visible.contains(INTRUDER), "{visible}");
}

#[test]
fn an_owner_ignores_dependents_in_another_namespace() {
    let (other, tenant) = setup("owners");
    for cascade in ["orphan", "foreground"] {
        other.kubectl(&["create", "configmap", cascade]).ok();
        let owners = owned_by(&other.get("configmap", cascade));
        let metadata = json!({"name": cascade, "ownerReferences": owners, "finalizers": ["example.com/hold"]});
        tenant.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
        other.kubectl(&["delete", "configmap", cascade, &format!("--cascade={cascade}"), "--timeout=120s"]).ok();
        assert_eq!(tenant.admin.get("configmap", cascade)["metadata"]["ownerReferences"], owners, "{cascade}");
    }
}

#[test]
fn an_event_names_no_pod_of_another_namespace() {
    let (other, tenant) = setup("ports");
    let with_port = |name: &str| {
        let mut pod = pod(name, "exec sleep 3600");
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 18_431}]);
        pod["spec"]["initContainers"] = json!([{"name": "init", "image": "busybox", "command": ["true"]}]);
        pod
    };
    other.create(&with_port(SECRET));
    let mut intruder = with_port(INTRUDER);
    intruder["spec"]["nodeName"] = other.wait_for_pod(SECRET, "Running")["spec"]["nodeName"].clone();
    tenant.create(&intruder);
    let events = tenant.admin.wait_for_events("", seconds(120), "WaitingForPort");
    assert!(events.contains("which a Pod in another namespace uses") && !events.contains(SECRET), "{events}");
    tenant.kubectl(&["delete", "pod", INTRUDER, "--now", "--wait=false"], "").ok();
    other.kubectl(&["delete", "pod", SECRET, "--now", "--wait=false"]).ok();
}
