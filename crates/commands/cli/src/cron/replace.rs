//! Gives an existing CronJob a new spec.

use api::meta::Object;
use api::node_features::DECLARED;
use proto::batch_v1::CronJob;
use proto::core_v1::PodSpec;

use crate::connection::Session;

pub fn is_suspended(cron_job: &CronJob) -> bool {
    cron_job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true))
}

/// It keeps its runs and their records. If somebody has paused it, it stays paused.
pub async fn replace(session: &Session, wanted: &CronJob) -> Result<CronJob, client::Error> {
    let update = |current: &mut CronJob| {
        let suspend = is_suspended(current) || is_suspended(wanted);
        let features = pod_spec(current).map(|pod| pod.required_node_features.clone()).unwrap_or_default();
        current.spec.clone_from(&wanted.spec);
        // Releases up to 0.5 derived these from flags. Without them, the same command would count as an edit of the template.
        if let Some(pod) = pod_spec(current) {
            pod.required_node_features.extend(features.into_iter().filter(|name| DECLARED.contains(&name.as_str())));
        }
        current.spec.get_or_insert_default().suspend = Some(suspend);
        let metadata = current.metadata.get_or_insert_default();
        metadata.labels.extend(wanted.meta().labels.clone());
        metadata.annotations.extend(wanted.meta().annotations.clone());
        true
    };
    Ok(session.change(wanted.name(), false, update).await?.0)
}

fn pod_spec(cron_job: &mut CronJob) -> Option<&mut PodSpec> {
    cron_job.spec.as_mut()?.job_template.as_mut()?.spec.as_mut()?.template.as_mut()?.spec.as_mut()
}
