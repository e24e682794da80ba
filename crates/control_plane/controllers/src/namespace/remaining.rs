//! The conditions that say what holds a terminating namespace, with Kubernetes' types, reasons and messages.

use std::collections::{BTreeMap, BTreeSet};

use api::kind::KindInfo;
use api::proto::core_v1::NamespaceCondition;
use api::time::{self, Instant};

use crate::cache::object_view::ObjectView;

/// Finalizers that one message names.
const FINALIZERS_MAX: usize = 20;

/// Counts of the objects in a namespace.
#[derive(Default)]
pub struct Remaining {
    /// By resource and group.
    objects: BTreeMap<(&'static str, &'static str), usize>,
    finalizers: BTreeMap<String, usize>,
    /// The resources of which a delete was rejected.
    rejected: BTreeSet<&'static str>,
}

impl Remaining {
    pub fn add(&mut self, object: &ObjectView, is_rejected: bool) {
        *self.objects.entry((object.kind.resource, object.kind.group)).or_default() += 1;
        if object.deletion.is_some() {
            for finalizer in &object.finalizers {
                *self.finalizers.entry(finalizer.clone()).or_default() += 1;
            }
        } else if is_rejected {
            self.rejected.insert(object.kind.resource);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    pub fn has(&self, kind: &KindInfo) -> bool {
        self.objects.contains_key(&(kind.resource, kind.group))
    }

    /// Brings `conditions` up to date.
    pub fn report(&self, conditions: &mut Vec<NamespaceCondition>, now: Instant) {
        let problem = |reason, start: &str, items: Vec<String>| {
            (!items.is_empty()).then(|| (reason, format!("{start}: {}", items.join(", "))))
        };
        let mut set = |kind: &str, problem: Option<(&str, String)>, reason: &str, message: &str| {
            let status = if problem.is_some() { "True" } else { "False" }.to_owned();
            let (reason, message) = problem.unwrap_or_else(|| (reason, message.to_owned()));
            let last_transition_time = Some(time::to_time(now));
            let new = NamespaceCondition {
                r#type: kind.into(),
                status,
                last_transition_time,
                reason: reason.into(),
                message,
            };
            match conditions.iter_mut().find(|old| old.r#type == kind) {
                Some(old) if old.status == new.status => old.message = new.message,
                Some(old) => *old = new,
                None => conditions.push(new),
            }
        };
        set("NamespaceDeletionDiscoveryFailure", None, "ResourcesDiscovered", "All resources successfully discovered");
        let parsed = "All legacy kube types successfully parsed";
        set("NamespaceDeletionGroupVersionParsingFailure", None, "ParsedGroupVersions", parsed);

        let start = format!("Failed to delete all resource types, {} remaining", self.rejected.len());
        let failed = problem("ContentDeletionFailed", &start, self.rejected.iter().map(ToString::to_string).collect());
        let deleted = "All content successfully deleted, may be waiting on finalization";
        set("NamespaceDeletionContentFailure", failed, "ContentDeleted", deleted);

        let objects =
            self.objects.iter().map(|((name, group), n)| format!("{name}.{group} has {n} resource instances"));
        let left = problem("SomeResourcesRemain", "Some resources are remaining", objects.collect());
        set("NamespaceContentRemaining", left, "ContentRemoved", "All content successfully removed");

        let finalizers = self.finalizers.iter().map(|(name, n)| format!("{name} in {n} resource instances"));
        let start = "Some content in the namespace has finalizers remaining";
        let held = problem("SomeFinalizersRemain", start, finalizers.take(FINALIZERS_MAX).collect());
        set(
            "NamespaceFinalizersRemaining",
            held,
            "ContentHasNoFinalizers",
            "All content-preserving finalizers finished",
        );
    }
}

#[cfg(test)]
mod tests {
    use api::kind::Kind;
    use api::proto::batch_v1::Job;
    use api::proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn conditions_change_only_with_the_content() {
        let (mut remaining, mut conditions, start) = (Remaining::default(), Vec::new(), Instant::default());
        remaining.add(&ObjectView::new(Job::INFO, &ObjectMeta::default()), true);
        remaining.report(&mut conditions, start);
        let first = conditions.clone();
        let problems: Vec<_> = first.iter().filter(|one| one.status == "True").map(|one| &one.message).collect();
        let left = "Some resources are remaining: jobs.batch has 1 resource instances";
        assert_eq!(problems, ["Failed to delete all resource types, 1 remaining: jobs", left]);

        remaining.report(&mut conditions, time::later(start, 5));
        assert_eq!(conditions, first);
        Remaining::default().report(&mut conditions, start);
        assert_eq!(conditions.iter().map(|one| &one.status).collect::<Vec<_>>(), ["False"; 5]);
    }
}
