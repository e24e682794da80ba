//! The flags of the log archive.

use std::path::{Path, PathBuf};
use std::time::Duration;

use apiserver::blobs::Config;
use data_dir::member::MemberFiles;
use exit_code::Failure;

use super::blobs::{self, max_size, size};
use super::needs::{BlobContent, BlobDirectory};
use crate::backup::s3::S3Flags;

/// Shared by `dev`, `server` and `apiserver`.
#[derive(Clone, Debug, clap::Args)]
pub struct LogArchiveFlags {
    /// Where the logs of Jobs are kept after their Pods are gone: a directory, s3://BUCKET/PREFIX, or `off` [default:
    /// log-archive in --data-dir; off for `apiserver`]
    #[arg(long, value_name = "DIR|URL", env = "RAFTSMAN_LOG_ARCHIVE")]
    log_archive: Option<PathBuf>,
    /// Delete archived logs at this age, from 1s to 3650d. Set the same on every server [default: keep them while their Job or
    /// its record exists and their space is not needed]
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_LOG_ARCHIVE_RETENTION")]
    #[arg(value_parser = |text: &str| blobs::retention(text, "--log-archive off to keep no logs"))]
    log_archive_retention: Option<Duration>,
    /// Size of this server's log archive directory, or of the bucket prefix, at which the oldest logs are deleted; at least 64Ki
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_LOG_ARCHIVE_MAX_SIZE", default_value = "10Gi")]
    #[arg(value_parser = max_size)]
    log_archive_max_size: u64,
    /// Free space that the log archive directory leaves on its file system
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_LOG_ARCHIVE_MIN_FREE", default_value = "2Gi", value_parser = size)]
    log_archive_min_free: u64,
}

impl LogArchiveFlags {
    pub fn needs(&self, data_dir: &Path) -> Option<BlobDirectory> {
        let path = blobs::directory("log-archive", self.log_archive.as_deref(), data_dir)?;
        Some(BlobDirectory { content: BlobContent::Logs, path, min_free_bytes: self.log_archive_min_free })
    }

    /// The settings without this server's name and URL. `data_dir` is `None` for a daemon that has none.
    pub fn config(
        &self,
        data_dir: Option<&Path>,
        s3: &S3Flags,
        files: Option<&MemberFiles>,
    ) -> Result<Config, Failure> {
        Ok(Config {
            max_age: self.log_archive_retention,
            max_bytes: self.log_archive_max_size,
            min_free_bytes: self.log_archive_min_free,
            ..blobs::config(("log-archive", "logs"), self.log_archive.as_deref(), data_dir, s3, files)?
        })
    }
}
