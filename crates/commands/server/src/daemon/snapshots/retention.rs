//! Deletes the expired snapshots of a cluster, and the files that only they listed.

use std::collections::BTreeSet;

use apiserver::file_backup::Pool;
use chrono::{DateTime, Utc};

use super::flags::Settings;
use super::take::{Error, bounded};
use crate::backup::files::shared_pool;
use crate::backup::name::{self, Name};
use crate::backup::revision;

/// Applies the retention to the cluster of `current`. Unless that snapshot `is_complete`, the last complete one stays.
pub async fn prune(settings: &Settings, current: Name, is_complete: bool, now: DateTime<Utc>) -> Result<(), Error> {
    bounded(settings, async {
        let pool = Pool::new(shared_pool(&settings.destination, current.cluster).backend(&settings.s3));
        let own = list(settings, current).await?;
        let Ranking { newest_first, mut expired } = rank(settings, own.clone(), current).await?;
        if !is_complete && !expired.is_empty() {
            let labels: Vec<String> = newest_first.iter().map(Name::to_string).collect();
            let states = pool.states(&labels).await?;
            let spared: Vec<Name> = name::spared(&states).into_iter().map(|at| newest_first[at]).collect();
            expired.retain(|name| !spared.contains(name));
        }
        settings.destination.delete(&expired, &settings.s3).await?;
        let deleted: BTreeSet<String> = expired.iter().map(Name::to_string).collect();
        let kept: BTreeSet<String> = own.iter().map(Name::to_string).filter(|label| !deleted.contains(label)).collect();
        Ok(pool.sweep(&kept, &deleted, now.timestamp()).await?)
    })
    .await
}

/// Oldest first.
async fn list(settings: &Settings, current: Name) -> Result<Vec<Name>, Error> {
    let present = settings.destination.list(&settings.s3).await?;
    Ok(present.into_iter().map(|entry| entry.name).filter(|name| name.cluster == current.cluster).collect())
}

struct Ranking {
    newest_first: Vec<Name>,
    expired: Vec<Name>,
}

async fn rank(settings: &Settings, own: Vec<Name>, current: Name) -> Result<Ranking, Error> {
    if own.iter().all(|name| *name <= current) {
        let newest_first = own.iter().rev().copied().collect();
        return Ok(Ranking { newest_first, expired: name::expired(own, current, settings.retention) });
    }
    // A clock is or was wrong, so the names do not give the order. What cannot be read is kept.
    let revisions = revision::read(&settings.destination, own.clone(), &settings.s3).await?;
    let mut known: Vec<_> =
        revisions.into_iter().zip(own).filter_map(|(read, name)| Some((read.ok()?, name <= current, name))).collect();
    known.sort();
    let newest_first: Vec<Name> = known.into_iter().rev().map(|(.., name)| name).collect();
    let expired = newest_first.iter().skip(settings.retention).copied().collect();
    Ok(Ranking { newest_first, expired })
}
