//! Registries that throttle, fail for a moment, or take their time.

use std::sync::Mutex;
use std::time::Instant;

use serde_json::json;
use tests::image::Layer;
use tests::patience::{eventually, seconds};

use super::server::{Reply, Server, digest};
use crate::images::{Node, cluster, create_pod, template};

fn layer(name: &str) -> Vec<u8> {
    Layer::default().file(name, 0o644, b"content").tar()
}

#[test]
fn every_kind_of_request_is_retried() {
    let tokens = Server::start(|request| match request.repeats {
        0 => Reply::header(503, "Server: busy"),
        _ => Reply::With(200, String::new(), json!({"token": "t"}).to_string()),
    });
    let challenge = format!("WWW-Authenticate: Bearer realm=\"http://{}/token\"", tokens.address);
    let failed = Mutex::new(Vec::new());
    let server = Server::start(move |request| {
        let mut failed = failed.lock().unwrap();
        if request.authorization != "Bearer t" {
            return Reply::header(401, &challenge);
        }
        if failed.contains(&request.path) {
            return Reply::Serve;
        }
        failed.push(request.path.clone());
        Reply::header([429, 502, 408][failed.len() % 3], "Server: busy")
    });
    let node = Node::new();
    node.image(&["pull", &server.push("1", &[layer("f")])]).ok();
    assert_eq!(node.read("f").as_deref(), Some("content"));
}

/// The index and the manifest are two requests, so a pull that starts over would fail for ever.
#[test]
fn retry_after_is_obeyed_under_a_strict_rate_limit() {
    let last = Mutex::new(None::<Instant>);
    let server = Server::start(move |request| {
        let is_early = request.path.contains("/manifests/")
            && last.lock().unwrap().replace(Instant::now()).is_some_and(|last| last.elapsed() < seconds(2));
        if is_early { Reply::header(429, "Retry-After: 2") } else { Reply::Serve }
    });
    let manifest = server.put(server.manifest(&[layer("f")], json!({})).to_string().as_bytes());
    Node::new().image(&["pull", &server.tag("1", &json!({"manifests": [manifest]}))]).ok();
    assert!(server.requests().iter().all(|request| request.repeats < 2), "it asked too early");
}

#[test]
fn a_long_retry_after_fails_the_pull_at_once() {
    let server = Server::start(|_| Reply::header(429, "Retry-After: 21600"));
    let said = Node::new().image(&["pull", &server.push("1", &[])]).fails(1);
    assert!(said.contains("429 Too Many Requests; the registry asks to retry after 21600 s"), "{said}");
    assert_eq!(server.requests().len(), 1);
}

#[test]
fn a_layer_may_begin_later_than_the_stall_timeout() {
    let slow = digest(&layer("f"));
    let server = Server::start(move |request| {
        if request.path.ends_with(&slow) {
            std::thread::sleep(seconds(31));
        }
        Reply::Serve
    });
    Node::new().image(&["pull", &server.push("1", &[layer("f")])]).ok();
}

#[test]
fn large_pulls_do_not_hold_up_a_small_one_and_end_with_their_pods() {
    let endless: Vec<Vec<u8>> = (0..8).map(|index| layer(&index.to_string())).collect();
    let digests: Vec<String> = endless.iter().map(|tar| digest(tar)).collect();
    let server = Server::start(move |request| {
        if digests.iter().any(|digest| request.path.ends_with(digest)) { Reply::Hang } else { Reply::Serve }
    });
    let cluster = cluster();
    let client = cluster.client();
    let hanging = |expected| {
        eventually(
            seconds(60),
            || if server.hanging() == expected { Ok(()) } else { Err(server.hanging().to_string()) },
        );
    };
    create_pod(&client, "first", template(&server.push("first", &endless[..4]), "true", json!({})));
    hanging(4);
    create_pod(&client, "second", template(&server.push("second", &endless[4..]), "true", json!({})));
    create_pod(&client, "small", template(&server.push("small", &[Layer::busybox().tar()]), "true", json!({})));
    client.wait_for_pod("small", "Succeeded");
    hanging(5);
    ["first", "second"].iter().for_each(|name| client.delete("pod", name));
    hanging(0);
}
