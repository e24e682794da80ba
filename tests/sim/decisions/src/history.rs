//! The record of a run, which the checkers read.

use std::ops::Range;
use std::time::Duration;

use crate::cluster::node_name;
use crate::events::Preemption;
use crate::plan::{Action, Fault, NodeFault, Plan, Step};
use crate::state::{Node, State};

/// Without a fault, every component learns of a change and acts on it within this time.
pub const LAG: Duration = Duration::from_secs(2);
/// A fault may still have effects this long after its end: a leader lock expires, and a retry backs off.
const RECOVERY: Duration = Duration::from_secs(30);

pub struct History {
    pub plan: Plan,
    /// The time from which the plan's steps count.
    pub start: Duration,
    pub end: Duration,
    /// One for each revision that changed something. The first is empty.
    pub states: Vec<State>,
    pub preemptions: Vec<Preemption>,
}

impl History {
    pub fn last(&self) -> &State {
        self.states.last().expect("there is a first state")
    }

    /// Each change, as the states before and after it.
    pub fn changes(&self) -> impl Iterator<Item = (&State, &State)> {
        self.states.iter().zip(&self.states[1..])
    }

    /// The states that were current at some time in the period.
    pub fn during(&self, period: Range<Duration>) -> &[State] {
        let first = self.states.partition_point(|state| state.at <= period.start).saturating_sub(1);
        let end = self.states.partition_point(|state| state.at <= period.end);
        &self.states[first..end.max(first + 1)]
    }

    /// The states that the engine may have seen when it decided.
    pub fn seen_by(&self, preemption: &Preemption) -> &[State] {
        let first = self.states.partition_point(|state| state.revision <= preemption.revision).saturating_sub(1);
        let from = self.states[first].at.min(preemption.at.saturating_sub(LAG));
        self.during(from..preemption.at)
    }

    /// The steps that take effect in the period, or may still have an effect `after` their end.
    pub fn steps_in(&self, period: Range<Duration>, after: Duration) -> impl Iterator<Item = &Step> {
        let overlaps =
            move |step: &&Step| self.start + step.at() <= period.end && period.start <= self.start + step.end() + after;
        self.plan.steps.iter().filter(overlaps)
    }

    /// Whether the only faults that affect the period are of nodes that everybody knows to be out of use.
    pub fn is_steady(&self, period: Range<Duration>) -> bool {
        let states = self.during(period.start.saturating_sub(LAG)..period.end);
        self.steps_in(period, RECOVERY).all(|step| match step.action {
            Action::Fault { fault: Fault::Node { index, kind }, .. } => {
                let name = node_name(index);
                let is_out = |node: &Node| if kind == NodeFault::Drain { !node.is_usable } else { !node.is_ready };
                states.iter().all(|state| state.nodes.get(&*name).is_none_or(is_out))
            }
            Action::Fault { .. } => false,
            _ => true,
        })
    }

    /// Whether no fault affects the period.
    pub fn is_calm(&self, period: Range<Duration>) -> bool {
        !self.steps_in(period, RECOVERY).any(|step| matches!(step.action, Action::Fault { .. }))
    }
}
