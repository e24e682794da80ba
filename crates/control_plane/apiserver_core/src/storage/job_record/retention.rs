//! How long records are kept, and which go first when there are too many. Pure.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::job_record::{TEMPLATE_MAX, overflow};
use api::time::Instant;
use chrono::TimeDelta;

use super::index::Entry;

/// The number of runs of each CronJob that the size limit spares for as long as it can.
pub(crate) const LAST_RUNS: usize = 30;
/// etcd's default, assumed for a store that does not report its quota.
pub(super) const DEFAULT_QUOTA: u64 = 2 << 30;
/// The least room for records that arrive while the pruner works.
const HEADROOM_MIN: u64 = 8 << 20;
/// The longest time for which an expired record is still stored.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(600);

/// The retention of Job records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// How long a record is kept after its Job has ended. Without it, only the size limit prunes.
    pub retention: Option<Duration>,
    /// The size limit in bytes. It is lowered to an eighth of the store's quota.
    pub max_size: u64,
}

impl Default for Config {
    fn default() -> Self {
        Config { retention: None, max_size: 256 << 20 }
    }
}

/// The limits in effect, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Above this size, records are pruned.
    pub size: u64,
    /// From this size on, no record is written. So the history is bounded even if nothing prunes it.
    pub ceiling: u64,
    /// Larger templates are not stored.
    pub template: usize,
}

impl Limits {
    /// The most that is stored of the lists that do not fit into a record.
    pub fn overflow(&self) -> usize {
        overflow::BYTES_MAX.min(usize::try_from(self.size / 8).unwrap_or(usize::MAX))
    }
}

impl Config {
    /// `quota` is the store's, or 0 if that is unknown.
    pub(super) fn limits(&self, quota: u64) -> Limits {
        let quota = if quota == 0 { DEFAULT_QUOTA } else { quota };
        let size = self.max_size.min(quota / 8);
        let ceiling = (size + size.max(HEADROOM_MIN)).min(quota / 4);
        Limits { size, ceiling, template: TEMPLATE_MAX.min(usize::try_from(size / 8).unwrap_or(usize::MAX)) }
    }

    pub(super) fn cutoff(&self, now: Instant) -> Instant {
        let retention = self.retention.and_then(|retention| TimeDelta::from_std(retention).ok());
        retention.and_then(|retention| now.checked_sub_signed(retention)).unwrap_or(Instant::MIN_UTC)
    }

    /// Expired records are deleted in batches, because each pass looks at all records.
    pub(super) fn is_expiry_due(&self, oldest: Instant, now: Instant) -> bool {
        let delayed = |retention: Duration| retention.saturating_add((retention / 10).min(EXPIRY_DELAY_MAX));
        oldest < Config { retention: self.retention.map(delayed), ..*self }.cutoff(now)
    }
}

/// A record as the size limit sees it.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub namespace: Arc<str>,
    pub entry: Arc<Entry>,
    /// Its own size, and its share of its template's.
    pub bytes: u64,
    /// Whether it belongs to a CronJob that still exists.
    pub has_cron_job: bool,
}

