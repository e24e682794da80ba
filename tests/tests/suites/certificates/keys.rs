//! Rotation of the cluster key and the service account key, by the procedure for a stolen server.

mod issuer;

use std::path::Path;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use pki::seal::ClusterKey;
use serde_json::json;
use tests::bucket::Bucket;
use tests::cluster::{Client, Cluster};
use tests::patience::{eventually, until_ok, wait_for_text};
use tests::process::{Ran, assert_has, binary, top};
use tests::store_client::{Identity, StoreClient, block_on};
use tests::team::{Setup, Team};

use self::issuer::{Issuer, verifies};
use super::{OldPod, assert_contains, copy_of, is_admin, raftsman, run, seconds, text, wait_until};

fn cluster_key(data_dir: &Path) -> ClusterKey {
    ClusterKey::read(&data_dir.join("pki/cluster.key")).unwrap()
}

fn secret(client: &Client, name: &str, key: &str) -> String {
    let value = BASE64_STANDARD.decode(client.get("secret", name)["data"][key].as_str().unwrap_or_default());
    String::from_utf8(value.unwrap()).unwrap()
}

fn accepts(client: &Client, token: &str) -> bool {
    !token.is_empty() && client.kubectl_as(token.trim(), &["get", "--raw", "/openid/v1/jwks"]).code == Some(0)
}

/// Reads a key from the store of server `b`, with the certificate of the machine `holder`.
fn stored(team: &Team, holder: &str, key: &str) -> Result<String, String> {
    let (url, identity) =
        (format!("https://{}:2379", team.host("b")), Identity::of(&team.data_dir(holder).join("pki")));
    let found =
        block_on(async { StoreClient::new(&url, &identity).get(key).await }).map_err(|error| format!("{error:?}"))?;
    Ok(String::from_utf8_lossy(&found.kvs[0].value).into_owned())
}

/// Creates something for each key to protect. Returns two service account tokens.
fn fill(admin: &Client) -> [String; 2] {
    admin.kubectl(&["create", "secret", "generic", "db", "--from-literal", "password=hunter2"]).ok();
    run(admin, &format!("webhook add alerts --url {}", admin.api())).ok();
    let metadata = json!({"name": "ci", "annotations": {"kubernetes.io/service-account.name": "default"}});
    admin.create(&json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token", "metadata": metadata}));
    wait_until("the Secret has a token", || accepts(admin, &secret(admin, "ci", "token")));
    [secret(admin, "ci", "token"), admin.kubectl(&["create", "token", "default"]).ok()]
}

/// The rotation waits for a server that is down, and outlives its command and the server that began it.
fn rotate_with_interruptions(team: &mut Team, admin: &Client) {
    let old = cluster_key(&team.data_dir("a"));
    team.kill("c");
    wait_for_text(&["timed out waiting for server"], || run(admin, "key rotate cluster --timeout 1s").stderr);
    for other in ["certificate rotate-ca --force", "key rotate service-account --prepare"] {
        wait_for_text(&["still being replaced"], || run(admin, other).stderr);
    }
    wait_for_text(&["rotation of the cluster key is unfinished"], || run(admin, "status").stdout);
    team.kill("b");
    assert_eq!(cluster_key(&team.data_dir("a")), old);
    team.restart("b");
    team.restart("c");
    wait_until("every server has switched", || {
        ["a", "b", "c"].iter().all(|name| cluster_key(&team.data_dir(name)) != old)
    });
    assert_eq!(ClusterKey::read(&team.data_dir("a").join("recovery.key")).unwrap(), cluster_key(&team.data_dir("c")));
    assert_eq!(
        ClusterKey::read(&team.data_dir("c").join(format!("pki/cluster-{}.key", old.fingerprint()))).unwrap(),
        old
    );
}

/// Runs the commands of "A stolen server" for the server `a`, and returns their output. `token` is from before.
fn follow_the_manual(team: &Team, operator: &Client, issuer: &Issuer, token: &str) -> String {
    let page = std::fs::read_to_string(top().join("docs/operations/revocation.md")).unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with("A stolen server")).unwrap();
    let path = format!("{}:{}", text(binary("raftsman").parent().unwrap()), std::env::var("PATH").unwrap());
    let shell = |line: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", line]).current_dir(operator.data()).env("PATH", &path);
        bash.env("RAFTSMAN_KUBECONFIG", operator.kubeconfig()).env("XDG_CACHE_HOME", operator.data());
        Ran::run(bash.env("SSL_CERT_FILE", issuer.certificate()))
    };
    // It would find the store through the default data directory.
    let save =
        format!("snapshot save --pki-dir /var/lib/raftsman/pki --store-endpoints https://{}:2379", team.host("b"));
    let mut output = String::new();
    for line in section.lines().filter_map(|line| line.trim_start().strip_prefix("$ ")) {
        let line = line.trim_start_matches("sudo ").replace("NAME", "a");
        let line = line.replace("s3://example-oidc/prod", text(&issuer.root()));
        let line = line.replace("snapshot save", &save).replace("/var/lib/raftsman", text(&team.data_dir("b")));
        // The first command may come before the new leader.
        output += &if output.is_empty() { until_ok(|| shell(&line)) } else { shell(&line).ok() };
        let warnings: &[&str] = match line.as_str() {
            "raftsman key rotate service-account --prepare" => &["once it is published", "KeyNotPublished"],
            "raftsman key rotate service-account" => &["a previous one is still accepted"],
            "raftsman key retire --force" => &["RetiredKeyPublished"],
            _ => continue,
        };
        assert_eq!(accepts(&team.admin_at("b"), token), !line.contains("retire"));
        assert_has(&shell("raftsman status -o json").stdout, warnings);
        // Without the issuer's certificate, it judges by the record of the last publication.
        assert_has(&run(&team.admin_at("c"), "status -o json").stdout, &[warnings, &["cannot fetch"]].concat());
    }
    let status = shell("raftsman status -o json").ok();
    for word in ["RotationUnfinished", "Published", "publishedKeys", "RecoveryKeyUnconfirmed"] {
        assert!(!status.contains(word), "{status}");
    }
    output
}

