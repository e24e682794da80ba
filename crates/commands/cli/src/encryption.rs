//! `raftsman encryption`: Secrets encrypted at rest.

use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::{Args, Subcommand};
use client::Client;
use exit_code::Failure;
use pki::seal::ClusterKey;
use proto::raftsman_v1::EncryptionState;
use serde::Serialize;
use tokio::time::Instant;

use super::print::{self, Format};
use super::recovery_key::{AdminConnection, KeyDirectory};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show whether Secrets are encrypted, and with which key
    #[command(after_help = "Examples:\n  raftsman encryption status\n  raftsman encryption status -o json")]
    Status(StatusArgs),
    /// Encrypt all Secrets, and purge their clear text from the store; snapshots then need the recovery key
    #[command(after_help = "Example:\n  raftsman encryption enable")]
    Enable(ChangeArgs),
    /// Re-encrypt all Secrets with a new data key; the recovery key stays the same
    #[command(after_help = "Example:\n  raftsman encryption rotate")]
    Rotate(ChangeArgs),
    /// Create the cluster.key that a `pki create` cluster needs for encryption; run it on one server only
    #[command(after_help = "Example:\n  raftsman encryption create-key --pki-dir /etc/raftsman/pki")]
    CreateKey(KeyDirectory),
}

#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    cluster: AdminConnection,
    #[command(flatten)]
    output: print::Output,
}

#[derive(Debug, Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    cluster: AdminConnection,
    /// How long to wait for the servers to finish; they continue afterwards
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = pacing::duration::parse)]
    timeout: Duration,
}

pub(crate) async fn run(command: EncryptionCommand) -> Result<(), Failure> {
    match command {
        EncryptionCommand::Status(args) => status(args).await,
        EncryptionCommand::Enable(args) => {
            let client = args.cluster.client()?;
            let summary = wait(&client, client.enable_encryption().await?, args.timeout).await?;
            println!("encryption is on: {}", summary.describe());
            eprintln!(
                "Snapshots taken before encryption was enabled contain Secrets in clear text. Restoring Secrets from \
                 newer ones needs the recovery key: see `raftsman recovery-key export`."
            );
            Ok(())
        }
        EncryptionCommand::Rotate(args) => {
            let client = args.cluster.client()?;
            let pending = client.encryption().await?;
            if pending.rewriting {
                eprintln!("waiting for an earlier rewrite to finish");
                let not_rotated = |failure: Failure| failure.and("no new key was created");
                wait(&client, pending, args.timeout).await.map_err(not_rotated)?;
            }
            let summary = wait(&client, client.rotate_data_key().await?, args.timeout).await?;
            println!("rotated the data key: {}", summary.describe());
            Ok(())
        }
        EncryptionCommand::CreateKey(directory) => create_key(&directory),
    }
}

async fn status(args: StatusArgs) -> Result<(), Failure> {
    let summary = Summary::from(args.cluster.client()?.encryption().await?);
    match args.output.output {
        format @ (Format::Json | Format::Yaml) => {
            return print::value(&serde_json::to_value(&summary).map_err(Failure::failed)?, format);
        }
        Format::Name => summary.data_keys.iter().for_each(|key| println!("datakey/{}", key.name)),
        Format::Table | Format::Wide => print!("{}", summary.render()),
    }
    summary.unreadable().into_iter().for_each(|warning| eprintln!("Warning: {warning}"));
    Ok(())
}

