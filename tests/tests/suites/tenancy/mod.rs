//! A user with a role in one namespace reads and changes nothing in another: not through any route or RPC, and not through
//! objects that refer to the other namespace.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod references;
mod routes;
mod rpcs;
mod usage;
mod victim;

use std::path::PathBuf;

use tests::cluster::{Client, Cluster};
use tests::patience::eventually;
use tests::patience::seconds;
use tests::process::Ran;

use victim::Victim;

/// Routes or methods that are walked at a time. The server gives one caller eight seats for each core.
const CONCURRENCY: usize = 8;

/// A user who is bound to a ClusterRole in one namespace.
struct Tenant {
    /// The admin's client for the tenant's namespace.
    admin: Client,
    token: String,
    kubeconfig: PathBuf,
    _directory: tempfile::TempDir,
}

impl Tenant {
    /// Takes no turn of its own on the shared cluster: a test that waits for a second one could deadlock.
    fn new(beside: &Client, role: &str) -> Tenant {
        let admin = Client::at(beside.data(), &format!("{role}-for-{}", beside.namespace.replace('-', "")));
        let namespace = admin.namespace.as_str();
        admin.create_namespace();
        admin.kubectl(&["create", "serviceaccount", "tenant"]).ok();
        let account = format!("--serviceaccount={namespace}:tenant");
        admin.kubectl(&["create", "rolebinding", "tenant", "--clusterrole", role, &account]).ok();
        let token = admin.kubectl(&["create", "token", "tenant"]).ok().trim().to_owned();
        let directory = tempfile::tempdir().unwrap();
        let kubeconfig = directory.path().join("kubeconfig");
        let config = serde_json::json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": admin.api(), "certificate-authority": admin.data().join("pki/ca.crt")}}],
            "users": [{"name": "c", "user": {"token": token}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c", "namespace": namespace}}],
        });
        std::fs::write(&kubeconfig, config.to_string()).unwrap();
        let tenant = Tenant { admin, token, kubeconfig, _directory: directory };
        eventually(seconds(60), || {
            let listed = tenant.kubectl(&["get", "secrets"], "");
            if listed.code == Some(0) { Ok(()) } else { Err(listed.to_string()) }
        });
        tenant
    }

    fn namespace(&self) -> &str {
        &self.admin.namespace
    }

    fn kubectl(&self, args: &[&str], input: &str) -> Ran {
        Ran::with_input(self.admin.kubectl_command(args).env("KUBECONFIG", &self.kubeconfig), input.as_bytes())
    }

    #[track_caller]
    fn create(&self, object: &serde_json::Value) {
        self.kubectl(&["create", "-f", "-"], &object.to_string()).ok();
    }
}

#[test]
fn no_route_or_rpc_reaches_another_namespace() {
    let victim = Victim::new(Cluster::shared("walk"));
    let before = victim.snapshot();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // A rule on `*` also matches cluster-scoped resources, so the second role finds requests that are authorized in the wrong scope.
    let addresses = victim.addresses();
    for (role, addresses) in [("edit", &addresses[..]), ("cluster-admin", &addresses[..1])] {
        let tenant = Tenant::new(&victim.client, role);
        let routes = runtime.block_on(routes::walk(&tenant, &victim, addresses));
        let rpcs = runtime.block_on(rpcs::walk(&tenant, &victim, addresses));
        println!("{role}: {routes} REST requests and {rpcs} RPCs");
    }
    assert_eq!(victim.snapshot(), before);
}
