//! The flags of `queue create` and `queue update`, and how they change a ClusterQueue.

use std::collections::BTreeMap;

use api::advice::Command;
use api::meta::Object;
use api::quantity::Quantity;
use api::queue::{JOBS, MAX_LENGTH, PODS};
use api::queue_policy as policy;
use exit_code::Failure;
use proto::kueue_v1beta2::{ClusterQueue, ClusterQueueSpec, FlavorQuotas, ResourceGroup, ResourceQuota};
use proto::resource;

use crate::workload::values;

/// A flavor without node labels. Kueue's examples use this name for it too.
pub const FLAVOR: &str = "default-flavor";
/// The value that removes a setting.
const UNSET: &str = "none";
const GPU: &str = "nvidia.com/gpu";

#[derive(Debug, Default, PartialEq, clap::Args)]
pub struct Settings {
    /// Run at most N Jobs at once
    #[arg(long, value_name = "N")]
    jobs: Option<u32>,
    /// Run at most N Pods at once
    #[arg(long, value_name = "N")]
    pods: Option<u32>,
    /// The CPUs that running Jobs may request together, such as 64 or 500m
    #[arg(long, visible_alias = "cpus", value_name = "QUANTITY", value_parser = amount)]
    cpu: Option<String>,
    /// The memory that running Jobs may request together, such as 256Gi
    #[arg(long, value_name = "QUANTITY", value_parser = memory)]
    memory: Option<String>,
    /// The GPUs (nvidia.com/gpu) that running Jobs may request together
    #[arg(long, visible_alias = "gpus", value_name = "N")]
    gpu: Option<u32>,
    /// The quota of another resource, such as amd.com/gpu=4. Repeatable
    #[arg(long, value_name = "NAME=QUANTITY", value_parser = quota)]
    resource: Vec<(String, String)>,
    /// Lend and borrow unused quota among the queues of this cohort. Without quotas, they share the cluster
    #[arg(long, value_name = "NAME")]
    cohort: Option<String>,
    /// The queue's relative share of what its cohort lends [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = amount)]
    weight: Option<String>,
    /// Take lent quota back by preempting the borrowers' Jobs, instead of waiting for them [default: true in a cohort]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    reclaim: Option<bool>,
    /// Let a Job with a priority class preempt this queue's Jobs of lower priority
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    preempt: Option<bool>,
    /// Start Jobs strictly in order: no Job passes one that waits for quota
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    strict: Option<bool>,
    /// Reject new Jobs while N are waiting or not ready; 0 means no limit
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    max_length: Option<i32>,
    /// The time limit of Jobs that have none; for an array, of each Pod
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| setting(policy::DEFAULT_RUN_TIME, text))]
    default_run_time: Option<String>,
    /// Stop Jobs after this time, and reject those with a longer limit
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| setting(policy::MAX_RUN_TIME, text))]
    max_run_time: Option<String>,
    /// Take the quota back from Pods that have not started after this time, or `never` [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| setting(policy::REQUEUE_AFTER, text))]
    requeue_after: Option<String>,
    /// The longest grace period that this queue's Pods get when they are preempted
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| setting(policy::MAX_GRACE_PERIOD, text))]
    max_grace_period: Option<String>,
    /// Past usage counts half after this time. A cohort uses the longest of its queues [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| setting(policy::USAGE_HALF_LIFE, text))]
    usage_half_life: Option<String>,
    /// Fair preemption spares Pods that have run for less than this [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| setting(policy::MIN_RUN_TIME, text))]
    min_run_time: Option<String>,
    /// Among Jobs of equal priority, start those of the user with the least usage first
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    fair_users: Option<bool>,
    /// Let this queue's Jobs preempt those of queues that borrow more than their share
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    fair_preemption: Option<bool>,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}; `{UNSET}` removes the setting")]
struct InvalidSetting(&'static str);

fn setting(key: &str, text: &str) -> Result<String, InvalidSetting> {
    policy::problem(key, text).filter(|_| text != UNSET).map_or(Ok(text.to_owned()), |it| Err(InvalidSetting(it)))
}

fn amount(text: &str) -> Result<String, &'static str> {
    let quantity = Quantity::parse(text).ok().filter(|quantity| quantity.signum() >= 0);
    quantity.map(|quantity| quantity.to_string()).ok_or("expected a quantity of 0 or more, such as 2 or 500m")
}

