//! Certificate renewal, recovery after expiry, CA rotation and adoption.

mod addresses;
mod adoption;
mod expiry;
mod keys;
mod load;
mod revocation;
mod rotation;
mod tokens;
mod unmanaged;

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::Identity;
use serde_json::Value;
use tests::certificates::{certificate, client_certificate, now, of_kind, wait_listed};
use tests::cluster::{Client, job};
use tests::patience::{seconds, wait_until};
use tests::process::{Ran, raftsman, text};

#[track_caller]
fn assert_contains(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}

/// Runs `raftsman` with arguments that are separated by spaces.
fn run(client: &Client, line: &str) -> Ran {
    client.raftsman(&line.split(' ').collect::<Vec<_>>())
}

fn is_admin(client: &Client) -> bool {
    client.kubectl(&["get", "namespaces"]).code == Some(0)
}

fn set_identity(kubeconfig: &Path, identity: &Identity) {
    let line = |line: &str| match line.split_once("-data: ") {
        Some((field, _)) if field.ends_with("client-certificate") => {
            format!("{field}-data: {}\n", STANDARD.encode(&identity.certificate))
        }
        Some((field, _)) if field.ends_with("client-key") => {
            format!("{field}-data: {}\n", STANDARD.encode(&identity.key))
        }
        _ => format!("{line}\n"),
    };
    let changed: String = std::fs::read_to_string(kubeconfig).unwrap().lines().map(line).collect();
    std::fs::write(kubeconfig, changed).unwrap();
}

/// The admin's clients with a copy of the kubeconfig, which nothing renews.
fn copy_of(admin: &Client, directory: &Path) -> Client {
    std::fs::create_dir_all(directory).unwrap();
    std::fs::copy(admin.kubeconfig(), directory.join("admin.kubeconfig")).unwrap();
    Client::at(directory, "default")
}

/// A Job that reads its `ca.crt` and token once, and calls the API with them, on a new connection each time, when it is told to end.
struct OldPod {
    name: String,
    signal: PathBuf,
}

impl OldPod {
    fn start(admin: &Client, name: &str, directory: &Path) -> OldPod {
        let signal = directory.join(format!("{name}.end"));
        let (end, copy) = (signal.display(), directory.join(format!("{name}.ca.crt")));
        let script = format!(
            "set -e; cd /var/run/secrets/kubernetes.io/serviceaccount; token=$(cat token); cp ca.crt {copy}
            until [ -e {end} ]; do sleep 0.3; done
            curl -sSf --noproxy '*' --cacert {copy} -H \"Authorization: Bearer $token\" \
                https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT/apis",
            copy = copy.display()
        );
        let mut manifest: Value = serde_json::from_str(&job(name, &script, r#""backoffLimit": 0"#)).unwrap();
        manifest["spec"]["template"]["spec"]["automountServiceAccountToken"] = true.into();
        admin.create(&manifest);
        wait_until("the Pod has read its ca.crt", || copy.exists());
        admin.wait_for("job", name, seconds(90), |job| job["status"]["ready"] == 1);
        OldPod { name: name.to_owned(), signal }
    }

    #[track_caller]
    fn finish(self, admin: &Client) {
        std::fs::write(&self.signal, "").unwrap();
        let has_ended = |job: &Value| !job["status"]["succeeded"].is_null() || !job["status"]["failed"].is_null();
        let status = admin.wait_for("job", &self.name, seconds(90), has_ended)["status"].take();
        let logs = admin.kubectl(&["logs", &format!("job/{}", self.name)]);
        assert!(status["failed"].is_null(), "{status}\n{logs}");
        assert_contains(&logs.ok(), "APIGroupList");
    }
}
