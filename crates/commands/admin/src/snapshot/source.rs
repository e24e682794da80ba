//! Finds the snapshot that an argument of `verify` or `restore` means, and downloads it if necessary.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use data_dir::files;
use exit_code::Failure;
use server::backup::location::Location;
use server::backup::name::Name;
use server::backup::s3::{Bucket, S3Flags};
use server::backup::{self, Entry, Error};
use store::backup::BackupError;

/// A snapshot that can be read on this machine.
pub struct Source {
    /// Where it is kept.
    pub location: Location,
    path: PathBuf,
    /// The temporary file behind `path`.
    download: Option<File>,
}

impl Source {
    /// A download goes to an unnamed file in `scratch`.
    pub async fn fetch(argument: &Path, s3: &S3Flags, scratch: &Path) -> Result<Source, Failure> {
        let location = resolve(Location::parse(argument)?, s3).await?;
        let url = match location.clone() {
            Location::Path(path) => return Ok(Source { location, path, download: None }),
            Location::S3(url) => url,
        };
        let bucket = Bucket::open(&url, s3)?;
        files::make_private_folder(scratch)?;
        let failed = Error::file("write to", scratch);
        let mut file = tempfile::tempfile_in(scratch).map_err(&failed)?;
        bucket.download(&url, |chunk| file.write_all(chunk).map_err(&failed)).await?;
        Ok(Source { location, path: backup::path_of(&file), download: Some(file) })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Names a download by its URL.
    pub fn explain(&self, error: &BackupError) -> Failure {
        if self.download.is_none() {
            return Failure::failed(error);
        }
        Failure::Failed(error.to_string().replace(&self.path.display().to_string(), &self.location.to_string()))
    }
}

/// Replaces a directory or prefix by its newest snapshot.
async fn resolve(location: Location, s3: &S3Flags) -> Result<Location, Failure> {
    let entries = match &location {
        Location::Path(path) if !path.is_dir() => return Ok(location),
        // Reading a scheduled snapshot by its name needs no permission to list.
        Location::S3(url) if url.file_name().and_then(Name::parse).is_some() => return Ok(location),
        _ => location.list(s3).await?,
    };
    if entries.is_empty() && matches!(&location, Location::S3(url) if url.file_name().is_some()) {
        return Ok(location);
    }
    match newest_of_each_cluster(&location, &entries, s3).await?[..] {
        [] => Err(Failure::Failed(format!("{location} contains no scheduled snapshot; specify a snapshot file"))),
        [name] => {
            let newest = location.join(name);
            eprintln!("Using the newest of {} snapshot(s): {newest}", entries.len());
            if entries.iter().any(|entry| entry.name > name) {
                eprintln!("Others have a later date but an older revision, so a server's clock was wrong.");
            }
            Ok(newest)
        }
        ref names => {
            let candidates: Vec<String> = names.iter().map(|name| location.join(*name).to_string()).collect();
            Err(Failure::Failed(format!(
                "{location} contains snapshots of {} clusters (each restore starts a new one); specify a snapshot; the \
                 newest of each are: {}",
                names.len(),
                candidates.join(", ")
            )))
        }
    }
}

/// The snapshots with the highest revision. `entries` are sorted by date, and the result has the latest date first.
async fn newest_of_each_cluster(location: &Location, entries: &[Entry], s3: &S3Flags) -> Result<Vec<Name>, Error> {
    let names: Vec<Name> = entries.iter().rev().map(|entry| entry.name).collect();
    let revisions = backup::revision::read(location, names.clone(), s3).await?;
    let mut newest = BTreeMap::new();
    for (name, revision) in names.into_iter().zip(revisions) {
        match (newest.get(&name.cluster), revision) {
            (Some(_), Err(error)) => eprintln!("Warning: {error}; assuming that it is as old as its name says"),
            (Some((highest, _)), Ok(revision)) if revision <= *highest => {}
            // If the latest by date is unreadable, choosing it reports that, instead of silently restoring less.
            (_, revision) => {
                newest.insert(name.cluster, (revision.unwrap_or(i64::MAX), name));
            }
        }
    }
    let mut names: Vec<Name> = newest.into_values().map(|(_, name)| name).collect();
    names.sort_by(|a, b| b.cmp(a));
    Ok(names)
}
