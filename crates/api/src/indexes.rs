//! Sets of the indexes of an Indexed Job, and their text: `1,3-5,7`.
//!
//! A set is kept as its intervals, for of 100,000 indexes nearly all are neighbours. In the text two neighbours stay apart
//! (`1,2`), and three or more become one interval (`1-3`), as Kubernetes writes them.

use std::cmp::Ordering;
use std::fmt;

use proto::batch_v1::JobSpec;

use crate::field::quote;

/// The `completionMode` of Jobs whose Pods have indexes.
pub const INDEXED: &str = "Indexed";
/// The annotation and label of a Pod that say its index.
pub const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotation of a Pod that says how many Pods of its index failed before it.
pub const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// The same for failures that the Job's podFailurePolicy ignores.
pub const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Whether each Pod of the Job has an index.
pub fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some(INDEXED)
}

/// The index in the name of an Indexed Job's Pod, `JOB-INDEX-SUFFIX`, for when the Pod itself is not available.
pub fn of_pod_name(name: &str) -> Option<i32> {
    name.rsplit('-').nth(1)?.parse().ok()
}

/// A set of indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Indexes {
    /// First and last of each interval. They increase, and between two of them at least one index is missing.
    intervals: Vec<(i32, i32)>,
}

impl Indexes {
    /// All from `first` up to and without `end`.
    pub fn between(first: i32, end: i32) -> Indexes {
        let intervals = if first < end { vec![(first, end - 1)] } else { Vec::new() };
        Indexes { intervals }
    }

    /// Reads a text that somebody wrote: it must increase, and each index must be below `completions`.
    ///
    /// # Errors
    /// Kubernetes' text.
    pub fn parse(text: &str, completions: i32) -> Result<Indexes, String> {
        let mut indexes = Indexes::default();
        let mut previous: Option<i32> = None;
        for part in text.split(',').filter(|_| !text.is_empty()) {
            let (first, last) = interval(part, completions)?;
            if let Some(previous) = previous.filter(|previous| *previous >= first) {
                return Err(format!("non-increasing order, previous: {previous}, current: {first}"));
            }
            previous = Some(last);
            indexes.append(first, last);
        }
        Ok(indexes)
    }

    /// Reads what a controller has written into a status. Since then the Job may have been given fewer completions: what lies
    /// beyond them is left out, as is what can't be read.
    pub fn known(text: &str, completions: i32) -> Indexes {
        let mut indexes = Indexes::default();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (Ok(first), Ok(last)) = (first.parse::<i32>(), last.parse::<i32>()) else { continue };
            let last = last.min(completions.saturating_sub(1));
            if 0 <= first && first <= last && indexes.intervals.last().is_none_or(|(_, before)| *before < first) {
                indexes.append(first, last);
            }
        }
        indexes
    }

    /// Adds an interval that begins behind all others.
    fn append(&mut self, first: i32, last: i32) {
        match self.intervals.last_mut() {
            Some((_, before)) if i64::from(*before) + 1 >= i64::from(first) => *before = last.max(*before),
            _ => self.intervals.push((first, last)),
        }
    }

    /// How many there are.
    pub fn len(&self) -> i64 {
        self.intervals.iter().map(|(first, last)| i64::from(*last) - i64::from(*first) + 1).sum()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Whether this index is one of them.
    pub fn contains(&self, index: i32) -> bool {
        self.find(index).is_ok()
    }

    /// The interval that holds the index, or where a new one would stand.
    fn find(&self, index: i32) -> Result<usize, usize> {
        self.intervals.binary_search_by(|(first, last)| match () {
            () if *last < index => Ordering::Less,
            () if *first > index => Ordering::Greater,
            () => Ordering::Equal,
        })
    }

    /// Adds one; `false`: it was there.
    pub fn insert(&mut self, index: i32) -> bool {
        let Err(at) = self.find(index) else { return false };
        let follows = at > 0 && self.intervals[at - 1].1 == index - 1;
        let precedes = self.intervals.get(at).is_some_and(|(first, _)| *first - 1 == index);
        match (follows, precedes) {
            (true, true) => {
                self.intervals[at - 1].1 = self.intervals[at].1;
                self.intervals.remove(at);
            }
            (true, false) => self.intervals[at - 1].1 = index,
            (false, true) => self.intervals[at].0 = index,
            (false, false) => self.intervals.insert(at, (index, index)),
        }
        true
    }

    /// Those that are in either.
    #[must_use]
    pub fn union(&self, other: &Indexes) -> Indexes {
        let mut all: Vec<(i32, i32)> = self.intervals.iter().chain(&other.intervals).copied().collect();
        all.sort_unstable();
        let mut union = Indexes::default();
        all.into_iter().for_each(|(first, last)| union.append(first, last));
        union
    }

    /// Those below `completions` that are missing.
    #[must_use]
    pub fn missing(&self, completions: i32) -> Indexes {
        let mut missing = Indexes::default();
        let mut next = 0;
        for (first, last) in &self.intervals {
            let gap = Indexes::between(next, (*first).min(completions));
            missing.intervals.extend(gap.intervals);
            next = last.saturating_add(1);
        }
        missing.intervals.extend(Indexes::between(next, completions).intervals);
        missing
    }

    /// Those that are in both.
    #[must_use]
    pub fn common(&self, other: &Indexes) -> Indexes {
        let mut common = Indexes::default();
        let (mut mine, mut theirs) = (self.intervals.iter().peekable(), other.intervals.iter().peekable());
        while let (Some(a), Some(b)) = (mine.peek(), theirs.peek()) {
            let (first, last) = (a.0.max(b.0), a.1.min(b.1));
            if first <= last {
                common.intervals.push((first, last));
            }
            if a.1 < b.1 {
                mine.next()
            } else {
                theirs.next()
            };
        }
        common
    }

    /// All, in order.
    pub fn iter(&self) -> impl Iterator<Item = i32> {
        self.intervals.iter().flat_map(|(first, last)| *first..=*last)
    }
}

