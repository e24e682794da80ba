//! Retirement: the removal of finished Pods and Jobs above a count. This module has its setting, and says which Jobs it covers.
//!
//! The setting is an annotation of the namespace `kube-system`. A new cluster creates the two together, and an upgraded cluster
//! already has the namespace, so an upgrade deletes nothing.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use proto::batch_v1::Job;
use proto::core_v1::Namespace;
use proto::meta_v1::ObjectMeta;

use crate::kinds::job::generated;
use crate::meta::{self, Object};
use crate::retry::LAST_APPLIED;

/// The namespace that has the setting.
pub const NAMESPACE: &str = "kube-system";
/// Its annotation: [`OFF`], or [`Limits`] as text.
pub const SETTING: &str = "raftsman.io/retirement";
/// The setting that keeps everything.
pub const OFF: &str = "off";
/// A Pod or Job with this annotation is never retired, nor are the Pods of such a Job. Only the value `false` has no effect.
pub const KEEP: &str = "raftsman.io/keep";
/// The status code with which the API server refuses to retire any object of a kind for now.
pub const PAUSED: i32 = 412;
/// The largest `min-age`.
pub const MIN_AGE_MAX: Duration = Duration::from_secs(86_400);

/// How much finished work a cluster keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Finished Pods of Jobs.
    pub pods: u32,
    /// Finished Jobs with generated names.
    pub jobs: u32,
    /// Newer work is retired only far above the limit.
    pub min_age: Duration,
}

impl Default for Limits {
    /// That of Pods is Kubernetes' `--terminated-pod-gc-threshold`.
    fn default() -> Self {
        Limits { pods: 12_500, jobs: 25_000, min_age: Duration::from_secs(60) }
    }
}

impl Limits {
    /// The setting in [`NAMESPACE`]. `None`: nothing is retired.
    pub fn of(namespace: &Namespace) -> Option<Limits> {
        namespace.annotation(SETTING)?.parse().ok()
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pods={},jobs={},min-age={}s", self.pods, self.jobs, self.min_age.as_secs())
    }
}

/// The text is not a setting.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be `off`, or like `{}`, with counts from 1 to 4294967295 and an age of at most 24h", Limits::default())]
pub struct InvalidLimits;

impl FromStr for Limits {
    type Err = InvalidLimits;

    fn from_str(text: &str) -> Result<Limits, InvalidLimits> {
        // Kubernetes' threshold of 0 means "keep all", so it must not mean the opposite here.
        let count = |text: &str| text.parse().ok().filter(|count| *count > 0).ok_or(InvalidLimits);
        let age = |text| pacing::duration::parse(text).ok().filter(|age| *age <= MIN_AGE_MAX).ok_or(InvalidLimits);
        text.split(',').try_fold(Limits::default(), |limits, part| match part.trim().split_once('=') {
            Some(("pods", value)) => Ok(Limits { pods: count(value)?, ..limits }),
            Some(("jobs", value)) => Ok(Limits { jobs: count(value)?, ..limits }),
            Some(("min-age", value)) => Ok(Limits { min_age: age(value)?, ..limits }),
            _ => Err(InvalidLimits),
        })
    }
}

/// Whether a user has exempted the object.
pub fn is_kept(meta: &ObjectMeta) -> bool {
    meta.annotations.get(KEEP).is_some_and(|value| value != "false")
}

/// Whether nobody chose the Job's name, so that no tool would create the Job again when it is gone. One that has been applied is
/// in somebody's manifest, whatever its name looks like.
pub fn has_generated_name(job: &Job) -> bool {
    let meta = job.meta();
    let is_applied = meta.annotations.contains_key(LAST_APPLIED)
        || meta.managed_fields.iter().any(|entry| entry.operation == "Apply");
    (generated::is_marked(job) || meta::is_generated_name(&meta.name, &meta.generate_name)) && !is_applied
}

#[cfg(test)]
mod tests {
    use proto::meta_v1::ManagedFieldsEntry;

    use super::*;

    #[test]
    fn a_setting_has_defaults_and_bounds() {
        assert_eq!(Limits::default().to_string().parse(), Ok(Limits::default()));
        let expected = Limits { jobs: 7, min_age: Duration::from_secs(300), ..Limits::default() };
        assert_eq!("jobs=7, min-age=5m".parse(), Ok(expected));
        for text in ["", OFF, "pods=0", "pods=-1", "pods=12,500", "pod=3", "jobs=4294967296", "min-age=25h"] {
            assert_eq!(text.parse::<Limits>(), Err(InvalidLimits), "{text}");
        }
    }

    #[test]
    fn a_name_that_somebody_chose_or_applied_is_not_generated() {
        let is_generated = |name: &str, base: &str, rest: ObjectMeta| {
            let metadata = Some(ObjectMeta { name: name.into(), generate_name: base.into(), ..rest });
            has_generated_name(&Job { metadata, ..Job::default() })
        };
        let annotated = |key: &str| ObjectMeta { annotations: [(key.into(), "a".into())].into(), ..Default::default() };
        assert!(is_generated("pi-x7k2p", "pi-", ObjectMeta::default()));
        assert!(is_generated(&meta::generate_name(&"x".repeat(70), 9), &"x".repeat(70), ObjectMeta::default()));
        assert!(is_generated("a", "", annotated(generated::GENERATED_NAME)));

        assert!(!is_generated("copy", "", annotated(generated::GENERATED_NAME)));
        assert!(!is_generated("x7k2p", "", ObjectMeta::default()));
        assert!(!is_generated("pi-final", "pi-", ObjectMeta::default()));
        assert!(!is_generated("pi-x7k2p", "pi-", annotated(LAST_APPLIED)));
        let managed_fields = vec![ManagedFieldsEntry { operation: "Apply".into(), ..Default::default() }];
        assert!(!is_generated("pi-x7k2p", "pi-", ObjectMeta { managed_fields, ..Default::default() }));
    }
}
