//! `api::lineage` in the form that the page reads.

use api::status::StatusError;
use proto::raftsman_v1 as wire;

use super::call::Call;
use super::contract::responses;
use super::jobs::{self, JobRow};

responses!(
    /// Why a success was not computed from the current results of its dependencies.
    pub(super) struct Outdated {
        why: String,
        command: String,
        /// The Job whose rerun renews it. Absent if only `command` can.
        renew: Option<JobRow>,
        /// That rerun takes the current templates.
        latest: bool,
    }
);

pub(super) async fn of(call: &Call, outdated: Option<wire::Outdated>) -> Result<Option<Outdated>, StatusError> {
    let Some(outdated) = outdated else { return Ok(None) };
    let renew = call.attempt(&outdated.rerun_job, &outdated.rerun_uid).await?;
    let renew = renew.map(|job| jobs::recorded_row(call, &job));
    Ok(Some(Outdated { why: outdated.message, command: outdated.command, renew, latest: outdated.latest }))
}
