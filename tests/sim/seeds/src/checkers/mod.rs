//! The properties that every run must have. Each checker is a pure function of the [`Record`], and uses no logic of the product.

mod acknowledged;
mod alerts;
mod alive;
mod caches;
mod counted;
pub mod coverage;
mod dependencies;
mod deposed;
mod deserved;
mod durable;
mod history;
mod leases;
mod linearizable;
mod lost_runs;
mod members;
mod night;
mod placement;
mod progress;
pub mod queues;
mod quiescence;
mod quotas;
mod replay;
mod results;
mod retirement;
mod schedules;
mod starts;
#[cfg(test)]
mod test_records;
mod usage;
mod views;
mod watches;

pub use deserved::{REPORTED_WITHIN, is_about, never_starts};
pub use quiescence::leftover;
pub use replay::{Write, json, replay};
pub use usage::RECORDED_WITHIN;

use crate::record::{Findings, Record};

type Checker = fn(&Record, &mut Findings);

/// From the store upward, because a violation in one layer causes others above it.
const CHECKERS: &[(&str, Checker)] = &[
    ("starts", starts::check),
    ("durable", durable::check),
    ("linearizable", linearizable::check),
    ("members", members::check),
    ("watches", watches::check),
    ("observed", observed),
    ("leases", leases::check),
    ("deposed", deposed::check),
    ("caches", caches::check),
    ("alive", alive::check),
    ("acknowledged", acknowledged::check),
    ("placement", placement::check),
    ("counted", counted::check),
    ("results", results::check),
    ("dependencies", dependencies::check),
    ("schedules", schedules::check),
    ("quotas", quotas::check),
    ("usage", usage::check),
    ("history", history::check),
    ("retirement", retirement::check),
    ("alerts", alerts::check),
    ("deserved", deserved::check),
    ("views", views::check),
    ("progress", progress::check),
    ("quiescence", quiescence::check),
];

/// Queue seeds have no workload for these.
const NOT_IN_QUEUE_SEEDS: [&str; 5] = ["dependencies", "schedules", "alerts", "deserved", "progress"];

/// The checkers that a long campaign of this kind of seeds must give cases to.
pub fn applicable(to_queue_seeds: bool) -> Vec<&'static str> {
    let general = CHECKERS.iter().map(|(name, _)| *name);
    if to_queue_seeds {
        general.filter(|name| !NOT_IN_QUEUE_SEEDS.contains(name)).chain(queues::names()).collect()
    } else {
        general.collect()
    }
}

pub fn check(record: &Record) -> Vec<Findings> {
    let run = |&(checker, check): &(&'static str, Checker)| {
        let mut findings = Findings { checker, ..Findings::default() };
        check(record, &mut findings);
        findings
    };
    CHECKERS.iter().map(run).chain(queues::check(record)).collect()
}

/// The record is complete.
fn observed(record: &Record, findings: &mut Findings) {
    findings.checked = record.branches.iter().map(|branch| branch.revisions.len() as u64).sum();
    findings.violations.clone_from(&record.gaps);
}
