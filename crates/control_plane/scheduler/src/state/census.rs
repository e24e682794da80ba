//! The rules that Pods have about each other, and where the Pods are whom they concern.
//!
//! ```text
//!   rule                                  about: Pods by node     of: Pods by node
//!   far from app=web, by zone             n1 2, n3 1              n2 1
//! ```
//!
//! A Pod that comes or goes changes these numbers. So nobody walks over all Pods to place one. Where no Pod has a rule, all of
//! this is empty and costs nothing.

use std::collections::HashMap;
use std::sync::Arc;

use api::indexes::INDEX;

use crate::model::class::Class;
use crate::model::marks::{Labels, Marks};
use crate::model::node::NodeIndex;
use crate::model::rule::{Demand, Rule};

/// A [`Rule::id`].
pub type RuleId = usize;

/// The rules that are about a Pod, in the order of their ids.
pub type Concerns = Arc<[RuleId]>;

/// How many Pods are on a node. A node without any is missing.
pub type Counts = HashMap<NodeIndex, i64>;

#[derive(Debug)]
pub struct Entry {
    pub rule: Arc<Rule>,
    /// The Pods that it is about.
    pub about: Counts,
    /// The Pods whose rule it is.
    pub of: Counts,
}

#[derive(Debug, Default)]
pub struct Census {
    entries: HashMap<RuleId, Entry>,
    /// Most rules want one value of some label. They stand here, so that a Pod is compared with few rules.
    by_label: HashMap<String, HashMap<String, Vec<RuleId>>>,
    by_no_label: Vec<RuleId>,
    namespaces: HashMap<String, Labels>,
    /// Grows when a Pod may be concerned by other rules than before.
    version: u64,
    /// Rules that no Pod has any more are swept when the table has doubled since the last sweep.
    sweep_at: usize,
}

impl Census {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn entry(&self, rule: &Arc<Rule>) -> Option<&Entry> {
        self.entries.get(&rule.id)
    }

    /// The rules that are about a Pod with these marks.
    pub fn concerns(&self, marks: &Marks) -> Concerns {
        if self.entries.is_empty() {
            return Concerns::default();
        }
        let labelled = marks.labels().iter().filter_map(|(key, value)| self.by_label.get(key)?.get(value));
        let of_namespace = self.of_namespace(marks);
        let mut concerns: Vec<RuleId> = labelled
            .flatten()
            .chain(&self.by_no_label)
            .copied()
            .filter(|id| self.entries.get(id).is_some_and(|entry| entry.rule.means(marks, of_namespace)))
            .collect();
        concerns.sort_unstable();
        concerns.into()
    }

    pub fn entries<'c>(&'c self, concerns: &'c Concerns) -> impl Iterator<Item = &'c Entry> {
        concerns.iter().filter_map(|id| self.entries.get(id))
    }

