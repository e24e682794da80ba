//! The parts of a retry that concern single tasks, or that accept a Job.

use std::fmt::Display;

use api::indexes::Indexes;
use api::meta::Object;
use api::repair::{accept, rows, tasks};
use api::retry::Scope;
use api::{cron_run, job_changes, status};
use apiserver_core::model::context::RequestContext;
use proto::batch_v1::{CronJob, Job};
use proto::raftsman_v1::JobRetryWithRequest;

use super::review::refused;
use crate::registry::runs::all;
use crate::registry::{Registry, StatusError};

pub(super) fn parse(indexes: &str) -> Result<Indexes, StatusError> {
    tasks::parse(indexes).map_err(|error| status::bad_request(error.to_string()))
}

pub(super) fn invalid(job: &Job, error: &impl Display) -> StatusError {
    status::bad_request(format!("cannot retry Job {} as requested: {error}", api::retry::known_as(job)))
}

/// Rejects the combinations in which one part would have no effect.
pub(super) fn validate(request: &JobRetryWithRequest) -> Result<(), StatusError> {
    let is_accepted = !request.accept_reason.is_empty();
    if is_accepted {
        accept::validate(&request.accept_reason).map_err(|error| status::bad_request(error.to_string()))?;
    }
    let has_changes = request.changes.as_ref().is_some_and(|changes| !job_changes::is_empty(changes));
    let has_tasks = !request.indexes.is_empty() || !request.skip_indexes.is_empty() || request.table.is_some();
    let problem = if is_accepted && (has_changes || has_tasks || request.rerun || !request.from_checkpoint.is_empty()) {
        "an accepted Job runs nothing, so --accept can be combined only with --latest"
    } else if request.rerun && !request.indexes.is_empty() {
        "--rerun repeats all tasks, and --index only some; give one of them"
    } else if request.latest && request.table.is_some() {
        "--latest takes the table of the CronJob's template; correct that one, or leave out --latest"
    } else {
        return Ok(());
    };
    Err(status::bad_request(problem))
}

impl Registry {
    /// Corrects and skips tasks in the `retries` of the `repeated` attempts, of which the named one is the first. Returns warnings.
    pub(super) fn change_tasks(
        &self,
        request: &JobRetryWithRequest,
        repeated: &[&Job],
        retries: &mut [Job],
        scope: &Scope,
    ) -> Result<Vec<String>, StatusError> {
        let stored = self.stored_indexes(repeated[0].namespace());
        let mut warnings = Vec::new();
        for (position, (old, new)) in repeated.iter().zip(retries).enumerate() {
            let is_named = position == 0;
            let mut restarted =
                if is_named { scope.indexes.clone() } else { tasks::completed(old).common(&scope.indexes) };
            if let Some(table) = request.table.as_ref().filter(|_| is_named || scope.fix.gives_table(old)) {
                match rows::correct(new, table) {
                    Ok(corrected) => restarted = restarted.union(&corrected),
                    Err(error) if is_named => return Err(invalid(old, &error)),
                    Err(error) => warnings.push(format!("{} keeps the old table: {error}", new.name())),
                }
            }
            if is_named {
                tasks::skip(new, &parse(&request.skip_indexes)?, &restarted).map_err(|error| invalid(old, &error))?;
            }
            if is_named && !request.from_checkpoint.is_empty() {
                continue;
            }
            match tasks::drop_checkpoints(new, &restarted, &stored) {
                Ok(()) => {}
                Err(refusal) if is_named => return Err(refused(old.name(), &refusal)),
                Err(_) => {
                    new.status.get_or_insert_default().checkpoints = None;
                    warnings.push(format!(
                        "all tasks of {} start without a checkpoint, because some are repeated",
                        new.name()
                    ));
                }
            }
        }
        Ok(warnings)
    }

    /// Makes the first of `retries` succeed without running. `waiting` are its further dependents.
    pub(super) fn accept(
        &self,
        ctx: &RequestContext,
        reason: &str,
        retries: &mut [Job],
        waiting: &[&Job],
    ) -> Result<(), StatusError> {
        let Some((attempt, followers)) = retries.split_first_mut() else { return Ok(()) };
        let namespace = attempt.namespace().to_owned();
        let next_runs: Vec<Job> =
            all::<CronJob>(&self.caches, &namespace).map(|cron_job| cron_run::unnamed(&cron_job)).collect();
        let dependents = followers.iter().chain(waiting.iter().copied()).chain(&next_runs);
        accept::check(attempt, dependents, &self.stored_indexes(&namespace))
            .map_err(|refusal| refused(api::retry::known_as(attempt), &refusal))?;
        accept::apply(attempt, &ctx.identity.name, reason, ctx.now);
        Ok(())
    }
}
