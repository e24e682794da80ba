//! Copies the files of a scheduled snapshot into the pool of its destination, and tries again if some are missing.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use apiserver::blobs;
use apiserver::file_backup::{Access, Limits, ListName, Pool, RECORDS, Saver};
use chrono::{DateTime, Utc};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{RangeRequest, StatusRequest};
use transport::Line;

use super::flags::Settings;
use crate::backup::files::{Listing, shared_pool};
use crate::backup::location::Location;
use crate::backup::name::Name;
use crate::backup::s3::Bucket;
use crate::backup::status::FileState;
use crate::backup::{self, directory};

/// The snapshot waits no longer than this for its files, and neither does the next one. A retry copies the rest.
const COPY_TIME: Duration = Duration::from_secs(600);
/// In the data directory: where a snapshot is unpacked, to read which files it lists.
const WORK: &str = "snapshot.unpacked";
/// The files leave room for at most this many snapshots that the retention still has to add.
const GROWTH_MAX: usize = 8;
const MISSING_CHECKED: usize = 100;

/// Why not even the list of files is known.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Destination(#[from] backup::Error),
    #[error("the store did not serve the request: {}", .0.message())]
    Store(#[from] tonic::Status),
    #[error(transparent)]
    Unpacking(#[from] store::backup::BackupError),
    #[error("not enough space in the data directory to read the list of files, which takes {} MiB", .0.div_ceil(1 << 20))]
    NoSpace(u64),
}

/// A snapshot that has been written and verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Snapshot {
    pub name: Name,
    pub bytes: u64,
    pub revision: i64,
}

pub struct Files {
    access: Access,
    /// The last snapshot, while it is incomplete.
    pending: Mutex<Option<(Snapshot, Saver)>>,
}

impl Files {
    pub fn new(config: &blobs::Config) -> Files {
        let access = Access { stores: config.backend.iter().cloned().collect(), peers: config.peers.clone() };
        Files { access, pending: Mutex::default() }
    }

    fn pending(&self) -> MutexGuard<'_, Option<(Snapshot, Saver)>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The store keys of the first bundles that the last snapshot lacks.
    pub(super) fn missing_records(&self) -> Vec<String> {
        let pending = self.pending();
        let missing = pending.iter().flat_map(|(_, saver)| saver.missing());
        missing.take(MISSING_CHECKED).map(|item| item.key.clone()).collect()
    }

    /// The first attempt for the snapshot in `file`.
    pub(super) async fn copy(
        &self,
        settings: &Settings,
        store: &Line,
        file: &File,
        snapshot: Snapshot,
        now: DateTime<Utc>,
    ) -> FileState {
        self.pending().take();
        match list(settings, store, file, snapshot).await {
            Ok(Some(saver)) => self.attempt(settings, store, snapshot, saver, now).await,
            Ok(None) => FileState::Complete,
            Err(error) => FileState::Incomplete(error.to_string()),
        }
    }

    /// Another attempt for a snapshot that is in the destination.
    pub(super) async fn retry(
        &self,
        settings: &Settings,
        store: &Line,
        snapshot: Snapshot,
        now: DateTime<Utc>,
    ) -> FileState {
        let pending = self.pending().take().filter(|(of, _)| *of == snapshot);
        if let Some((_, saver)) = pending {
            return self.attempt(settings, store, snapshot, saver, now).await;
        }
        match open(settings, store, snapshot).await {
            Ok(file) => self.copy(settings, store, &file, snapshot, now).await,
            Err(error) => FileState::Incomplete(error.to_string()),
        }
    }

    async fn attempt(
        &self,
        settings: &Settings,
        store: &Line,
        snapshot: Snapshot,
        mut saver: Saver,
        now: DateTime<Utc>,
    ) -> FileState {
        let pool = Pool::new(shared_pool(&settings.destination, snapshot.name.cluster).backend(&settings.s3));
        let problem = match floor_bytes(settings, store, snapshot).await {
            Ok(floor_bytes) => {
                let limits = Limits { floor_bytes, time: Some(COPY_TIME) };
                let report = saver.attempt(&pool, &self.access, limits, now.timestamp()).await;
                if report.complete {
                    return FileState::Complete;
                }
                report.problem()
            }
            Err(error) => error.to_string(),
        };
        *self.pending() = Some((snapshot, saver));
        FileState::Incomplete(problem)
    }
}

