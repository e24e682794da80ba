//! Writing one snapshot to the destination.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::{DateTime, Utc};
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{SnapshotRequest, StatusRequest};
use tokio::io::AsyncWriteExt;
use transport::Line;

use super::files::{Files, Snapshot};
use super::flags::Settings;
use crate::backup::location::Location;
use crate::backup::name::Name;
use crate::backup::s3::Bucket;
use crate::backup::status::Taken;
use crate::backup::{self, directory};

/// Ends an attempt that hangs, for example on a network file system, so that another server can try.
const TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Destination(#[from] backup::Error),
    #[error("the store did not serve the request: {}", .0.message())]
    Store(#[from] tonic::Status),
    #[error("verification failed: {0}")]
    Verification(#[from] store::backup::BackupError),
    #[error(
        "not enough space in {}: the snapshot needs {} MiB, and {} MiB are free, of which {} MiB are reserved for the \
         store; free some space or lower --snapshot-retention",
        directory.display(), needed.div_ceil(1 << 20), free >> 20, reserved >> 20
    )]
    NoSpace { directory: PathBuf, needed: u64, free: u64, reserved: u64 },
    #[error("cannot apply the retention to the snapshots' files: {0}")]
    Retention(#[from] apiserver::file_backup::Error),
    #[error("{0} did not respond within an hour")]
    Timeout(Location),
}

pub async fn bounded<T>(settings: &Settings, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| Error::Timeout(settings.destination.clone()))?
}

/// Takes a snapshot of `store`. It gets its name only when it is verified, and its files have been copied or have failed.
pub async fn take(
    settings: &Settings,
    store: &Line,
    files: &Files,
    name: Name,
    server: &str,
    time: DateTime<Utc>,
) -> Result<Taken, Error> {
    let data_dir = &settings.data_dir;
    let taken = |saved: Saved, files, local| Taken {
        scheduled: name.scheduled,
        time,
        location: settings.destination.join(name).to_string(),
        server: server.to_owned(),
        bytes: saved.bytes,
        revision: saved.revision,
        local,
        files,
    };
    match &settings.destination {
        Location::Path(path) => {
            let begun = bounded(settings, async {
                backup::mounts::require(path, data_dir).await?;
                let local = directory::prepare(path).await?;
                Ok((directory::begin(path, name.cluster).await?, local))
            });
            let (file, local) = begun.await?;
            let saved = bounded(settings, save(store, file.as_file(), path, data_dir)).await?;
            let copied = files.copy(settings, store, file.as_file(), saved.named(name), time).await;
            bounded(settings, async { Ok(directory::publish(file, path, name).await?) }).await?;
            Ok(taken(saved, copied, local))
        }
        Location::S3(url) => {
            let bucket = Bucket::open(url, &settings.s3)?;
            // An unreachable bucket then costs no snapshot.
            bucket.list(url).await?;
            let file = tempfile::tempfile_in(data_dir).map_err(backup::Error::file("write to", data_dir))?;
            let saved = bounded(settings, save(store, &file, data_dir, data_dir)).await?;
            let copied = files.copy(settings, store, &file, saved.named(name), time).await;
            // This may take any time while it makes progress.
            bucket.upload(&file, saved.bytes, &url.join(name)).await?;
            Ok(taken(saved, copied, false))
        }
    }
}

pub async fn exists(settings: &Settings, name: Name) -> Result<bool, Error> {
    bounded(settings, async {
        Ok(match &settings.destination {
            Location::Path(path) => directory::exists(&path.join(name.to_string())).await?,
            // Unlike a request for the object, a listing tells a missing snapshot from a missing permission.
            bucket => bucket.list(&settings.s3).await?.iter().any(|entry| entry.name == name),
        })
    })
    .await
}

#[derive(Clone, Copy)]
struct Saved {
    bytes: u64,
    revision: i64,
}

impl Saved {
    fn named(self, name: Name) -> Snapshot {
        Snapshot { name, bytes: self.bytes, revision: self.revision }
    }
}

/// Streams a snapshot into `file`, which is in `directory`, and verifies it.
async fn save(store: &Line, file: &File, directory: &Path, data_dir: &Path) -> Result<Saved, Error> {
    let failed = backup::Error::file("write to", directory);
    let mut client = MaintenanceClient::new(store.clone()).max_decoding_message_size(usize::MAX);
    let quota = client.status(StatusRequest {}).await?.into_inner().db_size_quota;
    let mut parts = client.snapshot(SnapshotRequest {}).await?.into_inner();
    let mut writer = tokio::fs::File::from_std(file.try_clone().map_err(&failed)?);
    let mut bytes = 0;
    while let Some(part) = parts.message().await? {
        if bytes == 0 {
            let needed = part.remaining_bytes + part.blob.len() as u64;
            let (free, reserved) = directory::space(file, data_dir, quota).map_err(&failed)?;
            if free < needed.saturating_add(reserved) {
                return Err(Error::NoSpace { directory: directory.to_owned(), needed, free, reserved });
            }
        }
        writer.write_all(&part.blob).await.map_err(&failed)?;
        bytes += part.blob.len() as u64;
    }
    writer.flush().await.map_err(&failed)?;
    writer.sync_all().await.map_err(&failed)?;
    let written = writer.into_std().await;
    let verified = threads::blocking(move || store::backup::verify(&backup::path_of(&written))).await;
    let info = verified.map_err(|panic| failed(io::Error::other(panic)))??;
    Ok(Saved { bytes, revision: info.revision })
}
