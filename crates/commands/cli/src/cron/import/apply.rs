//! `cron import --apply`: creates new CronJobs, updates changed ones, and finds those whose line is gone.

use api::meta::Object;
use api::node_features::{DEADLINE_SIGNAL, RUN_DEADLINE, STALL_DEADLINE};
use client::ListOptions;
use exit_code::Failure;
use proto::Root;
use proto::batch_v1::CronJob;
use proto::core_v1::Node;
use serde_json::Value;

use super::convert::SOURCE;
use super::naming::{digest, identity};
use crate::connection::Session;
use crate::cron::replace::{is_suspended, replace};
use crate::workload::delivery::{self, Draft, Format};
use crate::workload::template::without_defaults;

/// The annotation with a hash of what was imported. While that stays the same, later edits of the CronJob are kept.
const IMPORTED: &str = "raftsman.io/crontab-hash";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Create,
    Update,
    Keep,
}

impl Action {
    fn verb(self) -> &'static str {
        match self {
            Action::Create => "created",
            Action::Update => "configured",
            Action::Keep => "unchanged",
        }
    }
}

pub struct Options<'a> {
    pub source: &'a str,
    /// Whether `source` means only this crontab.
    pub is_identified: bool,
    pub prune: bool,
    pub dry_run: bool,
    pub output: Option<Format>,
}

/// Checks all CronJobs against the cluster before it writes the first.
pub async fn apply(session: &Session, drafts: &[Draft<CronJob>], options: &Options<'_>) -> Result<(), Failure> {
    session.client.require_baseline().await?;
    let existing = session.client.list::<CronJob>(ListOptions::namespace(&session.namespace)).await?.items;
    let earlier: Vec<&CronJob> = existing.iter().filter(|it| it.label(SOURCE) == Some(options.source)).collect();
    let mut renamed = earlier.clone();
    renamed.retain(|it| drafts.iter().all(|draft| draft.object.name() != it.name()));
    let mut steps = Vec::new();
    for draft in drafts {
        let mut wanted = stamped(draft, &session.namespace);
        // Another release or dialect may have chosen other words for this entry. It must not run twice.
        if earlier.iter().all(|it| it.name() != wanted.name())
            && let Some(at) = renamed.iter().position(|it| identity(it.name()) == identity(wanted.name()))
        {
            wanted.metadata_mut().name = renamed.swap_remove(at).name().to_owned();
        }
        let planned = plan(session, &wanted, existing.iter().find(|it| it.name() == wanted.name())).await;
        steps.push((planned.map_err(|failure| failure.and("nothing was changed"))?, wanted));
    }
    warn_of_unpinned_paths(session, drafts).await;
    let names: Vec<String> = steps.iter().map(|(_, wanted)| wanted.name().to_owned()).collect();
    let has_paused = earlier.iter().any(|it| is_suspended(it));
    let mut applied = Vec::new();
    for (action, wanted) in steps {
        let progress = format!("applied {} of {} CronJobs; run the import again", applied.len(), drafts.len());
        let stored = if options.dry_run { Ok(wanted.clone()) } else { write(session, action, &wanted).await };
        applied.push(delivery::to_value(&stored.map_err(|error| Failure::from(error).and(&progress))?));
        announce(options, wanted.name(), action.verb());
        if action == Action::Create && has_paused && !is_suspended(&wanted) {
            let name = wanted.name();
            delivery::warn(&[format!("cronjob.batch/{name} is active, although others of this crontab are paused")]);
        }
    }
    let is_imported = |cron_job: &CronJob| names.iter().any(|name| name == cron_job.name());
    for stale in earlier.into_iter().filter(|it| !is_imported(it)) {
        if options.prune {
            if !options.dry_run {
                session.delete(stale, "Background").await?;
            }
            announce(options, stale.name(), "pruned");
        } else {
            let (name, source) = (stale.name(), options.source);
            let text =
                format!("cronjob.batch/{name} from an earlier import of {source} matches no line and still exists");
            let advice = if options.is_identified {
                "--prune deletes it"
            } else {
                "if its line was edited or removed, delete it with `raftsman cron delete`"
            };
            delivery::warn(&[format!("{text}; {advice}")]);
        }
    }
    options.output.map_or(Ok(()), |format| delivery::print(&applied, format))
}

