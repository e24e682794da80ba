//! The directory or bucket of one server. An object is a length-delimited `LogRun` followed by a `PackedLog`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use container_log::packed::UPLOAD_BYTES_MAX;
use futures::StreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt};
use prost::Message;
use proto::raftsman_v1::{LogRun, PackedLog, PeerLogListRequest, PeerLogListResponse};
use tokio::sync::{Mutex, Notify, OnceCell};

use super::config::Backend;
use super::name;

/// For one operation on a directory, and for a request to a bucket that makes no progress.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A bucket's credentials are read again after this.
const REOPEN_AFTER: Duration = Duration::from_secs(60);
/// More than the largest valid `LogRun`.
const HEADER_BYTES: u64 = 2048;
const READS_AT_ONCE: usize = 32;
/// What a small file takes on a disk.
const BLOCK_BYTES: u64 = 4096;
/// Inodes that a directory leaves free.
const INODES_MIN: u64 = 1000;
/// Tells directories apart, also one that was emptied from its earlier self.
const ID_FILE: &str = "archive-id";

/// The messages are for operators: they name paths and S3 errors.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot open the log archive: {0}")]
    Open(#[from] io::Error),
    #[error("the log archive failed: {0}")]
    Request(String),
    #[error("the bucket refused a deletion: {0}")]
    Undeletable(String),
    #[error("the log archive did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the archived log {0} is damaged")]
    Damaged(Key),
}

pub struct Store {
    backend: Backend,
    /// The client, and when it was opened.
    client: Mutex<Option<(Arc<dyn ObjectStore>, Instant)>>,
    id: OnceCell<String>,
    /// The size at the last sweep, plus this server's uploads since.
    pub bytes: AtomicU64,
    /// Wakes the retention.
    pub is_full: Notify,
}

/// The size with which an object counts.
pub fn charge(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES)
}

pub fn encode(run: &LogRun, log: &PackedLog) -> Bytes {
    let mut object = run.encode_length_delimited_to_vec();
    object.extend(log.encode_to_vec());
    object.into()
}

pub fn decode(mut object: &[u8]) -> Result<(LogRun, PackedLog), prost::DecodeError> {
    Ok((LogRun::decode_length_delimited(&mut object)?, PackedLog::decode(object)?))
}

impl Store {
    /// Touches nothing yet, so that a broken archive does not keep the server from starting.
    pub fn new(backend: Backend) -> Store {
        Store {
            backend,
            client: Mutex::default(),
            id: OnceCell::new(),
            bytes: AtomicU64::new(0),
            is_full: Notify::new(),
        }
    }

    pub fn directory(&self) -> Option<&Path> {
        match &self.backend {
            Backend::Directory(dir) => Some(dir),
            Backend::Bucket(_) => None,
        }
    }

    /// Equal on the servers that share the directory or bucket.
    pub async fn id(&self) -> Result<&str, Error> {
        let backend = self.backend.clone();
        let find = move || match backend {
            Backend::Directory(dir) => directory_id(&dir),
            Backend::Bucket(bucket) => Ok(bucket.id()),
        };
        Ok(self.id.get_or_try_init(|| blocking(find)).await?)
    }

    pub async fn client(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        let mut current = self.client.lock().await;
        if let Some((client, _)) = current.as_ref().filter(|(_, opened)| opened.elapsed() < REOPEN_AFTER) {
            return Ok(client.clone());
        }
        let backend = self.backend.clone();
        let client = blocking(move || match backend {
            Backend::Directory(dir) => open_directory(dir),
            Backend::Bucket(bucket) => bucket.open(TIMEOUT),
        })
        .await?;
        *current = Some((client.clone(), Instant::now()));
        Ok(client)
    }

    pub fn error(&self, error: &object_store::Error) -> Error {
        Error::Request(match &self.backend {
            Backend::Directory(_) => error.to_string(),
            Backend::Bucket(bucket) => bucket.describe(error),
        })
    }

