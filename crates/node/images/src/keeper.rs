//! Programs that keep the node's passwords: `docker-credential-NAME`, as Docker's configuration names them. Only the node's own file is
//! heeded in this, for a Pod must not say what runs on the node.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

use crate::credentials::Login;

/// Some ask a service of a cloud.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: u64 = 64 << 10;
/// In the helpers' protocol, this text on stdout is the only sign that there are no credentials for a registry.
const UNKNOWN: &str = "credentials not found";
/// The name of who has a token for getting other tokens, and no password.
const TOKEN_USER: &str = "<token>";

/// Each has the helper's name first.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}: {1}")]
    Run(String, std::io::Error),
    #[error("credential helper {0} did not respond within {seconds} s", seconds = ANSWER_WITHIN.as_secs())]
    Timeout(String),
    #[error("{0}: invalid output: expected a JSON object with Username and Secret")]
    InvalidOutput(String),
    #[error("{0}: {1:.500}")]
    Failed(String, String),
}

#[derive(Debug, Default)]
pub struct Keepers {
    pub by_registry: BTreeMap<String, String>,
    /// For all others; empty: none.
    pub default: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: String,
    secret: String,
}

impl Keepers {
    /// The login for a registry (`HOST` or `HOST:PORT`). `None`: nobody keeps one.
    pub async fn ask(&self, registry: &str) -> Result<Option<Login>, Error> {
        // So Docker calls its own registry.
        let known_as = if registry == "docker.io" { "https://index.docker.io/v1/" } else { registry };
        let own = self.by_registry.get(known_as).or_else(|| self.by_registry.get(registry));
        let name = own.unwrap_or(&self.default);
        if name.is_empty() {
            return Ok(None);
        }
        let program = format!("docker-credential-{name}");
        let Ok(answer) = timeout(ANSWER_WITHIN, run(&program, known_as)).await else {
            return Err(Error::Timeout(program));
        };
        let (is_good, said) = answer.map_err(|error| Error::Run(program.clone(), error))?;
        match (is_good, serde_json::from_slice::<Answer>(&said)) {
            (true, Ok(Answer { username, secret })) if username == TOKEN_USER => {
                Ok(Some(Login { user: username, password: String::new(), identity_token: Some(secret) }))
            }
            (true, Ok(Answer { username, secret })) if username.is_empty() && secret.is_empty() => Ok(None),
            (true, Ok(Answer { username, secret })) => {
                Ok(Some(Login { user: username, password: secret, identity_token: None }))
            }
            (true, Err(_)) => Err(Error::InvalidOutput(program)),
            (false, _) => match String::from_utf8_lossy(&said) {
                said if said.contains(UNKNOWN) => Ok(None),
                said => Err(Error::Failed(program, said.trim().to_owned())),
            },
        }
    }
}

/// Whether it ended well, and what it wrote.
async fn run(program: &str, registry: &str) -> std::io::Result<(bool, Vec<u8>)> {
    let mut command = Command::new(program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    // Helpers keep their state below HOME, which systemd does not set for a service without `User=`.
    command.envs(std::env::home_dir().map(|home| ("HOME", home)));
    let mut child = command.spawn()?;
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    if let Some(mut stdin) = stdin {
        // One that does not read it knows what it wants to say.
        stdin.write_all(registry.as_bytes()).await.ok();
    }
    let mut said = Vec::new();
    if let Some(stdout) = stdout {
        stdout.take(ANSWER_BYTES_MAX).read_to_end(&mut said).await?;
    }
    Ok((child.wait().await?.success(), said))
}
