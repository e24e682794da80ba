//! Gives an existing CronJob a new spec.

use api::meta::Object;
use proto::batch_v1::CronJob;

use crate::connection::Session;

pub fn is_suspended(cron_job: &CronJob) -> bool {
    cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true))
}

/// It keeps its runs and their records. If somebody has paused it, it stays paused.
pub async fn replace(session: &Session, wanted: &CronJob) -> Result<CronJob, client::Error> {
    let update = |current: &mut CronJob| {
        let suspend = is_suspended(current) || is_suspended(wanted);
        current.spec.clone_from(&wanted.spec);
        current.spec.get_or_insert_default().suspend = Some(suspend);
        let metadata = current.metadata.get_or_insert_default();
        metadata.labels.extend(wanted.meta().labels.clone());
        metadata.annotations.extend(wanted.meta().annotations.clone());
        true
    };
    Ok(session.change(wanted.name(), false, update).await?.0)
}
