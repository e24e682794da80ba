//! Which domain each node belongs to: nodes with the same value of a label are one.

use std::collections::HashMap;
use std::rc::Rc;

use crate::state::census::Counts;
use crate::state::cluster::{Cluster, NodeIndex};

/// The domains that one label makes.
#[derive(Debug)]
pub struct Domains {
    /// By node; `None` where the node isn't registered or has no such label.
    of_node: Vec<Option<usize>>,
    pub len: usize,
}

impl Domains {
    pub fn of(&self, node: NodeIndex) -> Option<usize> {
        crate::steps::count();
        self.of_node.get(node).copied().flatten()
    }
}

/// Those of all labels that a pass has asked for.
#[derive(Debug, Default)]
pub struct Topology {
    by_label: HashMap<String, Rc<Domains>>,
}

impl Topology {
    pub fn domains(&mut self, label: &str, cluster: &Cluster) -> Rc<Domains> {
        if let Some(known) = self.by_label.get(label) {
            return Rc::clone(known);
        }
        let mut numbers: HashMap<&str, usize> = HashMap::new();
        let mut of_node = Vec::new();
        for (index, _, offer) in cluster.offers() {
            // A label that no node has takes no room.
            if let Some(value) = offer.labels.get(label) {
                let next = numbers.len();
                of_node.resize(index + 1, None);
                of_node[index] = Some(*numbers.entry(value).or_insert(next));
            }
        }
        let domains = Rc::new(Domains { of_node, len: numbers.len() });
        self.by_label.insert(label.to_owned(), Rc::clone(&domains));
        domains
    }
}

/// Pods by domain.
#[derive(Debug)]
pub struct Tally {
    pub domains: Rc<Domains>,
    pub pods: Vec<i64>,
}

impl Tally {
    pub fn new(domains: Rc<Domains>, counts: &Counts) -> Self {
        let mut pods = vec![0; domains.len];
        for (node, count) in counts {
            if let Some(domain) = domains.of(*node) {
                pods[domain] += count;
            }
        }
        Self { domains, pods }
    }

    /// How many there are in the node's domain; `None`: it is in none.
    pub fn at(&self, node: NodeIndex) -> Option<i64> {
        self.domains.of(node).map(|domain| self.pods[domain])
    }
}
