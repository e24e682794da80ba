//! Old results give way Job by Job, so that an eviction leaves the others whole. Pure.

use std::collections::{BTreeMap, BTreeSet};

use apiserver_core::model::bundle::{Bundle, Id, split_key};
use apiserver_core::storage::records::Record;

use super::retention::Rank;
use super::victims::Candidate;

/// A search reads every record, so it also evicts the next Jobs, up to this part of all old results. Otherwise a full store would
/// search for each new bundle.
const AHEAD_PART: u64 = 100;

/// The namespace UID and the `resultsId`.
fn job_of(record: &Record<Bundle>) -> (&str, &str) {
    (split_key(&record.key).0, Id::of_key(&record.key).group)
}

/// By rank, then with the namespace `first` ahead of the others, then by age. An old result has the age of its Job's latest.
pub(super) fn sort(candidates: &mut [Candidate], first: &str) {
    let mut latest = BTreeMap::<(String, String), i64>::new();
    let owned = |record: &Record<Bundle>| (job_of(record).0.to_owned(), job_of(record).1.to_owned());
    for (_, record) in candidates.iter().filter(|(rank, _)| *rank == Rank::Old) {
        let time = latest.entry(owned(record)).or_default();
        *time = record.value.time.max(*time);
    }
    // The sort is stable, and the records of a Job are adjacent.
    candidates.sort_by_cached_key(|(rank, record)| {
        let time = if *rank == Rank::Old { latest[&owned(record)] } else { record.value.time };
        (*rank, job_of(record).0 != first, time)
    });
}

/// The next of the bundles that nobody will miss, if some of those are among the victims.
fn cheap_ahead(victims: &[Candidate], candidates: &[Candidate]) -> Vec<Candidate> {
    let is_cheap = |candidate: &&Candidate| candidate.0 <= Rank::Released;
    let taken: BTreeSet<&String> = victims.iter().filter(is_cheap).map(|(_, record)| &record.key).collect();
    let rest: Vec<&Candidate> =
        candidates.iter().filter(is_cheap).filter(|(_, record)| !taken.contains(&record.key)).collect();
    let count = if taken.is_empty() { 0 } else { rest.len() / AHEAD_PART as usize };
    rest.into_iter().take(count).cloned().collect()
}

/// Adds the other old results of the victims' Jobs, and what is evicted ahead. Both lists are sorted by rank.
pub(super) fn with_whole_jobs(mut victims: Vec<Candidate>, candidates: &[Candidate]) -> Vec<Candidate> {
    let is_old = |candidate: &&Candidate| candidate.0 == Rank::Old;
    victims.extend(cheap_ahead(&victims, candidates));
    victims.sort_by_key(|(rank, _)| *rank);
    let hit: BTreeSet<_> = victims.iter().filter(is_old).map(|(_, record)| job_of(record)).collect();
    if hit.is_empty() {
        return victims;
    }
    let old: Vec<&Candidate> = candidates.iter().filter(is_old).collect();
    let bytes_of = |job: &[&Candidate]| job.iter().map(|(_, record)| record.value.charged()).sum::<u64>();
    let mut ahead = Some((bytes_of(&old) / AHEAD_PART, old.len() as u64 / AHEAD_PART));
    let mut whole = Vec::new();
    for job in old.chunk_by(|a, b| job_of(&a.1) == job_of(&b.1)) {
        let is_hit = hit.contains(&job_of(&job[0].1));
        if !is_hit {
            ahead = ahead
                .and_then(|(bytes, count)| bytes.checked_sub(bytes_of(job)).zip(count.checked_sub(job.len() as u64)));
        }
        if is_hit || ahead.is_some() {
            whole.extend(job.iter().copied().cloned());
        }
    }
    victims.retain(|(rank, _)| *rank != Rank::Old);
    victims.extend(whole);
    victims.sort_by_key(|(rank, _)| *rank);
    victims
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::key;

    use super::*;

    fn old(namespace: &str, id: &str, time: i64) -> Candidate {
        let value = Bundle { time, bytes: 10, ..Bundle::default() };
        (Rank::Old, Record { key: key(namespace, id), value, revision: 1 })
    }

    fn ids(candidates: &[Candidate]) -> Vec<&str> {
        candidates.iter().map(|(_, record)| split_key(&record.key).1).collect()
    }

    #[test]
    fn the_requester_loses_its_oldest_job_whole() {
        let mut all = [
            old("a", "w/0/p", 1),
            old("b", "x/0/p", 2),
            old("b", "x/1/p", 9),
            old("b", "y/0/p", 3),
            old("b", "y/1/p", 4),
        ];
        sort(&mut all, "b");
        assert_eq!(ids(&all), ["y/0/p", "y/1/p", "x/0/p", "x/1/p", "w/0/p"]);
        assert_eq!(ids(&with_whole_jobs(all[..1].to_vec(), &all)), ["y/0/p", "y/1/p"]);
        assert_eq!(with_whole_jobs(Vec::new(), &all), []);
    }

    #[test]
    fn a_hundredth_of_many_jobs_is_evicted_ahead() {
        let all: Vec<Candidate> = (0..250).map(|number| old("a", &format!("{number}/0/p"), number)).collect();
        assert_eq!(ids(&with_whole_jobs(all[..1].to_vec(), &all)), ["0/0/p", "1/0/p", "2/0/p"]);
        let released: Vec<Candidate> = all.into_iter().map(|(_, record)| (Rank::Released, record)).collect();
        assert_eq!(ids(&with_whole_jobs(released[..1].to_vec(), &released)), ["0/0/p", "1/0/p", "2/0/p"]);
    }
}
