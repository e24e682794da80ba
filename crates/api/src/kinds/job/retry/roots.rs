//! What blocks a Job now. `status.rootCause` has only the first failure, and stays when that is repaired.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::batch_v1::Job;

use super::followers::links;
use super::{Current, Scope, known_as};
use crate::meta::Object;
use crate::verdict::Verdict;
use crate::{dependency, upstream};

/// A blocked Job and its unsuccessful ancestors.
#[derive(Debug, Default)]
pub struct Ancestry<'a> {
    /// All that must run again, including the Job itself.
    pub unsuccessful: Vec<&'a Job>,
    /// Those of them that nothing blocks.
    pub roots: Vec<&'a Job>,
    /// The dependencies of which no attempt is known.
    pub missing: Vec<String>,
}

/// Whether the Job has failed because of a dependency.
pub fn is_blocked(job: &Job) -> bool {
    Verdict::ended(job) == Some(Verdict::Blocked)
}

/// The names of the Jobs whose success a blocked Job lacks.
pub fn needed(job: &Job) -> Vec<String> {
    let unmet = links(job).into_iter().filter(|link| !link.is_met && dependency::needs_success(&link.on));
    unmet.filter(|_| is_blocked(job)).map(|link| link.on.name).collect()
}

/// The names of the Jobs that run again with `start`, and the blocked Jobs that lack a success both inside and outside
/// of those. Such a Job is a follower only of the dependency that failed first.
pub fn blocked_with(start: &Job, jobs: &[Job], scope: &Scope) -> (BTreeSet<String>, Vec<Job>) {
    let chosen: BTreeMap<&str, &Job> =
        super::repeated(start, jobs, &[], scope).into_iter().map(|job| (known_as(job), job)).collect();
    let lacks = |job: &Job, name: &str| {
        let failed = chosen.get(name).filter(|it| Verdict::ended(it).is_some_and(Verdict::is_failure));
        failed.is_some_and(|failed| upstream::can_refer_to(job, upstream::recorded(job, name), failed))
    };
    let is_open = |job: &&Job| match chosen.contains_key(known_as(job)) {
        true => needed(job).iter().any(|name| !chosen.contains_key(name.as_str())),
        false => needed(job).iter().any(|name| lacks(job, name)),
    };
    (
        chosen.keys().map(|&name| name.to_owned()).collect(),
        super::by_name(jobs).into_values().filter(is_open).cloned().collect(),
    )
}

/// Follows the dependencies of `job` to the Jobs at which a repair has to start.
pub fn of<'a>(job: &'a Job, current: &'a Current) -> Ancestry<'a> {
    let (mut found, mut seen, mut next) = (Ancestry::default(), BTreeSet::from([job.uid()]), VecDeque::from([job]));
    while let Some(job) = next.pop_front() {
        let mut is_root = true;
        for name in needed(job) {
            match current.get(&name) {
                Some(parent) if Verdict::ended(parent).is_none_or(Verdict::is_success) => continue,
                Some(parent) => next.extend(seen.insert(parent.uid()).then_some(parent)),
                None => found.missing.push(name),
            }
            is_root = false;
        }
        found.unsuccessful.push(job);
        found.roots.extend(is_root.then_some(job));
    }
    found
}

/// The latest of a name's attempts. A success stands if all later attempts were cancelled.
pub fn current(mut attempts: Vec<Job>) -> Option<Job> {
    attempts.sort_by_key(|job| (!crate::rerun::is_withdrawn(job), super::order(job)));
    let decisive = attempts.iter().rposition(|job| Verdict::ended(job) != Some(Verdict::Cancelled));
    match decisive.filter(|at| Verdict::ended(&attempts[*at]) == Some(Verdict::Succeeded)) {
        Some(at) => Some(attempts.swap_remove(at)),
        None => attempts.pop(),
    }
}