/// `None` if the snapshot needs no files.
async fn list(settings: &Settings, store: &Line, file: &File, snapshot: Snapshot) -> Result<Option<Saver>, Error> {
    if has_no_bundles(store, snapshot.revision).await {
        return Ok(None);
    }
    require_room(settings, store, snapshot).await?;
    let work = settings.data_dir.join(WORK);
    let file = file.try_clone().map_err(backup::Error::file("read", Path::new("the snapshot")))?;
    let included = settings.included.clone();
    let read = threads::blocking(move || {
        let name = ListName { label: snapshot.name.to_string(), revision: snapshot.revision };
        Listing::read(&backup::path_of(&file), &work).map(|listing| Saver::new(&listing.catalog, &included, name))
    });
    let read = read.await.map_err(io::Error::other).map_err(backup::Error::file("write to", &settings.data_dir))?;
    Ok(Some(read?).filter(|saver| !saver.missing().is_empty()))
}

/// Spares a cluster without files the unpacking of each snapshot.
async fn has_no_bundles(store: &Line, revision: i64) -> bool {
    // In byte order, `0` follows `/`.
    let range_end = format!("{}0", RECORDS.trim_end_matches('/')).into();
    let request =
        RangeRequest { key: RECORDS.into(), range_end, revision, count_only: true, ..RangeRequest::default() };
    KvClient::new(store.clone()).range(request).await.is_ok_and(|response| response.get_ref().count == 0)
}

/// The free bytes in `directory`, and how many of them are reserved for the store.
async fn space(settings: &Settings, store: &Line, directory: &Path) -> Result<(u64, u64), Error> {
    let quota = MaintenanceClient::new(store.clone()).status(StatusRequest {}).await?.into_inner().db_size_quota;
    let path = directory.to_owned();
    let data_dir = settings.data_dir.clone();
    let measured = threads::blocking(move || directory::space(&File::open(path)?, &data_dir, quota)).await;
    Ok(measured.map_err(io::Error::other).flatten().map_err(backup::Error::file("read", directory))?)
}

/// Checks that the data directory can take a copy of the snapshot.
async fn require_room(settings: &Settings, store: &Line, snapshot: Snapshot) -> Result<(), Error> {
    let (free, reserved) = space(settings, store, &settings.data_dir).await?;
    if free < snapshot.bytes.saturating_add(reserved) { Err(Error::NoSpace(snapshot.bytes)) } else { Ok(()) }
}

/// What the files leave free in the destination, so that they keep neither the store nor later snapshots from being written.
async fn floor_bytes(settings: &Settings, store: &Line, snapshot: Snapshot) -> Result<u64, Error> {
    let Location::Path(path) = &settings.destination else { return Ok(0) };
    backup::mounts::require(path, &settings.data_dir).await?;
    let (_, reserved) = space(settings, store, path).await?;
    let present = directory::list(path).await?;
    let own = present.iter().filter(|entry| entry.name.cluster == snapshot.name.cluster).count();
    // One more is being written, and one may be the last complete one.
    let snapshots = settings.retention.saturating_sub(own).min(GROWTH_MAX) + 2;
    Ok(reserved.saturating_add(snapshot.bytes.saturating_mul(snapshots as u64)))
}

/// A snapshot in the destination, as a file on this machine.
async fn open(settings: &Settings, store: &Line, snapshot: Snapshot) -> Result<File, Error> {
    let url = match settings.destination.join(snapshot.name) {
        Location::Path(path) => return Ok(directory::open(&path).await?),
        Location::S3(url) => url,
    };
    require_room(settings, store, snapshot).await?;
    let failed = backup::Error::file("write to", &settings.data_dir);
    let mut file = tempfile::tempfile_in(&settings.data_dir).map_err(&failed)?;
    let bucket = Bucket::open(&url, &settings.s3)?;
    bucket.download(&url, |chunk| file.write_all(chunk).map_err(&failed)).await?;
    Ok(file)
}
