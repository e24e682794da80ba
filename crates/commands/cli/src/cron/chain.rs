//! The CronJobs whose runs a command starts.

use exit_code::Failure;
use proto::batch_v1::CronJob;

use crate::failures::Failures;
use crate::select::Target;

/// Reads all of them first.
pub async fn read_all(targets: &[Target<CronJob>]) -> Result<Vec<CronJob>, Failure> {
    let (mut found, mut failures) = (Vec::new(), Failures::default());
    for target in targets {
        found.extend(failures.check(target.get().await)?);
    }
    failures.all_or_nothing(found, "No Job was created.")
}
