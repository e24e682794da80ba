//! The invariants of queues. `quotas` and `placement` check that nothing is overdrawn.

mod arrays;
mod attempts;
mod avoided;
#[cfg(test)]
mod boundaries;
mod decided;
#[cfg(test)]
mod fixtures;
mod interrupted;
mod limits;
mod outages;
mod permitted;
mod preemption;
mod preemptors;
mod progress;
mod recorded;
mod resource;
mod shares;
mod stand_ins;
mod state;
mod trace;

pub use state::State;
use trace::Trace;

use crate::record::{Findings, Record};

type Checker = fn(&Trace, &mut Findings);

const CHECKERS: [(&str, Checker); 15] = [
    ("recorded", recorded::check),
    ("permitted", permitted::check),
    ("sufficient", preemption::check_sufficient),
    ("minimal", preemption::check_minimal),
    ("preemptors", preemptors::check),
    ("interrupted", interrupted::check),
    ("outages", interrupted::check_outages),
    ("avoided", avoided::check),
    ("idle", progress::check_idle),
    ("finishes", progress::check_finishes),
    ("arrays", arrays::check),
    ("attempts", attempts::check),
    ("limits", limits::check),
    ("shares", shares::check),
    ("stand-ins", stand_ins::check),
];

pub fn names() -> impl Iterator<Item = &'static str> {
    CHECKERS.into_iter().map(|(name, _)| name)
}

pub fn check(record: &Record) -> impl Iterator<Item = Findings> {
    let traces: Vec<Trace> = record.branches.iter().map(|branch| Trace::of(record, branch)).collect();
    CHECKERS.into_iter().map(move |(checker, check)| {
        let mut findings = Findings { checker, ..Findings::default() };
        traces.iter().for_each(|trace| check(trace, &mut findings));
        findings
    })
}
