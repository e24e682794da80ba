//! Begin, Put and Seal.

use std::sync::Arc;

use api::files::{self, SINCE};
use api::status::{self, StatusError};
use apiserver_core::model::bundle::{Bundle, Id, NO_STORE, State, key};
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::keys::FILE_STORES;
use apiserver_core::storage::records::{Record, Update};
use apiserver_core::storage::version;
use bundle::chunk;
use prost::Message;
use proto::raftsman_v1::{BeginBundleRequest, BundleIndex, BundleProgress, BundleRef};

use super::objects::{INDEX, Objects};
use super::replica::{chunk_at, missing, object_name};
use super::service::{Files, Namespace, SUBJECT};
use crate::blobs::holders;

const NAME_BYTES_MAX: usize = 128;
const CREATOR_BYTES_MAX: usize = 256;

fn begin_again() -> StatusError {
    status::failure(409, "Conflict", "the bundle has not been begun at this server, or has expired; call Begin again")
}

fn invalid(error: chunk::Error) -> StatusError {
    status::bad_request(error.to_string())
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
            Ok(Bundle { state, time: new.time, partial: new.partial, unused_since: None, ..old })
        }
    }
}

/// The directories of the creator's latest sealed and latest interrupted upload, preferably of the same name.
fn bases(uploads: &[Record<Bundle>], new: &Bundle) -> Vec<String> {
    let latest = |state: State| {
        let own =
            uploads.iter().map(|record| &record.value).filter(|old| old.creator == new.creator && old.state == state);
        own.max_by_key(|old| (old.name == new.name, old.time)).map(|old| old.directory.clone())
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
            ..Bundle::default()
        };
        let (id, new) = if let Some(source) = result {
            let id = self.result_id(ctx, &namespace, &source).await?;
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
            (new.digest.clone(), Bundle { bases, ..new })
        };
        chunk::validate(&index).map_err(invalid)?;
        let objects = self.writable().await?;
        let bundle = self.reserve(objects, &self.namespace(&namespace)?, &id, &new).await?;
        if objects.get(&bundle.directory, INDEX).await?.is_none() {
            self.or_elsewhere(objects.put(&bundle.directory, INDEX, index.encode_to_vec()).await).await?;
        }
        let missing = missing(objects, &bundle, &index).await?.ok_or_else(begin_again)?;
        Ok(progress(&id, missing.into_values(), false))
    }

    /// This server's store, if it can accept bundles. The cache must be current.
    async fn writable(&self) -> Result<&Objects, StatusError> {
        let version = version::current(&self.handles.caches);
        if version < SINCE {
            let cause = format!(
                "files require cluster version {SINCE}, but the cluster is at version {version}; upgrade every server"
            );
            return Err(status::forbidden(SUBJECT, "", &cause));
        }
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

    /// A full disk is not final while two other servers could hold the copies.
    async fn or_elsewhere(&self, outcome: Result<(), StatusError>) -> Result<(), StatusError> {
        match outcome {
            Err(full) if full.reason() == files::FULL && self.other_locations().await.len() >= 2 => {
                Err(status::service_unavailable(full.message()))
            }
            outcome => outcome,
        }
    }

    /// Writes the record, which counts against the limits from then on.
    async fn reserve(
        &self,
        objects: &Objects,
        namespace: &Namespace,
        id: &str,
        new: &Bundle,
    ) -> Result<Bundle, StatusError> {
        let old = self.record(&namespace.name, id)?.map(|record| record.value);
        if old.as_ref().is_none_or(|old| old.digest != new.digest) {
            self.make_room(namespace, new, old.as_ref()).await?;
            self.or_elsewhere(objects.require_space(new.bytes)).await?;
        }
        let (records, key) = (self.handles.records(), key(&namespace.uid, id));
        let stored = records.update(&key, |old| begun(old, new).map(|it| (Update::Put(it.clone()), it))).await?;
        // Another request may have taken the same room. The cache now has every earlier reservation.
        if stored.directory == new.directory && self.is_overdrawn(namespace) {
            let undo =
                |now: Option<Bundle>| Ok((if now.as_ref() == Some(new) { Update::Delete } else { Update::Keep }, ()));
            records.update(&key, undo).await?;
            return Err(status::service_unavailable("another upload has just taken the remaining space; try again"));
        }
        Ok(stored)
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
        self.or_elsewhere(objects.put(&record.value.directory, &name, frame).await).await
    }

    pub async fn seal(&self, ctx: &RequestContext, at: &BundleRef) -> Result<BundleProgress, StatusError> {
        let (objects, record, index) = self.open(ctx, at).await?;
        let missing = missing(objects, &record.value, &index).await?.ok_or_else(begin_again)?;
        if !missing.is_empty() || !self.replicate(objects, &record).await? {
            return Ok(progress(&at.id, missing.into_values(), false));
        }
        let seal = |current: Option<Bundle>| {
            let current =
                current.filter(|current| current.directory == record.value.directory).ok_or_else(begin_again)?;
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
