//! How a Pod gets its priority, and what that priority allows.
//!
//! | The Pod has | `spec.priority` | Preempts | As a victim, counts as |
//! |---|---|---|---|
//! | a class that exists | the class's value | yes | the class's value |
//! | no such class, and no number | the default class's value, or 0 | if there is a default class | the same |
//! | no such class, but a number | that number | no | the default class's value, or at most 0 |
//!
//! Anyone can write a number, so it only orders. Admission records the class in `spec.resolvedPriorityClass`, which users
//! cannot set or change.

use proto::core_v1::{Pod, PodSpec, ResolvedPriorityClass};
use proto::meta_v1::ObjectMeta;
use proto::scheduling_v1::PriorityClass;

use crate::field::quote;
use crate::meta::Object;

/// The default preemption policy.
pub const PREEMPT_LOWER_PRIORITY: &str = "PreemptLowerPriority";
/// The policy of Pods that wait instead of preempting.
pub const NEVER: &str = "Never";
/// Only the system classes have names with this prefix.
pub const SYSTEM_PREFIX: &str = "system-";

/// The name, value and description of the classes that every cluster has.
pub const SYSTEM_CLASSES: [(&str, i32, &str); 2] = [
    ("system-cluster-critical", 2_000_000_000, "For Pods that the cluster needs, on any node."),
    ("system-node-critical", 2_000_001_000, "For Pods that their own node needs."),
];

/// The classes that every cluster has.
pub fn system_classes() -> impl Iterator<Item = PriorityClass> {
    SYSTEM_CLASSES.into_iter().map(|(name, value, description)| PriorityClass {
        metadata: Some(ObjectMeta { name: name.to_owned(), ..ObjectMeta::default() }),
        value,
        description: description.to_owned(),
        ..PriorityClass::default()
    })
}

/// Whether the scheduler may preempt other Pods for this one.
pub fn may_preempt(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| {
        let from_class = spec.resolved_priority_class.as_ref().is_some_and(|class| spec.priority == Some(class.value));
        from_class && spec.preemption_policy.as_deref() != Some(NEVER)
    })
}

/// The priority that preemption compares. A number that the Pod's author wrote gives no protection.
pub fn preemption_priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().map_or(0, |spec| as_victim(spec.resolved_priority_class.as_ref(), spec.priority.unwrap_or(0)))
}

fn as_victim(class: Option<&ResolvedPriorityClass>, priority: i32) -> i32 {
    class.map_or(priority.min(0), |class| class.value)
}

/// The classes that can apply to a new Pod.
#[derive(Clone, Copy, Debug, Default)]
pub struct Classes<'a> {
    /// The class that the Pod names, if it exists.
    pub named: Option<&'a PriorityClass>,
    /// See [`global_default`].
    pub default: Option<&'a PriorityClass>,
    /// Whether the namespace's Pod Security level is `privileged`. Elsewhere, a system class would let a tenant preempt all others.
    pub allows_system: bool,
}

/// The class with `globalDefault`.
pub fn global_default<'a>(classes: impl IntoIterator<Item = &'a PriorityClass>) -> Option<&'a PriorityClass> {
    classes.into_iter().find(|class| class.global_default)
}

/// The priority of a new Pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Resolved {
    /// `spec.priority`.
    pub priority: i32,
    /// Whether `priority` is the value of a class.
    pub from_class: bool,
    /// See [`may_preempt`].
    pub may_preempt: bool,
    /// See [`preemption_priority`].
    pub preemption_priority: i32,
    /// Each begins with the name of a field of the Pod spec.
    pub warnings: Vec<String>,
    class: Option<ResolvedPriorityClass>,
    class_never_preempts: bool,
}

/// Decides the priority of a new Pod with this spec.
pub fn resolve(spec: &PodSpec, classes: Classes<'_>) -> Resolved {
    let named = classes.named.filter(|class| classes.allows_system || !class.name().starts_with(SYSTEM_PREFIX));
    let applied = named.or(classes.default);
    let priority = named.map(|class| class.value).or(spec.priority).or(applied.map(|class| class.value)).unwrap_or(0);
    let class = applied.map(|class| ResolvedPriorityClass { name: class.name().to_owned(), value: class.value });
    let from_class = applied.is_some_and(|class| class.value == priority);
    let class_never_preempts = applied.is_some_and(|class| class.preemption_policy.as_deref() == Some(NEVER));

    let mut warnings = Vec::new();
    if named.is_none() && !spec.priority_class_name.is_empty() {
        let name = quote(&spec.priority_class_name);
        warnings.push(if classes.named.is_some() {
            format!("priorityClassName: {name} is ignored, because this namespace's Pod Security level is not privileged")
        } else {
            format!(
                "priorityClassName: PriorityClass {name} does not exist, so it is ignored; create it with `kubectl create \
                 priorityclass`, or remove the field"
            )
        });
    }
    if let Some(class) = applied {
        let name = quote(class.name());
        if let Some(written) = spec.priority.filter(|written| *written != priority) {
            warnings.push(format!("priority: {written} is replaced by {priority}, the value of PriorityClass {name}"));
        }
        if class_never_preempts && spec.preemption_policy.as_deref() == Some(PREEMPT_LOWER_PRIORITY) {
            warnings.push(format!("preemptionPolicy: replaced by {NEVER}, the policy of PriorityClass {name}"));
        }
    }
    Resolved {
        priority,
        from_class,
        may_preempt: from_class && !class_never_preempts && spec.preemption_policy.as_deref() != Some(NEVER),
        preemption_priority: as_victim(class.as_ref(), priority),
        warnings,
        class,
        class_never_preempts,
    }
}

