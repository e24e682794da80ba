//! Where a server has its file store. Each server records that in the store, so every snapshot says where its files are.

use std::fs::File;
use std::path::{Path, PathBuf};

use apiserver::blobs::Backend;
use serde::{Deserialize, Serialize};

use super::location::{Location, is_off};
use super::s3::{Bucket, S3Flags};
use super::{Error, directory, mounts};

/// One [`FileStore`] for each server name is stored under this prefix.
pub const PREFIX: &str = "/registry/raftsman.io/snapshots/file-stores/";

/// It has absolute paths, and no secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FileStore {
    data_dir: PathBuf,
    location: String,
    #[serde(default)]
    s3: S3Flags,
}

/// What a value of `--files` means; `None` for `off`.
pub fn location(flag: Option<&Path>, data_dir: &Path) -> Result<Option<Location>, Error> {
    match flag {
        None => Ok(Some(Location::Path(data_dir.join("files")))),
        Some(value) if is_off(value) => Ok(None),
        Some(value) => Location::parse(value).map(Some),
    }
}

/// Checks what can be checked without a request, before a restore writes there.
pub fn require_usable(location: &Location, data_dir: &Path, s3: &S3Flags) -> Result<(), Error> {
    let problem = match location {
        Location::S3(url) => return Bucket::open(url, s3).map(drop),
        Location::Path(path) if path.exists() && !path.is_dir() => format!("{} is not a directory", path.display()),
        Location::Path(path) => match mounts::missing(path, data_dir) {
            Some(point) => format!("{} is in /etc/fstab but is not mounted; mount it", point.display()),
            None => return Ok(()),
        },
    };
    Err(Error::Setting(problem))
}

impl FileStore {
    /// `None` if the server stores no files.
    pub(crate) fn new(flag: Option<&Path>, data_dir: &Path, s3: &S3Flags) -> Option<FileStore> {
        let (location, s3) = match location(flag, data_dir).ok()?? {
            Location::Path(path) => (std::path::absolute(path).ok()?.to_str()?.to_owned(), S3Flags::default()),
            Location::S3(url) => (url.to_string(), s3.resolved()),
        };
        Some(FileStore { data_dir: std::path::absolute(data_dir).ok()?, location, s3 })
    }

    /// The ways to read it from this machine. A bucket is tried with its server's credentials, and then with the caller's.
    pub fn backends(&self, own: &S3Flags) -> Vec<Backend> {
        let Ok(location) = Location::parse(Path::new(&self.location)) else { return Vec::new() };
        let mut backends = vec![location.backend(&self.s3)];
        let other = self.s3.with_credentials_of(own);
        if matches!(location, Location::S3(_)) && other != self.s3 {
            backends.push(location.backend(&other));
        }
        backends
    }

    /// Whether both name one directory or prefix.
    pub fn is_same(&self, other: &FileStore) -> bool {
        self.location == other.location && self.s3 == other.s3
    }

    /// The bytes that must stay free in `directory`, because this server's store is on the same disk.
    pub fn reserved_bytes(&self, directory: &Path) -> u64 {
        let space = File::open(directory).and_then(|file| directory::space(&file, &self.data_dir, 0));
        space.map_or(0, |(_, reserved)| reserved)
    }
}
