//! `raftsman key`: the cluster key, and the key that signs service account tokens.

#[cfg(feature = "full")]
mod publish;

use std::time::Duration;

use api::names::DEFAULT_ISSUER as ISSUER;
use clap::{Args, Subcommand, ValueEnum};
use cli::AdminConnection;
use cli::print::{self, Format, Output, Table};
use client::Client;
use exit_code::Failure;
use proto::raftsman_v1::{KeyList, KeyStatus, TokenIssuer};
use serde_json::json;
use tokio::time::Instant;

use crate::certificate::{timestamp, wait};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// List the cluster keys and the service account keys
    #[command(visible_alias = "ls", after_help = "Example:\n  raftsman key list")]
    List {
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        cluster: AdminConnection,
    },
    /// Replace a key while the cluster runs
    #[command(after_help = "Examples:\n  raftsman key rotate cluster\n  raftsman key rotate service-account")]
    Rotate {
        /// The key to replace
        key: Kind,
        /// Only add the next service account key to the discovery documents, so that you can publish it before it signs
        #[arg(long)]
        prepare: bool,
        #[command(flatten)]
        operation: Operation,
    },
    /// Stop accepting the tokens of previous service account keys
    #[command(after_help = "Examples:\n  raftsman key retire\n  raftsman key retire --force")]
    Retire {
        /// Do not wait for Pods from before the rotation, which may lose API access. That affects those that read their token
        /// only once
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        operation: Operation,
    },
    /// Publish the documents that verify service account tokens (Linux package)
    #[cfg(not(feature = "full"))]
    Publish(crate::linux_package::Forwarded),
    /// Copy the two public documents that verify service account tokens to a directory or bucket
    #[command(
        after_help = "Examples:\n  raftsman key publish s3://example-oidc/prod\n  raftsman key publish /var/www/issuer"
    )]
    #[cfg(feature = "full")]
    Publish {
        /// Directory or s3://BUCKET/PREFIX that is served at the issuer's URL
        #[arg(value_name = "DIR|URL")]
        location: std::path::PathBuf,
        #[command(flatten)]
        s3: Box<server::backup::s3::S3Flags>,
        #[command(flatten)]
        cluster: AdminConnection,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Kind {
    Cluster,
    ServiceAccount,
}

#[derive(Debug, Args)]
pub struct Operation {
    /// How long to wait for servers and Pods
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = pacing::duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    cluster: AdminConnection,
}

struct Rotation {
    client: Client,
    deadline: Instant,
}

pub async fn run(command: KeyCommand) -> Result<(), Failure> {
    let begin =
        |it: Operation| it.cluster.client().map(|client| Rotation { client, deadline: Instant::now() + it.timeout });
    match command {
        KeyCommand::List { output, cluster } => list(&cluster.client()?.list_keys().await?, output.output),
        KeyCommand::Rotate { key: Kind::Cluster, prepare: true, .. } => {
            Err(Failure::Usage("--prepare applies only to the service account key".to_owned()))
        }
        KeyCommand::Rotate { key: Kind::Cluster, operation, .. } => begin(operation)?.cluster_key().await,
        KeyCommand::Rotate { prepare, operation, .. } => begin(operation)?.signing_key(prepare).await,
        KeyCommand::Retire { force, operation } => begin(operation)?.retire(force).await,
        #[cfg(not(feature = "full"))]
        KeyCommand::Publish(_) => Err(crate::linux_package::forward("this command")),
        #[cfg(feature = "full")]
        KeyCommand::Publish { location, s3, cluster } => {
            publish::run(&cluster.client()?, &server::backup::location::Location::parse(&location)?, &s3).await
        }
    }
}

impl Rotation {
    async fn cluster_key(&self) -> Result<(), Failure> {
        let started = self.client.rotate_cluster_key().await?;
        let new = started.fingerprint;
        println!("Sending cluster key {new} to {}.", started.servers.join(", "));
        started.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        let keys = self.settled().await?.cluster_keys;
        let Some(old) = keys.get(1).filter(|_| keys[0].id == new) else {
            return Err(Failure::failed("another rotation has replaced this one; see `raftsman key list`"));
        };
        let (at, old) = (timestamp(old.replaced), &old.id);
        advise!(
            "Snapshots from {at} on need recovery key {new}. Keep recovery key {old} for those before.\n\
             Export and confirm the new key now (`raftsman recovery-key`), and take a snapshot."
        );
        Ok(())
    }

    async fn signing_key(&self, only_prepare: bool) -> Result<(), Failure> {
        let TokenIssuer { issuer, key_id: old, .. } = self.client.token_issuer().await?;
        let is_prepared = in_state(&self.client.list_keys().await?, "next").is_some();
        if issuer != ISSUER && !is_prepared && !only_prepare {
            return Err(Failure::Failed(format!(
                "services that trust {issuer} must learn a key before it signs; run this command with --prepare first"
            )));
        }
        self.client.step_signing_key("prepare", false).await?;
        if only_prepare {
            let id = self.settled().await?.signing_keys.swap_remove(0).id;
            advise!("Prepared key {id}. Publish it (`raftsman key publish`), then run this command without --prepare.");
            return Ok(());
        }
        self.step("activate", false).await?;
        let id = self.client.token_issuer().await?.key_id;
        if id == old {
            return Err(Failure::failed("a rotation of the cluster key has discarded the prepared key; start again"));
        }
        advise!("Key {id} signs. Tokens of previous keys stay valid until you run `raftsman key retire`.");
        Ok(())
    }

    async fn retire(&self, force: bool) -> Result<(), Failure> {
        if in_state(&self.client.list_keys().await?, "previous").is_none() {
            self.settled().await?;
            advise!(
                "No previous key is accepted. To replace the current one, run `raftsman key rotate service-account`."
            );
            return Ok(());
        }
        self.step("retire", force).await?;
        println!("Previous keys are no longer accepted. Token Secrets get new tokens: hand them out again.");
        if self.client.token_issuer().await?.issuer != ISSUER {
            eprintln!("Warning: other services accept the previous keys until you run `raftsman key publish`");
        }
        Ok(())
    }

    async fn step(&self, step: &str, force: bool) -> Result<(), Failure> {
        let ask = || self.client.step_signing_key(step, force);
        wait::poll(self.deadline, "run this command again to finish", ask, |waiting| reasons(waiting)).await?;
        self.settled().await.map(drop)
    }

    /// Waits until every server uses the latest keys.
    async fn settled(&self) -> Result<KeyList, Failure> {
        let advice = "the servers carry on by themselves, and `raftsman key list` shows the state";
        wait::poll(self.deadline, advice, || self.client.list_keys(), |keys| reasons(&keys.waiting_for)).await
    }
}

fn in_state<'a>(keys: &'a KeyList, state: &str) -> Option<&'a KeyStatus> {
    keys.signing_keys.iter().find(|key| key.state == state)
}

