//! Secrets encrypted at rest, and the recovery key.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::seal::ClusterKey;
use proto::etcdserverpb::PutRequest;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::store_client::{Identity, StoreClient, block_on};
use tests::team::Team;

fn raftsman(args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(args))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Random, so that the compression of a snapshot leaves it intact.
fn password() -> String {
    STANDARD.encode(pki::seal::random::<18>())
}

fn secret(name: &str, password: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"password": password}})
}

/// kubectl also copies the password into the last-applied annotation.
fn apply(client: &Client, name: &str, password: &str) {
    client.kubectl_with(&["apply", "-f", "-"], &secret(name, password).to_string()).ok();
}

fn read(client: &Client, name: &str) -> String {
    String::from_utf8(STANDARD.decode(client.get("secret", name)["data"]["password"].as_str().unwrap()).unwrap())
        .unwrap()
}

fn state(client: &Client) -> Value {
    serde_json::from_str(&client.raftsman(&["encryption", "status", "-o", "json"]).ok()).unwrap()
}

fn stored(store: impl Fn() -> StoreClient + Send + Sync, key: &str) -> Option<Vec<u8>> {
    block_on(async { store().get(key).await }).unwrap().kvs.first().map(|kv| kv.value.to_vec())
}

fn contains(haystack: &[u8], needle: &str) -> bool {
    haystack.windows(needle.len()).any(|window| window == needle.as_bytes())
}

/// How many of the passwords a new snapshot of this member contains.
fn leaked(group: &Members, index: usize, passwords: &[String]) -> usize {
    let file = group.folder().join("check.snap");
    group.etcdctl([index], &["snapshot", "save", text(&file)]).ok();
    let bytes = fs::read(&file).unwrap();
    passwords.iter().filter(|password| contains(&bytes, password)).count()
}

fn restart(group: &mut Members, index: usize) {
    group.stop(index);
    group.launch(index);
    group.wait_ready(index);
}

#[test]
fn a_pki_create_cluster_opts_in_and_rotates() {
    let mut group = Members::start(Program::Server);
    let (a, c) = (group.admin(0, "default"), group.admin(2, "default"));
    let passwords = [password(), password(), password()];
    apply(&a, "db", &passwords[0]);
    apply(&a, "db", &passwords[1]);
    apply(&a, "gone", &passwords[2]);
    // Taking a snapshot also flushes the clear text into the database's files.
    (0..3).for_each(|index| assert!(leaked(&group, index, &passwords) > 0));
    a.delete("secret", "gone");
    let many: Vec<Value> = (0..120).map(|index| secret(&format!("many-{index}"), "x")).collect();
    a.create(&json!({"apiVersion": "v1", "kind": "List", "items": many}));

    distribute_the_key(&mut group, &a);
    let enabled = a.raftsman(&["encryption", "enable"]).ok();
    assert!(enabled.contains("121 of 121 Secrets use data key key1"), "{enabled}");
    (0..3).for_each(|index| assert_eq!(leaked(&group, index, &passwords), 0, "member {index}"));
    assert_eq!(a.raftsman(&["encryption", "enable"]).ok(), enabled);
    assert_eq!(read(&c, "db"), passwords[1]);
    assert_eq!(c.kubectl(&["get", "secrets", "--chunk-size=50", "-o", "name"]).ok().lines().count(), 121);
    assert!(contains(&decrypt_as_kubernetes(&group, "/registry/secrets/default/db"), &passwords[1]));

    rotate_under_writes(&a, &c);
    rotate_with_a_server_down(&mut group, &a);
    start_without_the_key(&mut group);
    assert_eq!(read(&c, "db"), passwords[1]);
    eventually(seconds(60), || match group.log(2) {
        log if log.contains("defragmented this member's database") => Ok(()),
        log => Err(log),
    });
}

