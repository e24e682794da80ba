//! Limits on the policies of one namespace. All tenants share each node's nftables table and the API server's resolver.

use std::collections::BTreeSet;

use proto::meta_v1::LabelSelector;
use proto::networking_v1::{NetworkPolicy, NetworkPolicySpec};

use super::rules::{Direction, port_name};

const POLICIES_MAX: usize = 1000;
const POD_SELECTOR_TERMS_MAX: usize = 10_000;
const RULES_MAX: usize = 1000;
const SELECTORS_MAX: usize = 256;
const ENTRIES_MAX: usize = 10_000;

/// The limit that a policy exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error("at most {RULES_MAX} ingress and egress rules")]
    Rules,
    #[error("at most {SELECTORS_MAX} different peer selectors and egress port names")]
    Selectors,
    #[error("at most {ENTRIES_MAX} peers, ports, exceptions and selector terms")]
    Entries,
    #[error("at most {POLICIES_MAX} objects")]
    Policies,
    #[error("at most {POD_SELECTOR_TERMS_MAX} terms in spec.podSelector")]
    PodSelectorTerms,
}

/// What the policies of a namespace use.
#[derive(Debug, Default)]
pub struct Usage {
    rules: usize,
    selectors: BTreeSet<String>,
    entries: usize,
}

impl Usage {
    /// Counts one more policy.
    ///
    /// # Errors
    /// If it does not fit. It is not counted then.
    pub fn add(&mut self, spec: &NetworkPolicySpec) -> Result<(), Exceeded> {
        let rules = self.rules + spec.ingress.len() + spec.egress.len();
        if rules > RULES_MAX {
            return Err(Exceeded::Rules);
        }
        let entries = self.entries + entries(spec);
        if entries > ENTRIES_MAX {
            return Err(Exceeded::Entries);
        }
        let mut selectors = selectors(spec);
        selectors.retain(|selector| !self.selectors.contains(selector));
        if self.selectors.len() + selectors.len() > SELECTORS_MAX {
            return Err(Exceeded::Selectors);
        }
        (self.rules, self.entries) = (rules, entries);
        self.selectors.extend(selectors);
        Ok(())
    }
}

/// The names of those policies of one namespace that do not fit. Older policies come first, so that a new policy does not
/// break a working one. A policy that does not fit still isolates its Pods, but allows nothing.
pub fn excess<'a>(policies: impl IntoIterator<Item = &'a NetworkPolicy>) -> Vec<(&'a str, Exceeded)> {
    let parts = |policy: &'a NetworkPolicy| {
        let metadata = policy.metadata.as_ref()?;
        Some((crate::time::opt(&metadata.creation_timestamp), metadata.name.as_str(), policy.spec.as_ref()?))
    };
    let mut policies: Vec<_> = policies.into_iter().filter_map(parts).collect();
    policies.sort_by_key(|(created, name, _)| (*created, *name));
    let mut usage = Usage::default();
    policies.into_iter().filter_map(|(_, name, spec)| Some((name, usage.add(spec).err()?))).collect()
}

/// Checks the limits on what every policy sends to the nodes, even one in [`excess`]. `others` are the other policies of the
/// namespace, and `old` is the stored version of `policy`.
///
/// # Errors
/// If the write adds to something that is then over its limit.
pub fn admit(policy: &NetworkPolicy, old: Option<&NetworkPolicy>, others: &[NetworkPolicy]) -> Result<(), Exceeded> {
    if old.is_none() && others.len() >= POLICIES_MAX {
        return Err(Exceeded::Policies);
    }
    let size = |policy: &NetworkPolicy| terms(policy.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref()));
    let total = size(policy) + others.iter().map(size).sum::<usize>();
    if size(policy) > old.map_or(0, size) && total > POD_SELECTOR_TERMS_MAX {
        return Err(Exceeded::PodSelectorTerms);
    }
    Ok(())
}

fn entries(spec: &NetworkPolicySpec) -> usize {
    let mut count = terms(spec.pod_selector.as_ref());
    for rule in Direction::BOTH.into_iter().flat_map(|direction| direction.rules(spec)) {
        count += rule.ports.len() + rule.peers.len();
        for peer in rule.peers {
            count += terms(peer.pod_selector.as_ref()) + terms(peer.namespace_selector.as_ref());
            count += peer.ip_block.as_ref().map_or(0, |block| block.except.len());
        }
    }
    count
}

fn terms(selector: Option<&LabelSelector>) -> usize {
    selector.map_or(0, |selector| {
        let expressions = selector.match_expressions.iter().map(|expression| expression.values.len().max(1));
        selector.match_labels.len() + expressions.sum::<usize>()
    })
}

/// One text for each peer set that the policy may need.
fn selectors(spec: &NetworkPolicySpec) -> BTreeSet<String> {
    let rules = Direction::BOTH.into_iter().flat_map(|direction| direction.rules(spec));
    let peers = rules.flat_map(|rule| rule.peers).filter(|peer| peer.ip_block.is_none());
    let names = spec.egress.iter().flat_map(|rule| &rule.ports).filter_map(port_name);
    peers.map(|peer| format!("{peer:?}")).chain(names.map(str::to_owned)).collect()
}
