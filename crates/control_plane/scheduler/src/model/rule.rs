//! What a Pod asks about other Pods: near whom it must or would like to be, far from whom, and over what they are spread evenly.
//!
//! Near and far are measured in domains. Nodes with the same value of one label are a domain, such as a zone, or a single node.

use std::sync::Arc;

use api::proto::core_v1::{PodAffinityTerm, PodSpec, TopologySpreadConstraint};
use api::proto::meta_v1;
use api::selector::LabelSelector;

use crate::model::marks::{Labels, Marks};
use crate::model::pool::next_id;

#[derive(Debug, Clone)]
pub struct Rule {
    pub id: usize,
    /// It is about the Pods that all of these select.
    pub selections: Vec<Selection>,
    /// The labels that make the domains. It must hold for each of them.
    pub topology_keys: Vec<String>,
    pub demand: Demand,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// One of them must be in the Pod's domain.
    Near,
    /// None of them may be there. Nor may they come to where the Pod is.
    Far,
    /// It is better to be where they are; with a negative weight, where they are not. This holds for them, too.
    Wish(i64),
    /// The Pod needs them near. So it is a little better for them, too, to come to where it is.
    Draw,
    Spread(Spread),
}

/// No domain may have many more of them than the emptiest one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spread {
    /// Otherwise it is a wish.
    pub required: bool,
    pub max_skew: i64,
    /// With fewer domains than these, the emptiest one counts as empty.
    pub min_domains: usize,
    /// Nodes that the Pod doesn't want don't count.
    pub honours_affinity: bool,
    /// Nodes whose taints the Pod doesn't tolerate don't count.
    pub honours_taints: bool,
}

/// Pods by namespace and labels.
#[derive(Debug, Clone)]
pub struct Selection {
    namespaces: Vec<String>,
    /// Also those of namespaces with such labels.
    namespaces_with: LabelSelector,
    pub labels: LabelSelector,
}

impl Rule {
    fn of(term: &PodAffinityTerm, namespace: &str, demand: Demand) -> Self {
        let selections = vec![Selection::of(term, namespace)];
        Self { id: next_id(), selections, topology_keys: vec![term.topology_key.clone()], demand }
    }

    /// Whether it is about a Pod with these marks. `of_namespace`: the labels of that Pod's namespace.
    pub fn means(&self, marks: &Marks, of_namespace: &Labels) -> bool {
        crate::steps::count();
        let counts = !(marks.leaving && matches!(self.demand, Demand::Spread(_)));
        counts && self.selections.iter().all(|selection| selection.has(marks, of_namespace))
    }

    /// Whether it matters how namespaces are labelled.
    pub fn reads_namespaces(&self) -> bool {
        self.selections.iter().any(|selection| !selection.namespaces_with.requirements().is_empty())
    }
}

impl Selection {
    fn has(&self, marks: &Marks, of_namespace: &Labels) -> bool {
        let is_there = self.namespaces.iter().any(|name| name == marks.namespace());
        (is_there || self.namespaces_with.matches(of_namespace)) && marks.selected_by(&self.labels)
    }

    /// Without any namespace named, the one of the Pod whose rule it is.
    fn of(term: &PodAffinityTerm, own: &str) -> Self {
        let is_own = term.namespaces.is_empty() && term.namespace_selector.is_none();
        Self {
            namespaces: if is_own { vec![own.to_owned()] } else { term.namespaces.clone() },
            namespaces_with: selector(term.namespace_selector.as_ref()),
            labels: selector(term.label_selector.as_ref()),
        }
    }
}

/// The API takes no malformed selector. One would mean no Pod.
fn selector(selector: Option<&meta_v1::LabelSelector>) -> LabelSelector {
    LabelSelector::from_meta(selector).unwrap_or_else(|_| LabelSelector::nothing())
}

/// The rules of a Pod in this namespace.
pub fn rules(namespace: &str, spec: &PodSpec) -> Vec<Arc<Rule>> {
    let affinity = spec.affinity.clone().unwrap_or_default();
    let (near, far) = (affinity.pod_affinity.unwrap_or_default(), affinity.pod_anti_affinity.unwrap_or_default());
    let mut rules = Vec::new();
    let needed = near.required_during_scheduling_ignored_during_execution;
    if !needed.is_empty() {
        // Only a Pod that all terms select is company. So they are one rule.
        let selections = needed.iter().map(|term| Selection::of(term, namespace)).collect();
        let mut topology_keys: Vec<String> = needed.iter().map(|term| term.topology_key.clone()).collect();
        topology_keys.sort();
        topology_keys.dedup();
        rules.push(Rule { id: next_id(), selections, topology_keys, demand: Demand::Near });
    }
    rules.extend(needed.iter().map(|term| Rule::of(term, namespace, Demand::Draw)));
    let unwanted = far.required_during_scheduling_ignored_during_execution;
    rules.extend(unwanted.iter().map(|term| Rule::of(term, namespace, Demand::Far)));
    let wishes = [
        (near.preferred_during_scheduling_ignored_during_execution, 1),
        (far.preferred_during_scheduling_ignored_during_execution, -1),
    ];
    for (terms, sign) in wishes {
        for weighted in terms {
            let term = weighted.pod_affinity_term.unwrap_or_default();
            rules.push(Rule::of(&term, namespace, Demand::Wish(sign * i64::from(weighted.weight))));
        }
    }
    for constraint in &spec.topology_spread_constraints {
        let labels = selector(constraint.label_selector.as_ref());
        let selection = Selection {
            namespaces: vec![namespace.to_owned()],
            namespaces_with: LabelSelector::nothing(),
            // For Kubernetes, too, an empty selector spreads nobody.
            labels: if labels.is_empty() { LabelSelector::nothing() } else { labels },
        };
        let topology_keys = vec![constraint.topology_key.clone()];
        rules.push(Rule {
            id: next_id(),
            selections: vec![selection],
            topology_keys,
            demand: Demand::Spread(Spread::of(constraint)),
        });
    }
    rules.into_iter().map(Arc::new).collect()
}

impl Spread {
    fn of(constraint: &TopologySpreadConstraint) -> Self {
        Self {
            required: constraint.when_unsatisfiable == "DoNotSchedule",
            max_skew: i64::from(constraint.max_skew),
            min_domains: constraint.min_domains.map_or(1, |domains| usize::try_from(domains).unwrap_or(1)),
            honours_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honours_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }
}
