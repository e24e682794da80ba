//! ClusterQueues.

use proto::kueue_v1beta2::{
    ClusterQueue, ClusterQueueList, ClusterQueuePreemption, ClusterQueueStatus, FlavorFungibility,
};
use serde_json::{Value, json};

use super::quota::{self, Parent};
use super::{KUEUE, default_stop_policy, ignored, is_within, settings, validate_reference, validate_stop_policy};
use crate::columns::{Column, NAME, column, name, wide};
use crate::defaults::text;
use crate::field::{Error, Errors, Omitted, Path};
use crate::kind::{Kind, KindInfo};
use crate::meta::Object;
use crate::queue::{self, MAX_LENGTH, QUOTA_CHECK, QUOTA_CHECKS};
use crate::queue_policy::KEYS;
use crate::time::Instant;
use crate::validate::meta::label_selector;
use crate::validate::one_of;

const NEVER: &str = "Never";
const LOWER_PRIORITY: &str = "LowerPriority";
pub(super) const MAY_STOP_SEARCH: &str = "MayStopSearch";
const TRY_NEXT_FLAVOR: &str = "TryNextFlavor";
const ADMISSION_CHECKS_MAX: usize = 64;

pub(super) const PENDING: Column = column("Pending Workloads", "integer", "Number of Jobs and Pods that wait.");
pub(super) const ADMITTED: Column =
    column("Admitted Workloads", "integer", "Number of admitted Jobs and Pods that have not finished.");

