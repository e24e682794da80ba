//! Which flavors of a queue a shape can use, and what it needs of them. This changes only with the configuration.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::cause::{CauseType, Diagnosis};
use api::proto::core_v1::{NodeSelectorTerm, PodSpec};
use api::proto::kueue_v1beta2::ResourceFlavorSpec;
use api::queue::QUOTA_CHECK;
use api::selector::node::any_term_matches;
use api::taint;

use crate::amount::{self, Name, Need, Totals, quantity};
use crate::layout::Layout;
use crate::notice::{Notice, reason};
use crate::resource_quota::PodCharge;
use crate::spec::QueueSpec;
use crate::workload::Shape;

pub(crate) type Flavors = HashMap<Name, Arc<ResourceFlavorSpec>>;

/// A workload is tried in at most this many combinations of flavors.
const FLAVORINGS_MAX: usize = 256;

/// What a shape requests of one resource group.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// By the resource's position in the group.
    pub needs: Vec<(usize, Need)>,
    /// The flavors that suit it, as in [`crate::layout::Group::flavors`].
    pub flavors: Vec<usize>,
}

impl Request {
    /// What `count` Pods need in `flavor`, by index into [`Layout::quotas`].
    pub fn amounts(&self, flavor: usize, count: i32) -> impl Iterator<Item = (usize, i128)> + '_ {
        self.needs.iter().map(move |(offset, need)| (flavor + offset, need.for_pods(count)))
    }

    /// The first flavor in which `count` Pods need at most `room`.
    pub fn first_within(&self, count: i32, room: impl Fn(usize) -> i128) -> Option<usize> {
        let fits = |flavor: &usize| self.amounts(*flavor, count).all(|(index, amount)| amount <= room(index));
        self.flavors.iter().copied().find(fits)
    }
}

/// A shape that the queue can admit once enough quota is free.
#[derive(Debug)]
pub(crate) struct Fit {
    pub shape: Arc<Shape>,
    pub queue: Name,
    pub requests: Vec<Request>,
    /// What it needs at its smallest size, by resource.
    pub least: Vec<(Name, i128)>,
    /// What one Pod needs of a node.
    pub per_pod: Vec<(Name, i128)>,
    /// See [`crate::unlisted`].
    pub is_covered: bool,
    /// It returns the quota of a grant after this many seconds at most.
    pub time_limit: Option<i64>,
    /// What each Pod will use of the namespace's ResourceQuotas.
    pub charge: PodCharge,
}

/// A flavor for each request of a [`Fit`].
pub(crate) type Flavoring = Vec<usize>;

impl Fit {
    /// Fails if the shape exceeds what the queue could get of `pool` with nothing else admitted.
    pub fn new(
        shape: &Arc<Shape>,
        (queue, spec): (&Name, &QueueSpec),
        layout: &Layout,
        pool: &Totals,
        mut requests: Vec<Request>,
    ) -> Result<Fit, Arc<Notice>> {
        let maximum = |index: usize| layout.quotas[index].1.available(0, pool.get(&layout.quotas[index].0));
        let mut least = Vec::new();
        for request in &mut requests {
            let (mut possible, mut excesses) = (Vec::new(), Vec::new());
            let mut exceeded = BTreeSet::new();
            for flavor in &request.flavors {
                match request.amounts(*flavor, shape.min_count).find(|(index, amount)| *amount > maximum(*index)) {
                    None => possible.push(*flavor),
                    Some((index, amount)) => {
                        let slot = &layout.quotas[index].0;
                        let (resource, flavor) = (&slot.resource, &slot.flavor);
                        let (amount, maximum) = (quantity(resource, amount), quantity(resource, maximum(index)));
                        exceeded.insert(resource.to_string());
                        excesses.push(format!("{amount} {resource} requested, at most {maximum} in flavor {flavor}"));
                    }
                }
            }
            let Some(first) = possible.first() else {
                let message = format!("the request exceeds the quota of ClusterQueue {queue}: {}", excesses.join("; "));
                let causes =
                    exceeded.into_iter().map(|resource| CauseType::QueueQuotaTooSmall.named(resource)).collect();
                return Err(Notice::new(reason::EXCEEDS_MAX_QUOTA, Diagnosis { message, causes }));
            };
            let amounts = request.amounts(*first, shape.min_count);
            least.extend(amounts.map(|(index, amount)| (layout.quotas[index].0.resource.clone(), amount)));
            request.flavors = possible;
        }
        let amounts = shape.amounts();
        let is_covered = layout.covers(&amounts);
        let amounts = amounts.into_iter().chain([(api::queue::PODS.to_owned(), 1)]);
        let amounts = amounts.filter(|(_, amount)| *amount > 0 && shape.needs_nodes);
        let per_pod = amounts.map(|(name, amount)| (name.into(), amount)).collect();
        let run_seconds = spec.policy.run_seconds_for(shape.own_limit);
        let time_limit = [shape.time_limit, shape.pod_limit, run_seconds].into_iter().flatten().min();
        let charge = shape.charge_with(run_seconds).clone();
        Ok(Fit { shape: shape.clone(), queue: queue.clone(), requests, least, per_pod, is_covered, time_limit, charge })
    }

