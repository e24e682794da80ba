//! Begin, Put and Seal.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::checkpoint::INCOMPLETE;
use api::files;
use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, Checkpoint, Id, NO_STORE, State, key, split_key};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::keys::FILE_STORES;
use apiserver_core::storage::records::{Record, Transaction, Update};
use bundle::chunk;
use proto::raftsman_v1::{BeginBundleRequest, BundleIndex, BundleProgress, BundleRef, CheckpointOrigin};

use super::objects::{INDEX, Objects};
use super::orphans;
use super::recovery::Description;
use super::replica::{chunk_at, object_name};
use super::service::{Files, Namespace, SUBJECT};
use super::sharing::Sharing;
use super::victims::Incoming;
use crate::blobs::holders;

const NAME_BYTES_MAX: usize = 128;
const CREATOR_BYTES_MAX: usize = 256;
const WARNING_BYTES_MAX: usize = 256;
const ID_BYTES_MAX: usize = 160;
const MESSAGE_BYTES_MAX: usize = 4096;

fn begin_again() -> StatusError {
    status::failure(
        409,
        "Conflict",
        "the bundle has not been begun at this server, or has expired; start the upload again",
    )
}

fn invalid(error: chunk::Error) -> StatusError {
    status::bad_request(error.to_string())
}

fn checkpoint(origin: CheckpointOrigin, id: &str, is_collected: bool) -> Result<Checkpoint, StatusError> {
    let digest = origin.collected.as_ref().map_or("", |collected| &collected.digest);
    let ids: [&str; 6] = [&origin.parent, &origin.job_uid, digest, &origin.settled, &origin.skipped, &origin.amends];
    let message = origin.termination_message.as_ref();
    if message.is_some_and(|message| message.text.len() > MESSAGE_BYTES_MAX || message.container.len() > NAME_BYTES_MAX)
    {
        return Err(status::bad_request(format!("a termination message must have at most {MESSAGE_BYTES_MAX} bytes")));
    }
    if Id::parse(&origin.parent) == Id::parse(id) || ids.iter().any(|id| id.len() > ID_BYTES_MAX) {
        return Err(status::bad_request(format!(
            "a checkpoint cannot be its own parent, and its IDs must have at most {ID_BYTES_MAX} bytes"
        )));
    }
    let may_amend = is_collected && Id::parse(&origin.amends).is_of_task(&Id::parse(id));
    if !origin.amends.is_empty() && !may_amend {
        return Err(status::bad_request("only collected files can amend a checkpoint, and only one of their own task"));
    }
    Ok(Checkpoint { is_collected, ..origin.into() })
}

/// The record after a Begin of `new`.
fn begun(old: Option<Bundle>, new: &Bundle) -> Result<Bundle, StatusError> {
    let Some(old) = old else { return Ok(new.clone()) };
    let is_same = old.digest == new.digest;
    match old.state {
        _ if !new.pod.is_empty() && old.creator != new.creator => {
            Err(status::forbidden(SUBJECT, "", "another node has stored this Pod's results"))
        }
        State::Counted if is_same => Ok(old),
        State::Counted => Err(status::failure(404, "NotFound", "the Pod has finished, and its results are final")),
        _ if !is_same => Ok(new.clone()),
        // The caller is about to use it, so its expiry starts over, and a deletion in progress fails.
        state => {
            let state = if state == State::Open { State::Open } else { State::Sealed };
            let (warning, checkpoint) = (new.warning.clone(), new.checkpoint.clone());
            Ok(Bundle { state, time: new.time, partial: new.partial, warning, checkpoint, unused_since: None, ..old })
        }
    }
}

/// The creator's latest sealed and latest interrupted upload, preferably of the same name.
fn bases(uploads: &[Record<Bundle>], new: &Bundle) -> Vec<Record<Bundle>> {
    let latest = |state: State| {
        let own = uploads.iter().filter(|old| old.value.creator == new.creator && old.value.state == state);
        own.max_by_key(|old| (old.value.name == new.name, old.value.time)).cloned()
    };
    [State::Sealed, State::Open].into_iter().filter_map(latest).collect()
}

fn progress(id: &str, missing: impl IntoIterator<Item = u32>, sealed: bool) -> BundleProgress {
    let mut missing = Vec::from_iter(missing);
    missing.sort_unstable();
    BundleProgress { id: id.to_owned(), missing, sealed }
}

