//! Shared chunks in a bucket, which has no hard links. A bundle's object `links` names the directories that have them.
//!
//! Servers delete from one bucket without a lock. That is safe, because an unreferenced object never gains a reference:
//!
//! 1. `links` is written before its record, and never changes.
//! 2. It names only objects that other bundles own or link, and the record's transaction requires that these still exist.
//! 3. Removing a directory spares the objects that a live record links. It is removed again after each such record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::status::{self, StatusError};
use apiserver_core::model::bundle::Bundle;
use apiserver_core::storage::records::Record;
use futures::{StreamExt, TryStreamExt, stream};

use super::objects::{Objects, REQUESTS_AT_ONCE};
use super::service::Files;

pub(super) const LINKS: &str = "links";
const LINKS_CACHED: usize = 16;

/// By object name, the directory that has it.
pub(super) type Links = BTreeMap<String, String>;

pub(super) fn encode(links: &Links) -> Vec<u8> {
    let text: String = links.iter().flat_map(|(name, owner)| [name.as_str(), " ", owner.as_str(), "\n"]).collect();
    text.into_bytes()
}

pub(super) fn decode(data: &[u8]) -> Links {
    let lines = str::from_utf8(data).unwrap_or_default().lines().filter_map(|line| line.split_once(' '));
    lines.map(|(name, owner)| (name.to_owned(), owner.to_owned())).collect()
}

impl Objects {
    pub async fn put_links(&self, directory: &str, links: &Links) -> Result<(), StatusError> {
        self.put(directory, LINKS, encode(links)).await
    }

    /// A directory has any only if its content was copied from a bucket.
    pub async fn links(&self, directory: &str) -> Result<Arc<Links>, StatusError> {
        if let Some(cached) = self.links.lock().get(directory) {
            return Ok(cached.clone());
        }
        let data = self.get_own(directory, LINKS).await?.unwrap_or_default();
        let links = Arc::new(decode(&data));
        let mut cache = self.links.lock();
        if cache.len() >= LINKS_CACHED {
            cache.clear();
        }
        cache.insert(directory.to_owned(), links.clone());
        Ok(links)
    }

    /// The objects of a bundle that exist, whether its own or linked.
    pub async fn locate(&self, directory: &str) -> Result<Links, StatusError> {
        let mut found = Links::from_iter(self.names(directory).await?.into_iter().map(|it| (it, directory.to_owned())));
        if found.contains_key(LINKS) {
            let links = self.links(directory).await?;
            let list = |owner: String| async move { self.names(&owner).await.map(|names| (owner, names)) };
            let owners = BTreeSet::from_iter(links.values().cloned());
            let mut lists = stream::iter(owners).map(list).buffer_unordered(REQUESTS_AT_ONCE);
            while let Some((owner, names)) = lists.try_next().await? {
                found
                    .extend(names.into_iter().filter(|it| links.get(it) == Some(&owner)).map(|it| (it, owner.clone())));
            }
        }
        Ok(found)
    }
}

impl Files {
    /// For each of the `deleted` directories, the objects that the `live` records link.
    pub(super) async fn linked(
        &self,
        objects: &Objects,
        live: &[Record<Bundle>],
        deleted: BTreeSet<String>,
    ) -> Result<BTreeMap<String, BTreeSet<String>>, StatusError> {
        let mut spared = BTreeMap::from_iter(deleted.into_iter().map(|directory| (directory, BTreeSet::new())));
        if spared.is_empty() {
            return Ok(spared);
        }
        let read = |at: usize| async move { objects.links(&live[at].value.directory).await.map(|it| (&live[at], it)) };
        let linking = Vec::from_iter((0..live.len()).filter(|at| live[*at].value.has_links));
        let mut all = stream::iter(linking).map(read).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some((record, links)) = all.try_next().await? {
            // Another server may have removed them, after they were passed on to a bundle that is newer than `live`.
            if links.is_empty() {
                self.handles.caches.consistent().await?;
                if self.current(&record.key, &record.value.directory).is_none() {
                    return Err(status::service_unavailable("a bundle was deleted while its links were read"));
                }
            }
            for (name, owner) in links.iter() {
                if let Some(names) = spared.get_mut(owner) {
                    names.insert(name.clone());
                }
            }
        }
        Ok(spared)
    }
}