    /// The rules of a class with this demand that select a Pod with these marks.
    pub fn selecting<'c>(
        &self,
        class: &'c Class,
        demand: Demand,
        marks: &Marks,
    ) -> impl Iterator<Item = &'c Arc<Rule>> {
        class.rules.iter().filter(move |rule| rule.demand == demand && rule.means(marks, self.of_namespace(marks)))
    }

    /// `by` more Pods with this class and these marks are on the node.
    pub fn count(&mut self, class: &Class, marks: &Marks, node: NodeIndex, by: i64) {
        for id in self.concerns(marks).iter() {
            if let Some(entry) = self.entries.get_mut(id) {
                add(&mut entry.about, node, by);
            }
        }
        for rule in &class.rules {
            if let Some(entry) = self.entries.get_mut(&rule.id) {
                add(&mut entry.of, node, by);
            }
        }
    }

    /// Hears of the rules of a class, before any Pod of it is placed. `placed`: all Pods that are, with their nodes.
    pub fn learn<'p, P: Iterator<Item = (&'p Marks, NodeIndex)>>(&mut self, class: &Class, placed: impl Fn() -> P) {
        for rule in &class.rules {
            if self.entry(rule).is_some() {
                continue;
            }
            self.sweep();
            let mut about = Counts::new();
            for (_, node) in placed().filter(|(marks, _)| rule.means(marks, self.of_namespace(marks))) {
                add(&mut about, node, 1);
            }
            self.entries.insert(rule.id, Entry { rule: Arc::clone(rule), about, of: Counts::new() });
            self.file(rule);
            self.version += 1;
        }
    }

    /// A namespace has got these labels. `placed`: as above.
    pub fn namespace_changed<'p>(
        &mut self,
        name: &str,
        labels: Labels,
        placed: impl Iterator<Item = (&'p Marks, NodeIndex)>,
    ) {
        let before = self.namespaces.remove(name).unwrap_or_default();
        if before != labels && self.entries.values().any(|entry| entry.rule.reads_namespaces()) {
            self.version += 1;
            for (marks, node) in placed.filter(|(marks, _)| marks.namespace() == name) {
                for Entry { rule, about, .. } in self.entries.values_mut().filter(|entry| entry.rule.reads_namespaces())
                {
                    add(about, node, i64::from(rule.means(marks, &labels)) - i64::from(rule.means(marks, &before)));
                }
            }
        }
        if !labels.is_empty() {
            self.namespaces.insert(name.to_owned(), labels);
        }
    }

    fn of_namespace(&self, marks: &Marks) -> &Labels {
        static NONE: Labels = Labels::new();
        self.namespaces.get(marks.namespace()).unwrap_or(&NONE)
    }

    fn file(&mut self, rule: &Arc<Rule>) {
        let requirements = rule.selections.iter().flat_map(|selection| selection.labels.requirements());
        // Marks keep the index apart from other labels.
        let wanted = requirements.filter(|wanted| wanted.key() != INDEX);
        let pairs = wanted.filter_map(|wanted| Some((wanted.key(), wanted.only_value()?)));
        // Jobs may all have the label `app=batch`, and each a name of its own. A rule about both is found by the name.
        let rules = |(key, value): &(&str, &str)| self.by_label.get(*key)?.get(*value).map(Vec::len);
        match pairs.min_by_key(rules) {
            Some((key, value)) => {
                let by_value = self.by_label.entry(key.to_owned()).or_default();
                by_value.entry(value.to_owned()).or_default().push(rule.id);
            }
            None => self.by_no_label.push(rule.id),
        }
    }

    fn sweep(&mut self) {
        if self.entries.len() < self.sweep_at.max(64) {
            return;
        }
        self.entries.retain(|_, entry| Arc::strong_count(&entry.rule) > 1);
        let known = |ids: &mut Vec<RuleId>| {
            ids.retain(|id| self.entries.contains_key(id));
            !ids.is_empty()
        };
        self.by_label.retain(|_, by_value| {
            by_value.retain(|_, ids| known(ids));
            !by_value.is_empty()
        });
        known(&mut self.by_no_label);
        self.sweep_at = self.entries.len() * 2;
        self.version += 1;
    }
}

fn add(counts: &mut Counts, node: NodeIndex, by: i64) {
    let count = counts.entry(node).or_default();
    *count += by;
    if *count == 0 {
        counts.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use api::proto::core_v1::{Pod, PodSpec, TopologySpreadConstraint};
    use api::proto::meta_v1::LabelSelector;

    use super::*;
    use crate::model::pool::Pool;

    #[test]
    fn rules_are_found_by_the_label_that_tells_them_apart() {
        let mut pool = Pool::default();
        let class = |run: u32| {
            let labels = [("app", "batch".to_owned()), ("run", run.to_string())];
            let match_labels = labels.map(|(key, value)| (key.to_owned(), value)).into();
            let label_selector = Some(LabelSelector { match_labels, ..Default::default() });
            let spread = TopologySpreadConstraint { label_selector, ..Default::default() };
            let spec = PodSpec { topology_spread_constraints: vec![spread], ..Default::default() };
            Class::of(&Pod { spec: Some(spec), ..Default::default() }, &mut pool)
        };
        let classes: Vec<Arc<Class>> = (0..100).map(class).collect();
        let mut census = Census::default();
        classes.iter().for_each(|class| census.learn(class, std::iter::empty));
        let most = census.by_label.values().flat_map(HashMap::values).map(Vec::len).max();
        assert_eq!(most, Some(1));
    }
}
