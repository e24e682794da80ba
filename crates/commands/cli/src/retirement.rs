//! `raftsman retirement`: the limits on finished Pods and Jobs.

use std::time::Duration;

use api::proto::core_v1::Namespace;
use api::retirement::{Limits, MIN_AGE_MAX, NAMESPACE, OFF, SETTING};
use clap::{Args, Subcommand, value_parser};
use exit_code::Failure;

use super::recovery_key::AdminConnection;

/// Keeps the limits while retirement is off. The defaults could be lower, and would then retire what was meant to stay.
const SAVED_LIMITS: &str = "raftsman.io/retirement-limits";

#[derive(Debug, Subcommand)]
pub enum RetirementCommand {
    /// Turn retirement on, or change its limits; logs, results and history stay
    #[command(after_help = "Examples:\n  raftsman retirement enable\n  raftsman retirement enable --pods 50000")]
    Enable(EnableArgs),
    /// Keep finished Pods and Jobs until they are deleted
    #[command(after_help = "Example:\n  raftsman retirement disable")]
    Disable(AdminConnection),
}

#[derive(Debug, Args)]
pub struct EnableArgs {
    #[command(flatten)]
    cluster: AdminConnection,
    /// Number of finished Pods of Jobs to keep [default: unchanged, or 12500]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    pods: Option<u32>,
    /// Number of finished Jobs with generated names to keep [default: unchanged, or 25000]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    jobs: Option<u32>,
    /// Newer work is retired only far above these limits; at most 24h [default: unchanged, or 1m]
    #[arg(long, value_name = "DURATION", value_parser = min_age)]
    min_age: Option<Duration>,
}

fn min_age(text: &str) -> Result<Duration, &'static str> {
    pacing::duration::parse(text).ok().filter(|age| *age <= MIN_AGE_MAX).ok_or("expected a duration from 0s to 24h")
}

pub(crate) async fn run(command: RetirementCommand) -> Result<(), Failure> {
    let (RetirementCommand::Enable(EnableArgs { cluster, .. }) | RetirementCommand::Disable(cluster)) = &command;
    let client = cluster.client()?;
    let mut namespace: Namespace = client.get("", NAMESPACE).await?;
    let current = Limits::of(&namespace);
    let annotations = &mut namespace.metadata.get_or_insert_default().annotations;
    let saved = annotations.remove(SAVED_LIMITS).and_then(|text| text.parse().ok());
    let old = current.or(saved).unwrap_or_default();
    let setting = match command {
        RetirementCommand::Disable(_) => {
            annotations.insert(SAVED_LIMITS.to_owned(), old.to_string());
            OFF.to_owned()
        }
        RetirementCommand::Enable(args) => {
            let (pods, jobs) = (args.pods.unwrap_or(old.pods), args.jobs.unwrap_or(old.jobs));
            Limits { pods, jobs, min_age: args.min_age.unwrap_or(old.min_age) }.to_string()
        }
    };
    annotations.insert(SETTING.to_owned(), setting.clone());
    client.update(namespace).await?;
    println!("retirement: {setting}");
    Ok(())
}
