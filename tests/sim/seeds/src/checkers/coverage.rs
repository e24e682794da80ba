//! Adds up what the checkers judged and exempted. A checker without cases passes whatever the product does.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::plan::Family;
use crate::run::Report;

/// With fewer seeds of a kind, a checker may get no case by chance.
const LONG_CAMPAIGN: usize = 50;

/// Each seed with its report.
pub struct Coverage<'a>(Vec<(u64, &'a Report)>);

impl<'a> Coverage<'a> {
    pub fn of(reports: impl IntoIterator<Item = (u64, &'a Report)>) -> Coverage<'a> {
        Coverage(reports.into_iter().collect())
    }

    /// The checkers that judged nothing in many seeds of a kind to which they apply.
    pub fn unused_checkers(&self) -> Vec<&'static str> {
        let mut unused = BTreeSet::new();
        for family in Family::ALL {
            let seeds = || self.0.iter().filter(move |(seed, _)| Family::of(*seed) == family);
            if seeds().count() >= LONG_CAMPAIGN {
                let is_unused = |checker: &&str| seeds().all(|(_, report)| judged(report, checker) == 0);
                unused.extend(super::applicable(family).into_iter().filter(is_unused));
            }
        }
        Vec::from_iter(unused)
    }
}

fn judged(report: &Report, checker: &str) -> u64 {
    report.checked.get(checker).copied().unwrap_or_default()
}

impl fmt::Display for Coverage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reports = || self.0.iter().map(|(_, report)| *report);
        writeln!(f, "   judged  exempted")?;
        for checker in BTreeSet::from_iter(reports().flat_map(|report| report.checked.keys())) {
            let mut reasons = BTreeMap::<&str, u64>::new();
            for (reason, count) in reports().filter_map(|report| report.exempted.get(checker)).flatten() {
                *reasons.entry(reason).or_default() += count;
            }
            let judged: u64 = reports().map(|report| judged(report, checker)).sum();
            write!(f, "{judged:9} {:9}   {checker}", reasons.values().sum::<u64>())?;
            if !reasons.is_empty() {
                let reasons = Vec::from_iter(reasons.iter().map(|(reason, count)| format!("{count} {reason}")));
                write!(f, " ({})", reasons.join("; "))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::test_records::history;
    use crate::checkers::{applicable, check};
    use crate::plan::{FIRST_PIPELINE_SEED, FIRST_QUEUE_SEED};

    /// This checker exempts three cases and judges none. Each other one judges one.
    fn report_without(unused: &str) -> Report {
        let names = Family::ALL.map(applicable).concat();
        let checked = names.into_iter().map(|name| (name.to_owned(), u64::from(name != unused))).collect();
        let exempted = [(unused.to_owned(), [("faults".to_owned(), 3)].into())].into();
        Report { checked, exempted, ..Report::default() }
    }

    #[test]
    fn a_long_campaign_needs_a_case_for_each_checker_of_its_kind() {
        for (from, seeds, checker, fails) in [
            (1, LONG_CAMPAIGN, "schedules", true),
            (1, LONG_CAMPAIGN - 1, "schedules", false),
            (1, LONG_CAMPAIGN, "shares", false),
            (1, LONG_CAMPAIGN, "current", false),
            (FIRST_PIPELINE_SEED, LONG_CAMPAIGN, "current", true),
            (FIRST_QUEUE_SEED, LONG_CAMPAIGN, "shares", true),
            (FIRST_QUEUE_SEED, LONG_CAMPAIGN, "quotas", true),
            (FIRST_QUEUE_SEED, LONG_CAMPAIGN, "schedules", false),
        ] {
            let (report, complete) = (report_without(checker), report_without(""));
            let reports = || (from..).take(seeds).map(|seed| (seed, &report));
            assert_eq!(Coverage::of(reports()).unused_checkers(), Vec::from_iter(fails.then_some(checker)));
            assert!(Coverage::of(reports().chain([(from, &complete)])).unused_checkers().is_empty());
        }
    }

    #[test]
    fn the_table_adds_up_cases_and_reasons() {
        let report = report_without("minimal");
        let table = Coverage::of([(1, &report), (2, &report)]).to_string();
        assert!(table.contains(" 0         6   minimal (6 faults)\n"), "{table}");
        assert!(table.contains(" 2         0   alive\n"), "{table}");
    }

    #[test]
    fn no_checker_counts_a_case_in_an_empty_run() {
        for findings in check(&history("", &[])) {
            assert_eq!(findings.checked, 0, "{findings:?}");
        }
    }
}
