//! The last step of `--init`: the recovery key, the first join tokens, and the commands that use them.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use client::Client;
use data_dir::files::{self, Access};
use data_dir::{join_token, recovery_key};
use exit_code::Failure;
use pacing::duration;
use pki::join_token::{Kind, Token};
use pki::seal::ClusterKey;
use proto::raftsman_v1::{CreateJoinTokenRequest, JoinToken};

use super::pinned;

/// The first server token completes a cluster of three.
const SERVER_USES: u32 = 2;

#[derive(Clone, Debug, Args)]
pub struct InitFlags {
    /// Start a new cluster, and print the commands to join it. It may stay set after the first start
    #[arg(long, env = "RAFTSMAN_INIT")]
    pub init: bool,
    /// File to which --init writes the recovery key [default: recovery.key in the data directory]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_RECOVERY_KEY_FILE")]
    recovery_key_file: Option<PathBuf>,
    /// File to which --init writes the agent token, instead of printing it [default: print it, and write agent.token in the
    /// data directory]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_AGENT_TOKEN_FILE")]
    agent_token_file: Option<PathBuf>,
    /// File to which --init writes the server token, instead of printing it [default: print it, and write server.token in the
    /// data directory]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_SERVER_TOKEN_FILE")]
    server_token_file: Option<PathBuf>,
    /// Lifetime of the agent token that --init creates; 0 means that it never expires
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_AGENT_TOKEN_TTL", default_value = "24h", value_parser = duration::parse)]
    agent_token_ttl: Duration,
}

impl InitFlags {
    /// Writes the files and prints the instructions. A repeated call keeps the tokens that are still valid.
    pub async fn finish(&self, client: &Client, data_dir: &Path, key: &ClusterKey, url: &str) -> Result<(), Failure> {
        let recovery = match &self.recovery_key_file {
            Some(path) => {
                recovery_key::write_new(path, key).map_err(|failure| failure.and("see --recovery-key-file"))?
            }
            None => recovery_key::write_initial(data_dir, key)?,
        };
        let server = self.command(client, data_dir, Kind::Server, url).await?;
        store::failpoint("init-token-written");
        let agent = self.command(client, data_dir, Kind::Agent, url).await?;
        let kubeconfig = std::path::absolute(data_dir.join("admin.kubeconfig")).map_err(Failure::failed)?;
        let local = match api::browser::is_loopback(&pinned::host(url)) {
            true => "This server has a loopback address. For other machines, restart it with --advertise-address.\n\n",
            false => "",
        };
        let text = format!(
            "The cluster is running. To use it:\n\n  export KUBECONFIG={}\n\nTo add a node, run this on it {agent}\n\n\
             For high availability, run this on two more servers {server}\n\n\
             `raftsman join-token create` makes further tokens.\n\n{local}{recovery}\n",
            kubeconfig.display()
        );
        writeln!(std::io::stdout(), "{text}")
            .map_err(|error| Failure::Failed(format!("cannot write to stdout: {error}")))
    }

    /// How long the token lasts, and the command that joins with it.
    async fn command(&self, client: &Client, data_dir: &Path, kind: Kind, url: &str) -> Result<String, Failure> {
        let (given, ttl, max_uses) = match kind {
            Kind::Agent => (&self.agent_token_file, self.agent_token_ttl, 0),
            Kind::Server => (&self.server_token_file, join_token::SERVER_TTL, SERVER_USES),
        };
        let path = given.clone().unwrap_or_else(|| data_dir.join(format!("{kind}.token")));
        let (text, token) = match saved(client, &path, kind).await? {
            Some(saved) => saved,
            None => {
                let description = "created by --init".to_owned();
                let token = JoinToken { r#type: kind.to_string(), description, max_uses, ..JoinToken::default() };
                let request = CreateJoinTokenRequest { token: Some(token), ttl_seconds: join_token::seconds(ttl) };
                let created = client.create_join_token(request).await?;
                let token = created.token.unwrap_or_default();
                if let Err(error) = files::write(&path, &format!("{}\n", created.text), Access::Owner) {
                    client.revoke_join_token(&token.id).await?;
                    return Err(Failure::Failed(format!("{error} (--{kind}-token-file)")));
                }
                (created.text, token)
            }
        };
        let argument = match given {
            Some(path) => format!("--token-file {}", path.display()),
            None => format!("--token {text}"),
        };
        Ok(format!("({}):\n\n  raftsman {kind} --join {url} {argument}", join_token::validity(&token)))
    }
}

/// The token that an interrupted start has written to `path`.
async fn saved(client: &Client, path: &Path, kind: Kind) -> Result<Option<(String, JoinToken)>, Failure> {
    let text = path.is_file().then(|| std::fs::read_to_string(path).ok()).flatten().unwrap_or_default();
    let Some(saved) = text.parse::<Token>().ok().filter(|token| token.kind == kind) else { return Ok(None) };
    let stored =
        client.list_join_tokens().await?.into_iter().find(|token| token.id == saved.id && token.state == "valid");
    Ok(stored.map(|token| (saved.to_text(), token)))
}