fn memory(text: &str) -> Result<String, values::Error> {
    if text == "0" { Ok(text.to_owned()) } else { values::memory(text) }
}

fn quota(text: &str) -> Result<(String, String), &'static str> {
    let (name, quantity) = text.split_once('=').ok_or("expected NAME=QUANTITY")?;
    Ok((name.to_owned(), amount(quantity)?))
}

/// The resource that a flag's name stands for. Any other text is a resource's own name.
pub fn resource_of(flag: &str) -> &str {
    match flag {
        "jobs" => JOBS,
        "gpu" | "gpus" => GPU,
        other => other,
    }
}

/// The inverse of [`resource_of`].
pub fn flag_of(resource: &str) -> &str {
    match resource {
        JOBS => "jobs",
        GPU => "gpu",
        other => other,
    }
}

impl Settings {
    /// Changes what the flags name, and removes the quotas of the resources in `unlimited`.
    pub fn apply(&self, queue: &mut ClusterQueue, unlimited: &[String]) -> Result<(), Failure> {
        let name = queue.name().to_owned();
        let annotations = &mut queue.metadata.get_or_insert_default().annotations;
        let switch = |on: bool| if on { "true" } else { UNSET };
        let max_length = self.max_length.map(|length| if length == 0 { UNSET.to_owned() } else { length.to_string() });
        for (key, value) in [
            (MAX_LENGTH, max_length.as_deref()),
            (policy::DEFAULT_RUN_TIME, self.default_run_time.as_deref()),
            (policy::MAX_RUN_TIME, self.max_run_time.as_deref()),
            (policy::REQUEUE_AFTER, self.requeue_after.as_deref()),
            (policy::MAX_GRACE_PERIOD, self.max_grace_period.as_deref()),
            (policy::USAGE_HALF_LIFE, self.usage_half_life.as_deref()),
            (policy::MIN_RUN_TIME, self.min_run_time.as_deref()),
            (policy::FAIR_USERS, self.fair_users.map(switch)),
            (policy::FAIR_PREEMPTION, self.fair_preemption.map(switch)),
        ] {
            match value {
                Some(UNSET) => drop(annotations.remove(key)),
                Some(value) => drop(annotations.insert(key.to_owned(), value.to_owned())),
                None => {}
            }
        }
        let spec = queue.spec.get_or_insert_default();
        for (resource, amount) in self.quotas()? {
            if unlimited.iter().any(|flag| resource_of(flag) == resource) {
                return Err(Failure::Usage(format!("{} cannot have a quota and be unlimited", flag_of(resource))));
            }
            set_quota(spec, resource, amount).map_err(|problem| {
                Failure::Failed(format!(
                    "{problem}; change it with {}",
                    Command::new("kubectl edit clusterqueue").arg(&name)
                ))
            })?;
        }
        for flag in unlimited {
            if !remove_quota(spec, resource_of(flag)) {
                return Err(Failure::Failed(format!("queue {name} has no quota for {flag}")));
            }
        }
        self.apply_policies(spec)
    }

    fn quotas(&self) -> Result<BTreeMap<&str, String>, Failure> {
        let count = |number: Option<u32>| number.map(|number| number.to_string());
        let named = [
            (JOBS, count(self.jobs)),
            (PODS, count(self.pods)),
            ("cpu", self.cpu.clone()),
            ("memory", self.memory.clone()),
            (GPU, count(self.gpu)),
        ];
        let mut quotas: BTreeMap<_, _> = named.into_iter().filter_map(|(name, amount)| Some((name, amount?))).collect();
        for (name, amount) in &self.resource {
            if quotas.insert(resource_of(name), amount.clone()).is_some() {
                return Err(Failure::Usage(format!("the quota of {name} is given twice")));
            }
        }
        Ok(quotas)
    }

