//! Releases the ephemeral volumes of failed Pods, oldest first, while their disk is short.
//!
//! The agent only asks, with a condition on the Pod. The controller knows whether another Pod needs the claim, and deletes it.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::meta::{Object, key_of};
use api::{condition, volumes};
use client::ListOptions;
use proto::core_v1::{PersistentVolume, Pod, PodCondition, Volume};
use tokio::time::{sleep, timeout};

use super::set_up::Storage;
use crate::types::{spec, uid};
use crate::volumes::driver::directory::{DEFAULT_ROOT, Marker};
use crate::volumes::driver::{self, Disk, Driver};
use crate::volumes::subprocess::{Call, Request};

/// Evictions wait this long for a pass.
const PASS_TIMEOUT: Duration = Duration::from_secs(20);
/// How long one volume may take to go before the next is released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const HELPER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(200);

pub struct Releaser<'a> {
    storage: &'a Storage,
    node: &'a str,
    /// A root that hangs keeps its one helper of each kind.
    inspections: HashMap<PathBuf, Call<Disk>>,
    listings: HashMap<PathBuf, Call<Vec<Marker>>>,
}

impl<'a> Releaser<'a> {
    pub fn new(storage: &'a Storage, node: &'a str) -> Self {
        Releaser { storage, node, inspections: HashMap::new(), listings: HashMap::new() }
    }

    /// How many volumes this agent has deleted, for whatever reason.
    pub fn deletions(&self) -> u64 {
        self.storage.deletions.load(Ordering::Relaxed)
    }

    /// Checks every storage root. `is_data_short` decides for those on the disk of the data directory.
    pub async fn pass(&mut self, is_data_short: &(dyn Fn() -> bool + Sync)) {
        let work = async {
            for root in self.storage.roots.all() {
                if let Err(error) = self.relieve(&root, is_data_short).await {
                    tracing::warn!(root = %root.display(), %error, "cannot release the ephemeral volumes of failed Pods");
                }
            }
        };
        let _ = timeout(PASS_TIMEOUT, work).await;
    }

    async fn relieve(&mut self, root: &Path, is_data_short: &(dyn Fn() -> bool + Sync)) -> Result<(), client::Error> {
        if self.is_short(root, is_data_short).await != Some(true) {
            return Ok(());
        }
        let markers = response(&mut self.listings, root, Request::List).await.unwrap_or_default();
        for pod in &self.storage.failed_pods(self.node).await? {
            for (volume, claim) in unreleased(pod) {
                for marker in &markers {
                    if marker.claim != claim {
                        continue;
                    }
                    match self.release(pod, &volume, marker).await {
                        Ok(true) if self.is_short(root, is_data_short).await != Some(true) => return Ok(()),
                        // A node may no longer read a shared volume whose claim is gone.
                        Err(error) if !error.is_not_found() && error.reason() != "Forbidden" => return Err(error),
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    async fn is_short(&mut self, root: &Path, is_data_short: &(dyn Fn() -> bool + Sync)) -> Option<bool> {
        let data = self.storage.roots.data();
        let disk = if root == data.join(DEFAULT_ROOT) {
            driver::inspect(root).ok()?
        } else {
            response(&mut self.inspections, root, Request::Inspect).await?
        };
        Some(if disk.device == driver::inspect(data).ok()?.device { is_data_short() } else { disk.is_short })
    }

    /// Asks for the release of the Pod's volume `name`, and waits for it. `false`: that would free nothing.
    async fn release(&self, pod: &Pod, name: &str, marker: &Marker) -> Result<bool, client::Error> {
        let (client, kind) = (&self.storage.client, volumes::pressure_condition(name));
        let volume = || client.get::<PersistentVolume>("", &marker.volume);
        let uses = |driver: &Driver| matches!(driver, Driver::Directory(used) if used.id == marker.id);
        if self.storage.attachments.any(uid(pod), |other| uses(&other.driver))
            || !volumes::is_disposable(&volume().await?)
        {
            return Ok(false);
        }
        let mut current: Pod = client.get(pod.namespace(), pod.name()).await?;
        if current.uid() != pod.uid() {
            return Ok(false);
        }
        let request = PodCondition { r#type: kind, status: "True".to_owned(), ..PodCondition::default() };
        condition::set(&mut current.status.get_or_insert_default().conditions, request, chrono::Utc::now());
        client.update_status(current).await?;
        let gone = async {
            while !volume().await.is_err_and(|error| error.is_not_found()) {
                sleep(POLL).await;
            }
        };
        let _ = timeout(RELEASE_TIMEOUT, gone).await;
        Ok(true)
    }
}

/// Starts a helper for the root, unless one is still at work. `None` if it fails or needs longer.
pub(super) async fn response<T: serde::de::DeserializeOwned>(
    calls: &mut HashMap<PathBuf, Call<T>>,
    root: &Path,
    request: fn(PathBuf) -> Request,
) -> Option<T> {
    let wait = if calls.contains_key(root) { Duration::ZERO } else { HELPER_TIMEOUT };
    let call = calls.entry(root.to_owned()).or_insert_with(|| Call::start(&request(root.to_owned())));
    let result = call.within(wait).await?;
    calls.remove(root);
    result.ok()
}

impl Storage {
    /// The Pods that have failed on this node, oldest first.
    pub(super) async fn failed_pods(&self, node: &str) -> Result<Vec<Pod>, client::Error> {
        let field_selector = format!("spec.nodeName={node},status.phase=Failed");
        let mut pods = self.client.list::<Pod>(ListOptions { field_selector, ..Default::default() }).await?.items;
        pods.sort_by_key(Object::created_at);
        Ok(pods)
    }
}

/// The ephemeral volumes of a failed Pod whose release has not been requested, each by its name and the key of its claim.
pub(super) fn unreleased(pod: &Pod) -> Vec<(String, String)> {
    let conditions = pod.status.as_ref().map_or(&[][..], |status| &status.conditions[..]);
    let describe = |volume: &Volume| {
        let is_requested = condition::is_true(conditions, &volumes::pressure_condition(&volume.name));
        let claim =
            volumes::claim_name(pod.name(), volume).filter(|_| volumes::is_ephemeral(volume) && !is_requested)?;
        Some((volume.name.clone(), key_of(pod.namespace(), &claim)))
    };
    spec(pod).volumes.iter().filter_map(describe).collect()
}
