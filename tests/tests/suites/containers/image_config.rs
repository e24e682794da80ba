//! An image's command, volumes and links, as containerd and runc treat them.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::image::Layer;
use tests::registry::Registry;

use super::{create_all, pod, with};

#[test]
fn an_image_runs_as_it_was_written() {
    let (registry, cluster) = (Registry::start(), Cluster::start(&["--image-root", "unused=/"]));
    let client = cluster.client();
    let files = Layer::default()
        .folder("data", 0o755)
        .file("data/seed", 0o644, b"seed\n")
        .folder("etc", 0o755)
        .symlink("etc/resolv.conf", "../run/resolve/stub.conf")
        .symlink("work", "/srv/current");
    let config = json!({
        "Entrypoint": ["sh", "-c"], "Cmd": ["echo pid=$$ '$(A)'"], "WorkingDir": "/work",
        "Volumes": {"/data": {}, "cache/new": {}, "/": {}, "/data/seed": {}},
    });
    let image = registry.push("app", &[Layer::busybox().tar(), files.tar()], &config);
    let run = |name, more: &Value| {
        let main = json!({"name": "main", "image": image, "env": [{"name": "A", "value": "1"}]});
        let resolver = json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["127.0.0.53"]}});
        pod(name, &with(main, more), &resolver)
    };
    let writes =
        "for dir in /data /cache/new /etc /; do (echo x > $dir/x) 2> /dev/null && echo $dir; done; cat /data/seed";
    create_all(
        &client,
        &[
            run("command", &json!({})),
            run("links", &json!({"args": ["echo $(A); pwd -P; cat /etc/resolv.conf"]})),
            run("volumes", &json!({"args": [writes], "securityContext": {"readOnlyRootFilesystem": true}})),
        ],
    );
    assert_eq!(client.output("command"), "pid=1 $(A)\n");
    assert_eq!(client.output("links"), "1\n/srv/current\nnameserver 127.0.0.53\n");
    assert_eq!(client.output("volumes"), "/data\n/cache/new\nseed\n");
}
