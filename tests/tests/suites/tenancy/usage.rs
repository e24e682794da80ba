//! `raftsman usage`: who is charged, and who may see it.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::fields::{each, parse};
use tests::patience::{eventually, seconds, wait_for_text};
use tests::process::{Ran, assert_has, binary};

use super::Tenant;
use crate::grpcurl;

fn usage(tenant: &Tenant, args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).arg("usage").args(args).env("RAFTSMAN_KUBECONFIG", &tenant.kubeconfig))
}

fn visible(tenant: &Tenant) -> Value {
    parse(&usage(tenant, &["-A", "-o", "json"]).ok())["items"].take()
}

#[test]
fn usage_outlives_its_namespace_and_is_hidden_from_other_tenants() {
    let shared = Cluster::shared("usage");
    let (tenant, other) = (Tenant::new(&shared, "edit"), Tenant::new(&shared, "cluster-admin"));
    let (admin, namespace) = (&tenant.admin, tenant.namespace());
    let resources = json!({"limits": {"cpu": "500m", "memory": "3Gi", "amd.com/gpu": "2"}});
    let forged = json!({"createdBy": "forged"});
    tenant.create(&json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "status": forged,
        "spec": {"nodeName": "absent", "containers": [{"name": "c", "image": "i", "resources": resources}]},
    }));
    admin.patch("pod", "p/status", &json!({"status": forged}));
    let user = format!("system:serviceaccount:{namespace}:tenant");
    assert_eq!(admin.list("pods", "")[0]["status"]["createdBy"], user);
    // A Pod whose two events reach the meter together is charged only for whole seconds.
    std::thread::sleep(seconds(2));
    tenant.kubectl(&["delete", "pod", "p", "--force"], "").ok();
    wait_for_text(&["GPU-HOURS", &user, "TOTAL"], || usage(&tenant, &[]).stdout);

    let items = visible(&tenant);
    assert_eq!(each(&items, "/user"), json!([user]));
    let hours = |name: &str| items[0][name].as_f64().unwrap();
    let tenths = ["cpuHours", "memoryGiBHours", "gpuHours"].map(|it| (10.0 * hours(it) / hours("podHours")).round());
    assert_eq!(tenths, [5.0, 30.0, 20.0]);
    let header = "user,podHours,cpuHours,memoryGiBHours,gpuHours\n";
    // The Pod's last seconds may be stored between the two reads.
    eventually(seconds(60), || {
        let start = format!("{header}{user},{},", visible(&tenant)[0]["podHours"].as_f64().unwrap());
        let csv = usage(&tenant, &["--by=user", "-ocsv"]).ok();
        if csv.starts_with(&start) { Ok(()) } else { Err(format!("{csv:?} does not start with {start:?}")) }
    });
    assert_eq!(usage(&tenant, &["--by=user", "-ocsv", "--to=2020-01-01"]).ok(), header);
    for (bad, cause) in [("--from=9999-01-01", "is after"), ("--to=2026-02-30", "--to"), ("--by=day,day", "each once")]
    {
        let ran = usage(&tenant, &[bad]);
        assert!(ran.code != Some(0) && ran.stderr.contains(cause), "{ran}");
    }

    assert_eq!(visible(&other), json!([]));
    usage(&other, &["-n", namespace]).fails(4);
    admin.delete("namespace", namespace);
    admin.wait_until_gone("namespace", namespace, seconds(60));
    assert_eq!(visible(&Tenant::new(&shared, "edit")), json!([]));
    assert_has(&grpcurl::call(admin, "raftsman.v1.UsageService/Get", &json!({"namespace": namespace})).ok(), &[&user]);
}
