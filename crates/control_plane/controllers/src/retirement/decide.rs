//! Which finished objects exceed a limit. Pure.
//!
//! The limit is shared max-min fairly: between namespaces, and within a namespace between groups. So a flood displaces only itself.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;

/// A Pod, or a Job with its retries.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    pub namespace: &'a str,
    /// A Pod's Job, or a Job's creator.
    pub group: &'a str,
    /// Its last write, which normally recorded its end. Unlike a timestamp, this is never absent or skewed.
    pub revision: i64,
    /// It goes after all others of its namespace, like the newest of each group.
    pub goes_last: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub count: usize,
    /// What was written after this revision stays, up to `burst` times the count.
    pub aged: i64,
    pub burst: usize,
}

/// The positions of the candidates to retire, the most expendable first. A tenth of the limit is freed, so that this is rarely due.
pub fn excess(all: &[Candidate<'_>], limit: Limit) -> Vec<usize> {
    let kept = |limit: usize| if all.len() > limit { limit - limit / 10 } else { all.len() };
    let (kept_old, kept_new) = (kept(limit.count), kept(limit.count.saturating_mul(limit.burst)));
    // New work that is spared still counts as excess. Otherwise it would displace the old work of all other tenants.
    let beyond = ranked(all).into_iter().enumerate().skip(kept_old).rev();
    beyond.filter(|(rank, at)| *rank >= kept_new || all[*at].revision <= limit.aged).map(|(_, at)| at).collect()
}

/// All positions, the last to go first.
fn ranked(all: &[Candidate<'_>]) -> Vec<usize> {
    let mut ranks: Vec<_> = all.iter().enumerate().map(|(at, one)| (false, 0, Reverse(one.revision), at)).collect();
    ranks.sort_unstable();
    let mut groups = Counters::by(all, |candidate| (candidate.namespace, candidate.group, candidate.goes_last));
    for (is_expendable, rank, _, at) in &mut ranks {
        *rank = groups.take(*at);
        *is_expendable = !all[*at].goes_last && *rank > 0;
    }
    ranks.sort_unstable();
    let mut namespaces = Counters::by(all, |candidate| candidate.namespace);
    for (is_expendable, rank, _, at) in &mut ranks {
        *rank = namespaces.take(*at);
        *is_expendable = false;
    }
    ranks.sort_unstable();
    ranks.into_iter().map(|(.., at)| at).collect()
}

/// One counter for all candidates with the same key.
struct Counters {
    /// By position, the index of each candidate's counter.
    indices: Vec<usize>,
    counts: Vec<usize>,
}

impl Counters {
    /// Candidates with the same key mostly follow each other, so few keys are hashed.
    fn by<'a, K: Eq + Hash>(all: &[Candidate<'a>], key: impl Fn(&Candidate<'a>) -> K) -> Counters {
        let mut by_key = HashMap::new();
        let mut indices = Vec::with_capacity(all.len());
        for run in all.chunk_by(|one, next| key(one) == key(next)) {
            let unused = by_key.len();
            let index = *by_key.entry(key(&run[0])).or_insert(unused);
            indices.extend(std::iter::repeat_n(index, run.len()));
        }
        Counters { indices, counts: vec![0; by_key.len()] }
    }

    /// Counts the candidate at this position, and returns how many with its key were counted before.
    fn take(&mut self, at: usize) -> usize {
        let count = &mut self.counts[self.indices[at]];
        *count += 1;
        *count - 1
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proptest::prelude::*;

    use super::*;

    fn group(namespace: &'static str, group: &'static str, revisions: Range<i64>) -> Vec<Candidate<'static>> {
        revisions.map(|revision| Candidate { namespace, group, revision, goes_last: false }).collect()
    }

    fn retired(all: &[Candidate<'_>], count: usize, aged: i64) -> Vec<i64> {
        excess(all, Limit { count, aged, burst: 4 }).into_iter().map(|at| all[at].revision).collect()
    }

    #[test]
    fn above_the_limit_the_earliest_ends_go_until_a_tenth_is_free() {
        assert_eq!(retired(&group("a", "j", 0..20), 20, 99), [0; 0]);
        assert_eq!(retired(&group("a", "j", 0..21), 20, 99), [0, 1, 2]);
    }

    #[test]
    fn a_flood_displaces_only_itself_even_while_it_is_spared() {
        let all = [group("quiet", "j", 0..2), group("busy", "small", 2..4), group("busy", "array", 10..40)].concat();
        assert_eq!(retired(&all, 9, 99), Vec::from_iter(10..35));
        assert_eq!(retired(&all, 9, 11), [10, 11]);
    }

    #[test]
    fn new_work_goes_only_far_above_the_limit() {
        assert_eq!(retired(&group("a", "j", 1..41), 10, 0), [0; 0]);
        assert_eq!(retired(&group("a", "j", 1..42), 10, 0), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn failures_and_the_last_of_each_group_go_last_within_their_namespace() {
        let mut all = [group("a", "array", 0..6), group("a", "single", 6..7)].concat();
        all[..2].iter_mut().for_each(|failed| failed.goes_last = true);
        assert_eq!(retired(&all, 3, 99), [2, 3, 4, 0]);
        all.extend(group("b", "j", 10..12));
        assert_eq!(retired(&all, 5, 99), [2, 3, 4, 0]);
    }

    proptest! {
        #[test]
        fn what_stays_is_bounded_and_fair(
            drawn in prop::collection::vec((0..3_usize, 0..3_usize, 0..50_i64, any::<bool>()), 0..120),
            count in 1..40_usize,
            aged in 0..60_i64,
        ) {
            let names = ["a", "b", "c"];
            let all = Vec::from_iter(drawn.into_iter().map(|(namespace, group, revision, goes_last)| {
                Candidate { namespace: names[namespace], group: names[group], revision, goes_last }
            }));
            let (gone, least) = (excess(&all, Limit { count, aged, burst: 4 }), count - count / 10);
            let most = if aged >= 50 { count } else { 4 * count };
            prop_assert!((least.min(all.len())..=most).contains(&(all.len() - gone.len())));
            for victim in &gone {
                let rest = (0..all.len()).filter(|at| all[*at].namespace == all[*victim].namespace && !gone.contains(at));
                prop_assert!(rest.count() >= least / 3);
            }
        }
    }
}
