//! Counts a probe's answers until enough of them say the same.

use proto::core_v1::Probe;

/// The answers of one probe so far.
#[derive(Debug, Default)]
pub struct Tally {
    last: Option<bool>,
    in_a_row: i32,
}

impl Tally {
    /// Takes one more answer. Gives it back as the probe's word where it came often enough in a row.
    pub fn take(&mut self, is_good: bool, probe: &Probe) -> Option<bool> {
        self.in_a_row = if self.last == Some(is_good) { self.in_a_row.saturating_add(1) } else { 1 };
        self.last = Some(is_good);
        let needed = if is_good { probe.success_threshold } else { probe.failure_threshold };
        (self.in_a_row >= needed).then_some(is_good)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_takes_as_many_answers_in_a_row_as_the_probe_says() {
        let probe = Probe { success_threshold: 2, failure_threshold: 3, ..Probe::default() };
        let mut tally = Tally::default();
        let answers = [true, true, true, false, false, true, false, false, false, false];
        let words = answers.map(|answer| tally.take(answer, &probe));
        let (yes, no) = (Some(true), Some(false));
        assert_eq!(words, [None, yes, yes, None, None, None, None, None, no, no]);
    }
}
