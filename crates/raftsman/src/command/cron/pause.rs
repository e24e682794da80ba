//! `raftsman cron pause|resume`

use api::restore;
use clap::Args;
use proto::batch_v1::CronJob;

use super::Target;
use crate::command::connection::{Connection, change};
use crate::command::{name, restored};
use crate::failure::Failure;

/// The annotation that says why a CronJob is paused; `kubectl describe` shows it.
pub const NOTE: &str = "raftsman.io/pause-note";

#[derive(Debug, Args)]
pub struct PauseArgs {
    #[command(flatten)]
    target: Target,
    /// Why; `kubectl describe cronjob` and `raftsman cron list -o wide` show it
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
}

#[derive(Debug, Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    connection: Connection,
    /// The CronJob's name
    #[arg(required_unless_present = "restored", value_parser = name::cron_job)]
    name: Option<String>,
    /// Resume all CronJobs that `snapshot restore --paused` has paused, in all namespaces
    #[arg(long, conflicts_with = "name")]
    restored: bool,
}

pub async fn pause(args: PauseArgs) -> Result<(), Failure> {
    set(args.target, true, args.note).await
}

pub async fn resume(args: ResumeArgs) -> Result<(), Failure> {
    match args.name {
        Some(name) => set(Target { connection: args.connection, name }, false, None).await,
        None => restored::resume_all(&args.connection, resume_if_paused).await,
    }
}

fn resume_if_paused(cron_job: &mut CronJob) -> bool {
    let (meta, spec) = (cron_job.metadata.get_or_insert_default(), cron_job.spec.get_or_insert_default());
    let paused = restore::is_paused(meta, spec.suspend);
    if paused {
        spec.suspend = Some(false);
        meta.annotations.retain(|key, _| key != restore::PAUSED && key != NOTE);
    }
    paused
}

/// Sets `spec.suspend` and the note.
async fn set(target: Target, paused: bool, note: Option<String>) -> Result<(), Failure> {
    let session = target.connection.open()?;
    let word = if paused { "paused" } else { "resumed" };
    let set = |cron_job: &mut CronJob| {
        let before = cron_job.spec.get_or_insert_default().suspend.replace(paused).unwrap_or(false);
        let annotations = &mut cron_job.metadata.get_or_insert_default().annotations;
        // The user's own pause replaces that of a restore, so `resume --restored` does not end it.
        let changed = annotations.remove(restore::PAUSED).is_some() || before != paused;
        let old = match &note {
            Some(note) => annotations.insert(NOTE.to_owned(), note.clone()),
            // A note stays for as long as the pause.
            None if paused => return changed,
            None => annotations.remove(NOTE),
        };
        changed || old != note
    };
    match change(&session.client, &session.namespace, &target.name, set).await? {
        true => println!("cronjob.batch/{} {word}", target.name),
        false => eprintln!("cronjob.batch/{} was {word} already", target.name),
    }
    Ok(())
}