/// `enable` is refused until every server has the same key.
fn distribute_the_key(group: &mut Members, client: &Client) {
    let refusal = || client.raftsman(&["encryption", "enable"]).fails(1);
    assert!(client.raftsman(&["encryption", "rotate"]).fails(1).contains("encryption is off"));
    eventually(seconds(60), || Some(refusal()).filter(|said| said.contains("create-key")).ok_or("version 1".into()));
    let file = |name: &str| group.pki().join(name).join("cluster.key");
    let files = [file("a"), file("b"), file("c")];
    for file in &files[..2] {
        raftsman(&["encryption", "create-key", "--pki-dir", text(file.parent().unwrap())]).ok();
    }
    (0..2).for_each(|index| restart(group, index));
    eventually(seconds(60), || match refusal() {
        said if said.contains("server b has cluster key") && said.contains("server c has no cluster.key") => Ok(()),
        said => Err(said),
    });
    assert_eq!(state(client)["enabled"], false);
    for index in 1..3 {
        fs::copy(&files[0], &files[index]).unwrap();
        restart(group, index);
    }
    // A server is listed under its name a moment after it is ready.
    eventually(seconds(60), || {
        let keys =
            group.etcdctl([0], &["get", "--prefix", "/registry/raftsman.io/endpoints/", "--print-value-only"]).ok();
        let servers = group.etcdctl([0], &["get", "--prefix", "/registry/raftsman.io/encryption/servers/"]).ok();
        let has_key = |record: &str| {
            let id = serde_json::from_str::<Value>(record).unwrap()["registration"].as_str().unwrap().to_owned();
            let value = servers.lines().skip_while(|line| !line.ends_with(&id)).nth(1);
            value.is_some_and(|value| value.contains(&ClusterKey::read(&files[0]).unwrap().fingerprint()))
        };
        if keys.lines().all(has_key) { Ok(()) } else { Err(format!("{keys}{servers}")) }
    });
}

/// Decrypts a value by Kubernetes' description of the format.
fn decrypt_as_kubernetes(group: &Members, key: &str) -> Vec<u8> {
    let record = stored(|| group.store(0), "/registry/raftsman.io/encryption/keys").unwrap();
    let record: Value = serde_json::from_slice(&record).unwrap();
    let sealed = STANDARD.decode(record["keys"][0]["sealed"].as_str().unwrap()).unwrap();
    let data_key =
        ClusterKey::read(&group.pki().join("a/cluster.key")).unwrap().open("data key key1", &sealed).unwrap();
    let value = stored(|| group.store(0), key).unwrap();
    let (nonce, ciphertext) = value.strip_prefix(b"k8s:enc:aesgcm:v1:key1:").unwrap().split_at(12);
    let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &data_key).unwrap());
    let (nonce, mut buffer) = (Nonce::try_assume_unique_for_key(nonce).unwrap(), ciphertext.to_vec());
    let plaintext = cipher.open_in_place(nonce, Aad::from(key), &mut buffer).unwrap();
    assert!(plaintext.starts_with(b"k8s\0"));
    plaintext.to_vec()
}

fn rotate_under_writes(rotating: &Client, writing: &Client) {
    let done = AtomicBool::new(false);
    let (rotated, last) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            loop {
                let password = password();
                apply(writing, "busy", &password);
                if done.load(Ordering::Relaxed) {
                    return password;
                }
            }
        });
        let rotated = rotating.raftsman(&["encryption", "rotate"]);
        done.store(true, Ordering::Relaxed);
        (rotated, writer.join().unwrap())
    });
    assert!(rotated.ok().contains("data key key2"));
    assert_eq!(read(rotating, "busy"), last);
    let state = state(writing);
    assert_eq!(state["dataKeys"].as_array().unwrap().len(), 1, "{state}");
    assert_eq!(
        state["secrets"],
        json!({"current": 122, "stale": 0, "unencrypted": 0, "unreadable": 0, "unreadableNames": []})
    );
}