impl FromIterator<i32> for Indexes {
    fn from_iter<T: IntoIterator<Item = i32>>(indexes: T) -> Indexes {
        let mut all: Vec<i32> = indexes.into_iter().collect();
        all.sort_unstable();
        let mut set = Indexes::default();
        all.into_iter().for_each(|index| set.append(index, index));
        set
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (first, last)) in self.intervals.iter().enumerate() {
            let comma = if place > 0 { "," } else { "" };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

/// One index, `7`, or an interval, `3-5`.
fn interval(text: &str, completions: i32) -> Result<(i32, i32), String> {
    let index = |text: &str| {
        let number: i64 =
            text.parse().map_err(|_| format!("cannot convert string to integer for index: {}", quote(text)))?;
        if number >= i64::from(completions) {
            return Err(format!("too large index: {}", quote(text)));
        }
        i32::try_from(number).map_err(|_| format!("cannot convert string to integer for index: {}", quote(text)))
    };
    match text.split('-').collect::<Vec<_>>()[..] {
        [single] => index(single).map(|at| (at, at)),
        [first, last] => {
            let (first, last) = (index(first)?, index(last)?);
            if first >= last {
                return Err(format!("non-increasing order, previous: {first}, current: {last}"));
            }
            Ok((first, last))
        }
        _ => Err(format!(
            "the fragment {} violates the requirement that an index interval can have at most two parts separated by '-'",
            quote(text)
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn two_neighbours_stay_apart_and_three_are_an_interval() {
        let text = |indexes: &[i32]| indexes.iter().copied().collect::<Indexes>().to_string();
        assert_eq!(text(&[]), "");
        assert_eq!(text(&[7, 1, 2]), "1,2,7");
        assert_eq!(text(&[1, 2, 3, 5, 7, 8, 9, 10]), "1-3,5,7-10");
    }

    #[test]
    fn what_a_status_says_is_cut_at_the_completions() {
        assert_eq!(Indexes::known("1,3-7,9", 5).to_string(), "1,3,4");
        assert_eq!(Indexes::known("", 5), Indexes::default());
        assert_eq!(Indexes::known("x,2,1,4-3,3", 5).to_string(), "2,3", "what can't be read is left out");
        assert_eq!(Indexes::known("0-4", 0), Indexes::default());
    }

    proptest! {
        /// Whatever is done, it is done as with a set of numbers, and the text says the same.
        #[test]
        fn they_are_sets(a in prop::collection::btree_set(0..40i32, 0..30), b in prop::collection::btree_set(0..40i32, 0..30), end in 0..45i32) {
            let (left, right): (Indexes, Indexes) = (a.iter().copied().collect(), b.iter().copied().collect());
            let same = |ours: &Indexes, theirs: BTreeSet<i32>| {
                ours.iter().collect::<BTreeSet<_>>() == theirs && ours.len() == theirs.len() as i64
            };
            prop_assert!(same(&left, a.clone()));
            prop_assert!(same(&left.union(&right), &a | &b));
            prop_assert!(same(&left.common(&right), &a & &b));
            prop_assert!(same(&left.missing(end), (0..end).filter(|index| !a.contains(index)).collect()));
            let mut inserted = Indexes::default();
            for index in a.iter().rev() {
                prop_assert!(inserted.insert(*index) && !inserted.insert(*index));
            }
            prop_assert_eq!(&inserted, &left);
            prop_assert!((0..45).all(|index| left.contains(index) == a.contains(&index)));
            prop_assert_eq!(Indexes::parse(&left.to_string(), 40), Ok(left.clone()));
            prop_assert_eq!(Indexes::known(&left.to_string(), 40), left);
        }

        #[test]
        fn no_text_makes_reading_panic(text in "[0-9,-]{0,20}", completions in any::<i32>()) {
            if let Ok(indexes) = Indexes::parse(&text, completions) {
                prop_assert_eq!(indexes.common(&Indexes::between(0, completions)), indexes);
            }
            let _ = Indexes::known(&text, completions);
        }
    }
}