impl Kind for ClusterQueue {
    const INFO: &'static KindInfo = &KindInfo {
        kind: "ClusterQueue",
        resource: "clusterqueues",
        short_names: &["cq"],
        status: true,
        columns: &[
            NAME,
            column("Cohort", "string", "The cohort in which the queue borrows and lends."),
            wide("Strategy", "BestEffortFIFO or StrictFIFO."),
            PENDING,
            Column { priority: 1, ..ADMITTED },
        ],
        ..KUEUE
    };
    type List = ClusterQueueList;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        text(&mut spec.queueing_strategy, "BestEffortFIFO");
        default_stop_policy(&mut spec.stop_policy);
        quota::default_weight(&mut spec.fair_sharing);
        let fungibility = spec.flavor_fungibility.get_or_insert_default();
        text(&mut fungibility.when_can_borrow, MAY_STOP_SEARCH);
        text(&mut fungibility.when_can_preempt, TRY_NEXT_FLAVOR);
        let preemption = spec.preemption.get_or_insert_default();
        text(&mut preemption.reclaim_within_cohort, NEVER);
        text(&mut preemption.within_cluster_queue, NEVER);
        text(&mut preemption.borrow_within_cohort.get_or_insert_default().policy, NEVER);
    }

    fn prepare_create(&mut self) {
        self.status = Some(ClusterQueueStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn validate(&self, old: Option<&Self>, errors: &mut Errors) {
        settings::validate(self.meta(), old.map(Object::meta), errors);
        if let Some(text) = self.annotation(MAX_LENGTH).filter(|_| queue::max_length(self).is_none()) {
            let detail = "must be an integer from 1 to 2147483647; remove the annotation for no limit";
            errors.push(Error::invalid(&Path::new("metadata.annotations").key(MAX_LENGTH), text, detail));
        }
        if let Some(check) = self.annotation(QUOTA_CHECK) {
            one_of(check, &QUOTA_CHECKS, &Path::new("metadata.annotations").key(QUOTA_CHECK), errors);
        }
        let Some(spec) = &self.spec else { return };
        let at = Path::new("spec");
        let has_cohort = !spec.cohort_name.is_empty();
        if has_cohort {
            validate_reference(&spec.cohort_name, &at.child("cohortName"), errors);
        }
        quota::validate_groups(&spec.resource_groups, Parent { noun: "cohort", is_set: has_cohort }, errors);
        quota::validate_weight(spec.fair_sharing.as_ref(), errors);
        one_of(&spec.queueing_strategy, &["StrictFIFO", "BestEffortFIFO"], &at.child("queueingStrategy"), errors);
        validate_stop_policy(spec.stop_policy.as_deref(), errors);
        if let Some(selector) = &spec.namespace_selector {
            label_selector(selector, &at.child("namespaceSelector"), errors);
        }
        if let Some(fungibility) = &spec.flavor_fungibility {
            validate_fungibility(fungibility, &at.child("flavorFungibility"), errors);
        }
        if let Some(preemption) = &spec.preemption {
            validate_preemption(preemption, &at.child("preemption"), errors);
        }
        let checks = spec.admission_checks_strategy.as_ref().map_or(0, |strategy| strategy.admission_checks.len());
        is_within(checks, ADMISSION_CHECKS_MAX, &at.child("admissionChecksStrategy.admissionChecks"), errors);
    }

    fn prepare_status(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn respecified(&self, old: Option<&Self>) -> bool {
        old.is_none_or(|old| old.spec != self.spec)
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let Some(spec) = &self.spec else { return Vec::new() };
        let by_usage =
            spec.admission_scope.as_ref().is_some_and(|scope| scope.admission_mode != "NoAdmissionFairSharing");
        let borrow = spec.preemption.as_ref().and_then(|preemption| preemption.borrow_within_cohort.as_ref());
        let preference = spec.flavor_fungibility.as_ref().and_then(|fungibility| fungibility.preference.as_ref());
        let mut warnings = Vec::from_iter(ignored(&[
            ("admissionChecksStrategy", spec.admission_checks_strategy.is_some()),
            ("admissionScope", by_usage),
            ("concurrentAdmissionPolicy", spec.concurrent_admission_policy.is_some()),
            ("flavorFungibility.preference", preference.is_some()),
            ("preemption.borrowWithinCohort", borrow.is_some_and(|borrow| borrow.policy == LOWER_PRIORITY)),
        ]));
        warnings.extend(settings::warnings(self.meta(), &[&KEYS[..], &[MAX_LENGTH, QUOTA_CHECK]].concat()));
        warnings.extend(settings::needing_a_cohort(self.meta()).filter(|_| spec.cohort_name.is_empty()));
        if spec.namespace_selector.is_none() {
            let warning =
                "spec.namespaceSelector: not set, so the queue admits no Jobs; use {} to select all namespaces";
            warnings.push(warning.to_owned());
        }
        warnings
    }

    fn cells(&self, _now: Instant) -> Vec<Value> {
        let (spec, status) = (self.spec.as_ref(), self.status.as_ref());
        vec![
            name(self.meta()),
            json!(spec.map_or("", |spec| &spec.cohort_name)),
            json!(spec.map_or("", |spec| &spec.queueing_strategy)),
            json!(status.map_or(0, |status| status.pending_workloads)),
            json!(status.map_or(0, |status| status.admitted_workloads)),
        ]
    }
}

fn validate_fungibility(fungibility: &FlavorFungibility, at: &Path<'_>, errors: &mut Errors) {
    let policies = [("whenCanBorrow", &fungibility.when_can_borrow), ("whenCanPreempt", &fungibility.when_can_preempt)];
    for (field, policy) in policies {
        one_of(policy, &[MAY_STOP_SEARCH, TRY_NEXT_FLAVOR], &at.child(field), errors);
    }
    let Some(preference) = &fungibility.preference else { return };
    let at = at.child("preference");
    one_of(preference, &["BorrowingOverPreemption", "PreemptionOverBorrowing"], &at, errors);
    if policies.iter().any(|(_, policy)| *policy != TRY_NEXT_FLAVOR) {
        let detail = "can only be set when both whenCanBorrow and whenCanPreempt are TryNextFlavor";
        errors.push(Error::invalid(&at, preference, detail));
    }
}

fn validate_preemption(preemption: &ClusterQueuePreemption, at: &Path<'_>, errors: &mut Errors) {
    let (reclaim, within) = (&preemption.reclaim_within_cohort, &preemption.within_cluster_queue);
    one_of(reclaim, &[NEVER, LOWER_PRIORITY, "Any"], &at.child("reclaimWithinCohort"), errors);
    one_of(within, &[NEVER, LOWER_PRIORITY, "LowerOrNewerEqualPriority"], &at.child("withinClusterQueue"), errors);
    let Some(borrow) = &preemption.borrow_within_cohort else { return };
    one_of(&borrow.policy, &[NEVER, LOWER_PRIORITY], &at.child("borrowWithinCohort.policy"), errors);
    if reclaim == NEVER && borrow.policy != NEVER {
        errors.push(Error::invalid(at, Omitted, "reclaimWithinCohort=Never and borrowWithinCohort.Policy!=Never"));
    }
}