    fn apply_policies(&self, spec: &mut ClusterQueueSpec) -> Result<(), Failure> {
        let word = |on: bool, yes: &str, no: &str| if on { yes } else { no }.to_owned();
        let joins = spec.cohort_name.is_empty() && self.cohort.as_ref().is_some_and(|cohort| !cohort.is_empty());
        if let Some(cohort) = &self.cohort {
            spec.cohort_name.clone_from(cohort);
        }
        if spec.cohort_name.is_empty() && (self.weight.is_some() || self.reclaim == Some(true)) {
            return Err(Failure::Usage("--weight and --reclaim apply only within a cohort; add --cohort".to_owned()));
        }
        if let Some(weight) = &self.weight {
            spec.fair_sharing.get_or_insert_default().weight = Some(resource::Quantity { string: weight.clone() });
        }
        if let Some(reclaim) = self.reclaim.or(joins.then_some(true)) {
            spec.preemption.get_or_insert_default().reclaim_within_cohort = word(reclaim, "Any", "Never");
        }
        if let Some(preempt) = self.preempt {
            spec.preemption.get_or_insert_default().within_cluster_queue = word(preempt, "LowerPriority", "Never");
        }
        if let Some(strict) = self.strict {
            spec.queueing_strategy = word(strict, "StrictFIFO", "BestEffortFIFO");
        }
        Ok(())
    }
}

/// A new resource joins the group of [`FLAVOR`], because a flavor can be in only one group.
fn set_quota(spec: &mut ClusterQueueSpec, name: &str, amount: String) -> Result<(), String> {
    let groups = &mut spec.resource_groups;
    let covering = groups.iter().position(|group| group.covered_resources.iter().any(|covered| covered == name));
    let with_flavor = || groups.iter().position(|group| group.flavors.iter().any(|flavor| flavor.name == FLAVOR));
    let index = covering.or_else(with_flavor).unwrap_or(groups.len());
    if index == groups.len() {
        let flavors = vec![FlavorQuotas { name: FLAVOR.to_owned(), resources: Vec::new() }];
        groups.push(ResourceGroup { covered_resources: Vec::new(), flavors });
    }
    let ResourceGroup { covered_resources, flavors } = &mut groups[index];
    let [flavor] = flavors.as_mut_slice() else { return Err(format!("the queue has several flavors for {name}")) };
    let nominal_quota = Some(resource::Quantity { string: amount });
    if let Some(quota) = flavor.resources.iter_mut().find(|quota| quota.name == name) {
        quota.nominal_quota = nominal_quota;
    } else {
        covered_resources.push(name.to_owned());
        flavor.resources.push(ResourceQuota { name: name.to_owned(), nominal_quota, ..ResourceQuota::default() });
    }
    Ok(())
}

/// Returns whether the resource had a quota.
fn remove_quota(spec: &mut ClusterQueueSpec, name: &str) -> bool {
    let mut found = false;
    for group in &mut spec.resource_groups {
        found |= group.covered_resources.extract_if(.., |covered| covered == name).count() > 0;
        group.flavors.iter_mut().for_each(|flavor| flavor.resources.retain(|quota| quota.name != name));
    }
    spec.resource_groups.retain(|group| !group.covered_resources.is_empty());
    found
}

/// Whether the queue needs the ResourceFlavor [`FLAVOR`].
pub fn uses_flavor(queue: &ClusterQueue) -> bool {
    let groups = queue.spec.iter().flat_map(|spec| &spec.resource_groups);
    groups.flat_map(|group| &group.flavors).any(|flavor| flavor.name == FLAVOR)
}
