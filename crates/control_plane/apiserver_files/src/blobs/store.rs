//! The directory or bucket of one server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use api::status::{self, StatusError};
use apiserver_core::storage::handles::Handles;
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::sync::{Mutex, OnceCell};

use super::config::Backend;

/// For one operation on a directory, and for a request to a bucket that makes no progress.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A bucket's credentials are read again after this.
const REOPEN_AFTER: Duration = Duration::from_secs(60);
/// Every node retries while the store is down.
pub(super) const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Inodes that a directory leaves free.
const INODES_MIN: u64 = 1000;
/// Tells directories apart, also one that was emptied from its earlier self.
const ID_FILE: &str = "archive-id";
/// Its UID identifies the cluster, because it cannot be deleted.
pub(crate) const IDENTIFYING_NAMESPACE: &str = "kube-system";

/// The messages are for operators: they name paths and S3 errors.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot access the directory or bucket: {0}")]
    Open(#[from] io::Error),
    #[error("{0}")]
    Request(String),
    #[error("the bucket refused a deletion: {0}")]
    Undeletable(String),
    #[error("the directory did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the object {0} is damaged")]
    Damaged(Key),
}

pub struct Store {
    backend: Backend,
    /// The client, and when it was opened.
    client: Mutex<Option<(Arc<dyn ObjectStore>, Instant)>>,
    id: OnceCell<String>,
    failure_logged: parking_lot::Mutex<Option<Instant>>,
}

/// The bytes of a directory's file system.
pub struct Disk {
    pub total: u64,
    /// Those that can be written.
    pub free: u64,
}

/// How close a directory is to refusing writes.
#[derive(Clone, Debug)]
pub struct Space {
    pub directory: PathBuf,
    /// 0 if the file system is out of inodes.
    pub free_bytes: u64,
    /// What must stay free.
    pub floor_bytes: u64,
}

impl Space {
    pub fn fits(&self, bytes: u64) -> bool {
        self.free_bytes >= self.floor_bytes.saturating_add(bytes)
    }

    /// Why `bytes` more do not fit.
    pub fn shortage(&self, bytes: u64) -> String {
        let wanted = if self.fits(0) { format!(" for {} MiB more", bytes.div_ceil(1 << 20)) } else { String::new() };
        format!(
            "{} has {} MiB free{wanted}, and {} MiB must stay free",
            self.directory.display(),
            self.free_bytes >> 20,
            self.floor_bytes >> 20
        )
    }
}

/// The prefix of this cluster's objects, so that clusters which share a bucket never delete each other's.
pub fn cluster_prefix(handles: &Handles) -> Result<Key, StatusError> {
    let uid = handles.namespace_uid(IDENTIFYING_NAMESPACE);
    uid.map(Key::from).ok_or_else(|| status::service_unavailable("the cluster is still starting"))
}

impl Store {
    /// Touches nothing yet, so that a broken archive does not keep the server from starting.
    pub fn new(backend: Backend) -> Store {
        Store { backend, client: Mutex::default(), id: OnceCell::new(), failure_logged: parking_lot::Mutex::default() }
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
        Ok(self.bounded(self.id.get_or_try_init(|| blocking(find))).await??)
    }

    /// Gives a directory that was emptied while the server ran its ID again. Returns whether that was needed.
    pub async fn restore_id(&self) -> Result<bool, Error> {
        let Some(dir) = self.directory().map(Path::to_owned) else { return Ok(false) };
        let id = self.id().await?.to_owned();
        let restore = move || {
            if fs::exists(dir.join(ID_FILE))? {
                return Ok(false);
            }
            create_directory(&dir)?;
            write_id(&dir, &id).map(|()| true)
        };
        Ok(self.bounded(blocking(restore)).await??)
    }

    pub async fn client(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        self.bounded(self.open()).await?
    }

    async fn open(&self) -> Result<Arc<dyn ObjectStore>, Error> {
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

    /// What users are told about a failure. The cause goes to the server's log.
    pub fn report(&self, what: &str, server: &str, error: &Error) -> StatusError {
        let mut logged = self.failure_logged.lock();
        if logged.is_none_or(|at| at.elapsed() > FAILURE_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(%error, "a request to {what} failed");
        }
        // A bucket's errors name its endpoint and its account.
        let cause = match self.backend {
            Backend::Directory(_) => format!(": {error}"),
            Backend::Bucket(_) => "; that server logs the cause".to_owned(),
        };
        status::service_unavailable(format!("{what} of server {server} is unavailable{cause}"))
    }

    /// A bucket's client has its own timeouts, which allow for a slow link.
    pub async fn bounded<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        match self.backend {
            Backend::Directory(_) => tokio::time::timeout(TIMEOUT, work).await.map_err(|_| Error::Timeout),
            Backend::Bucket(_) => Ok(work.await),
        }
    }

