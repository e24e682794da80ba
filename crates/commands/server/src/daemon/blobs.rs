//! What the log archive and the files of Jobs share: the syntax of their flags, and access to S3.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apiserver::blobs::{Backend, Config};
use data_dir::member::MemberFiles;
use exit_code::Failure;
use pacing::duration;

use super::peers::Servers;
use crate::backup::location::{Location, is_off};
use crate::backup::s3::{Bucket, S3Flags};

pub fn retention(text: &str, instead: &str) -> Result<Duration, String> {
    let age = duration::parse(text).map_err(|error| error.to_string())?;
    if age.as_secs() == 0 {
        return Err(format!("the minimum is 1s; use {instead}"));
    }
    Ok(age)
}

pub fn size(text: &str) -> Result<u64, &'static str> {
    super::sizes::bytes(text).ok_or("expected a size such as 500Mi or 10Gi")
}

pub fn max_size(text: &str) -> Result<u64, &'static str> {
    size(text).ok().filter(|bytes| *bytes >= 64 << 10).ok_or("expected a size of at least 64Ki, such as 10Gi")
}

/// The directory that `--FLAG` names; `None` for a bucket or `off`.
pub fn directory(flag: &str, value: Option<&Path>, data_dir: &Path) -> Option<PathBuf> {
    let Some(value) = value else { return Some(data_dir.join(flag)) };
    match Location::parse(value) {
        Ok(Location::Path(path)) if !is_off(value) => Some(path),
        _ => None,
    }
}

/// The settings that follow from the value of `--FLAG`. The default is the directory FLAG in `data_dir`. `content` is for messages.
pub fn config(
    (flag, content): (&str, &str),
    value: Option<&Path>,
    data_dir: Option<&Path>,
    s3: &S3Flags,
    files: Option<&MemberFiles>,
) -> Result<Config, Failure> {
    let invalid = |error| Failure::Usage(format!("--{flag}: {error}"));
    let backend = match value {
        None => data_dir.map(|dir| Backend::Directory(dir.join(flag))),
        Some(path) if is_off(path) => None,
        Some(path) => Some(match Location::parse(path).map_err(invalid)? {
            Location::Path(dir) if dir.exists() && !dir.is_dir() => {
                return Err(Failure::Usage(format!("--{flag}: {} is not a directory", dir.display())));
            }
            Location::Path(dir) => {
                // A broken archive must not keep the server from starting.
                if let Some(point) = crate::backup::mounts::missing(&dir, data_dir.unwrap_or(Path::new("/"))) {
                    tracing::warn!(
                        "--{flag}: {} is in /etc/fstab but is not mounted, so {content} go to the local disk; \
                             mount it and restart the server",
                        point.display()
                    );
                }
                Backend::Directory(dir)
            }
            Location::S3(url) => {
                // Checks the flags and the credentials. The bucket itself may be down.
                Bucket::open(&url, s3).map_err(invalid)?;
                Location::S3(url).backend(s3)
            }
        }),
    };
    let kubeconfig = files.map(|files| files.path("control-plane.kubeconfig"));
    Ok(Config { backend, peers: Some(Arc::new(Servers::new(kubeconfig))), ..Config::default() })
}
