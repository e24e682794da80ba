//! Deletes the data of released volumes whose reclaim policy is `Delete`. Nothing else in the agent deletes a claim's data.
//!
//! ```text
//!  controller: status.deletion.node ──▶ check markers ──▶ started ──▶ delete ──▶ done ──▶ controller: removes the PV
//! ```
//!
//! `started` is a conditional write. If it succeeds, the order was still valid, and the controller can no longer withdraw it.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::volumes::{self, Backend, DELETION_NODE_FIELD};
use client::watch::{Event, WatchOptions};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pacing::Backoff;
use parking_lot::Mutex;
use proto::core_v1::{PersistentVolume, VolumeDeletion};
use tokio::sync::Semaphore;
use tracing::Instrument;

use super::roots;
use super::set_up::Storage;
use crate::volumes::driver::directory::Directory;
use crate::volumes::driver::{self, Driver};
use crate::volumes::subprocess::{self, Call, Request};

const WATCH_RETRY: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(5));
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Helpers per root. A root that hangs delays no other.
const CONCURRENCY: usize = 4;
const ERROR_BYTES_MAX: usize = 1024;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Api(#[from] client::Error),
    #[error("only provisioned volumes of this node can be deleted")]
    NotProvisioned,
    #[error("a Pod on this node still uses the volume")]
    InUse,
    #[error("{0} does not respond")]
    NoResponse(PathBuf),
    #[error(transparent)]
    Driver(#[from] driver::Error),
}

pub struct Reclaimer<'a> {
    storage: &'a Storage,
    node: &'a str,
    helpers: Mutex<HashMap<PathBuf, Arc<Semaphore>>>,
}

