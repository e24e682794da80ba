//! Indexes, manifests and configurations in forms that the OCI specification or containerd allows.

use serde_json::{Value, json};
use tests::image::Layer;

use super::server::{Reply, Server};
use crate::images::Node;

#[test]
fn nulls_nested_indexes_and_kernel_names_of_architectures_are_accepted() {
    let server = Server::start(|_| Reply::Serve);
    let tars = [Layer::default().file("f", 0o644, b"content").tar()];
    let put = |document: &Value| server.put(document.to_string().as_bytes());
    let entry = |manifest: &Value, architecture: &str| {
        let mut entry = put(manifest);
        entry["platform"] = json!({"os": "linux", "architecture": architecture, "variant": null});
        entry["annotations"] = Value::Null;
        entry
    };
    let config = json!({"User": null, "WorkingDir": null, "StopSignal": null, "Env": null, "Volumes": null});
    let nulls = server.manifest(&tars, json!({"os": "linux", "variant": null, "config": config}));
    let own = std::env::consts::ARCH;
    let aliased = server.manifest(&tars, json!({"os": "linux", "architecture": own}));
    let foreign = json!({"manifests": [entry(&server.manifest(&[], json!({})), "mips")]});
    let index = json!({"manifests": [entry(&aliased, own)]});
    let nested = json!({"manifests": [put(&foreign), put(&json!({"manifests": [put(&index)]}))]});
    for (tag, document) in [("nulls", nulls), ("aliased", aliased), ("index", index), ("nested", nested)] {
        let node = Node::new();
        node.image(&["pull", &server.tag(tag, &document)]).ok();
        assert_eq!(node.read("f").as_deref(), Some("content"), "{tag}");
    }
    let said = Node::new().image(&["pull", &server.tag("foreign", &foreign)]).fails(1);
    assert!(said.contains("no match for platform"), "{said}");
}
