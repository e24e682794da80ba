//! The Pod Security Standards of Kubernetes 1.36: the namespace labels that select them, and the checks of each level.
//!
//! Reasons and details have Kubernetes' exact text. Unlike there, `hostUsers: false` and `os.name: windows` exempt a Pod from no
//! check of `restricted`: agents ignore both fields, so the container would be an ordinary Linux container.

mod baseline;
mod policy;
mod restricted;
mod subject;
#[cfg(test)]
mod tests;

use proto::core_v1::PodSpec;
use proto::meta_v1::ObjectMeta;

pub use policy::{ENFORCE, Level, Policy, Standard};
use subject::Subject;

/// One failed check.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Violation {
    reason: &'static str,
    detail: String,
}

/// The checks that a Pod fails; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violations(Vec<Violation>);

impl Violations {
    /// `host namespaces, privileged`.
    pub fn reasons(&self) -> String {
        self.0.iter().map(|violation| violation.reason).collect::<Vec<_>>().join(", ")
    }
}

/// `host namespaces (hostPID=true), privileged (container "a" must not ...)`.
impl std::fmt::Display for Violations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (index, Violation { reason, detail }) in self.0.iter().enumerate() {
            write!(f, "{}{reason} ({detail})", if index == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

struct Check {
    level: Level,
    /// The minor version of the standard that introduced it.
    since: u64,
    /// The minor version from which a stricter check replaces it at the level `restricted`.
    replaced_since: Option<u64>,
    run: fn(&Subject<'_>) -> Option<Violation>,
}

impl Check {
    const fn new(level: Level, since: u64, run: fn(&Subject<'_>) -> Option<Violation>) -> Check {
        Check { level, since, replaced_since: None, run }
    }

    const fn replaced_since(self, minor: u64) -> Check {
        Check { replaced_since: Some(minor), ..self }
    }

    fn applies(&self, level: Level, minor: u64) -> bool {
        let is_replaced = level == Level::Restricted && self.replaced_since.is_some_and(|since| since <= minor);
        self.level <= level && self.since <= minor && !is_replaced
    }
}

/// In the order in which Kubernetes reports them.
const CHECKS: [Check; 19] = [
    Check::new(Level::Baseline, 0, baseline::app_armor),
    Check::new(Level::Baseline, 0, baseline::capabilities).replaced_since(22),
    Check::new(Level::Baseline, 0, baseline::host_namespaces),
    Check::new(Level::Baseline, 0, baseline::host_paths).replaced_since(0),
    Check::new(Level::Baseline, 0, baseline::host_ports),
    Check::new(Level::Baseline, 34, baseline::probe_hosts),
    Check::new(Level::Baseline, 0, baseline::privileged),
    Check::new(Level::Baseline, 0, baseline::proc_mount).replaced_since(35),
    Check::new(Level::Baseline, 0, baseline::se_linux),
    Check::new(Level::Baseline, 0, baseline::seccomp).replaced_since(19),
    Check::new(Level::Baseline, 0, baseline::sysctls),
    Check::new(Level::Baseline, 0, baseline::host_process),
    Check::new(Level::Restricted, 8, restricted::privilege_escalation),
    Check::new(Level::Restricted, 22, restricted::capabilities),
    Check::new(Level::Restricted, 35, baseline::unmasked_proc),
    Check::new(Level::Restricted, 0, restricted::volume_types),
    Check::new(Level::Restricted, 0, restricted::non_root),
    Check::new(Level::Restricted, 23, restricted::root_user),
    Check::new(Level::Restricted, 19, restricted::seccomp),
];

/// Checks a Pod or a Pod template against a standard; `None` if it complies.
pub fn evaluate(standard: Standard, metadata: Option<&ObjectMeta>, spec: &PodSpec) -> Option<Violations> {
    if standard.level == Level::Privileged {
        return None;
    }
    let with_ephemeral = (!spec.ephemeral_containers.is_empty()).then(|| {
        let containers = spec.containers.iter().cloned().chain(crate::ephemeral_containers::containers(spec));
        PodSpec { containers: containers.collect(), ..spec.clone() }
    });
    let spec = with_ephemeral.as_ref().unwrap_or(spec);
    let subject = Subject { metadata, spec, minor: standard.minor.unwrap_or(u64::MAX) };
    let checks = CHECKS.iter().filter(|check| check.applies(standard.level, subject.minor));
    let violations: Vec<Violation> = checks.filter_map(|check| (check.run)(&subject)).collect();
    (!violations.is_empty()).then_some(Violations(violations))
}

/// Whether an update of a Pod is checked. Of the fields that can change, only images and ephemeral containers are: a
/// namespace that became stricter must not keep its Pods from being relabelled, finished or deleted.
pub fn changes_containers(new: &PodSpec, old: &PodSpec) -> bool {
    let images = |spec| subject::containers(spec).map(|container| &container.image);
    !images(new).eq(images(old)) || new.ephemeral_containers.len() != old.ephemeral_containers.len()
}