impl<'a> Reclaimer<'a> {
    pub fn new(storage: &'a Storage, node: &'a str) -> Reclaimer<'a> {
        Reclaimer { storage, node, helpers: Mutex::default() }
    }

    /// Never returns.
    pub async fn run(&self) {
        let (sender, mut orders) = tokio::sync::mpsc::unbounded_channel();
        let watch = async {
            let mut backoff = WATCH_RETRY;
            loop {
                if let Err(error) = self.watch(&sender).await {
                    tracing::debug!(%error, "cannot watch for volumes to delete; retrying");
                }
                tokio::time::sleep(backoff.fail_with_jitter(rand::random())).await;
            }
        };
        let work = async {
            // By name: whether the order was seen again while its deletion was in progress.
            let (mut active, mut deletions) = (HashMap::<String, bool>::new(), FuturesUnordered::new());
            loop {
                tokio::select! {
                    Some(name) = orders.recv() => {
                        if let Some(is_repeated) = active.get_mut(&name) {
                            *is_repeated = true;
                        } else {
                            active.insert(name.clone(), false);
                            deletions.push(self.reclaim(name));
                        }
                    }
                    Some(name) = deletions.next() => {
                        if active.remove(&name) == Some(true) {
                            let _ = sender.send(name);
                        }
                    }
                }
            }
        };
        tokio::join!(watch, work);
    }

    /// Starts with a list every time, because a revision means nothing after a restore.
    async fn watch(&self, orders: &tokio::sync::mpsc::UnboundedSender<String>) -> Result<(), client::Error> {
        let field_selector = format!("{DELETION_NODE_FIELD}={}", self.node);
        let options = WatchOptions { field_selector, ..WatchOptions::default() };
        let mut watch = self.storage.client.watch::<PersistentVolume>(options).await?;
        while let Some(batch) = watch.next().await? {
            for event in batch.events {
                if let Event::Added(volume) | Event::Modified(volume) = event
                    && self.order(&volume).is_some()
                {
                    let _ = orders.send(volume.metadata.unwrap_or_default().name);
                }
            }
        }
        Ok(())
    }

    fn order<'v>(&self, volume: &'v PersistentVolume) -> Option<&'v VolumeDeletion> {
        valid_order(volume).filter(|deletion| deletion.node == self.node)
    }

    /// The volume as it is now, unless its order is carried out or withdrawn.
    async fn read(&self, name: &str) -> Result<Option<PersistentVolume>, client::Error> {
        match self.storage.client.get::<PersistentVolume>("", name).await {
            Ok(volume) => Ok(Some(volume).filter(|volume| self.order(volume).is_some())),
            Err(error) if error.is_not_found() || error.reason() == "Forbidden" => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Retries until the order is carried out or withdrawn, and returns `name`.
    async fn reclaim(&self, name: String) -> String {
        let mut backoff = RETRY;
        while let Err(error) = self.attempt(&name).instrument(tracing::info_span!("reclaim", volume = name)).await {
            match error {
                // The usual cause is a Pod's teardown that is not over yet.
                Error::InUse if !backoff.is_at_max() => {}
                Error::Api(error) => tracing::debug!(volume = name, %error, "cannot update a volume; retrying"),
                error => self.report(&name, &error).await,
            }
            tokio::time::sleep(backoff.fail()).await;
        }
        name
    }

    async fn attempt(&self, name: &str) -> Result<(), Error> {
        let Some(mut volume) = self.read(name).await? else { return Ok(()) };
        let directory = self.directory(&volume)?;
        let helpers = self.helpers(&directory);
        let _permit = helpers.acquire().await;
        if self.order(&volume).is_some_and(|deletion| !deletion.started) {
            let mut check = Call::<()>::start(&Request::CheckDeletion(directory.clone()));
            if let Some(checked) = check.within(subprocess::TIMEOUT).await {
                checked?;
            } else {
                self.report(name, &Error::NoResponse(directory.root.clone())).await;
                check.response().await?;
            }
            volume = self.update(volume, |deletion| deletion.started = true).await?;
        }
        Call::<()>::start(&Request::Delete(directory.clone())).response().await?;
        self.storage.deletions.fetch_add(1, Ordering::Relaxed);
        tracing::info!(path = %directory.root.join(&directory.id).display(), "deleted the data of a released volume");
        self.update(volume, |deletion| deletion.done = true).await?;
        Ok(())
    }

    fn directory(&self, volume: &PersistentVolume) -> Result<Directory, Error> {
        let backend = volumes::backend(volume).ok();
        let backend = backend.filter(|backend| !matches!(backend, Backend::Local { node, .. } if *node != self.node));
        let directory = backend.and_then(|backend| roots::directory(volume, &backend, self.node));
        let directory = directory.ok_or(Error::NotProvisioned)?;
        // The controller does not know of a Pod that was force-deleted and still runs.
        let uses = |driver: &Driver| matches!(driver, Driver::Directory(used) if used.id == directory.id);
        if self.storage.attachments.any("", |attachment| uses(&attachment.driver)) {
            return Err(Error::InUse);
        }
        Ok(self.storage.roots.locate(&directory))
    }

    fn helpers(&self, directory: &Directory) -> Arc<Semaphore> {
        let mut helpers = self.helpers.lock();
        helpers.entry(directory.root.clone()).or_insert_with(|| Arc::new(Semaphore::new(CONCURRENCY))).clone()
    }

    /// Conditional on the volume's resourceVersion.
    async fn update(
        &self,
        mut volume: PersistentVolume,
        change: impl FnOnce(&mut VolumeDeletion),
    ) -> Result<PersistentVolume, client::Error> {
        let deletion = volume.status.get_or_insert_default().deletion.get_or_insert_default();
        deletion.error.clear();
        change(deletion);
        self.storage.client.update_status(volume).await
    }

    /// The controller turns the error into the phase `Failed` and an event. The next attempt makes up for a failed write.
    async fn report(&self, name: &str, error: &Error) {
        let mut text = error.to_string();
        text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
        if let Ok(Some(volume)) = self.read(name).await
            && self.order(&volume).is_some_and(|deletion| deletion.error != text)
        {
            tracing::warn!(volume = name, %error, "cannot delete the data of a released volume; retrying");
            let _ = self.update(volume, |deletion| deletion.error = text).await;
        }
    }
}

/// The controller withdraws an order some time after an administrator has changed the volume, so the spec is checked here too.
fn valid_order(volume: &PersistentVolume) -> Option<&VolumeDeletion> {
    let is_wanted = volume.spec.as_ref().is_some_and(|spec| spec.persistent_volume_reclaim_policy == volumes::DELETE)
        && volumes::claim_ref(volume).is_some_and(|claim| !claim.uid.is_empty());
    volumes::deletion(volume).filter(|deletion| !deletion.done && (deletion.started || is_wanted))
}

#[cfg(test)]
mod tests {
    use proto::core_v1::ObjectReference;

    use super::*;

    #[test]
    fn a_changed_spec_cancels_an_order_until_it_has_started() {
        for (policy, claim_uid, started, is_valid) in [
            ("Delete", Some("a"), false, true),
            ("Retain", Some("a"), false, false),
            ("Delete", Some(""), false, false),
            ("Delete", None, false, false),
            ("Retain", Some("a"), true, true),
        ] {
            let mut volume = PersistentVolume::default();
            let spec = volume.spec.get_or_insert_default();
            spec.persistent_volume_reclaim_policy = policy.into();
            spec.claim_ref = claim_uid.map(|uid| ObjectReference { uid: uid.into(), ..ObjectReference::default() });
            volume.status.get_or_insert_default().deletion = Some(VolumeDeletion { started, ..Default::default() });
            assert_eq!(valid_order(&volume).is_some(), is_valid, "{policy} {claim_uid:?} {started}");
        }
    }
}
