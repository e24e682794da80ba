//! The flags for the uploads and results of Jobs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use apiserver::blobs::Config;
use data_dir::member::MemberFiles;
use exit_code::Failure;

use super::blobs::{self, max_size, size};
use super::needs::{BlobContent, BlobDirectory};
use crate::backup::file_store::FileStore;
use crate::backup::s3::S3Flags;

/// Shared by `dev`, `server` and `apiserver`.
#[derive(Clone, Debug, clap::Args)]
pub struct JobFilesFlags {
    /// Where the uploads and results of Jobs are kept: a directory, s3://BUCKET/PREFIX, or `off` [default: files in
    /// --data-dir; off for `apiserver`]
    #[arg(long, value_name = "DIR|URL", env = "RAFTSMAN_FILES")]
    files: Option<PathBuf>,
    /// Delete the results of Jobs at this age, from 1s to 3650d. Set the same on every server [default: keep them for 30d,
    /// and then until their space is needed]
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_FILES_RETENTION")]
    #[arg(value_parser = |text: &str| blobs::retention(text, "--files off to keep no files"))]
    files_retention: Option<Duration>,
    /// Uncompressed size of all uploads and results at which more are refused; at least 64Ki. Set the same on every server
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_FILES_MAX_SIZE", default_value = "100Gi", value_parser = max_size)]
    files_max_size: u64,
    /// Free space that the directory of --files leaves on its file system. On a large disk it leaves up to five times the
    /// store's quota
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_FILES_MIN_FREE", default_value = "5Gi", value_parser = size)]
    files_min_free: u64,
}

impl JobFilesFlags {
    pub fn needs(&self, data_dir: &Path) -> Option<BlobDirectory> {
        let path = blobs::directory("files", self.files.as_deref(), data_dir)?;
        Some(BlobDirectory { content: BlobContent::Files, path, min_free_bytes: self.files_min_free })
    }

    /// What `snapshot save` needs to find the files; `None` if this server stores none.
    pub fn file_store(&self, data_dir: &Path, s3: &S3Flags) -> Option<FileStore> {
        FileStore::new(self.files.as_deref(), data_dir, s3)
    }

    /// The settings without this server's name and URL. `data_dir` is `None` for a daemon that has none.
    pub fn config(
        &self,
        data_dir: Option<&Path>,
        s3: &S3Flags,
        credentials: Option<&MemberFiles>,
    ) -> Result<Config, Failure> {
        Ok(Config {
            max_age: self.files_retention,
            max_bytes: self.files_max_size,
            min_free_bytes: self.files_min_free,
            ..blobs::config(("files", "files"), self.files.as_deref(), data_dir, s3, credentials)?
        })
    }
}
