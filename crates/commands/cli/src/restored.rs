//! `raftsman job resume --restored` and `raftsman cron resume --restored`: end the pause of `snapshot restore --paused`.

use clap::Args;
use client::{ListOptions, Resource};
use exit_code::Failure;

use super::report::{ActionArgs, Report};
use super::select::Target;

#[derive(Debug, Args)]
pub struct ResumeArgs<K: Resource> {
    #[command(flatten)]
    pub action: ActionArgs<K>,
    #[arg(long, conflicts_with_all = ["names", "selector", "all"])]
    #[arg(help = format!("Resume all {}s that `snapshot restore --paused` paused, in all namespaces or in --namespace", K::INFO.kind))]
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
