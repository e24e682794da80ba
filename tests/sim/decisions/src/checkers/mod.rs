//! Judges a history. The checkers compute what is allowed from the stored objects and the plan, with none of the engine's code.

mod interruptions;
mod limits;
mod order;
mod outcomes;
mod preemption;
mod progress;
pub mod room;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::plan::Plan;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    pub checker: String,
    pub at: Duration,
    pub message: String,
}

impl Violation {
    pub fn new(checker: &str, at: Duration, message: impl Into<String>) -> Violation {
        Violation { checker: checker.to_owned(), at, message: message.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.3} s: {}", self.checker, self.at.as_secs_f64(), self.message)
    }
}

/// The time and description of a checker's first violation.
type Finding = Option<(Duration, String)>;
type Checker = fn(&History) -> Finding;

const FOR_ALL_PLANS: [(&str, Checker); 13] = [
    ("quota", limits::quota),
    ("sizes", limits::sizes),
    ("nodes", limits::nodes),
    ("gangs", limits::gangs),
    ("recorded", preemption::recorded),
    ("useful", preemption::useful),
    ("accepted", progress::accepted),
    ("returned", progress::returned),
    ("stored", interruptions::stored),
    ("whole", interruptions::whole),
    ("continued", interruptions::continued),
    ("finished", outcomes::finished),
    ("results", outcomes::results),
];

const FOR_MODELLED_PLANS: [(&str, Checker); 5] = [
    ("permitted", preemption::permitted),
    ("minimal", preemption::minimal),
    ("order", order::order),
    ("starvation", order::starvation),
    ("idle", progress::idle),
];

fn checkers_for(plan: &Plan) -> impl Iterator<Item = (&'static str, Checker)> {
    FOR_ALL_PLANS.into_iter().chain(FOR_MODELLED_PLANS.into_iter().filter(|_| plan.is_modelled()))
}

pub fn check(history: &History) -> Vec<Violation> {
    let run =
        |(name, checker): (&str, Checker)| checker(history).map(|(at, message)| Violation::new(name, at, message));
    checkers_for(&history.plan).filter_map(run).collect()
}
