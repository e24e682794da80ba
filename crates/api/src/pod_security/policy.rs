//! A namespace's Pod Security policy, from its labels.

use std::collections::BTreeMap;
use std::fmt;

use crate::field::{Error, Path};

/// The label that selects the enforced level.
pub const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const AUDIT: &str = "pod-security.kubernetes.io/audit";
const WARN: &str = "pod-security.kubernetes.io/warn";
const ENFORCE_VERSION: &str = "pod-security.kubernetes.io/enforce-version";
const AUDIT_VERSION: &str = "pod-security.kubernetes.io/audit-version";
const WARN_VERSION: &str = "pod-security.kubernetes.io/warn-version";

/// Ordered by strictness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    /// The label's value.
    pub fn name(self) -> &'static str {
        match self {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        }
    }

    fn parse(text: &str) -> Option<Level> {
        [Level::Privileged, Level::Baseline, Level::Restricted].into_iter().find(|level| level.name() == text)
    }
}

/// A level as one Kubernetes version defines it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standard {
    pub level: Level,
    /// The `x` of `v1.x`; `None` is `latest`.
    pub minor: Option<u64>,
}

impl Standard {
    /// Whether Pods that comply with `old` may violate this standard.
    pub fn may_be_stricter_than(self, old: Standard) -> bool {
        self.level != Level::Privileged && (self.level > old.level || self.minor != old.minor)
    }
}

/// `baseline:latest`, `restricted:v1.30`.
impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            Some(minor) => write!(f, "{}:v1.{minor}", self.level.name()),
            None => write!(f, "{}:latest", self.level.name()),
        }
    }
}

/// The standard of each mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Pods that violate it are rejected.
    pub enforce: Standard,
    /// Violations are recorded in the audit log.
    pub audit: Standard,
    /// Violations are returned as warnings.
    pub warn: Standard,
}

impl Policy {
    /// The policy, and the errors in the labels. Release 0.1 stored any value, so there is a policy in spite of errors: an invalid
    /// `enforce` level means `restricted`, another invalid level `privileged`, and an invalid version `latest`.
    pub fn of(labels: &BTreeMap<String, String>) -> (Policy, Vec<Error>) {
        let mut errors = Vec::new();
        let mut mode = |level, version, on_error| standard(labels, level, version, on_error, &mut errors);
        let enforce = mode(ENFORCE, ENFORCE_VERSION, Level::Restricted);
        let audit = mode(AUDIT, AUDIT_VERSION, Level::Privileged);
        let mut warn = mode(WARN, WARN_VERSION, Level::Privileged);
        // Jobs are accepted whatever is enforced, so their authors are warned by default.
        let enforces = labels.get(ENFORCE).and_then(|level| Level::parse(level)) > Some(Level::Privileged);
        if enforces && !labels.contains_key(WARN) {
            let minor = if labels.contains_key(WARN_VERSION) { warn.minor } else { enforce.minor };
            warn = Standard { level: enforce.level, minor };
        }
        (Policy { enforce, audit, warn }, errors)
    }
}

fn standard(
    labels: &BTreeMap<String, String>,
    level_label: &str,
    version_label: &str,
    on_error: Level,
    errors: &mut Vec<Error>,
) -> Standard {
    let mut invalid = |label: &str, value: &str, detail| {
        errors.push(Error::invalid(&Path::new("metadata.labels").key(label), value, detail));
    };
    let mut standard = Standard::default();
    if let Some(text) = labels.get(level_label) {
        standard.level = Level::parse(text).unwrap_or_else(|| {
            invalid(level_label, text, "must be one of privileged, baseline, restricted");
            on_error
        });
    }
    if let Some(text) = labels.get(version_label).filter(|text| *text != "latest") {
        standard.minor = minor(text);
        if standard.minor.is_none() {
            invalid(version_label, text, r#"must be "latest" or "v1.x""#);
        }
    }
    standard
}

/// The `x` of `v1.x`, without a sign or leading zeros.
fn minor(version: &str) -> Option<u64> {
    let digits = version.strip_prefix("v1.")?;
    let minor = u64::try_from(digits.parse::<i64>().ok()?).ok()?;
    (minor.to_string() == digits).then_some(minor)
}
