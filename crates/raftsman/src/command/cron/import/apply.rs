//! `cron import --apply`: creates new CronJobs, updates changed ones, and finds those whose line is gone.

use std::io::Write;

use api::meta::Object;
use client::ListOptions;
use proto::Root;
use proto::batch_v1::CronJob;
use proto::meta_v1::DeleteOptions;
use serde_json::Value;

use super::convert::SOURCE;
use super::naming::digest;
use crate::command::connection::Session;
use crate::command::workload::delivery::{self, Draft, Format};
use crate::failure::Failure;

/// The annotation with a hash of what was imported. While that stays the same, later edits of the CronJob are kept.
const IMPORTED: &str = "raftsman.io/crontab-hash";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Create,
    Update,
    Keep,
}

pub struct Options<'a> {
    pub source: &'a str,
    pub prune: bool,
    pub output: Option<Format>,
}

/// Checks all CronJobs against the cluster before it writes the first.
pub async fn apply(session: &Session, drafts: &[Draft<CronJob>], options: &Options<'_>) -> Result<(), Failure> {
    let existing = session.client.list::<CronJob>(ListOptions::namespace(&session.namespace)).await?.items;
    let mut steps = Vec::new();
    for draft in drafts {
        let wanted = stamped(draft, &session.namespace);
        let planned = plan(session, &wanted, existing.iter().find(|it| it.name() == wanted.name())).await;
        steps.push((planned.map_err(|failure| failure.and("nothing was changed"))?, wanted));
    }
    let mut applied = Vec::new();
    for (action, wanted) in steps {
        let progress = format!("applied {} of {} CronJobs; run the import again", applied.len(), drafts.len());
        let (verb, stored) =
            write(session, action, &wanted).await.map_err(|error| Failure::from(error).and(&progress))?;
        announce(options, wanted.name(), verb);
        applied.push(stored);
    }
    let is_imported = |cron_job: &CronJob| drafts.iter().any(|draft| draft.object.name() == cron_job.name());
    for stale in existing.iter().filter(|it| it.label(SOURCE) == Some(options.source) && !is_imported(it)) {
        if options.prune {
            let background = DeleteOptions { propagation_policy: Some("Background".to_owned()), ..Default::default() };
            session.client.delete::<CronJob>(&session.namespace, stale.name(), background).await?;
            announce(options, stale.name(), "pruned");
        } else {
            let (name, source) = (stale.name(), options.source);
            let text =
                format!("cronjob.batch/{name} from an earlier import of {source} matches no line and still exists");
            delivery::warn(&[format!("{text}; --prune deletes it")]);
        }
    }
    options.output.map_or(Ok(()), |format| delivery::print(&applied, format))
}

/// A closed stdout must not leave the import half done.
fn announce(options: &Options<'_>, name: &str, verb: &str) {
    let line = format!("cronjob.batch/{name} {verb}");
    if options.output.is_some() {
        writeln!(std::io::stderr(), "{line}")
    } else {
        writeln!(std::io::stdout(), "{line}")
    }
    .ok();
}

fn stamped(draft: &Draft<CronJob>, namespace: &str) -> CronJob {
    let mut spec = draft.manifest["spec"].clone();
    spec["suspend"] = Value::Null;
    let mut cron_job = draft.in_namespace(namespace);
    cron_job.metadata_mut().annotations.insert(IMPORTED.to_owned(), digest(&spec.to_string()));
    cron_job
}

fn is_suspended(cron_job: &CronJob) -> bool {
    cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true))
}

async fn plan(session: &Session, wanted: &CronJob, existing: Option<&CronJob>) -> Result<Action, Failure> {
    let Some(existing) = existing else {
        let (_, warnings) = session.client.create_with_warnings(wanted.clone(), true).await?;
        // The conversion has reported the others with their line.
        let known = api::kind::Kind::warnings(wanted, None);
        delivery::warn(&warnings.into_iter().filter(|warning| !known.contains(warning)).collect::<Vec<_>>());
        return Ok(Action::Create);
    };
    let is_current = existing.annotation(IMPORTED) == wanted.annotation(IMPORTED);
    if is_current && (is_suspended(existing) || !is_suspended(wanted)) {
        Ok(Action::Keep)
    } else if existing.label(SOURCE) == wanted.label(SOURCE) {
        Ok(Action::Update)
    } else {
        let name = wanted.name();
        Err(Failure::Failed(format!(
            "cronjob.batch/{name} exists and was not imported from this crontab; use --prefix"
        )))
    }
}

async fn write(session: &Session, action: Action, wanted: &CronJob) -> Result<(&'static str, Value), client::Error> {
    let Session { client, namespace, .. } = session;
    let update = |current: &mut CronJob| {
        // A CronJob that somebody has paused stays paused.
        let suspend = is_suspended(current) || is_suspended(wanted);
        current.spec.clone_from(&wanted.spec);
        current.spec.get_or_insert_default().suspend = Some(suspend);
        current.metadata_mut().labels.extend(wanted.meta().labels.clone());
        current.metadata_mut().annotations.extend(wanted.meta().annotations.clone());
        true
    };
    let (verb, stored) = match action {
        Action::Create => ("created", client.create(wanted.clone()).await?),
        Action::Update => ("configured", session.change(wanted.name(), false, update).await?.0),
        Action::Keep => ("unchanged", client.get(namespace, wanted.name()).await?),
    };
    Ok((verb, delivery::to_value(&stored)))
}