/// The command does not claim success, and the servers finish without it.
fn rotate_with_a_server_down(group: &mut Members, client: &Client) {
    group.stop(1);
    assert!(client.raftsman(&["encryption", "rotate", "--timeout", "0"]).fails(1).contains("not finished"));
    eventually(seconds(60), || match state(client)["rewrite"].to_string() {
        rewrite if rewrite.contains("b is unreachable") => Ok(()),
        rewrite => Err(rewrite),
    });
    group.kill(0);
    (0..2).for_each(|index| group.launch(index));
    (0..2).for_each(|index| group.wait_ready(index));
    eventually(seconds(90), || match state(client) {
        state if state["rewrite"].is_null() && state["dataKeys"][0]["name"] == "key3" => Ok(()),
        state => Err(state.to_string()),
    });
}

fn start_without_the_key(group: &mut Members) {
    let file = group.pki().join("c/cluster.key");
    let key = ClusterKey::read(&file).unwrap();
    let mistyped = key.to_text().replacen("-v1-", "-v1-0", 1);
    let cases = [
        (None, format!("cluster key {}, but this server has no cluster.key", key.fingerprint())),
        (Some(ClusterKey::generate().to_text()), "replace it with the file from another server".to_owned()),
        (Some(mistyped), "truncated or mistyped".to_owned()),
    ];
    group.stop(2);
    fs::remove_file(&file).unwrap();
    for (contents, expected) in cases {
        contents.into_iter().for_each(|contents| fs::write(&file, contents).unwrap());
        group.launch(2);
        let status = eventually(seconds(60), || group.daemon_mut(2).ended().ok_or("it still runs".into()));
        let log = group.log(2);
        assert!(status.code() == Some(1) && log.lines().last().unwrap().contains(&expected), "{log}");
    }
    fs::write(&file, key.to_text()).unwrap();
    group.launch(2);
    group.wait_ready(2);
}

#[test]
fn a_secret_that_cannot_be_decrypted_affects_nothing_else() {
    let mut cluster = Cluster::start(&[]);
    let client = cluster.client();
    let doomed = Client::at(&cluster.data(), "doomed");
    raftsman(&["encryption", "create-key", "--data-dir", text(&cluster.data())]).ok();
    cluster.kill_and_restart(&[]);
    assert_eq!(state(&client)["enabled"], false, "an existing cluster opts in");
    client.raftsman(&["encryption", "enable"]).ok();
    client.kubectl_anywhere(&["create", "namespace", "doomed"]).ok();
    apply(&client, "good", "one");
    apply(&client, "bad", "two");
    apply(&doomed, "bad", "three");
    let owner = json!({"apiVersion": "v1", "kind": "Secret", "name": "bad", "uid": client.get("secret", "bad")["metadata"]["uid"]});
    client.create(
        &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "owned", "ownerReferences": [owner]}}),
    );

    let store = || StoreClient::new(&cluster.daemon.ready.field("client"), &Identity::of(&cluster.data().join("pki")));
    let mut flipped = stored(store, "/registry/secrets/default/bad").unwrap();
    *flipped.last_mut().unwrap() ^= 1;
    for (key, value) in [("/registry/secrets/default/bad", flipped), ("/registry/secrets/doomed/bad", b"junk".to_vec())]
    {
        let request = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        block_on(async { store().kv().put(request).await }).unwrap();
    }
    let message = "Secret default/bad cannot be decrypted";
    assert!(client.kubectl(&["get", "secret", "bad"]).fails(1).contains(message));

    cluster.kill_and_restart(&[]);
    assert_eq!(read(&client, "good"), "one");
    assert!(client.kubectl(&["get", "secret", "bad"]).fails(1).contains(message));
    assert!(client.kubectl(&["patch", "secret", "bad", "-p", "{}"]).fails(1).contains(message));
    assert!(client.kubectl(&["create", "secret", "generic", "bad"]).fails(1).contains(message));
    for chunks in ["--chunk-size=0", "--chunk-size=1"] {
        let listed = client.kubectl(&["get", "secrets", "-o", "name", chunks]);
        assert!(listed.stderr.contains(message), "{listed}");
        assert_eq!(listed.ok(), "secret/good\n");
    }
    let mut list = crate::grpcurl::grpcurl(&client, &["-v"], &["raftsman.v1.SecretService/List"]);
    assert!(tests::process::Ran::run(&mut list).ok().contains(message));
    let status = client.raftsman(&["status"]);
    assert!(status.code == Some(1) && status.stdout.contains("decrypted: default/bad, doomed/bad"), "{status}");
    assert!(client.raftsman(&["encryption", "rotate"]).ok().contains("1 of 3 Secrets"));
    doomed.kubectl_anywhere(&["delete", "namespace", "doomed", "--timeout=60s"]).ok();
    assert_eq!(state(&client)["secrets"]["unreadableNames"], json!(["default/bad"]));
    client.get("configmap", "owned");

    pods_wait_for_the_secret(&client, message);
    client.raftsman(&["status"]).ok();
}