/// The records to delete so that the rest fit into `room` bytes.
///
/// Room is shared max-min fairly: between namespaces, and within a namespace between each CronJob and all other Jobs together.
/// So the oldest records of the largest consumer go first. The last runs of CronJobs go only when nothing else is left.
pub fn over_size(mut all: Vec<Candidate>, room: u64) -> Vec<Candidate> {
    all.sort_unstable_by(|a, b| b.entry.cmp(&a.entry));
    // Each record's rank is the size that its group would have if it were the oldest one kept.
    let mut groups: HashMap<(&str, &str), (usize, u64)> = HashMap::new();
    let mut ranks: Vec<(bool, u64, usize)> = Vec::with_capacity(all.len());
    for (at, record) in all.iter().enumerate() {
        let cron_job = if record.has_cron_job { &*record.entry.cron_job } else { "" };
        let (count, bytes) = groups.entry((&record.namespace, cron_job)).or_default();
        (*count, *bytes) = (*count + 1, *bytes + record.bytes);
        ranks.push((!record.has_cron_job || *count > LAST_RUNS, *bytes, at));
    }
    ranks.sort_unstable();
    // The same again for namespaces, in that order.
    let mut namespaces: HashMap<(&str, bool), u64> = HashMap::new();
    for (is_expendable, rank, at) in &mut ranks {
        let bytes = namespaces.entry((&all[*at].namespace, *is_expendable)).or_default();
        *bytes += all[*at].bytes;
        *rank = *bytes;
    }
    ranks.sort_unstable();
    let mut used = 0;
    let beyond = ranks.into_iter().map(|(_, _, at)| &all[at]).skip_while(|record| {
        used += record.bytes;
        used <= room
    });
    beyond.cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    /// `(namespace, CronJob or "", bytes)`, the oldest first. A record's revision is its position.
    fn records(all: impl IntoIterator<Item = (&'static str, &'static str, u64)>) -> Vec<Candidate> {
        let candidate = |(revision, (namespace, cron_job, bytes)): (i64, (&str, &str, u64))| Candidate {
            namespace: namespace.into(),
            entry: Arc::new(Entry { revision, cron_job: cron_job.into(), ..Entry::default() }),
            bytes,
            has_cron_job: !cron_job.is_empty(),
        };
        (0..).zip(all).map(candidate).collect()
    }

    fn kept(all: &[Candidate], room: u64) -> Vec<&Candidate> {
        let gone: HashSet<i64> = over_size(all.to_vec(), room).iter().map(|record| record.entry.revision).collect();
        all.iter().filter(|record| !gone.contains(&record.entry.revision)).collect()
    }

    #[test]
    fn a_flood_pays_for_itself() {
        let groups = [("a", "nightly", 40), ("b", "", 10), ("a", "", 1000), ("a", "every-second", 1000)];
        let all =
            records(groups.iter().flat_map(|(namespace, cron_job, count)| vec![(*namespace, *cron_job, 1); *count]));
        let counts = |room| {
            let kept = kept(&all, room);
            groups.map(|(namespace, cron_job, _)| {
                kept.iter().filter(|one| (&*one.namespace, &*one.entry.cron_job) == (namespace, cron_job)).count()
            })
        };
        assert_eq!(counts(250), [40, 10, 100, 100]);
        assert_eq!(counts(80), [30, 10, 10, 30]);
        assert_eq!(counts(20), [10, 0, 0, 10]);
    }

    #[test]
    fn the_limits_leave_three_quarters_of_any_quota() {
        for quota in [1 << 20, 16 << 20, 2 << 30, 64 << 30] {
            for max_size in [64 << 10, 256 << 20, 1 << 40] {
                let limits = Config { max_size, ..Config::default() }.limits(quota);
                assert!(limits.size <= max_size && limits.size * 2 <= limits.ceiling && limits.ceiling <= quota / 4);
            }
        }
        assert_eq!(Config::default().limits(0), Limits { size: 256 << 20, ceiling: 512 << 20, template: TEMPLATE_MAX });
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_newest_of_each_group_stay_and_last_runs_go_last(
            all in prop::collection::vec(
                (prop::sample::select(vec!["a", "b"]), prop::sample::select(vec!["", "x", "y"]), 1..50u64), 0..300),
            room in 0..8000u64,
        ) {
            let all = records(all);
            let kept = kept(&all, room);
            let used: u64 = kept.iter().map(|record| record.bytes).sum();
            prop_assert!(used <= room && (kept.len() == all.len() || used + 50 > room));
            let is_kept = |record: &Candidate| kept.iter().any(|one| one.entry == record.entry);
            let (mut lost_a_last_run, mut kept_another) = (false, false);
            for (at, record) in all.iter().enumerate() {
                let group = |one: &&Candidate| one.namespace == record.namespace && one.entry.cron_job == record.entry.cron_job;
                let newer: Vec<&Candidate> = all[at + 1..].iter().filter(group).collect();
                prop_assert!(!is_kept(record) || newer.first().is_none_or(|next| is_kept(next)));
                let is_last_run = record.has_cron_job && newer.len() < LAST_RUNS;
                lost_a_last_run |= is_last_run && !is_kept(record);
                kept_another |= !is_last_run && is_kept(record);
            }
            prop_assert!(!(lost_a_last_run && kept_another));
        }
    }
}