fn nothing_published_has_a_stolen_key(team: &Team, operator: &Client, issuer: &Issuer, tokens: &[String]) {
    let read = |name: &str, file: &str| std::fs::read_to_string(team.data_dir(name).join("pki").join(file)).unwrap();
    let new_token = operator.kubectl(&["create", "token", "default"]).ok();
    let served = ["b", "c"]
        .map(|name| operator.kubectl(&["get", "--raw", "/openid/v1/jwks", "--server", &team.api_url(name)]).ok());
    for key_set in served.iter().chain([&issuer.key_set()]) {
        assert!(verifies(key_set, &new_token) && !tokens.iter().any(|token| verifies(key_set, token)), "{key_set}");
    }
    for file in ["ca.crt", "store-ca.crt"] {
        assert!(["b", "c"].iter().all(|name| !read(name, file).contains(read("a", file).trim())), "{file}");
    }
    let new = read("b", "ca.crt");
    assert_contains(&std::fs::read_to_string(operator.kubeconfig()).unwrap(), &BASE64_STANDARD.encode(&new));
    wait_until("every CA bundle has only the new CA", || {
        let maps = operator.get_raw("/api/v1/configmaps?fieldSelector=metadata.name=kube-root-ca.crt").unwrap();
        let maps: serde_json::Value = serde_json::from_str(&maps).unwrap();
        let maps = maps["items"].as_array().unwrap();
        maps.len() > 1 && maps.iter().all(|map| map["data"]["ca.crt"] == new) && secret(operator, "ci", "ca.crt") == new
    });
}

