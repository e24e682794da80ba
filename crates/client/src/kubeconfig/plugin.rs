//! Credential plugins: the `exec` setting of a user, as `raftsman login` and kubelogin use it.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use chrono::{DateTime, Utc};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::KubeconfigError;
use super::merged::Entry;
use crate::config::Identity;

const VERSIONS: [&str; 2] = ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    api_version: String,
    command: String,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    interactive_mode: Option<String>,
    install_hint: Option<String>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    value: String,
}

pub(crate) struct Plugin {
    user: Entry,
    settings: Settings,
    /// Set with `provideClusterInfo`.
    cluster: Option<Value>,
}

/// What a plugin has returned.
pub(crate) struct Issued {
    pub identity: Identity,
    pub expires: DateTime<Utc>,
}

impl Plugin {
    pub(super) fn of(user: &Entry, cluster_info: impl FnOnce() -> Value) -> Result<Plugin, KubeconfigError> {
        let settings = Settings::deserialize(&user.settings["exec"]).ok();
        let settings = settings.filter(|it| VERSIONS.contains(&it.api_version.as_str()) && !it.command.is_empty());
        let expected =
            || user.invalid(format!("exec needs the apiVersion {}, a command, and lists as args and env", VERSIONS[0]));
        let mut exec = user.clone();
        exec.settings = user.settings["exec"].clone();
        let cluster = exec.flag("provideClusterInfo")?.then(cluster_info);
        Ok(Plugin { user: user.clone(), settings: settings.ok_or_else(expected)?, cluster })
    }

    /// Runs it at the start of a command, where it may talk to the user.
    pub(super) fn run(&self) -> Result<Issued, KubeconfigError> {
        let is_interactive = io::stdin().is_terminal() && self.settings.interactive_mode.as_deref() != Some("Never");
        self.parse(self.command(is_interactive).stderr(Stdio::inherit()).output())
    }

    /// Runs it in the background.
    pub(crate) async fn run_quietly(&self) -> Result<Issued, KubeconfigError> {
        self.parse(tokio::process::Command::from(self.command(false)).output().await)
    }

    fn command(&self, is_interactive: bool) -> Command {
        let Settings { api_version, command: name, args, env, .. } = &self.settings;
        let directory = self.user.file.parent().unwrap_or(Path::new("."));
        let mut command = Command::new(if name.contains('/') { directory.join(name) } else { PathBuf::from(name) });
        let mut info =
            json!({"kind": "ExecCredential", "apiVersion": api_version, "spec": {"interactive": is_interactive}});
        if let Some(cluster) = &self.cluster {
            info["spec"]["cluster"] = cluster.clone();
        }
        command
            .args(args.iter().flatten())
            .envs(env.iter().flatten().map(|variable| (&variable.name, &variable.value)));
        command.env("KUBERNETES_EXEC_INFO", info.to_string()).stdin(if is_interactive {
            Stdio::inherit()
        } else {
            Stdio::null()
        });
        command
    }

    /// No error quotes the standard output.
    fn parse(&self, output: io::Result<Output>) -> Result<Issued, KubeconfigError> {
        let failed = |problem: String| {
            self.user.invalid(format!("the credential plugin {} {}", self.settings.command, problem.trim()))
        };
        let hint = self.settings.install_hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
        let output = output.map_err(|error| failed(format!("cannot be started: {error}{hint}")))?;
        if !output.status.success() {
            return Err(failed(format!("failed ({}) {}", output.status, String::from_utf8_lossy(&output.stderr))));
        }
        let document: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let text = |field: &str| document["status"][field].as_str().filter(|text| !text.is_empty());
        let identity = match (text("token"), text("clientCertificateData").zip(text("clientKeyData"))) {
            (Some(token), _) => Identity::Token(token.to_owned()),
            (None, Some((certificate, key))) => {
                Identity::Certificate { certificate: certificate.into(), key: key.into() }
            }
            (None, None) => return Err(failed("printed no ExecCredential with a token or a certificate".to_owned())),
        };
        let expires = text("expirationTimestamp").and_then(|text| text.parse().ok());
        Ok(Issued { identity, expires: expires.unwrap_or(DateTime::<Utc>::MAX_UTC) })
    }
}
