//! Where the node finds its credentials, and which hosts get them.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tests::image::Layer;
use tests::process::{Ran, write_program};
use tests::registry::{PASSWORD, Registry, USER, docker_config, written};
use tests::tokens::Tokens;

use super::server::{Reply, Server};
use crate::images::{Node, cluster, create_pod, template, wait_for_reason};

fn pull(name: &str, config: &Value) -> Ran {
    let node = Node::new();
    node.image(&["pull", name, "--registry-config", &written(node.0.path(), "config.json", &config.to_string())])
}

fn redirecting_to(address: &str) -> Server {
    let address = address.to_owned();
    Server::start(move |request| Reply::header(307, format!("Location: http://{address}{}", request.path)))
}

#[test]
fn the_configuration_is_found_without_home_and_by_docker_config() {
    let (registry, home) = (Registry::with_password(), tempfile::tempdir().unwrap());
    let name = registry.push("private", &[Layer::default().tar()], &json!({}));
    let docker = home.path().join(".docker");
    fs::create_dir(&docker).unwrap();
    written(&docker, "config.json", &docker_config(&registry.address, USER, PASSWORD));
    Ran::run(Node::new().command(&["pull", &name]).env("DOCKER_CONFIG", &docker)).ok();

    // A password file of the test's own, in a mount namespace of its own.
    let passwd = written(home.path(), "passwd", &format!("root:x:0:0::{}:/bin/sh\n", home.path().display()));
    let node = Node::new();
    let pull = node.command(&["pull", &name]);
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/passwd && exec \"$@\"", &passwd]);
    Ran::run(command.arg(pull.get_program()).args(pull.get_args()).env_remove("HOME").env_remove("DOCKER_CONFIG")).ok();
}

#[test]
fn a_broken_entry_is_reported_and_spares_the_others() {
    let server = Server::start(|request| match request.authorization.as_str() {
        "" => Reply::header(401, "WWW-Authenticate: Basic realm=\"tests\""),
        _ => Reply::Serve,
    });
    let name = server.push("1", &[]);
    let mut config = json!({"auths": {"other.example": {"auth": "?"}}});
    let said = pull(&name, &config).fails(1);
    assert!(said.contains("could not be read") && said.contains("auths[\"other.example\"]"), "{said}");
    config["auths"][&server.address] = json!({"username": USER, "password": PASSWORD});
    pull(&name, &config).ok();
}

#[test]
fn an_identity_token_is_traded_for_an_access_token() {
    let elsewhere = Server::start(|_| Reply::Serve);
    let moved = format!("Location: http://{}/token", elsewhere.address);
    let tokens = Server::start(move |request| {
        let has = |field: &str| request.method == "POST" && request.body.split('&').any(|sent| sent == field);
        if ["grant_type=refresh_token", "refresh_token=a%2Bb", "service=s"].into_iter().all(has) {
            return Reply::With(200, String::new(), json!({"access_token": "t"}).to_string());
        }
        if has("refresh_token=moved") { Reply::header(307, &moved) } else { Reply::header(400, "Server: tokens") }
    });
    let challenge = format!("WWW-Authenticate: Bearer realm=\"http://{}/token\",service=\"s\"", tokens.address);
    let server =
        Server::start(
            move |request| {
                if request.authorization == "Bearer t" { Reply::Serve } else { Reply::header(401, &challenge) }
            },
        );
    let name = server.push("1", &[]);
    // `0:`, in the form that `az acr login` writes.
    let with =
        |token: &str| pull(&name, &json!({"auths": {&server.address: {"auth": "MDo=", "identitytoken": token}}}));
    with("a+b").ok();
    assert!(with("expired").fails(1).contains("rejected the identity token"));
    with("moved").fails(1);
    assert_eq!(elsewhere.requests()[0].body, "", "the token followed a redirect");

    let node = Node::new();
    let folder = node.0.path();
    let script = "#!/bin/sh\necho '{\"Username\": \"<token>\", \"Secret\": \"a+b\"}'\n";
    write_program(folder.join("docker-credential-cloud"), script);
    let config = written(folder, "config.json", r#"{"credsStore": "cloud"}"#);
    Ran::run(node.command(&["pull", &name, "--registry-config", &config]).env("PATH", folder)).ok();
}

#[test]
fn a_redirect_logs_in_at_its_target_with_the_targets_credentials() {
    let tokens = Tokens::start();
    let registry = Registry::with_tokens(&tokens);
    let front = redirecting_to(&registry.address);
    let [public, private] = ["public", "private"].map(|name| {
        registry.push(name, &[Layer::default().tar()], &json!({}));
        format!("{}/{name}", front.address)
    });
    let of = |address: &str, password: &str| json!({"auths": {address: {"username": USER, "password": password}}});
    // The token service would reject this password, and accept the next.
    pull(&public, &of(&front.address, "for the front")).ok();
    assert!(pull(&private, &of(&front.address, PASSWORD)).fails(1).contains("pull access denied"));
    pull(&private, &of(&registry.address, PASSWORD)).ok();
    assert!(front.requests().iter().all(|request| request.authorization.is_empty()));
}

#[test]
fn storage_behind_a_redirect_gets_no_credentials() {
    let storage = Server::start(|_| Reply::Serve);
    storage.push("1", &[Layer::default().tar()]);
    let address = storage.address.clone();
    let server = Server::start(move |request| match request.authorization.as_str() {
        "" => Reply::header(401, "WWW-Authenticate: Basic realm=\"tests\""),
        _ => Reply::header(302, format!("Location: http://{address}{}", request.path)),
    });
    let config = json!({"auths": {&server.address: {"username": USER, "password": PASSWORD}}});
    pull(&format!("{}/app:1", server.address), &config).ok();
    assert_eq!(storage.requests().iter().map(|request| request.authorization.as_str()).collect::<Vec<_>>(), [""; 3]);
}

#[test]
fn an_image_that_a_pods_secret_got_through_a_redirect_stays_private() {
    let (registry, cluster) = (Registry::with_password(), cluster());
    let client = cluster.client();
    registry.push("private:1", &[Layer::busybox().tar()], &json!({}));
    let front = redirecting_to(&registry.address);
    let image = format!("{}/private:1", front.address);
    let data = json!({".dockerconfigjson": docker_config(&registry.address, USER, PASSWORD)});
    let kind = "kubernetes.io/dockerconfigjson";
    client.create(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "type": kind, "stringData": data}),
    );
    create_pod(&client, "member", template(&image, "true", json!({"imagePullSecrets": [{"name": "key"}]})));
    client.wait_for_pod("member", "Succeeded");
    create_pod(&client, "other", template(&image, "true", json!({})));
    let message = wait_for_reason(&client, "other", &["ErrImagePull", "ImagePullBackOff"]);
    assert!(message.contains("requires credentials"), "{message}");
}
