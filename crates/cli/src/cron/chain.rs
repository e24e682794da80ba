//! Starts the steps of a chain in order, because a run looks for its dependency's run as soon as it is created.

use api::dependency;
use exit_code::Failure;
use proto::batch_v1::CronJob;

use crate::failures::Failures;
use crate::order;
use crate::select::Target;

/// The CronJobs that exist, each after those that it depends on.
pub async fn upstream_first(
    targets: Vec<Target<CronJob>>,
    failures: &mut Failures,
) -> Result<Vec<Target<CronJob>>, Failure> {
    let mut found = Vec::new();
    for target in &targets {
        found.extend(failures.check(target.get().await)?.map(|cron_job| Target::listed(&target.session, cron_job)));
    }
    let key = |target: &Target<CronJob>| (target.session.namespace.clone(), target.name.clone());
    let upstream = |target: &Target<CronJob>| {
        let names = target.listed.iter().flat_map(dependency::cron_jobs);
        names.map(|name| (target.session.namespace.clone(), name)).collect()
    };
    found.reverse();
    let mut ordered = order::dependents_first(found, key, upstream);
    ordered.reverse();
    Ok(ordered)
}