    /// A bucket's client has its own timeouts, which allow for a slow link.
    async fn bounded<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        match self.backend {
            Backend::Directory(_) => tokio::time::timeout(TIMEOUT, work).await.map_err(|_| Error::Timeout),
            Backend::Bucket(_) => Ok(work.await),
        }
    }

    /// `None`: there is no such object.
    async fn request<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<Option<T>, Error> {
        match self.bounded(request).await? {
            Ok(response) => Ok(Some(response)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.error(&error)),
        }
    }

    /// The bytes that can be written to a directory's file system; `None` for a bucket.
    pub fn free_bytes(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.directory()?).ok()?;
        // Some file systems have no inode limit, and report 0.
        let lacks_inodes = disk.files() > 0 && disk.files_available() < INODES_MIN;
        Some(if lacks_inodes { 0 } else { disk.blocks_available().saturating_mul(disk.fragment_size()) })
    }

    /// Returns when the object is durable.
    pub async fn put(&self, job: &Key, run: &LogRun, object: Bytes) -> Result<(), Error> {
        let (client, key, bytes) = (self.client().await?, job.clone().join(name::object(run)), object.len() as u64);
        self.bounded(client.put(&key, object.into())).await?.map_err(|error| self.error(&error))?;
        self.bytes.fetch_add(charge(bytes), Ordering::Relaxed);
        Ok(())
    }

    pub async fn delete(&self, key: &Key) -> Result<(), Error> {
        match (self.bounded(self.client().await?.delete(key)).await?, &self.backend) {
            (Ok(()) | Err(object_store::Error::NotFound { .. }), _) => Ok(()),
            // Services refuse a locked object with 400, 403, 405 or 409. `object_store` has the status only in its text.
            (Err(error), Backend::Bucket(bucket)) if error.to_string().contains("status code: 40") => {
                Err(Error::Undeletable(bucket.describe(&error)))
            }
            (Err(error), _) => Err(self.error(&error)),
        }
    }

    /// The object of a run, if it is here.
    pub async fn fetch(&self, job: &Key, run: &LogRun) -> Result<Option<Bytes>, Error> {
        let client = self.client().await?;
        for name in name::candidates(run) {
            let key = job.clone().join(name);
            let Some(found) = self.request(client.get(&key)).await? else { continue };
            if found.meta.size > UPLOAD_BYTES_MAX as u64 {
                return Err(Error::Damaged(key));
            }
            return self.request(found.bytes()).await;
        }
        Ok(None)
    }

    /// A page of a Job's runs.
    pub async fn list(&self, job: &Key, request: &PeerLogListRequest) -> Result<PeerLogListResponse, Error> {
        let (client, filter) = (self.client().await?, request.filter.clone().unwrap_or_default());
        let limit = request.limit.max(1) as usize;
        // Only the first keys are kept, however many objects the Job has.
        let (mut objects, mut first) = (client.list(Some(job)), std::collections::BTreeMap::new());
        while let Some(object) = self.bounded(objects.next()).await? {
            let location = object.map_err(|error| self.error(&error))?.location;
            let key = name::of_log(&location).and_then(|object| name::select(object, &filter));
            if let Some(key) = key.filter(|key| *key > request.after.as_str()).map(str::to_owned) {
                first.insert(key, location);
            }
            if first.len() > limit + 1 {
                first.pop_last();
            }
        }
        let mut response = PeerLogListResponse::default();
        if first.len() > limit {
            first.pop_last();
            response.last = first.last_key_value().map(|(key, _)| key.clone()).unwrap_or_default();
        }
        let reads: Vec<_> = first.into_values().map(|key| self.header(&client, key)).collect();
        let (mut headers, mut damaged) = (futures::stream::iter(reads).buffered(READS_AT_ONCE), 0);
        while let Some(header) = headers.next().await {
            match header {
                Ok(run) => response.runs.extend(run),
                Err(error @ Error::Damaged(_)) => {
                    tracing::warn!(%error, "skipping an archived log");
                    damaged += 1;
                }
                Err(error) => return Err(error),
            }
        }
        response.warnings.extend((damaged > 0).then(|| format!("{damaged} archived log(s) are damaged")));
        Ok(response)
    }

    async fn header(&self, client: &Arc<dyn ObjectStore>, key: Key) -> Result<Option<LogRun>, Error> {
        let Some(bytes) = self.request(client.get_range(&key, 0..HEADER_BYTES)).await? else { return Ok(None) };
        let run = LogRun::decode_length_delimited(bytes).ok();
        run.filter(|run| key.filename() == Some(name::object(run).as_str())).map(Some).ok_or(Error::Damaged(key))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    threads::blocking(work).await?
}

/// Only its owner can enter it, whatever modes the files in it get.
fn create_directory(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", dir.display())))
}

fn open_directory(dir: PathBuf) -> io::Result<Arc<dyn ObjectStore>> {
    create_directory(&dir)?;
    let files = LocalFileSystem::new_with_prefix(dir).map_err(io::Error::other)?;
    Ok(Arc::new(files.with_fsync(true).with_automatic_cleanup(true)))
}

fn directory_id(dir: &Path) -> io::Result<String> {
    create_directory(dir)?;
    let path = dir.join(ID_FILE);
    if let Some(id) = fs::read_to_string(&path).ok().filter(|id| name::is_uid(id)) {
        return Ok(id);
    }
    let id = uuid::Uuid::new_v4().to_string();
    let write = || {
        fs::write(&path, &id)?;
        [path.as_path(), dir].into_iter().try_for_each(|path| fs::File::open(path)?.sync_all())
    };
    write().map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    Ok(id)
}
