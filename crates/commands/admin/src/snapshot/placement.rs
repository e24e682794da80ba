//! The step of a restore that puts the backup's files into the file store.

use std::path::{Path, PathBuf};

use apiserver::file_backup::{self, Catalog, Contents, Placement};
use exit_code::Failure;
use server::backup::file_store;
use server::backup::location::Location;
use server::backup::s3::S3Flags;
use store::backup::Info;

use super::files::{Beside, Files, unreadable};

const NOTHING_RESTORED: &str =
    "no store was restored; remove the cause and repeat the command, or restore without the files with --files off";

#[derive(Debug, clap::Args)]
pub struct FileFlags {
    /// File store of the restored server: a directory, s3://BUCKET/PREFIX, or `off` to restore no files. Nothing in it is
    /// deleted or overwritten [default: files in --data-dir]
    #[arg(long, value_name = "DIR|URL", env = "RAFTSMAN_FILES")]
    files: Option<PathBuf>,
}

impl FileFlags {
    pub fn path(&self) -> Option<&Path> {
        self.files.as_deref()
    }

    /// `None` for `off`.
    pub fn target(&self, data_dir: &Path, s3: &S3Flags) -> Result<Option<Location>, Failure> {
        let invalid = |error: server::backup::Error| Failure::Usage(format!("--files: {error}"));
        let target = file_store::location(self.files.as_deref(), data_dir).map_err(invalid)?;
        if let Some(target) = &target {
            file_store::require_usable(target, data_dir, s3).map_err(invalid)?;
        }
        Ok(target)
    }
}

/// What has become of the files.
pub struct Placed {
    /// `None` if the records stay as they are.
    pub placement: Option<Placement>,
    pub files: Files,
    /// Paragraphs for the operator.
    pub notes: Vec<String>,
}

pub async fn place(
    snapshot: &Location,
    info: &Info,
    catalog: &Catalog,
    target: Option<&Location>,
    s3: &S3Flags,
) -> Result<Placed, Failure> {
    let Some(target) = target.filter(|_| !catalog.is_empty()) else {
        let location = Beside::expected(snapshot, info, s3).location;
        let report = file_backup::Report { complete: catalog.is_empty(), ..Default::default() };
        let note = "No uploads or results were restored, because of --files off.";
        let notes = (!catalog.is_empty()).then(|| note.to_owned()).into_iter().collect();
        return Ok(Placed { placement: None, files: Files { location, report }, notes });
    };
    let beside = Beside::find(snapshot, info, s3).await.map_err(|failure| failure.and(NOTHING_RESTORED))?;
    let included = match beside.pool.included(info.revision).await {
        // The list only says what to expect. Whatever the backup has is restored.
        Err(file_backup::Error::Damaged(_)) => Contents::new(),
        included => included.map_err(|error| unreadable(error).and(NOTHING_RESTORED))?,
    };
    let placement = file_backup::restore(catalog, &beside.pool, &included, target.backend(s3)).await;
    let placement =
        placement.map_err(|error| Failure::Failed(format!("cannot restore the files: {error}; {NOTHING_RESTORED}")))?;

    let report = placement.report.clone();
    let mut notes = Vec::new();
    if report.whole > 0 {
        notes.push(format!(
            "{} upload(s), result(s) and checkpoint(s) are in {target}. The server needs that as its --files, and its user must own it.",
            report.whole
        ));
    }
    if report.omitted > 0 {
        notes.push(format!(
            "{} other(s) are neither in the backup nor in {target}, so `raftsman files list` shows them as lost.\n\
             If you still have the old file store, copy it there before you start the server.",
            report.omitted
        ));
    }
    if report.omitted > 0 && report.complete && !beside.exists {
        notes.push(format!(
            "{} does not exist. If the snapshot was saved with files, they belong there.",
            beside.location
        ));
    }
    if !report.complete {
        notes.push(format!(
            "Warning: the backup is incomplete: {}.\n{}.\n\
             What needs these files cannot run. Remove the restored store and repeat the restore with them, or upload them\n\
             again once the server runs. If they are in the old cluster's file store, start the server with that --files.",
            report.problem(),
            beside.advice(info)
        ));
    }
    Ok(Placed { placement: Some(placement), files: Files { location: beside.location, report }, notes })
}
