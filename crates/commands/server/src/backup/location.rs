//! Where snapshots are: a path or an `s3://` URL.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apiserver::blobs::Backend;
use object_store::ObjectStore;
use sha2::{Digest, Sha256};

use super::name::Name;
use super::s3::{self, Bucket, S3Flags, S3Url};
use super::{Entry, Error, directory};

/// A directory, a prefix in a bucket, or one snapshot in either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Path(PathBuf),
    S3(S3Url),
}

/// Whether the value of `--files` or `--log-archive` means that nothing is stored.
pub fn is_off(value: &Path) -> bool {
    value.as_os_str().eq_ignore_ascii_case("off")
}

impl Location {
    /// The default destination of a server.
    pub fn default_in(data_dir: &Path) -> Location {
        Location::Path(data_dir.join("snapshots"))
    }

    /// Interprets a path argument. A path that exists is never taken for a URL.
    pub fn parse(path: &Path) -> Result<Location, Error> {
        match path.to_str().and_then(|text| text.split_once("://")).filter(|_| !path.exists()) {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => S3Url::parse(rest).map(Location::S3),
            // Only the scheme is shown, because the rest may contain a password.
            Some((scheme, _)) => Err(Error::Setting(format!(
                "{scheme}:// URLs are not supported; use a path or s3://BUCKET/PREFIX, and --s3-endpoint for the \
                 address of the S3 service"
            ))),
            None if path.to_string_lossy().starts_with("s3:") && !path.exists() => {
                Err(Error::Setting("an S3 URL has the form s3://BUCKET/PREFIX".to_owned()))
            }
            None => Ok(Location::Path(path.to_owned())),
        }
    }

    pub fn join(&self, name: impl fmt::Display) -> Location {
        match self {
            Location::Path(path) => Location::Path(path.join(name.to_string())),
            Location::S3(url) => Location::S3(url.join(name)),
        }
    }

    /// The last segment; empty if there is none.
    pub fn file_name(&self) -> String {
        match self {
            Location::Path(path) => path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            Location::S3(url) => url.file_name().unwrap_or_default().to_owned(),
        }
    }

    /// The directory or prefix that has this file.
    pub fn parent(&self) -> Location {
        match self {
            Location::Path(path) => Location::Path(path.parent().unwrap_or(path).to_owned()),
            Location::S3(url) => Location::S3(url.parent()),
        }
    }

    /// This directory or prefix as a store of blobs. It touches nothing yet.
    pub fn backend(&self, s3: &S3Flags) -> Backend {
        match self {
            Location::Path(path) => Backend::Directory(path.clone()),
            Location::S3(url) => Backend::Bucket(Arc::new(Prefix { url: url.clone(), flags: s3.clone() })),
        }
    }

    /// The scheduled snapshots of all clusters directly in this location, oldest first.
    pub async fn list(&self, s3: &S3Flags) -> Result<Vec<Entry>, Error> {
        let mut entries = match self {
            Location::Path(path) => directory::list(path).await?,
            Location::S3(url) => Bucket::open(url, s3)?.list(url).await?,
        };
        entries.sort();
        Ok(entries)
    }

    /// Deletes these snapshots. One that is already gone is not an error.
    pub(crate) async fn delete(&self, names: &[Name], s3: &S3Flags) -> Result<(), Error> {
        let mut outcome = Ok(());
        // One file that cannot be deleted must not keep the others.
        match self {
            Location::Path(path) => {
                for name in names {
                    outcome = outcome.and(directory::delete(&path.join(name.to_string())).await);
                }
            }
            Location::S3(url) => {
                let bucket = Bucket::open(url, s3)?;
                for name in names {
                    outcome = outcome.and(bucket.delete(&url.join(*name)).await);
                }
            }
        }
        outcome
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Path(path) => path.display().fmt(f),
            Location::S3(url) => url.fmt(f),
        }
    }
}

#[derive(Debug)]
struct Prefix {
    url: S3Url,
    flags: S3Flags,
}

impl apiserver::blobs::Bucket for Prefix {
    fn id(&self) -> String {
        let endpoint = self.flags.endpoint().ok().flatten().map(String::from).unwrap_or_default();
        format!("{:.32x}", Sha256::digest(format!("{endpoint} {}", self.url)))
    }

    fn open(&self, stall: Duration) -> std::io::Result<Arc<dyn ObjectStore>> {
        Ok(Bucket::open_with_timeout(&self.url, &self.flags, stall).map_err(std::io::Error::other)?.below(&self.url))
    }

    fn describe(&self, error: &object_store::Error) -> String {
        format!("{}: {}", self.url, s3::reason(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_does_not_become_a_directory() {
        let parse = |text: &str| Location::parse(Path::new(text)).map(|location| location.to_string());
        assert_eq!(parse("S3://bucket/a/b/").unwrap(), "s3://bucket/a/b");
        assert_eq!(parse("s3://bucket").unwrap(), "s3://bucket");
        assert_eq!(parse("backups/s3").unwrap(), "backups/s3");
        for wrong in ["s3://", "s3:///a", "s3:/bucket", "gs://bucket", "s3://id:hunter2@bucket", "s3://b/a/../c"] {
            let error = parse(wrong).unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