/// Cron ran on one machine. A caller who may not list nodes gets no warning.
async fn warn_of_unpinned_paths(session: &Session, drafts: &[Draft<CronJob>]) {
    let is_unpinned = |draft: &Draft<CronJob>| {
        let pod = &draft.manifest["spec"]["jobTemplate"]["spec"]["template"]["spec"];
        let mut volumes = pod["volumes"].as_array().into_iter().flatten();
        pod["nodeSelector"].is_null() && volumes.any(|volume| volume["hostPath"].is_object())
    };
    if drafts.iter().any(is_unpinned)
        && session.client.list::<Node>(ListOptions::default()).await.is_ok_and(|nodes| nodes.items.len() > 1)
    {
        let advice = "unless all nodes share it, pass --node-selector kubernetes.io/hostname=NODE";
        delivery::warn(&[format!("--volume mounts a path of whichever node gets the run; {advice}")]);
    }
}

fn announce(options: &Options<'_>, name: &str, verb: &str) {
    let line = format!("cronjob.batch/{name} {verb}{}", if options.dry_run { " (dry run)" } else { "" });
    if options.output.is_some() { eprintln!("{line}") } else { println!("{line}") }
}

fn stamped(draft: &Draft<CronJob>, namespace: &str) -> CronJob {
    let mut spec = draft.manifest["spec"].clone();
    spec["suspend"] = Value::Null;
    // Release 0.3 set no defaults or annotations here. They must not make an import after the upgrade discard the user's edits.
    let pod = &mut spec["jobTemplate"]["spec"]["template"]["spec"];
    *pod = without_defaults(pod.take());
    if let Some(template) = spec["jobTemplate"]["spec"]["template"].as_object_mut() {
        let labels = template.get("metadata").and_then(|metadata| metadata.get("labels")).cloned();
        template.retain(|key, _| key != "metadata" || labels.is_some());
        template.extend(labels.map(|labels| ("metadata".to_owned(), serde_json::json!({"labels": labels}))));
    }
    add_hashed_features(&mut spec["jobTemplate"]["spec"]);
    let mut cron_job = draft.in_namespace(namespace);
    cron_job.metadata_mut().annotations.insert(IMPORTED.to_owned(), digest(&spec.to_string()));
    cron_job
}

/// The stored hashes cover the node features that releases up to 0.5 wrote for the deadlines.
fn add_hashed_features(job: &mut Value) {
    let pod = &job["template"]["spec"];
    let deadlines = [
        (&pod["runDeadlineSeconds"], RUN_DEADLINE),
        (&pod["stallDeadlineSeconds"], STALL_DEADLINE),
        (&job["deadlineSignal"], DEADLINE_SIGNAL),
    ];
    let features: Vec<&str> =
        deadlines.into_iter().filter(|(value, _)| !value.is_null()).map(|(_, feature)| feature).collect();
    if !features.is_empty() {
        job["template"]["spec"]["requiredNodeFeatures"] = serde_json::json!(features);
    }
}

async fn plan(session: &Session, wanted: &CronJob, existing: Option<&CronJob>) -> Result<Action, Failure> {
    let Some(existing) = existing else {
        let (_, warnings) = session.client.create_with_warnings(wanted.clone(), true).await?;
        // The conversion has reported the others with their line.
        let known = api::kind::Kind::warnings(wanted, None);
        delivery::warn(&warnings.into_iter().filter(|warning| !known.contains(warning)).collect::<Vec<_>>());
        return Ok(Action::Create);
    };
    // Two crontabs cannot share a CronJob: pruning one would silently stop the other's entry.
    if existing.label(SOURCE) != wanted.label(SOURCE) {
        let name = wanted.name();
        let message = format!("cronjob.batch/{name} exists and was not imported from this crontab; use --prefix");
        return Err(Failure::Failed(message));
    }
    let is_current = existing.annotation(IMPORTED) == wanted.annotation(IMPORTED);
    Ok(if is_current && (is_suspended(existing) || !is_suspended(wanted)) { Action::Keep } else { Action::Update })
}

async fn write(session: &Session, action: Action, wanted: &CronJob) -> Result<CronJob, client::Error> {
    let Session { client, namespace, .. } = session;
    match action {
        // `plan` has printed the warnings.
        Action::Create => Ok(client.create_with_warnings(wanted.clone(), false).await?.0),
        Action::Update => replace(session, wanted).await,
        Action::Keep => client.get(namespace, wanted.name()).await,
    }
}
