//! Small records for the checkers' tests.

use std::time::Duration;

use crate::record::{Branch, Findings, Record, Stored};

/// Puts the values under one key: the first at revision 1 and second 1, and so on. An empty value deletes the key.
pub fn history(key: &str, values: &[&str]) -> Record {
    let mut branch = Branch { ended: Duration::from_secs(100), ..Branch::default() };
    for (second, value) in (1..).zip(values) {
        let stored = (!value.is_empty()).then(|| Stored::new(value.as_bytes()));
        branch.push(Duration::from_secs(second), [(key.to_owned(), stored)]);
    }
    Record { branches: vec![branch], ..Record::default() }
}

pub fn violations(check: fn(&Record, &mut Findings), record: &Record) -> usize {
    let mut findings = Findings::default();
    check(record, &mut findings);
    findings.violations.len()
}
