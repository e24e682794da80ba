//! Tells an agent whether the logs that it has kept have their second copies now, and other servers which objects are here.

use std::collections::HashSet;

use api::status::StatusError;
use futures::future;
use object_store::path::Path as Key;
use proto::raftsman_v1::{LogCopyCheck, LogRun, LogUploadResult, PeerLogFetchRequest, PeerLogObject};

use super::ledger::{self, Ledger};
use crate::blobs::holders::Holder;
use crate::log_archive::confirm::require_batch_size;
use crate::log_archive::sources::LogArchive;
use crate::log_archive::{name, object};

/// What one directory or bucket has.
struct Holdings {
    is_bucket: bool,
    /// The positions of the objects. `None`: it has not responded.
    found: Option<HashSet<usize>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Safety {
    Absent,
    Single,
    Safe,
}

fn safety(all: &[Holdings], position: usize) -> Safety {
    let has_it = |holdings: &&Holdings| holdings.found.as_ref().is_some_and(|found| found.contains(&position));
    match all.iter().filter(has_it).collect::<Vec<_>>()[..] {
        [] => Safety::Absent,
        [only] if !only.is_bucket && all.len() > 1 => Safety::Single,
        _ => Safety::Safe,
    }
}

fn result(safety: Safety) -> LogUploadResult {
    let message = if safety == Safety::Absent { "no server that responds has the log" } else { "" };
    LogUploadResult {
        retry: safety == Safety::Absent,
        message: message.to_owned(),
        needs_copy: safety == Safety::Single,
        missing_parts: Vec::new(),
    }
}

impl LogArchive {
    /// The positions of the objects that are in this server's own store.
    pub async fn check_objects(&self, objects: &[PeerLogObject]) -> Result<Vec<u32>, StatusError> {
        require_batch_size(objects.len())?;
        let found = self.find_here(objects).await?;
        Ok((0..objects.len()).filter(|position| found.contains(position)).map(|position| position as u32).collect())
    }

    async fn find_here(&self, objects: &[PeerLogObject]) -> Result<HashSet<usize>, StatusError> {
        let Some(store) = &self.store else { return Ok(HashSet::new()) };
        let keys = objects.iter().map(|object| self.object_key(&object.key)).collect::<Result<Vec<Key>, _>>()?;
        let sizes = store.sizes(&keys).await.map_err(|error| self.failed(store, &error))?;
        let is_here = |position: &usize| {
            sizes[*position].is_some_and(|size| objects[*position].bytes == 0 || objects[*position].bytes == size)
        };
        Ok((0..objects.len()).filter(is_here).collect())
    }

    /// One result for each check. One without a valid run needs nothing more.
    pub(in crate::log_archive) async fn check_copies(&self, checks: &[LogCopyCheck]) -> Vec<LogUploadResult> {
        // A cache that lags may lack the namespace.
        if checks.is_empty() || !self.has_upgraded_peers() || self.handles.caches.consistent().await.is_err() {
            return vec![result(Safety::Single); checks.len()];
        }
        let mut objects = Vec::new();
        let mut ranges = Vec::new();
        for check in checks {
            let start = objects.len();
            if let Some(run) = &check.run {
                let Ok(own) = self.objects_of(run, check.has_parts).await else {
                    return vec![result(Safety::Single); checks.len()];
                };
                objects.extend(own);
            }
            ranges.push(start..objects.len());
        }
        let locations = self.other_locations().await;
        let calls: Vec<_> = locations.iter().map(|holders| self.holdings_of(holders, &objects)).collect();
        let mut all = future::join_all(calls).await;
        if let Some(store) = &self.store {
            all.push(Holdings { is_bucket: store.directory().is_none(), found: self.find_here(&objects).await.ok() });
        }
        let have_responded = all.iter().all(|holdings| holdings.found.is_some());
        let mut ledgers = ledger::of(&self.handles.caches, &locations.concat());
        ledgers.extend(self.store.as_ref().map(|store| Ledger {
            evicted: store.evicted.lock().clone(),
            max_age_seconds: self.config.max_age.map(|age| age.as_secs()),
            ..Ledger::default()
        }));
        let judge = |check: &LogCopyCheck, positions: std::ops::Range<usize>| {
            match positions.map(|position| safety(&all, position)).min() {
                // Another upload would only push out a newer log.
                Some(Safety::Absent) if have_responded && self.was_given_up(&ledgers, check) => Safety::Safe,
                least => least.unwrap_or(Safety::Safe),
            }
        };
        checks.iter().zip(ranges).map(|(check, positions)| result(judge(check, positions))).collect()
    }

    /// The object of a run, and its parts if a server has the list. Nothing for a run that no server would store.
    async fn objects_of(&self, run: &LogRun, has_parts: bool) -> Result<Vec<PeerLogObject>, StatusError> {
        let namespace_uid = self.run_namespace_uid(run);
        let Some(namespace_uid) = namespace_uid.filter(|_| name::validate(run).is_ok()) else { return Ok(Vec::new()) };
        let mut names = vec![name::object(run)];
        if has_parts {
            let request = PeerLogFetchRequest {
                namespace_uid: namespace_uid.clone(),
                run: Some(run.clone()),
                key: String::new(),
            };
            let _fetching = self.fetches.acquire().await;
            let stored = self.fetch_stored(&request).await?;
            let parts = stored.and_then(|stored| object::decode(&stored).ok()).map(|(_, log)| log.parts);
            names.extend(parts.unwrap_or_default().iter().map(|part| name::part(run, &part.digest)));
        }
        let mut keys: Vec<String> =
            names.iter().map(|name| format!("{namespace_uid}/{}/{name}", run.job_uid)).collect();
        keys.retain(|key| self.object_key(key).is_ok());
        Ok(keys.into_iter().map(|key| PeerLogObject { key, bytes: 0 }).collect())
    }

    fn run_namespace_uid(&self, run: &LogRun) -> Option<String> {
        self.heir_of(run).or_else(|| self.handles.namespace_uid(&run.namespace))
    }

    async fn holdings_of(&self, holders: &[Holder], objects: &[PeerLogObject]) -> Holdings {
        let found = match self.copier.is_paused(&holders[0].location) {
            true => None,
            false => self.find_at(holders, objects).await.ok(),
        };
        Holdings { is_bucket: holders[0].bucket, found }
    }

    fn was_given_up(&self, ledgers: &[Ledger], check: &LogCopyCheck) -> bool {
        let Some(run) = &check.run else { return false };
        let namespace_uid = self.run_namespace_uid(run).unwrap_or_default();
        let finished_at = api::time::opt(&run.finished_at).unwrap_or_default().timestamp();
        let now = self.handles.now().timestamp();
        ledgers.iter().any(|ledger| ledger.has_given_up(&namespace_uid, finished_at, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_a_log_until_it_is_as_safe_as_the_archive_can_make_it() {
        // Directories that have it (D), lack it (d) or are down (?), and a bucket that has it.
        let holdings = |letter: char| Holdings {
            is_bucket: letter == 'B',
            found: (letter != '?').then(|| letter.is_uppercase().then_some(0).into_iter().collect()),
        };
        for (locations, expected) in [
            ("DDd", Safety::Safe),
            ("DD?", Safety::Safe),
            ("D", Safety::Safe),
            ("Bd", Safety::Safe),
            ("Dd?", Safety::Single),
            ("dd?", Safety::Absent),
            ("", Safety::Absent),
        ] {
            assert_eq!(safety(&locations.chars().map(holdings).collect::<Vec<_>>(), 0), expected, "{locations}");
        }
    }
}
