//! An API server with several store endpoints.

use serde_json::json;
use tests::cluster::Daemon;
use tests::connection::Error;
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::sim::scenario;

#[test]
fn an_api_server_leaves_a_store_that_does_not_answer() {
    scenario(|| {
        let stores = Members::start(Program::Store);
        let endpoints: Vec<String> = (0..stores.count()).map(|index| stores.client_url(index)).collect();
        let (endpoints, pki) = (endpoints.join(","), stores.pki().join("a").display().to_string());
        let api = format!("{}:6443", stores.host(0));
        let args = ["apiserver", "--listen-api", &api, "--pki-dir", &pki, "--store-endpoints", &endpoints];
        let _api = Daemon::start(stores.folder(), "apiserver", &args);
        let client = stores.admin(0, "default");
        client.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "before"}}));
        // It talks to the first; who is frozen keeps its connections, so only pings tell.
        stores.freeze(0);
        let after = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "after"}});
        eventually(seconds(30), || match client.try_create(&after) {
            Ok(()) | Err(Error::Status { code: 409, .. }) => Ok(()),
            Err(error) => Err(error.to_string()),
        });
        assert!(["before", "after"].iter().all(|name| client.find("configmap", name).is_some()));
        stores.thaw(0);
    });
}