fn reasons(waiting_for: &[String]) -> Option<String> {
    (!waiting_for.is_empty()).then(|| waiting_for.join("; "))
}

fn list(keys: &KeyList, format: Format) -> Result<(), Failure> {
    let kinds = [("cluster", &keys.cluster_keys), ("service-account", &keys.signing_keys)];
    let all = kinds.into_iter().flat_map(|(kind, keys)| keys.iter().map(move |key| (kind, key)));
    let replaced = |key: &KeyStatus| (key.replaced != 0).then(|| timestamp(key.replaced));
    match format {
        Format::Name => all.for_each(|(kind, key)| println!("{kind}/{}", key.id)),
        Format::Table | Format::Wide => {
            let mut table = Table::new(&["KEY", "ID", "STATE", "REPLACED"]);
            for (kind, key) in all {
                table.row([kind.to_owned(), key.id.clone(), key.state.clone(), replaced(key).unwrap_or_default()]);
            }
            print!("{}", table.render());
            keys.waiting_for.iter().for_each(|what| println!("Waiting for {what}"));
        }
        Format::Json | Format::Yaml => {
            let items = all
                .map(|(kind, key)| json!({"key": kind, "id": key.id, "state": key.state, "replaced": replaced(key)}));
            print::value(&json!({"items": items.collect::<Vec<_>>(), "waitingFor": keys.waiting_for}), format)?;
        }
    }
    Ok(())
}
