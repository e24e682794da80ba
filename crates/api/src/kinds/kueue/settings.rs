//! Validation of the annotations in [`crate::queue_policy`], and warnings for those without effect.

use proto::meta_v1::ObjectMeta;

use crate::field::{Error, Errors, Path};
use crate::queue_policy::{self, DEFAULT_RUN_TIME, KEYS, MAX_RUN_TIME, PREFIX, QueuePolicy};

const WARNINGS_MAX: usize = 10;

/// Checks only what has changed, because older servers stored any value.
pub(super) fn validate(meta: &ObjectMeta, old: Option<&ObjectMeta>, errors: &mut Errors) {
    let at = Path::new("metadata.annotations");
    let changed = |key: &str| {
        meta.annotations.get(key).filter(|text| old.is_none_or(|old| old.annotations.get(key) != Some(text)))
    };
    let policy = QueuePolicy::of(meta);
    let is_inverted = policy.max_run_time.is_some() && policy.default_run_time > policy.max_run_time;
    for (key, text) in KEYS.into_iter().filter_map(|key| Some((key, changed(key)?))) {
        let problem = match key {
            DEFAULT_RUN_TIME if is_inverted => Some("must not be longer than max-run-time"),
            MAX_RUN_TIME if is_inverted => Some("must not be shorter than default-run-time"),
            _ => queue_policy::problem(key, text),
        };
        errors.extend(problem.map(|problem| Error::invalid(&at.key(key), text, problem)));
    }
}

/// `read`: the annotations that this kind supports.
pub(super) fn warnings(meta: &ObjectMeta, read: &[&str]) -> Vec<String> {
    let names: Vec<&str> = read.iter().map(|key| key.trim_start_matches(PREFIX)).collect();
    let annotations = meta.annotations.iter().filter(|(key, _)| key.starts_with(PREFIX)).filter_map(|(key, text)| {
        let problem = match read {
            [] => "settings belong on the ClusterQueue".to_owned(),
            _ if !read.contains(&key.as_str()) => format!("the settings of this kind are {}", names.join(", ")),
            _ => format!("it {}", queue_policy::problem(key, text).filter(|_| KEYS.contains(&key.as_str()))?),
        };
        Some(format!("metadata.annotations[{key}]: has no effect; {problem}"))
    });
    let labels = read.iter().filter(|key| meta.labels.contains_key(**key));
    let labels = labels.map(|key| format!("metadata.labels[{key}]: has no effect; make it an annotation"));
    annotations.chain(labels).take(WARNINGS_MAX).collect()
}

/// For a ClusterQueue without a cohort.
pub(super) fn needing_a_cohort(meta: &ObjectMeta) -> impl Iterator<Item = String> {
    let policy = QueuePolicy::of(meta);
    let settings = [
        (queue_policy::FAIR_PREEMPTION, policy.fair_preemption, ""),
        (queue_policy::MIN_RUN_TIME, policy.min_run_time.is_some(), ""),
        (queue_policy::USAGE_HALF_LIFE, policy.half_life.is_some() && !policy.fair_users, " or fair-users"),
    ];
    let set = settings.into_iter().filter(|(_, is_set, _)| *is_set);
    set.map(|(key, _, or)| format!("metadata.annotations[{key}]: has no effect without a cohort{or}"))
}
