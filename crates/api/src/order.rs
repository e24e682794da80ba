//! Orders objects that depend on each other.

use std::collections::HashSet;
use std::hash::Hash;

use proto::batch_v1::CronJob;

use crate::dependency;
use crate::meta::{Object, key_of};

/// Puts each item before those that it depends on, and otherwise keeps the order. A cycle comes last.
pub fn dependents_first<T, K: Eq + Hash>(
    mut rest: Vec<T>,
    key: impl Fn(&T) -> K,
    depends_on: impl Fn(&T) -> Vec<K>,
) -> Vec<T> {
    let mut ordered = Vec::new();
    loop {
        let awaited: HashSet<K> = rest.iter().flat_map(&depends_on).collect();
        let before = ordered.len();
        ordered.extend(rest.extract_if(.., |item| !awaited.contains(&key(item))));
        if ordered.len() == before {
            ordered.append(&mut rest);
            return ordered;
        }
    }
}

/// Puts each CronJob after those that it depends on, and otherwise keeps the order.
pub fn upstream_first(mut cron_jobs: Vec<CronJob>) -> Vec<CronJob> {
    let upstream = |it: &CronJob| dependency::cron_jobs(it).iter().map(|name| key_of(it.namespace(), name)).collect();
    cron_jobs.reverse();
    let mut ordered = dependents_first(cron_jobs, Object::key, upstream);
    ordered.reverse();
    ordered
}
