//! Writing one snapshot to the destination, and deleting the expired ones.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::{DateTime, Utc};
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::{SnapshotRequest, StatusRequest};
use tokio::io::AsyncWriteExt;
use transport::Line;

use super::flags::Settings;
use crate::backup::location::Location;
use crate::backup::name::{self, Name};
use crate::backup::s3::Bucket;
use crate::backup::status::Taken;
use crate::backup::{self, directory, revision};

/// Ends an attempt that hangs, for example on a network file system, so that another server can try.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// Left free on the store's disk, in addition to what the store needs to stay without an alarm.
const MARGIN_BYTES: u64 = 128 << 20;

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
    #[error("{0} did not respond within an hour")]
    Timeout(Location),
}

async fn bounded<T>(settings: &Settings, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| Error::Timeout(settings.destination.clone()))?
}

/// Takes a snapshot of `store`. It gets its name only when it is complete and verified.
pub async fn take(
    settings: &Settings,
    store: &Line,
    name: Name,
    server: &str,
    time: DateTime<Utc>,
) -> Result<Taken, Error> {
    let data_dir = &settings.data_dir;
    let (Saved { bytes, revision }, local) = match &settings.destination {
        Location::Path(path) => {
            let written = bounded(settings, async {
                backup::mounts::require(path, data_dir).await?;
                let local = directory::prepare(path).await?;
                let file = directory::begin(path, name.cluster).await?;
                let saved = save(store, file.as_file(), path, data_dir).await?;
                directory::publish(file, path, name).await?;
                Ok((saved, local))
            });
            written.await?
        }
        Location::S3(url) => {
            let bucket = Bucket::open(url, &settings.s3)?;
            // An unreachable bucket then costs no snapshot.
            bucket.list(url).await?;
            let file = tempfile::tempfile_in(data_dir).map_err(backup::Error::file("write to", data_dir))?;
            let saved = bounded(settings, save(store, &file, data_dir, data_dir)).await?;
            // This may take any time while it makes progress.
            bucket.upload(&file, saved.bytes, &url.join(name)).await?;
            (saved, false)
        }
    };
    let location = settings.destination.join(name).to_string();
    Ok(Taken { scheduled: name.scheduled, time, location, server: server.to_owned(), bytes, revision, local })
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

/// Applies the retention to the cluster of `current`.
pub async fn prune(settings: &Settings, current: Name) -> Result<(), Error> {
    bounded(settings, async {
        let present = settings.destination.list(&settings.s3).await?;
        let mut own: Vec<Name> = present.into_iter().map(|entry| entry.name).collect();
        own.retain(|name| name.cluster == current.cluster);
        let expired = if own.iter().all(|name| *name <= current) {
            name::expired(own, current, settings.retention)
        } else {
            // A clock is or was wrong, so the names do not give the order. What cannot be read is kept.
            let revisions = revision::read(&settings.destination, own.clone(), &settings.s3).await?;
            let mut known: Vec<_> = revisions
                .into_iter()
                .zip(own)
                .filter_map(|(read, name)| Some((read.ok()?, name <= current, name)))
                .collect();
            known.sort();
            known.into_iter().rev().skip(settings.retention).map(|(.., name)| name).collect()
        };
        Ok(settings.destination.delete(&expired, &settings.s3).await?)
    })
    .await
}

struct Saved {
    bytes: u64,
    revision: i64,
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
            let (free, reserved) = space(file, data_dir, quota).map_err(&failed)?;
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

/// The free bytes on the disk of `file`, and how many of them must stay free because the store is on it too.
fn space(file: &File, data_dir: &Path, quota: i64) -> io::Result<(u64, u64)> {
    let disk = nix::sys::statvfs::fstatvfs(file)?;
    let (total, free) = (disk.blocks() * disk.fragment_size(), disk.blocks_available() * disk.fragment_size());
    if total == 0 {
        // Some FUSE file systems report no size.
        return Ok((u64::MAX, 0));
    }
    let shares_disk = file.metadata()?.dev() == data_dir.join("store").metadata()?.dev();
    Ok((free, if shares_disk { store::space_needed(quota, total).0 + MARGIN_BYTES } else { 0 }))
}
