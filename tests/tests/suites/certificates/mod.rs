//! Certificate renewal, recovery after expiry, CA rotation and adoption.

mod adoption;
mod expiry;
mod load;
mod rotation;
mod unmanaged;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pki::{Identity, Info};
use serde_json::Value;
use tests::cluster::{Client, job};
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

fn raftsman(args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(args))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64
}

#[track_caller]
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(seconds(90), || if holds() { Ok(()) } else { Err(format!("still waiting until {what}")) });
}

#[track_caller]
fn assert_contains(text: &str, words: &str) {
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}

/// `raftsman certificate list`, once `is_ready` accepts it.
#[track_caller]
fn wait_listed(admin: &Client, is_ready: impl Fn(&Value) -> bool) -> Value {
    eventually(seconds(120), || {
        let ran = admin.raftsman(&["certificate", "list", "-o", "json"]);
        serde_json::from_str(&ran.stdout).ok().filter(&is_ready).ok_or_else(|| ran.to_string())
    })
}

fn of_kind<'a>(list: &'a Value, kind: &str) -> Vec<&'a Value> {
    list["certificates"].as_array().unwrap().iter().filter(|certificate| certificate["kind"] == kind).collect()
}

fn certificate(path: &Path) -> Info {
    Info::from_pem(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn client_certificate(kubeconfig: &Path) -> Info {
    let client::Identity::Certificate { certificate, .. } =
        client::Config::from_kubeconfig(kubeconfig).unwrap().identity
    else {
        panic!("{} has no certificate", kubeconfig.display())
    };
    Info::from_pem(str::from_utf8(&certificate).unwrap()).unwrap()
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