    /// `None`: there is no such object.
    pub async fn request<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<Option<T>, Error> {
        match self.bounded(request).await? {
            Ok(response) => Ok(Some(response)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.error(&error)),
        }
    }

    /// `None` for a bucket.
    pub fn disk(&self) -> Option<Disk> {
        let disk = self.directory()?.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok())?;
        // Some file systems have no inode limit, and report 0.
        let lacks_inodes = disk.files() > 0 && disk.files_available() < INODES_MIN;
        let free = if lacks_inodes { 0 } else { disk.blocks_available().saturating_mul(disk.fragment_size()) };
        Some(Disk { total: disk.blocks().saturating_mul(disk.fragment_size()), free })
    }

    /// `floor` gets the size of the file system. `None` for a bucket.
    pub fn space(&self, floor: impl FnOnce(u64) -> u64) -> Option<Space> {
        let disk = self.disk()?;
        Some(Space { directory: self.directory()?.to_owned(), free_bytes: disk.free, floor_bytes: floor(disk.total) })
    }

    /// Returns when the object is durable.
    pub async fn put(&self, key: &Key, object: Bytes) -> Result<(), Error> {
        self.bounded(self.client().await?.put(key, object.into())).await?.map(drop).map_err(|error| self.error(&error))
    }

    /// An object of more than `max_bytes` is damaged.
    pub async fn get(&self, key: &Key, max_bytes: u64) -> Result<Option<Bytes>, Error> {
        let Some(found) = self.request(self.client().await?.get(key)).await? else { return Ok(None) };
        if found.meta.size > max_bytes {
            return Err(Error::Damaged(key.clone()));
        }
        self.request(found.bytes()).await
    }

    pub async fn delete(&self, key: &Key) -> Result<(), Error> {
        match (self.bounded(self.client().await?.delete(key)).await?, &self.backend) {
            (Ok(()) | Err(object_store::Error::NotFound { .. }), _) => Ok(()),
            (Err(error), Backend::Bucket(bucket)) if is_refusal(&error) => {
                Err(Error::Undeletable(bucket.describe(&error)))
            }
            (Err(error), _) => Err(self.error(&error)),
        }
    }
}

/// Services refuse to delete a locked object with 400, 403, 405 or 409. `object_store` has some statuses only in its text.
fn is_refusal(error: &object_store::Error) -> bool {
    let text = connection_error::root(error).to_string();
    (400..410).flat_map(http::StatusCode::from_u16).any(|status| text.contains(&format!(": {status}: ")))
}

pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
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
    if let Some(id) = fs::read_to_string(dir.join(ID_FILE)).ok().filter(|id| api::names::dns_label(id).is_empty()) {
        return Ok(id);
    }
    let id = uuid::Uuid::new_v4().to_string();
    write_id(dir, &id)?;
    Ok(id)
}

fn write_id(dir: &Path, id: &str) -> io::Result<()> {
    let path = dir.join(ID_FILE);
    let write = || {
        fs::write(&path, id)?;
        [path.as_path(), dir].into_iter().try_for_each(|path| fs::File::open(path)?.sync_all())
    };
    write().map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use object_store::aws::AmazonS3Builder;
    use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
    use object_store::{ClientOptions, RetryConfig};

    use super::*;

    /// Responds to every request with this status, without a network.
    #[derive(Clone, Copy, Debug)]
    struct Service(u16);

    #[tonic::async_trait]
    impl HttpService for Service {
        async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
            Ok(http::Response::builder().status(self.0).body(String::new().into()).unwrap())
        }
    }

    impl HttpConnector for Service {
        fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
            Ok(HttpClient::new(*self))
        }
    }

    #[tokio::test]
    async fn a_refused_deletion_is_told_from_an_outage() {
        for (status, expected) in [(400, true), (403, true), (405, true), (409, true), (429, false), (503, false)] {
            let builder = AmazonS3Builder::new().with_bucket_name("b").with_endpoint("https://127.0.0.1");
            let builder = builder.with_access_key_id("id").with_secret_access_key("secret");
            let builder = builder.with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
            let bucket = builder.with_disable_bulk_delete(true).with_http_connector(Service(status)).build().unwrap();
            assert_eq!(is_refusal(&bucket.delete(&Key::from("a")).await.unwrap_err()), expected, "{status}");
        }
    }
}