/// An optional reference must not take an unreadable Secret for a missing one.
fn pods_wait_for_the_secret(client: &Client, message: &str) {
    for name in ["bad", "good"] {
        let reference = json!({"secretKeyRef": {"name": name, "key": "password", "optional": true}});
        let container = json!({"name": "main", "image": "host", "command": ["sh", "-c", "echo $P"], "env": [{"name": "P", "valueFrom": reference}]});
        let spec = json!({"restartPolicy": "Never", "containers": [container]});
        client.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
    }
    client.wait_for_pod("good", "Succeeded");
    client.wait_for_event("bad", message);
    client.kubectl(&["delete", "secret", "bad", "--cascade=foreground"]).ok();
    // While the Secret is absent, the Pod may start without it.
    apply(client, "bad", "again");
    assert_eq!(read(client, "bad"), "again");
    client.wait_for_pod("bad", "Succeeded");
}

#[test]
fn init_encrypts_from_the_start_and_warns_until_the_recovery_key_is_confirmed() {
    let team = Team::start();
    let (data, admin) = (team.data_dir("a"), team.admin());
    apply(&admin, "db", "first");
    assert_eq!(state(&admin)["secrets"]["current"], 1);
    let warns = || team.raftsman(&["status"]).ok().contains("Warning: the recovery key is not confirmed");
    assert!(warns());

    let copy = team.folder().join("copy.key");
    raftsman(&["recovery-key", "export", text(&copy), "--data-dir", text(&data)]).ok();
    let printed = raftsman(&["recovery-key", "export", "--data-dir", text(&data)]).ok();
    assert_eq!(printed, fs::read_to_string(&copy).unwrap());
    assert_eq!(printed, fs::read_to_string(data.join("recovery.key")).unwrap());
    let key = printed.lines().last().unwrap();
    assert!(!team.log("a").contains(key));

    let other = team.folder().join("other.key");
    let confirm = |file: &Path| team.raftsman(&["recovery-key", "confirm", text(file)]);
    assert!(confirm(&other).fails(1).contains("cannot read"));
    fs::write(&other, ClusterKey::generate().to_text()).unwrap();
    assert!(confirm(&other).fails(1).contains("a valid key, but not this cluster's"));
    assert!(
        raftsman(&["recovery-key", "export", text(&other), "--data-dir", text(&data)])
            .fails(1)
            .contains("already exists")
    );
    fs::write(&other, format!("{}{}", &key[..key.len() - 1], if key.ends_with('0') { '1' } else { '0' })).unwrap();
    assert!(confirm(&other).fails(1).contains("mistyped"));
    for own in ["recovery.key", "pki/cluster.key"] {
        assert!(confirm(&data.join(own)).fails(1).contains("would be lost with it"));
    }
    assert!(warns());

    fs::write(&copy, format!("\u{feff}  {key}\r\n")).unwrap();
    confirm(&copy).ok();
    assert!(!warns());
}
