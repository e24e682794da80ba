//! Which logs their age deletes. By default, only those that nobody can find any more.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use api::time::Instant;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::handles::Handles;
use proto::batch_v1::Job;

use crate::blobs::{Config, restored};

const DEFAULT_AGE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The age from which a log may be deleted although there is room.
pub fn age(config: &Config) -> Duration {
    config.max_age.unwrap_or(DEFAULT_AGE)
}

pub struct Expiry {
    /// Logs from before this time are old.
    pub before: Instant,
    /// The UIDs of the Jobs whose old logs stay. `None`: they are not known, so all stay.
    kept: Option<HashSet<Arc<str>>>,
}

impl Expiry {
    pub async fn read(handles: &Handles, config: &Config) -> Expiry {
        let before = handles.now() - age(config);
        let kept = match config.max_age {
            Some(_) => Some(HashSet::new()),
            None => known_jobs(handles).await.ok(),
        };
        Expiry { before, kept }
    }

    pub fn keeps(&self, job_uid: &str) -> bool {
        self.kept.as_ref().is_none_or(|kept| kept.contains(job_uid))
    }

    pub fn deletes(&self, job_uid: &str, archived_at: Instant) -> bool {
        archived_at < self.before && !self.keeps(job_uid)
    }
}

/// Those that exist, have a record, or have orphaned logs.
pub async fn known_jobs(handles: &Handles) -> Result<HashSet<Arc<str>>, StatusError> {
    let revision = handles.caches.consistent().await?;
    let live = handles.caches.kind(resource_of::<Job>()).view("", 0).objects;
    let mut uids: HashSet<Arc<str>> = live.into_iter().map(|job| Arc::from(job.uid())).collect();
    // The cache may have seen a deletion after that revision.
    handles.history.reached(revision.max(handles.caches.revision())).await?;
    for namespace in handles.history.index().namespaces.values() {
        uids.extend(namespace.records.values().map(|record| record.uid.clone()));
    }
    let orphans = handles.caches.side.entries(restored::ORPHANED_LOGS);
    uids.extend(orphans.iter().map(|(key, _)| Arc::from(restored::split_logs_key(key).1)));
    Ok(uids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_deletes_only_the_old_logs_of_jobs_that_are_known_to_be_gone() {
        let at = |second| Instant::from_timestamp(second, 0).unwrap();
        let expiry = Expiry { before: at(10), kept: Some(HashSet::from([Arc::from("recorded")])) };
        assert!(expiry.deletes("gone", at(9)) && !expiry.deletes("gone", at(10)) && !expiry.deletes("recorded", at(0)));
        assert!(!Expiry { kept: None, ..expiry }.deletes("gone", at(0)));
    }
}
