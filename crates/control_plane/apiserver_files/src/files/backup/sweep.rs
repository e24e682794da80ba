//! Removes the objects of a pool that no snapshot lists.
//!
//! Another server may be counting on one of them for a new snapshot. There is no lock. Instead, each side writes before it reads:
//!
//! 1. A sweep announces what it will delete, reads the lists again, and deletes only what none of them has.
//! 2. A writer stores its list, reads the announcements, and then checks that its objects exist.
//!
//! So the sweep sees the list, or the writer sees the announcement, or the sweep has ended and the writer sees what is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use object_store::path::Path as Key;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Error;
use super::pool::{List, Pool, object_key};

const SWEEPS: &str = "sweeps";
/// A sweep deletes for no longer than this. The next one continues.
const SWEEP_TIME: Duration = Duration::from_secs(600);
/// An older announcement is that of a server that was killed.
const ANNOUNCEMENT_SECONDS: i64 = 3600;
/// A list precedes its snapshot, so one without a snapshot stays for this long.
const ABANDONED_SECONDS: i64 = 86_400;

#[derive(Serialize, Deserialize)]
pub(super) struct Announcement {
    /// In Unix seconds.
    pub time: i64,
    pub objects: BTreeSet<String>,
}

pub(super) fn announcement_key(name: &str) -> Key {
    Key::from(format!("{SWEEPS}/{name}"))
}

impl Pool {
    /// `kept` has the labels of the snapshots that exist, and `deleted` those that the caller has just deleted.
    pub async fn sweep(&self, kept: &BTreeSet<String>, deleted: &BTreeSet<String>, now: i64) -> Result<(), Error> {
        for name in self.lists().await? {
            if kept.contains(&name.label) {
                continue;
            }
            if deleted.contains(&name.label) || self.is_abandoned(&name.key(), now).await? {
                self.storage.delete(&name.key()).await?;
            }
        }
        let objects = self.unlisted(self.objects().await?).await?;
        if objects.is_empty() {
            return Ok(());
        }
        for name in self.storage.names(&Key::from(SWEEPS)).await? {
            if self.announced(&name, now).await?.is_none() {
                self.storage.delete(&announcement_key(&name)).await?;
            }
        }
        let until = Instant::now() + SWEEP_TIME;
        let key = announcement_key(&format!("{}.json", uuid::Uuid::new_v4()));
        let announcement = Announcement { time: now, objects };
        self.write_document(&key, &announcement).await?;
        let outcome = self.delete_unlisted(announcement.objects, until).await;
        outcome.and(self.storage.delete(&key).await)
    }

    async fn is_abandoned(&self, list: &Key, now: i64) -> Result<bool, Error> {
        match self.read_document::<List>(list).await {
            Ok(list) => Ok(list.is_some_and(|list| now.saturating_sub(list.time) > ABANDONED_SECONDS)),
            Err(Error::Damaged(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Those of the `objects` that no list has. A list that cannot be read is an error, because it may have any.
    async fn unlisted(&self, mut objects: BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        let mut lists = self.lists().await?;
        // The latest usually has all.
        while !objects.is_empty() {
            let Some(name) = lists.pop() else { break };
            if let Some(list) = self.read_document::<List>(&name.key()).await? {
                objects.retain(|object| !list.objects.contains(object));
            }
        }
        Ok(objects)
    }

    async fn delete_unlisted(&self, objects: BTreeSet<String>, until: Instant) -> Result<(), Error> {
        for name in self.unlisted(objects).await? {
            if Instant::now() > until {
                break;
            }
            self.storage.delete(&object_key(&name)).await?;
        }
        Ok(())
    }

    /// The objects of an announcement; `None` if its sweep has ended.
    async fn announced(&self, name: &str, now: i64) -> Result<Option<BTreeSet<String>>, Error> {
        match self.read_document::<Announcement>(&announcement_key(name)).await {
            Ok(Some(found)) if now.saturating_sub(found.time) <= ANNOUNCEMENT_SECONDS => Ok(Some(found.objects)),
            Ok(_) | Err(Error::Damaged(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Checks that no sweep has deleted one of the `objects`, or is about to. A stored list must have them.
    pub(super) async fn confirm(&self, objects: &BTreeSet<String>, now: i64) -> Result<(), Error> {
        for name in self.storage.names(&Key::from(SWEEPS)).await? {
            if self.announced(&name, now).await?.is_some_and(|doomed| !doomed.is_disjoint(objects)) {
                return Err(Error::Swept);
            }
        }
        if objects.is_subset(&self.objects().await?) { Ok(()) } else { Err(Error::Swept) }
    }
}
