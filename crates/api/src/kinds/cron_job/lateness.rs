//! The annotations with which a CronJob sets its own thresholds for `late` alerts.

use proto::batch_v1::CronJob;

use crate::meta::Object;

/// A run is late if it has not started this many seconds after its scheduled time.
pub const START_WITHIN: &str = "raftsman.io/start-within-seconds";
/// A run is late if it has not finished this many seconds after its Job was created.
pub const FINISH_WITHIN: &str = "raftsman.io/finish-within-seconds";
/// The largest threshold: 30 days.
pub const SECONDS_MAX: i64 = 30 * 86_400;

/// The value of one of the annotations, if it is set and valid. Zero turns the check off.
pub fn seconds(cron_job: &CronJob, annotation: &str) -> Option<i64> {
    cron_job.annotation(annotation)?.parse().ok().filter(|seconds| (0..=SECONDS_MAX).contains(seconds))
}

/// One warning for each annotation that is ignored because it is invalid.
pub(super) fn warnings(cron_job: &CronJob) -> Vec<String> {
    let is_invalid = |key: &&str| cron_job.annotation(key).is_some() && seconds(cron_job, key).is_none();
    let warning =
        |key| format!("metadata.annotations[{key}]: ignored, because it is not an integer from 0 to {SECONDS_MAX}");
    [START_WITHIN, FINISH_WITHIN].into_iter().filter(is_invalid).map(warning).collect()
}
