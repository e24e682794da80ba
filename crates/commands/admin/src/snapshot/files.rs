//! What `save`, `verify` and `restore` share about the files beside a snapshot.

use std::path::{Path, PathBuf};

use apiserver::file_backup::{Pool, Report};
use exit_code::Failure;
use serde_json::Value;
use server::backup::files::{Listing, own_pool, shared_pool};
use server::backup::location::Location;
use server::backup::name::Name;
use server::backup::s3::S3Flags;
use store::backup::Info;

/// The format of the snapshots of release 0.6.0, the first that saves files.
const FILES_FORMAT: u32 = 8;

/// The files of a backup, as a command reports them.
pub struct Files {
    pub location: Location,
    pub report: Report,
}

impl Files {
    pub fn to_json(&self) -> Value {
        let mut json = serde_json::json!(self.report);
        json["location"] = self.location.to_string().into();
        json
    }

    /// For the table.
    pub fn cell(&self) -> String {
        let Report { complete, whole, missing, .. } = &self.report;
        match missing.len() {
            _ if *complete => whole.to_string(),
            0 => "incomplete".to_owned(),
            missing => format!("{whole}/{}", whole + missing),
        }
    }

    pub fn note_omitted(&self) {
        if let count @ 1.. = self.report.omitted {
            eprintln!(
                "Not included: {count} other upload(s), result(s) and checkpoint(s). Request them with `snapshot save \
                 --include` or `server --snapshot-include`."
            );
        }
    }
}

/// Reads which files a snapshot lists. It is unpacked in the first of the `directories` in which that works.
pub fn read_listing(snapshot: &Path, directories: &[PathBuf]) -> Result<Listing, Failure> {
    let mut errors = Vec::new();
    for directory in directories {
        match tempfile::Builder::new().prefix(".raftsman-snapshot-").tempdir_in(directory) {
            Ok(work) => match Listing::read(snapshot, &work.path().join("unpacked")) {
                Ok(listing) => return Ok(listing),
                Err(error) => errors.push(error.to_string()),
            },
            Err(error) => errors.push(format!("cannot write to {}: {error}", directory.display())),
        }
    }
    let errors = errors.join("; ");
    Err(Failure::Failed(format!(
        "cannot read which files the snapshot lists: {errors}; set TMPDIR to a directory with room for the snapshot"
    )))
}

/// Where the files of a snapshot are, or should be.
pub struct Beside {
    pub location: Location,
    pub pool: Pool,
    pub exists: bool,
}

impl Beside {
    /// Where they belong. It looks at nothing.
    pub fn expected(snapshot: &Location, info: &Info, s3: &S3Flags) -> Beside {
        let location = match Name::parse(&snapshot.file_name()) {
            Some(_) => shared_pool(&snapshot.parent(), info.cluster_id),
            None => own_pool(snapshot),
        };
        Beside { pool: Pool::new(location.backend(s3)), location, exists: false }
    }

    /// Also finds those of a scheduled snapshot that has been renamed, or that a symbolic link names.
    pub async fn find(snapshot: &Location, info: &Info, s3: &S3Flags) -> Result<Beside, Failure> {
        let mut names = vec![snapshot.clone()];
        if let Location::Path(path) = snapshot {
            names.extend(path.canonicalize().ok().map(Location::Path));
        }
        for name in &names {
            for location in [own_pool(name), shared_pool(&name.parent(), info.cluster_id)] {
                let pool = Pool::new(location.backend(s3));
                if pool.exists().await.map_err(unreadable)? {
                    return Ok(Beside { location, pool, exists: true });
                }
            }
        }
        Ok(Beside::expected(snapshot, info, s3))
    }

    /// Whether the snapshot is of a release that saved no files, so that none can have been left behind.
    pub fn predates_files(&self, info: &Info) -> bool {
        !self.exists && info.format < FILES_FORMAT
    }

    /// Why files are missing, and what to do.
    pub fn advice(&self, info: &Info) -> String {
        let location = &self.location;
        if self.exists {
            format!(
                "{location} lacks them or has damaged copies; if you copied it from elsewhere, copy all of it again; \
                 otherwise delete any damaged files and take a new backup, or use an earlier one"
            )
        } else if self.predates_files(info) {
            format!(
                "{location} does not exist, and releases before 0.6.0 saved no files; unless it was left behind, keep \
                 a copy of a server's directory of files with this snapshot"
            )
        } else {
            format!(
                "{location} does not exist; a backup is the snapshot together with that directory, so copy it from \
                 where the snapshot was saved (`etcdctl snapshot save` saves no files)"
            )
        }
    }
}

pub fn unreadable(error: apiserver::file_backup::Error) -> Failure {
    Failure::Failed(format!("cannot read the backup's files: {error}"))
}
