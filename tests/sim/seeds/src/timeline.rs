//! A run as a person reads it: faults, actions, elections, and the last writes of the object in the first violation.

use crate::record::{Event, Record, Violation};

const WRITES_SHOWN: usize = 6;

pub fn lines(record: &Record, violation: Option<&Violation>) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in &record.journal {
        lines.push(match &entry.event {
            Event::Fault { kind, detail } => (entry.at, format!("fault   {kind}: {}", detail.trim_end())),
            Event::Healed => (entry.at, "        all faults have ended".to_owned()),
            Event::Action { verb, object, started, error, .. } => {
                (*started, format!("user    {verb} {object}{}", if error.is_some() { " (failed)" } else { "" }))
            }
            _ => continue,
        });
    }
    for branch in &record.branches {
        let mut term = 0;
        for status in &branch.members {
            if status.is_leader && status.term > term {
                term = status.term;
                lines.push((status.at, format!("store   {} is seen leading term {term}", status.member)));
            }
        }
    }
    if let Some(Violation { checker, at, object, message }) = violation {
        let changes = record.branches.iter().flat_map(|branch| branch.changes());
        let writes: Vec<_> = changes.filter(|(revision, change)| revision.at <= *at && change.key == *object).collect();
        for (revision, change) in &writes[writes.len().saturating_sub(WRITES_SHOWN)..] {
            let verb = if change.after.is_some() { "writes" } else { "deletes" };
            lines.push((revision.at, format!("store   revision {} {verb} {object}", revision.number)));
        }
        lines.push((*at, format!("FAILED  {checker}: {object}: {message}")));
    }
    lines.sort_by_key(|(at, _)| *at);
    lines.into_iter().map(|(at, text)| format!("{:9.3}  {text}", at.as_secs_f64())).collect()
}