    /// The combinations of flavors, in order of preference.
    pub fn flavorings(&self) -> Vec<Flavoring> {
        self.requests.iter().fold(vec![Flavoring::new()], |chosen, request| {
            let longer =
                chosen.iter().flat_map(|it| request.flavors.iter().map(move |flavor| [it, &[*flavor][..]].concat()));
            longer.take(FLAVORINGS_MAX).collect()
        })
    }

    /// What `count` Pods need, by index into [`Layout::quotas`].
    pub fn amounts(&self, flavors: &[usize], count: i32) -> Vec<(usize, i128)> {
        self.requests.iter().zip(flavors).flat_map(|(request, flavor)| request.amounts(*flavor, count)).collect()
    }

    /// The flavor's name, by resource.
    pub fn flavor_names(&self, flavors: &[usize], layout: &Layout) -> BTreeMap<String, String> {
        let slots = self.amounts(flavors, 1).into_iter().map(|(index, _)| &layout.quotas[index].0);
        slots.map(|slot| (slot.resource.to_string(), slot.flavor.to_string())).collect()
    }

    /// The most Pods that need at most `room`.
    pub fn most(&self, flavors: &[usize], room: impl Fn(usize) -> i128) -> i32 {
        let needs = self
            .requests
            .iter()
            .zip(flavors)
            .flat_map(|(it, flavor)| it.needs.iter().map(move |it| (flavor + it.0, it.1)));
        let counts = needs.filter_map(|(index, need)| match need {
            Need::PerPod(amount) => Some(room(index) / amount),
            Need::PerWorkload(amount) => (amount > room(index)).then_some(0),
        });
        counts.fold(i32::MAX.into(), i128::min).max(0) as i32
    }

    /// Whether it needs at most `room` at its smallest size.
    pub fn is_within(&self, room: impl Fn(usize) -> i128) -> bool {
        self.requests.iter().all(|request| request.first_within(self.shape.min_count, &room).is_some())
    }
}

/// The shape's requests by resource group, each with the flavors that suit its Pods.
pub(crate) fn requests(
    shape: &Shape,
    (queue, spec): (&str, &QueueSpec),
    layout: &Layout,
    flavors: &Flavors,
) -> Result<Vec<Request>, Arc<Notice>> {
    let mut by_group: BTreeMap<usize, Vec<(usize, Need)>> = BTreeMap::new();
    for (resource, need) in amount::needs(&shape.amounts()) {
        if shape.held.is_some() && matches!(need, Need::PerWorkload(_)) {
            continue;
        }
        if let Some((group, offset)) = layout.group_of(resource) {
            by_group.entry(group).or_default().push((offset, need));
        } else if !amount::is_computed(resource) && !spec.unlisted.allows(resource) {
            let message = format!(
                "ClusterQueue {queue} has no quota for {resource}; add one, or annotate the queue with \
                 {QUOTA_CHECK}=IgnoreUndeclared"
            );
            return Err(Notice::new(reason::NO_MATCHING_FLAVOR, message));
        }
    }
    let pod = shape.pod().spec.unwrap_or_default();
    let mut requests = Vec::new();
    for (group, needs) in by_group {
        let (mut suitable, mut mismatches) = (Vec::new(), Vec::new());
        for flavor in &layout.groups[group].flavors {
            let slot = &layout.quotas[*flavor + needs[0].0].0;
            let is_charged = |flavors| layout.charged_slot(&slot.resource, flavors).as_ref() == Some(slot);
            if shape.held.as_ref().is_some_and(|(held_in, flavors)| **held_in != *queue || !is_charged(flavors)) {
                continue;
            }
            let name = &slot.flavor;
            let missing = || (&**name != api::queue::CAPACITY_FLAVOR).then(|| "does not exist".to_owned());
            match flavors.get(name).map_or_else(missing, |flavor| mismatch(flavor, &pod)) {
                Some(mismatch) => mismatches.push(format!("flavor {name} {mismatch}")),
                None => suitable.push(*flavor),
            }
        }
        if suitable.is_empty() {
            let message = format!("no flavor of ClusterQueue {queue} suits the Pods: {}", mismatches.join("; "));
            return Err(Notice::new(reason::NO_MATCHING_FLAVOR, message));
        }
        requests.push(Request { needs, flavors: suitable });
    }
    Ok(requests)
}

/// Why the Pod cannot run on the flavor's nodes. Labels that the flavor does not set are left to the scheduler.
fn mismatch(flavor: &ResourceFlavorSpec, pod: &PodSpec) -> Option<String> {
    let tolerations = [&pod.tolerations[..], &flavor.tolerations[..]].concat();
    if let Some(taint) = taint::first_untolerated(&flavor.node_taints, &tolerations) {
        return Some(format!("has the untolerated taint {}", taint.key));
    }
    let labels = &flavor.node_labels;
    if let Some((key, value)) =
        labels.iter().find(|(key, value)| pod.node_selector.get(*key).is_some_and(|it| it != *value))
    {
        return Some(format!("has the node label {key}={value}, which the node selector excludes"));
    }
    let affinity = pod.affinity.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
    let may_match = |term: &NodeSelectorTerm| {
        let known = term.match_expressions.iter().filter(|it| labels.contains_key(&it.key));
        let term = NodeSelectorTerm { match_expressions: known.cloned().collect(), match_fields: Vec::new() };
        term.match_expressions.is_empty() || any_term_matches(&[term], "", labels)
    };
    (!terms.is_empty() && !terms.iter().any(may_match)).then(|| "does not match the node affinity".to_owned())
}