/// Polls until the rewrite has finished. It outlasts a change of leader and the loss of a server.
async fn wait(client: &Client, mut state: EncryptionState, timeout: Duration) -> Result<Summary, Failure> {
    let deadline = Instant::now() + timeout;
    let (mut problem, mut reported) = (String::new(), String::new());
    while state.rewriting {
        if Instant::now() >= deadline {
            let problem = if problem.is_empty() { &state.step } else { &problem };
            return Err(Failure::Failed(format!(
                "not finished within --timeout ({problem}); the servers keep trying, see `raftsman encryption status`"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.encryption().await {
            Ok(current) => (problem, state) = (current.error.clone(), current),
            Err(error) if error.is_servers_fault() => problem = error.to_string(),
            Err(error) => return Err(error.into()),
        }
        if !problem.is_empty() && problem != reported {
            eprintln!("waiting: {problem}");
            reported.clone_from(&problem);
        }
    }
    let summary = Summary::from(state);
    summary.unreadable().into_iter().for_each(|warning| eprintln!("Warning: {warning}"));
    Ok(summary)
}

fn create_key(directory: &KeyDirectory) -> Result<(), Failure> {
    let path = directory.key_file()?;
    match ClusterKey::read_if_present(&path).map_err(Failure::failed)? {
        Some(key) => println!("{} already contains cluster key {}", path.display(), key.fingerprint()),
        None => {
            let key = ClusterKey::generate();
            key.write(&path).map_err(Failure::failed)?;
            println!("wrote cluster key {} to {}", key.fingerprint(), path.display());
        }
    }
    eprintln!(
        "Copy it into the PKI directory of every other server, restart the servers one at a time, and run \
         `raftsman encryption enable`."
    );
    Ok(())
}

/// The state as `-o json` prints it, here and in `raftsman status`.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub enabled: bool,
    cluster_key: Option<String>,
    data_keys: Vec<DataKey>,
    pub rewrite: Option<Rewrite>,
    pub secrets: Option<Counts>,
}

#[derive(Clone, Debug, Serialize)]
struct DataKey {
    name: String,
    created: Option<DateTime<Utc>>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Rewrite {
    pub step: String,
    pub error: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    current: i64,
    stale: i64,
    pub unencrypted: i64,
    unreadable: i64,
    unreadable_names: Vec<String>,
}

impl From<EncryptionState> for Summary {
    fn from(state: EncryptionState) -> Self {
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        let keys =
            state.data_keys.into_iter().map(|key| DataKey { created: api::time::opt(&key.created), name: key.name });
        let step = non_empty(state.step).unwrap_or_else(|| "starting".to_owned());
        Summary {
            enabled: state.enabled,
            cluster_key: non_empty(state.cluster_key),
            data_keys: keys.collect(),
            rewrite: state.rewriting.then(|| Rewrite { step, error: non_empty(state.error) }),
            secrets: state.secrets.map(|counts| Counts {
                current: counts.current,
                stale: counts.stale,
                unencrypted: counts.unencrypted,
                unreadable: counts.unreadable,
                unreadable_names: counts.unreadable_names,
            }),
        }
    }
}

impl Summary {
    /// The current key and the number of Secrets, for a cluster with encryption.
    pub fn describe(&self) -> String {
        let key = self.data_keys.first().map_or("", |key| &key.name);
        match &self.secrets {
            Some(Counts { current, stale, unencrypted, unreadable, .. }) => {
                format!("{current} of {} Secrets use data key {key}", current + stale + unencrypted + unreadable)
            }
            None => format!("data key {key}"),
        }
    }

    /// A sentence about the Secrets that cannot be decrypted, if there are any.
    pub fn unreadable(&self) -> Option<String> {
        let counts = self.secrets.as_ref()?;
        api::findings::unreadable_secrets(counts.unreadable, &counts.unreadable_names)
    }

    fn render(&self) -> String {
        let mut lines = vec![("Encryption", if self.enabled { "on" } else { "off" }.to_owned())];
        lines.extend(self.cluster_key.clone().map(|fingerprint| ("Cluster key", fingerprint)));
        for (index, key) in self.data_keys.iter().enumerate() {
            let created = key.created.map(api::time::rfc3339).unwrap_or_default();
            lines.push((
                if index == 0 { "Data key" } else { "Old data key" },
                format!("{}, created {created}", key.name),
            ));
        }
        if let Some(Counts { current, stale, unencrypted, unreadable, .. }) = &self.secrets {
            let counts =
                format!("{current} current, {stale} stale, {unencrypted} unencrypted, {unreadable} unreadable");
            lines.push(("Secrets", counts));
        }
        if let Some(rewrite) = &self.rewrite {
            lines.push(("In progress", rewrite.step.clone()));
            lines.extend(rewrite.error.clone().map(|error| ("Last error", error)));
        }
        lines.iter().map(|(label, value)| format!("{:<15}{value}\n", format!("{label}:"))).collect()
    }
}