impl Resolved {
    /// Writes the decision into the spec of a new Pod.
    pub fn apply(&self, spec: &mut PodSpec) {
        spec.priority = Some(self.priority);
        spec.resolved_priority_class.clone_from(&self.class);
        if let Some(class) = self.class.as_ref().filter(|_| spec.priority_class_name.is_empty()) {
            spec.priority_class_name.clone_from(&class.name);
        }
        if self.class_never_preempts {
            spec.preemption_policy = Some(NEVER.to_owned());
        }
    }
}

/// Keeps what admission has set in an update that omits it. Kubernetes clients drop the fields that they do not know.
pub fn keep(new: &mut PodSpec, old: &PodSpec) {
    new.resolved_priority_class.clone_from(&old.resolved_priority_class);
    new.priority = new.priority.or(old.priority);
    if new.preemption_policy.is_none() {
        new.preemption_policy.clone_from(&old.preemption_policy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(name: &str, value: i32) -> PriorityClass {
        let metadata = Some(ObjectMeta { name: name.into(), ..ObjectMeta::default() });
        PriorityClass { metadata, value, ..PriorityClass::default() }
    }

    /// The stored priority, whether the Pod preempts, its priority as a victim, and the number of warnings.
    fn admitted(name: &str, priority: Option<i32>, classes: Classes<'_>) -> (i32, bool, i32, usize) {
        let forged = Some(ResolvedPriorityClass { name: "forged".into(), value: priority.unwrap_or(0) });
        let mut spec = PodSpec {
            priority_class_name: name.into(),
            priority,
            resolved_priority_class: forged,
            ..PodSpec::default()
        };
        let resolved = resolve(&spec, classes);
        resolved.apply(&mut spec);
        let pod = Pod { spec: Some(spec), ..Pod::default() };
        assert_eq!(
            (may_preempt(&pod), preemption_priority(&pod)),
            (resolved.may_preempt, resolved.preemption_priority)
        );
        (resolved.priority, resolved.may_preempt, resolved.preemption_priority, resolved.warnings.len())
    }

    #[test]
    fn a_named_class_overrides_a_number() {
        let high = class("high", 100);
        let classes = Classes { named: Some(&high), ..Classes::default() };
        assert_eq!(admitted("high", None, classes), (100, true, 100, 0));
        assert_eq!(admitted("high", Some(100), classes), (100, true, 100, 0));
        assert_eq!(admitted("high", Some(9000), classes), (100, true, 100, 1));
        let polite = PriorityClass { preemption_policy: Some(NEVER.into()), ..high.clone() };
        assert_eq!(admitted("high", None, Classes { named: Some(&polite), ..classes }), (100, false, 100, 0));
    }

    #[test]
    fn a_number_only_orders() {
        assert_eq!(admitted("", Some(9000), Classes::default()), (9000, false, 0, 0));
        assert_eq!(admitted("unknown", Some(9000), Classes::default()), (9000, false, 0, 1));
        let low = class("low", -5);
        let classes = Classes { default: Some(&low), ..Classes::default() };
        assert_eq!(admitted("", None, classes), (-5, true, -5, 0));
        assert_eq!(admitted("unknown", None, classes), (-5, true, -5, 1));
        assert_eq!(admitted("", Some(9000), classes), (9000, false, -5, 0));
    }

    #[test]
    fn system_classes_apply_only_in_privileged_namespaces() {
        let system = system_classes().next().unwrap();
        let classes = Classes { named: Some(&system), ..Classes::default() };
        assert_eq!(admitted(system.name(), None, classes), (0, false, 0, 1));
        let classes = Classes { allows_system: true, ..classes };
        assert_eq!(admitted(system.name(), None, classes), (system.value, true, system.value, 0));
    }

    #[test]
    fn a_pod_stored_by_an_earlier_release_never_preempts() {
        let spec = PodSpec { priority_class_name: "high".into(), priority: Some(100), ..PodSpec::default() };
        assert!(!may_preempt(&Pod { spec: Some(spec), ..Pod::default() }));
    }
}