#[test]
fn after_the_procedure_a_stolen_data_directory_opens_nothing() {
    let issuer = Issuer::start();
    let server_flags = vec!["--service-account-issuer".to_owned(), issuer.url.clone()];
    let mut team = Team::start_with(Setup { server_flags, ..Setup::default() });
    team.join_server("b", &[]);
    team.join_server("c", &[]);
    let admin = team.admin_at("b");
    let tokens = fill(&admin);
    admin.raftsman(&["key", "publish", text(&issuer.root())]).ok();
    assert!(tokens.iter().all(|token| verifies(&issuer.key_set(), token)));
    rotate_with_interruptions(&mut team, &admin);

    team.kill("a");
    let (stolen, operator) = (team.data_dir("a"), copy_of(&admin, &team.folder().join("operator")));
    let as_thief = |file: &str| {
        admin.kubectl(&["get", "nodes", "--kubeconfig", text(&stolen.join(file)), "--server", &admin.api()])
    };
    let kubeconfigs = ["admin.kubeconfig", "pki/control-plane.kubeconfig"];
    kubeconfigs.iter().for_each(|file| drop(until_ok(|| as_thief(file))));
    eventually(seconds(60), || stored(&team, "a", pki::KEYRING_KEY));

    let keep = format!("Keep recovery key {}", cluster_key(&stolen).fingerprint());
    assert_has(&follow_the_manual(&team, &operator, &issuer, &tokens[1]), &[" to b, c.", &keep]);
    nothing_published_has_a_stolen_key(&team, &operator, &issuer, &tokens);

    tokens.iter().for_each(|token| {
        assert_contains(&admin.kubectl_as(token.trim(), &["get", "nodes"]).fails(1), "must be logged in")
    });
    kubeconfigs.iter().for_each(|file| drop(as_thief(file).fails(1)));
    assert!(is_admin(&operator));
    // A thief need not verify the store.
    std::fs::copy(team.data_dir("b").join("pki/store-ca.crt"), stolen.join("pki/store-ca.crt")).unwrap();
    assert!(stored(&team, "a", pki::KEYRING_KEY).is_err());
    let join =
        ["server", "--join", &admin.api(), "--token-file", text(&stolen.join("server.token"))].map(str::to_owned);
    team.launch("thief", &join.each_ref().map(String::as_str), &[]);
    assert_contains(&team.wait_exit("thief").1, "join token");
    wait_until("the Secret has a new token", || accepts(&admin, &secret(&admin, "ci", "token")));
    let value = eventually(seconds(60), || stored(&team, "b", "/registry/secrets/default/db"));
    assert!(value.starts_with("k8s:enc:aesgcm:v1:key3:"), "each rotation brings a new data key");
    assert_contains(&run(&operator, "credential list --user admin").ok(), "X509SHA256=");
    only_the_new_key_restores(&mut team, &stolen);
}

fn only_the_new_key_restores(team: &mut Team, stolen: &Path) {
    let (snapshot, source, target) = (team.folder().join("new.snapshot"), team.data_dir("b"), team.data_dir("d"));
    team.kill("b");
    team.kill("c");
    raftsman(&["snapshot", "save", text(&snapshot), "--data-dir", text(&source)]).ok();
    let restore = |holder: &Path| {
        let key = holder.join("pki/cluster.key");
        raftsman(&[
            "snapshot",
            "restore",
            text(&snapshot),
            "--name",
            "d",
            "--data-dir",
            text(&target),
            "--recovery-key",
            text(&key),
        ])
    };
    let new = cluster_key(&source).fingerprint();
    assert_contains(&restore(stolen).fails(1), &format!("needs recovery key {new}"));
    let revived = restore(&source).stderr;
    assert_has(&revived, &[&format!("{new} (cluster)"), "(service-account)", "X509SHA256="]);
    assert!(!revived.contains(&super::client_certificate(&stolen.join("admin.kubeconfig")).fingerprint()), "{revived}");
    team.start_as("d", &["server"]);
    assert_eq!(secret(&team.admin(), "db", "password"), "hunter2");
    run(&team.admin(), "webhook update alerts --rotate-secret").ok();
}

#[test]
fn a_running_job_keeps_its_token_through_both_rotations() {
    let mut team = Team::start();
    team.join_agent("n1", &[]);
    let admin = team.admin();
    let pod = OldPod::start(&admin, "old", team.folder());
    run(&admin, "key rotate cluster").ok();
    run(&admin, "key rotate service-account").ok();
    wait_for_text(&["--force: default/old"], || run(&admin, "key retire --timeout 1s").fails(1));
    pod.finish(&admin);
    assert_contains(&run(&admin, "key retire").ok(), "no longer accepted");
    assert_eq!(run(&admin, "key list -o name").ok().matches("service-account/").count(), 1);
}

#[test]
fn the_discovery_documents_are_published_to_a_bucket() {
    let (admin, bucket) = (Cluster::shared("publish-keys"), Bucket::start());
    admin.raftsman(&[&["key", "publish", "s3://backups/issuer"], &bucket.flags()[..]].concat()).ok();
    for path in ["/.well-known/openid-configuration", "/openid/v1/jwks"] {
        assert_eq!(bucket.contents().objects[&format!("issuer{path}")], admin.get_raw(path).unwrap().as_bytes());
    }
}
