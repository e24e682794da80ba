//! The CronJobs whose runs a command starts.

use exit_code::Failure;
use proto::batch_v1::CronJob;

use crate::failures::Failures;
use crate::select::Target;

/// Reads all of them first. A name that does not exist may be a misplaced argument, so then none may start.
pub async fn read_all(targets: &[Target<CronJob>]) -> Result<Vec<CronJob>, Failure> {
    let (mut found, mut failures) = (Vec::new(), Failures::default());
    for target in targets {
        found.extend(failures.check(target.get().await)?);
    }
    if !failures.is_empty() && !found.is_empty() {
        eprintln!("No Job was created.");
    }
    failures.finish().map(|()| found)
}
