//! `raftsman job resume --restored` and `raftsman cron resume --restored`: end the pause of `snapshot restore`.

use api::meta::Object;
use api::restore;
use clap::Args;
use client::{ListOptions, Resource};
use exit_code::Failure;
use proto::core_v1::Pod;

use super::failures::Failures;
use super::report::{ActionArgs, Report};
use super::select::Target;

#[derive(Debug, Args)]
pub struct ResumeArgs<K: Resource> {
    #[command(flatten)]
    pub action: ActionArgs<K>,
    #[arg(long, conflicts_with_all = ["names", "selector", "all"])]
    #[arg(help = format!("Resume all {}s that `snapshot restore` paused, in all namespaces or in --namespace", K::INFO.kind))]
    pub restored: bool,
}

/// Resumes the objects of one kind in --namespace, or else in all. `resume` changes an object if a restore has paused it, and
/// returns whether it did. An object that cannot be resumed is reported, and the others are still resumed.
pub async fn resume_all<K: Resource>(args: &ActionArgs<K>, resume: fn(&mut K) -> bool) -> Result<(), Failure> {
    let connection = &args.selection.filter.connection;
    let session = connection.open()?;
    let scope = ListOptions::namespace(connection.namespace_flag().unwrap_or_default());
    let mut objects = session.client.list::<K>(scope).await?.items;
    objects.retain_mut(resume);
    if objects.is_empty() {
        eprintln!("No {}s are paused by a restore.", K::INFO.kind);
    }
    let targets: Vec<Target<K>> = objects.into_iter().map(|object| Target::listed(&session, object)).collect();
    let act = async |target: &Target<K>, report: &mut Report<K>| -> Result<(), Failure> {
        let (object, changed) = target.session.change(&target.name, report.is_dry_run, resume).await?;
        // Otherwise someone has resumed or suspended it since the list.
        if changed {
            report.done(object, "resumed");
        }
        Ok(())
    };
    args.change.report(&args.selection).with_namespaces().each(&targets, act).await
}

/// Resumes the Pods without a Job. It reports them on stderr, because `-o` prints objects of the command's own kind.
pub async fn resume_pods<K: Resource>(args: &ActionArgs<K>) -> Result<(), Failure> {
    let connection = &args.selection.filter.connection;
    let session = connection.open()?;
    let scope = ListOptions {
        field_selector: "status.phase=Pending".to_owned(),
        ..ListOptions::namespace(connection.namespace_flag().unwrap_or_default())
    };
    let mut pods = session.client.list::<Pod>(scope).await?.items;
    pods.retain_mut(restore::resume_pod);
    let is_dry_run = args.change.is_dry_run();
    let mut failures = Failures::default();
    for pod in &pods {
        let outcome = session.in_namespace(pod.namespace()).change(pod.name(), is_dry_run, restore::resume_pod).await;
        if outcome.as_ref().is_err_and(|error| error.is_not_found()) {
            continue;
        }
        if let Some((_, true)) = failures.check(outcome)? {
            let dry_run = if is_dry_run { " (dry run)" } else { "" };
            eprintln!("pod/{} resumed in namespace {}{dry_run}", pod.name(), pod.namespace());
        }
    }
    failures.finish()
}
