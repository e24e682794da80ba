//! The settings of ClusterQueues, LocalQueues and Cohorts, parsed.

use api::meta::Object;
use api::proto::kueue_v1beta2::{ClusterQueue, LocalQueue, ResourceGroup};
use api::proto::resource;
use api::quantity::Quantity;
use api::queue::{JOBS, QUOTA_CHECK, StopPolicy};
use api::queue_policy::QueuePolicy;
use api::selector::LabelSelector;

use crate::amount::{self, Name};

/// The quota of one resource in one flavor.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Limits {
    pub nominal: i128,
    pub borrowing: Option<i128>,
    pub lending: Option<i128>,
}

/// Resources that a workload gets from the same flavor.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GroupSpec {
    pub resources: Vec<Name>,
    /// In order of preference, each with its limits in the order of `resources`.
    pub flavors: Vec<(Name, Vec<Limits>)>,
}

impl GroupSpec {
    pub fn of(group: &ResourceGroup) -> GroupSpec {
        let flavors = group.flavors.iter().map(|flavor| {
            let limits = group.covered_resources.iter().map(|name| {
                let Some(quota) = flavor.resources.iter().find(|it| it.name == *name) else { return Limits::default() };
                let parse = |it: &Option<resource::Quantity>| it.as_ref().map(|it| amount::parse(name, &it.string));
                Limits {
                    nominal: parse(&quota.nominal_quota).unwrap_or_default(),
                    borrowing: parse(&quota.borrowing_limit),
                    lending: parse(&quota.lending_limit),
                }
            });
            (flavor.name.as_str().into(), limits.collect())
        });
        let resources = group.covered_resources.iter().map(|name| name.as_str().into()).collect();
        GroupSpec { resources, flavors: flavors.collect() }
    }
}

/// Which admitted workloads may be preempted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Policy {
    #[default]
    Never,
    LowerPriority,
    LowerOrNewerEqualPriority,
    Any,
}

impl Policy {
    fn of(text: &str) -> Policy {
        match text {
            "LowerPriority" => Policy::LowerPriority,
            "LowerOrNewerEqualPriority" => Policy::LowerOrNewerEqualPriority,
            "Any" => Policy::Any,
            _ => Policy::Never,
        }
    }
}

/// Which of the resources that a queue does not list are available to its workloads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Unlisted {
    All,
    /// Manifests written for Kueue rely on a queue without GPU quota not running GPU Jobs.
    #[default]
    Basic,
    Nothing,
}

impl Unlisted {
    pub fn allows(self, resource: &str) -> bool {
        match self {
            Unlisted::All => true,
            Unlisted::Basic => matches!(resource, "cpu" | "memory" | "ephemeral-storage"),
            Unlisted::Nothing => false,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct QueueSpec {
    pub groups: Vec<GroupSpec>,
    pub cohort: Option<Name>,
    pub strict: bool,
    pub namespaces: LabelSelector,
    pub stop: StopPolicy,
    pub deleting: bool,
    pub within_queue: Policy,
    pub reclaim: Policy,
    pub weight: f64,
    /// A later flavor that needs no borrowing is preferred to an earlier one that does.
    pub avoids_borrowing: bool,
    /// Preempting in an earlier flavor is preferred to fitting in a later one.
    pub prefers_preempting: bool,
    pub unlisted: Unlisted,
    pub policy: QueuePolicy,
}

impl QueueSpec {
    pub fn of(queue: &ClusterQueue) -> QueueSpec {
        let spec = queue.spec.clone().unwrap_or_default();
        let groups: Vec<GroupSpec> = spec.resource_groups.iter().map(GroupSpec::of).collect();
        let counts_jobs = groups.iter().flat_map(|group| &group.resources).any(|name| &**name == JOBS);
        let unlisted = match queue.annotation(QUOTA_CHECK) {
            Some("IgnoreUndeclared") => Unlisted::All,
            Some("BlockUndeclared") => Unlisted::Nothing,
            _ if counts_jobs => Unlisted::All,
            _ => Unlisted::Basic,
        };
        let weight = spec.fair_sharing.and_then(|it| Quantity::parse(&it.weight?.string).ok());
        let (preemption, fungibility) =
            (spec.preemption.unwrap_or_default(), spec.flavor_fungibility.unwrap_or_default());
        QueueSpec {
            groups,
            cohort: (!spec.cohort_name.is_empty()).then(|| spec.cohort_name.as_str().into()),
            strict: spec.queueing_strategy == "StrictFIFO",
            namespaces: LabelSelector::from_meta(spec.namespace_selector.as_ref())
                .unwrap_or_else(|_| LabelSelector::nothing()),
            stop: StopPolicy::of(spec.stop_policy.as_deref()),
            deleting: queue.is_deleting(),
            within_queue: Policy::of(&preemption.within_cluster_queue),
            reclaim: Policy::of(&preemption.reclaim_within_cohort),
            weight: weight.map_or(1.0, |weight| weight.millis().max(0) as f64 / 1000.0),
            avoids_borrowing: fungibility.when_can_borrow == "TryNextFlavor",
            prefers_preempting: matches!(fungibility.when_can_preempt.as_str(), "MayStopSearch" | "Preempt"),
            unlisted,
            policy: QueuePolicy::of(queue.meta()),
        }
    }

    pub fn preempts(&self) -> bool {
        self.within_queue != Policy::Never
            || ((self.reclaim != Policy::Never || self.policy.fair_preemption) && self.cohort.is_some())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LocalSpec {
    pub cluster_queue: Name,
    pub stop: StopPolicy,
}

impl LocalSpec {
    pub fn of(queue: &LocalQueue) -> LocalSpec {
        let spec = queue.spec.clone().unwrap_or_default();
        LocalSpec { cluster_queue: spec.cluster_queue.into(), stop: StopPolicy::of(spec.stop_policy.as_deref()) }
    }
}

/// What allows a preemption. Victims are taken in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ground {
    /// The victim's queue borrows what the preemptor's queue owns.
    Reclaim,
    /// The victim's queue borrows more than its share.
    FairShare,
    /// The preemptor ranks higher in the same queue.
    InQueue,
    /// The preemptor's PriorityClass is higher. That gives it a right to nodes, but not to quota.
    PodPriority,
}
