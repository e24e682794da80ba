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
mod lineage;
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
mod withdrawn;

pub use deserved::{REPORTED_WITHIN, is_about, never_starts};
pub use lineage::is_green;
pub use quiescence::leftover;
pub use replay::{Write, json, replay};
pub use usage::RECORDED_WITHIN;

use crate::plan::Family;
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
    ("current", lineage::check_current),
    ("exclusive", lineage::check_exclusive),
    ("withdrawn", withdrawn::check),
    ("progress", progress::check),
    ("quiescence", quiescence::check),
];

/// Queue seeds have no workload for these.
const NOT_IN_QUEUE_SEEDS: [&str; 5] = ["dependencies", "schedules", "alerts", "deserved", "progress"];
/// Only pipeline seeds have a workload for these.
pub const OF_PIPELINE_SEEDS: [&str; 3] = ["current", "exclusive", "withdrawn"];

/// The checkers that a long campaign of this kind of seeds must give cases to.
pub fn applicable(family: Family) -> Vec<&'static str> {
    let general = CHECKERS.iter().map(|(name, _)| *name).filter(|name| !OF_PIPELINE_SEEDS.contains(name));
    match family {
        Family::General => general.collect(),
        Family::Queues => general.filter(|name| !NOT_IN_QUEUE_SEEDS.contains(name)).chain(queues::names()).collect(),
        Family::Pipelines => OF_PIPELINE_SEEDS.to_vec(),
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