impl Files {
    pub async fn begin(
        &self,
        ctx: &RequestContext,
        request: BeginBundleRequest,
    ) -> Result<BundleProgress, StatusError> {
        let BeginBundleRequest { namespace, index, name, result } = request;
        let index = index.unwrap_or_default();
        let (digest, bytes) = (chunk::digest(&index), chunk::bytes(&index));
        let new = Bundle {
            digest,
            bytes,
            directory: uuid::Uuid::new_v4().to_string(),
            time: self.now(),
            created: self.now(),
            ..Bundle::default()
        };
        let (id, new) = if let Some(mut source) = result {
            let id = self.result_id(ctx, &namespace, &source).await?;
            if self.has_resumed_without_files(&namespace, &source) {
                source.warning = format!("{INCOMPLETE}; {}", source.warning).trim_end_matches([';', ' ']).to_owned();
            }
            let new = Bundle {
                pod_created: self.pod_created(&namespace, &source),
                warning: api::meta::cut(&source.warning, WARNING_BYTES_MAX).replace(char::is_control, " "),
                checkpoint: source.checkpoint.map(|origin| checkpoint(origin, &id, source.collected)).transpose()?,
                ..new
            };
            (id, Bundle { name: source.job, creator: source.node, pod: source.pod, partial: source.partial, ..new })
        } else {
            self.authorize(ctx, "create", &namespace, &new.digest)?;
            if name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
                return Err(status::bad_request(format!(
                    "name must have at most {NAME_BYTES_MAX} bytes, and no control characters"
                )));
            }
            self.handles.caches.consistent().await?;
            let new = Bundle { name, creator: api::meta::cut(&ctx.identity.name, CREATOR_BYTES_MAX).to_owned(), ..new };
            let bases = bases(&self.records(&self.namespace(&namespace)?.uid, "sha256:"), &new);
            // Another server may have sealed them a moment ago.
            for base in &bases {
                self.offer(base).await?;
            }
            let bases = bases.into_iter().map(|base| base.value.directory).collect();
            (new.digest.clone(), Bundle { bases, ..new })
        };
        let may_be_large = new.checkpoint.is_some() && !new.is_collected() && self.require_copies().is_ok();
        let limit = if may_be_large { chunk::CHECKPOINT_BYTES_MAX } else { chunk::BYTES_MAX };
        chunk::validate(&index, limit).map_err(invalid)?;
        let objects = self.writable().await?;
        let namespace = self.namespace(&namespace)?;
        if let Some(amended) = new.amends() {
            Box::pin(self.mark_outdated(&namespace, amended, &id)).await?;
        }
        if new.checkpoint.is_some() {
            Box::pin(self.erase_abandoned(&namespace, &id)).await?;
        }
        let bundle = Box::pin(self.reserve(&namespace, &id, new, &index)).await?;
        if objects.get(&bundle.directory, INDEX).await?.is_none() {
            let description =
                Description { key: key(&namespace.uid, &id), bundle: bundle.clone(), is_anonymous: false };
            let object = orphans::labelled(&index, &description);
            self.or_elsewhere(object.len() as u64, objects.put(&bundle.directory, INDEX, object).await).await?;
        }
        let missing = self.missing(&namespace.uid, &bundle, &index).await?.ok_or_else(begin_again)?;
        Ok(progress(&id, missing.into_values(), false))
    }

    /// Records that the collected files of the copy `amended` are no longer the latest. If those of `id` are never sealed, the
    /// task [goes back](super::outdated). If they are evicted, or unknown to an older agent, it does not take the earlier ones for
    /// complete.
    async fn mark_outdated(&self, namespace: &Namespace, amended: &str, id: &str) -> Result<(), StatusError> {
        let id = Id::parse(id);
        let task = self.records(&namespace.uid, &files::result_bundle(id.group, id.index, ""));
        let is_outdated = |record: &&Record<Bundle>| {
            let is_earlier_amendment = record.value.amends() == Some(amended) && Id::of_key(&record.key).copy < id.copy;
            is_earlier_amendment || split_key(&record.key).1 == amended
        };
        let mark = |old: Option<Bundle>| {
            let marked = old.and_then(|old| {
                let mut bundle = old.clone();
                bundle.checkpoint.as_mut()?.incomplete = true;
                if !bundle.is_collected() {
                    bundle.unsealed_amendment = bundle.unsealed_amendment.max(id.copy);
                }
                (bundle != old).then_some(bundle)
            });
            Ok((marked.map_or(Update::Keep, Update::Put), ()))
        };
        for record in task.iter().filter(is_outdated) {
            self.handles.records().update(&record.key, mark).await?;
        }
        Ok(())
    }

    /// Records that an amendment is sealed. Once its Pod has ended, the mark stays, because a rank may have gone back already.
    async fn mark_amended(&self, namespace: &str, amendment: &Record<Bundle>) -> Result<(), StatusError> {
        let Some(amended) = amendment.value.amends() else { return Ok(()) };
        let number = Id::of_key(&amendment.key).copy;
        let mark = |old: Option<Bundle>| {
            let copy = old.filter(|copy| copy.unsealed_amendment == number && !self.has_ended(namespace, amendment));
            Ok((copy.map_or(Update::Keep, |copy| Update::Put(Bundle { unsealed_amendment: 0, ..copy })), ()))
        };
        self.handles.records().update(&key(split_key(&amendment.key).0, amended), mark).await
    }

    /// Whether the Pod that has stored a bundle has ended.
    pub(super) fn has_ended(&self, namespace: &str, record: &Record<Bundle>) -> bool {
        let uid = Id::of_key(&record.key).pod_uid.unwrap_or_default();
        self.unfinished_pod(namespace, &record.value.pod, uid).is_err()
    }

    /// This server's store, if it can accept bundles. The cache must be current.
    async fn writable(&self) -> Result<&Objects, StatusError> {
        if self.objects.is_none() && self.other_locations().await.is_empty() {
            return Err(status::forbidden(SUBJECT, "", NO_STORE));
        }
        let objects = self.own_objects()?;
        let location = objects.store.id().await.map_err(|error| objects.failed(error))?;
        if !holders::is_advertised(&self.handles.caches, FILE_STORES, &self.config.name, location) {
            return Err(status::service_unavailable("this server has not advertised its file store yet; try again"));
        }
        Ok(objects)
    }

    /// `None` for a bucket, or if this server stores no files.
    pub fn directory(&self) -> Option<&std::path::Path> {
        self.objects.as_ref()?.store.directory()
    }

    /// The free space of this server's directory; `None` if it has none.
    pub fn space(&self) -> Option<crate::blobs::Space> {
        self.objects.as_ref()?.space()
    }

    /// A disk that lacks room for `bytes` is not final while it is freed, or while two other servers could hold the copies.
    async fn or_elsewhere(&self, bytes: u64, outcome: Result<(), StatusError>) -> Result<(), StatusError> {
        match self.relieve(bytes, outcome).await {
            Err(full) if full.reason() == files::FULL && self.other_locations().await.len() >= 2 => {
                Err(status::service_unavailable(full.message()).caused_by(files::FULL))
            }
            outcome => outcome,
        }
    }

    /// Writes the record, which counts against the limits from then on.
    async fn reserve(
        &self,
        namespace: &Namespace,
        id: &str,
        mut new: Bundle,
        index: &BundleIndex,
    ) -> Result<Bundle, StatusError> {
        let (old, mut sharing) = (self.record(&namespace.name, id)?, Sharing::default());
        let (revision, old) = old.map_or((0, None), |old| (old.revision, Some(old.value)));
        if begun(old.clone(), &new)?.directory == new.directory {
            let room = self.make_room(&Incoming { namespace, id, bundle: &new, index, old: old.as_ref() }).await?;
            sharing = room.sharing;
            (new.shared, new.has_links) = (sharing.bytes, !sharing.links.is_empty());
            self.or_elsewhere(new.charged(), self.own_objects()?.require_space(new.charged())).await?;
            new.displaced = room.displaced;
        }
        let (records, key, new) = (self.handles.records(), key(&namespace.uid, id), &new);
        let stored = if new.has_links {
            self.create_linked(&key, revision, new, &sharing).await.map(|()| new.clone())?
        } else {
            records.update(&key, |old| begun(old, new).map(|it| (Update::Put(it.clone()), it))).await?
        };
        // Another request may have taken the same room. The cache now has every earlier reservation.
        if stored.directory == new.directory && self.is_overdrawn(namespace) {
            let undo =
                |now: Option<Bundle>| Ok((if now.as_ref() == Some(new) { Update::Delete } else { Update::Keep }, ()));
            records.update(&key, undo).await?;
            return Err(status::service_unavailable("another upload has just taken the remaining space; try again"));
        }
        Ok(stored)
    }

    /// The module `links` explains the order.
    async fn create_linked(
        &self,
        key: &str,
        revision: i64,
        new: &Bundle,
        sharing: &Sharing,
    ) -> Result<(), StatusError> {
        let objects = self.own_objects()?;
        objects.put_links(&new.directory, &sharing.links).await?;
        let write = Transaction::default().require(key, revision).put(key, new);
        let write = sharing.sources.iter().fold(write, |all, source| all.require(&source.key, source.revision));
        if self.handles.records().commit(write).await?.is_none() {
            objects.remove(&new.directory, &BTreeSet::new()).await?;
            return Err(status::service_unavailable("a bundle with the same chunks has just changed; try again"));
        }
        Ok(())
    }

    /// A bundle that the caller may write, and that has been begun at this server.
    async fn open(
        &self,
        ctx: &RequestContext,
        at: &BundleRef,
    ) -> Result<(&Objects, Record<Bundle>, Arc<BundleIndex>), StatusError> {
        let is_upload = Id::parse(&at.id).is_upload();
        if is_upload {
            self.authorize(ctx, "create", &at.namespace, &at.id)?
        } else {
            self.require_agent(ctx, None)?
        }
        let record = self.lookup(|| self.record(&at.namespace, &at.id)?.ok_or_else(begin_again)).await?;
        if !is_upload {
            self.require_agent(ctx, Some(&record.value.creator))?;
        }
        let objects = self.own_objects()?;
        let index = self.index(&record.value, objects.get(&record.value.directory, INDEX)).await?;
        Ok((objects, record, index.ok_or_else(begin_again)?))
    }

    pub async fn put(
        &self,
        ctx: &RequestContext,
        at: &BundleRef,
        position: u32,
        data: Vec<u8>,
        is_raw: bool,
    ) -> Result<(), StatusError> {
        let (objects, record, index) = self.open(ctx, at).await?;
        let expected = chunk_at(&index, position)?;
        let name = object_name(&expected);
        let verify = move || {
            let frame = if is_raw { chunk::compress(&data) } else { data };
            chunk::decompress(&expected, &frame).map(|_| frame)
        };
        let frame = self.compute(verify).await?.map_err(invalid)?;
        // A separate copy of a shared chunk would take space that no quota counts.
        let may_be_shared = record.value.shared > 0 || record.value.state != State::Open;
        if may_be_shared && objects.get(&record.value.directory, &name).await?.is_some() {
            return Ok(());
        }
        self.or_elsewhere(frame.len() as u64, objects.put(&record.value.directory, &name, frame).await).await
    }

    pub async fn seal(&self, ctx: &RequestContext, at: &BundleRef) -> Result<BundleProgress, StatusError> {
        let (objects, record, index) = self.open(ctx, at).await?;
        let (namespace_uid, id) = (split_key(&record.key).0, Id::parse(&at.id));
        let missing = self.missing(namespace_uid, &record.value, &index).await?.ok_or_else(begin_again)?;
        let copies = if missing.is_empty() { self.replicate(objects, &record).await? } else { None };
        let Some(copies) = copies else { return Ok(progress(&at.id, missing.into_values(), false)) };
        let seal = |current: Option<Bundle>| {
            let current =
                current.filter(|current| current.directory == record.value.directory).ok_or_else(begin_again)?;
            if current.checkpoint.is_some() && current.state == State::Open {
                self.unfinished_pod(&at.namespace, &current.pod, id.pod_uid.unwrap_or_default())?;
            }
            let current = Bundle { copies: copies.clone(), ..current };
            let update = match current.state {
                State::Sealed | State::Counted if !current.lost => Update::Keep,
                State::Sealed | State::Counted => Update::Put(Bundle { lost: false, bases: Vec::new(), ..current }),
                State::Open | State::Deleting => {
                    Update::Put(Bundle { state: State::Sealed, time: self.now(), ..current })
                }
            };
            Ok((update, ()))
        };
        self.handles.records().update(&record.key, seal).await?;
        Box::pin(self.mark_amended(&at.namespace, &record)).await?;
        if let Some(sealed) = self.current(&record.key, &record.value.directory) {
            self.offer(&sealed).await?;
            objects.describe(&sealed).await;
        }
        // Once the Pod has ended, its replacement needs them.
        if !record.value.displaced.ids.is_empty() && !record.value.partial && !self.has_ended(&at.namespace, &record) {
            Box::pin(self.evict_displaced(&at.namespace, &record.value.displaced)).await?;
        }
        // A task can store thousands of checkpoints between two sweeps.
        if record.value.checkpoint.is_some() {
            self.erase_surplus(&record.key).await?;
        }
        Ok(progress(&at.id, [], true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beginning_again_keeps_equal_content_and_never_changes_a_result() {
        let bundle = |state, digest: &str, directory: &str, node: &str| Bundle {
            state,
            digest: digest.into(),
            directory: directory.into(),
            creator: node.into(),
            pod: "pod".into(),
            ..Bundle::default()
        };
        for (state, digest, node, expected) in [
            (State::Open, "a", "n", Ok((State::Open, "old"))),
            (State::Deleting, "a", "n", Ok((State::Sealed, "old"))),
            (State::Counted, "a", "n", Ok((State::Counted, "old"))),
            (State::Sealed, "b", "n", Ok((State::Open, "new"))),
            (State::Counted, "b", "n", Err(404)),
            (State::Sealed, "b", "other", Err(403)),
        ] {
            let after = begun(Some(bundle(state, "a", "old", "n")), &bundle(State::Open, digest, "new", node));
            assert_eq!(after.as_ref().map(|it| (it.state, &*it.directory)).map_err(StatusError::code), expected);
        }
    }
}
