//! Suspends and resumes Jobs and CronJobs for a user. The CLI and the console both use this.

use proto::batch_v1::{CronJob, Job};

use crate::restore;

/// The annotation that says why a CronJob is paused; `kubectl describe` shows it.
pub const PAUSE_NOTE: &str = "raftsman.io/pause-note";

/// Returns whether the Job changed. Suspending a Job that a restore has paused makes it an ordinary suspension.
pub fn set_job(job: &mut Job, suspend: bool) -> bool {
    let before = job.spec.get_or_insert_default().suspend.replace(suspend).unwrap_or(false);
    let was_paused = job.metadata.get_or_insert_default().annotations.remove(restore::PAUSED).is_some();
    before != suspend || was_paused
}

/// Sets `spec.suspend` and the note, and returns whether the CronJob changed.
pub fn set_cron_job(cron_job: &mut CronJob, paused: bool, note: Option<&str>) -> bool {
    let before = cron_job.spec.get_or_insert_default().suspend.replace(paused).unwrap_or(false);
    let annotations = &mut cron_job.metadata.get_or_insert_default().annotations;
    // The user's own pause replaces that of a restore, so `resume --restored` does not end it.
    let changed = annotations.remove(restore::PAUSED).is_some() || before != paused;
    let old = match note {
        Some(note) => annotations.insert(PAUSE_NOTE.to_owned(), note.to_owned()),
        // A note stays for as long as the pause.
        None if paused => return changed,
        None => annotations.remove(PAUSE_NOTE),
    };
    changed || old.as_deref() != note
}
