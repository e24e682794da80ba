//! No daemon panics, ends without a cause or refuses to start after a crash, and the operator's commands succeed.

use crate::record::{Event, Findings, Record};

pub fn check(record: &Record, findings: &mut Findings) {
    for entry in &record.journal {
        match &entry.event {
            Event::Exited { .. } => findings.checked += 1,
            Event::Broken { machine, problem } => findings.require(false, entry.at, machine, || problem.clone()),
            _ => {}
        }
    }
}
