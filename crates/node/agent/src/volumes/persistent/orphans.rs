//! Reports volume directories that no PersistentVolume refers to, as after a restore from an older snapshot. They are never
//! deleted or reused.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::volumes::{self, Backend};
use client::EventDraft;
use proto::core_v1::{ObjectReference, PersistentVolume};

use super::set_up::Storage;
use crate::volumes::driver::directory::Marker;
use crate::volumes::subprocess::{self, Call, Request};

/// Shorter than the life of an event.
const SCAN_EVERY: Duration = Duration::from_secs(600);
/// Further orphans of one scan are only logged.
const EVENTS_MAX: usize = 10;

/// Never returns.
pub async fn run(storage: &Storage, node: &str) {
    let mut calls: BTreeMap<PathBuf, Call<Vec<Marker>>> = BTreeMap::new();
    let mut logged = HashSet::new();
    loop {
        let mut orphans = Vec::new();
        for root in storage.roots.all() {
            // A root that hangs keeps its one helper.
            let call = calls.entry(root.clone()).or_insert_with(|| Call::start(&Request::List(root.clone())));
            let Some(markers) = call.within(subprocess::TIMEOUT).await else { continue };
            calls.remove(&root);
            for marker in markers.into_iter().flatten().filter(|marker| marker.node == node) {
                if is_orphan(storage, &marker).await {
                    orphans.push((root.join(&marker.id), marker));
                }
            }
        }
        for (index, (path, marker)) in orphans.iter().enumerate() {
            if logged.insert(path.clone()) {
                tracing::warn!(path = %path.display(), claim = marker.claim, "keeping an orphaned volume");
            }
            if index < EVENTS_MAX {
                storage.record(event(node, path, marker));
            }
        }
        tokio::time::sleep(SCAN_EVERY).await;
    }
}

async fn is_orphan(storage: &Storage, marker: &Marker) -> bool {
    match storage.client.get::<PersistentVolume>("", &marker.volume).await {
        Ok(volume) => match volumes::backend(&volume) {
            Ok(Backend::Local { id, node, .. }) => id != marker.id || node != marker.node,
            Ok(Backend::Shared { id, .. }) => id != marker.id,
            _ => true,
        },
        // A node may read its own local volumes, so this one was provisioned again on another node.
        Err(error) if error.reason() == "Forbidden" => !marker.shared,
        Err(error) => error.is_not_found(),
    }
}

fn event(node: &str, path: &Path, marker: &Marker) -> EventDraft {
    // As with a kubelet, the name stands for the UID.
    let (name, uid) = (node.to_owned(), node.to_owned());
    let (kind, api_version) = ("Node".to_owned(), "v1".to_owned());
    let node = ObjectReference { kind, api_version, name, uid, ..ObjectReference::default() };
    let message = format!(
        "{} holds the data of claim {}, but no PersistentVolume refers to it. The data is kept; to use it, create a \
         PersistentVolume whose volumeHandle is the directory's name",
        path.display(),
        marker.claim
    );
    EventDraft::warning(node, "OrphanedVolume", message)
}
