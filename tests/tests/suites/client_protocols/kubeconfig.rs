//! Java clients need the key of a kubeconfig in SEC1, with the name of its curve.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tests::cluster::{Client, Daemon};
use tests::process::{Ran, binary, top};
use tests::turn::LIGHT;

fn kubeconfigs(directory: &Path) -> Vec<PathBuf> {
    let found = Ran::run(Command::new("find").arg(directory).args(["-name", "*.kubeconfig"])).ok();
    found.lines().map(PathBuf::from).collect()
}

fn key(kubeconfig: &Path) -> String {
    let text = fs::read_to_string(kubeconfig).unwrap();
    let data = text.lines().find_map(|line| line.trim().strip_prefix("client-key-data: ")).unwrap();
    String::from_utf8(BASE64_STANDARD.decode(data).unwrap()).unwrap()
}

/// The key as OpenSSL writes it in SEC1.
fn sec1(key: &str) -> String {
    Ran::with_input(Command::new("openssl").arg("ec"), key.as_bytes()).ok()
}

#[test]
fn new_kubeconfigs_have_sec1_keys() {
    let dir = tempfile::tempdir().unwrap();
    let mut create = Command::new(binary("raftsman"));
    Ran::run(create.args(["pki", "create", "--server=a=127.0.0.1", "--node=n1", "--out"]).arg(dir.path())).ok();
    let keys: Vec<String> = kubeconfigs(dir.path()).iter().map(|path| key(path)).collect();
    assert_eq!(keys.len(), 3, "of the admin, the control plane and the node");
    for key in keys {
        assert_eq!(key, sec1(&key));
    }
    // Java's etcd clients read key files with the standard library, which knows only PKCS#8.
    let store_key = fs::read_to_string(dir.path().join("a/store-client.key")).unwrap();
    assert!(store_key.starts_with("-----BEGIN PRIVATE KEY-----"));
}

#[test]
fn dev_converts_the_keys_of_a_release_and_their_copies_still_work() {
    let _turn = LIGHT.take();
    let (dir, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let archive = top().join("tests/fixtures/releases/d2052af/dev.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(archive).arg("-C").arg(data.path());
    Ran::run(tar.args(["./pki", "./admin.kubeconfig"])).ok();
    fs::copy(data.path().join("admin.kubeconfig"), dir.path().join("admin.kubeconfig")).unwrap();
    let released: Vec<_> = kubeconfigs(data.path()).into_iter().map(|path| (key(&path), path)).collect();
    assert_eq!(released.len(), 3);

    let data_dir = format!("--data-dir={}", data.path().display());
    let args = ["dev", &data_dir, "--node-name=n1", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0"];
    let _daemon = Daemon::start(dir.path(), "dev", &args);
    for (old, path) in released {
        assert!(old.starts_with("-----BEGIN PRIVATE KEY-----"));
        // The start may also have renewed the certificate, with a new key.
        assert!(key(&path).starts_with("-----BEGIN EC PRIVATE KEY-----"), "{}", path.display());
    }
    let converted = Client::at(data.path(), "default");
    converted.kubectl(&["get", "namespace", "default"]).ok();
    converted.raftsman(&["job", "list"]).ok();
    let copy = Client::at(dir.path(), "default");
    copy.kubectl(&["config", "set-cluster", "raftsman", "--server", &converted.api()]).ok();
    copy.raftsman(&["job", "list"]).ok();
}
