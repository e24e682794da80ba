//! Keeps a handler from starting while the work that it cleans up still runs.
//!
//! ```text
//!  a: Failed  --+
//!               +--> join: Blocked at once --> cleanup (join=Finished): waits for b
//!  b: Running --+
//! ```

use std::collections::HashMap;
use std::sync::Arc;

use api::dependency::{self, Verdict};
use api::job_state::JobState;
use api::meta::Object;
use api::proto::batch_v1::{Job, JobDependency};
use api::time::{self, Instant};
use api::verdict;

/// The ancestors that are examined for one dependency.
const EXAMINED_MAX: usize = 10_000;

/// How long a handler waits for an ancestor whose Pods cannot start.
const STUCK_SECONDS: i64 = 300;

/// An ancestor of `parent` that runs or is about to, if `parent` was blocked or skipped and so meets the dependency `on`.
/// `resolve` returns the Job that a dependency of a Job refers to.
pub(super) fn running(
    on: &JobDependency,
    parent: &Arc<Job>,
    now: Instant,
    resolve: impl Fn(&Job, &JobDependency) -> Option<Arc<Job>>,
) -> Option<String> {
    let has_ended_early =
        matches!(verdict::Verdict::ended(parent), Some(verdict::Verdict::Blocked | verdict::Verdict::Skipped));
    if !has_ended_early || dependency::judge(&on.condition, Some(parent)) != Verdict::Met {
        return None;
    }
    // Each Job is read once, because the cache changes during the walk.
    let (mut seen, mut next) = (HashMap::new(), vec![parent.clone()]);
    while let Some(job) = next.pop().filter(|_| seen.len() < EXAMINED_MAX) {
        // A Job that is suspended, or waits for one that does not exist, might never run.
        let mut is_ready = job.spec.as_ref().is_none_or(|spec| spec.suspend != Some(true)) && !job.is_deleting();
        let awaited = dependency::awaited(&job);
        for on in dependency::of(&job) {
            let ancestor = seen.entry(on.name.clone()).or_insert_with(|| {
                let ancestor = resolve(&job, &on);
                next.extend(ancestor.clone().filter(|it| JobState::of(it) != JobState::Complete));
                ancestor
            });
            is_ready &= !awaited.contains(&on.name) || is_decided(&on, ancestor.as_deref());
        }
        let has_pods = job.status.as_ref().is_some_and(|status| status.active > 0 || status.terminating > Some(0));
        let is_stuck = || api::why::obstacle::since(&job, now).is_some_and(|at| time::later(at, STUCK_SECONDS) < now);
        if !JobState::of(&job).is_finished() && (has_pods || is_ready) && !is_stuck() {
            return Some(job.name().to_owned());
        }
    }
    None
}

fn is_decided(on: &JobDependency, other: Option<&Job>) -> bool {
    match dependency::judge(&on.condition, other) {
        Verdict::Met => true,
        Verdict::Failed => on.when_failed != "Wait",
        Verdict::Waiting => false,
    }
}
