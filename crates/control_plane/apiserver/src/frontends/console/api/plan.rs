//! The plan of a repair, and the progress of a backfill, in the form that the page reads.

use api::cron_backfill::progress;
use api::repair::text;
use proto::raftsman_v1::{BackfillProgress, PlannedRun};

use super::call::{millis, non_empty};
use super::contract::{Time, responses};

/// The attempts of a plan that the page lists.
const ROWS_MAX: usize = 200;

responses!(
    /// A new attempt, in words.
    pub(super) struct PlanRow {
        job: String,
        scheduled: Option<Time>,
        code: String,
        inputs: String,
        kept: String,
        /// The waiting attempt that is cancelled in its favour.
        replaces: Option<String>,
    }

    pub(super) struct BackfillRow {
        name: String,
        /// Running, Succeeded, Failed, Cancelled or Interrupted.
        state: String,
        from: Option<Time>,
        to: Option<Time>,
        total: u32,
        done: u32,
        running: u32,
        failed: u32,
        cancelled: u32,
    }
);

/// The first 200.
pub(super) fn rows(plan: &[PlannedRun]) -> Vec<PlanRow> {
    let row = |run: &PlannedRun| PlanRow {
        job: run.job.clone(),
        scheduled: millis(&run.scheduled_time),
        code: text::code(run),
        inputs: text::inputs(run),
        kept: text::kept(run),
        replaces: non_empty(&run.replaces),
    };
    plan.iter().take(ROWS_MAX).map(row).collect()
}

pub(super) fn backfill(backfill: &BackfillProgress) -> BackfillRow {
    BackfillRow {
        name: backfill.name.clone(),
        state: backfill.state.clone(),
        from: millis(&backfill.from),
        to: millis(&backfill.to),
        total: progress::total(backfill),
        done: backfill.done,
        running: backfill.running,
        failed: backfill.failed,
        cancelled: backfill.cancelled,
    }
}
