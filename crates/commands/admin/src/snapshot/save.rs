//! `raftsman snapshot save`. The snapshot comes first, so it is saved whatever happens to its files.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apiserver::blobs::Backend;
use apiserver::file_backup::{Access, Limits, ListName, Pool, Report, Saver};
use atomic_file::{parent, sync_dir};
use clap::Args;
use cli::print::Output;
use data_dir::owner::{self, Owner};
use exit_code::Failure;
use proto::etcdserverpb::SnapshotRequest;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use serde_json::Map;
use server::backup::file_store::FileStore;
use server::backup::files::{Include, Listing, own_pool};
use server::backup::location::Location;
use server::backup::s3::{Bucket, S3Flags, S3Url};
use server::backup::{Error, path_of};
use store::backup::{self, Info};
use tempfile::NamedTempFile;

use super::files::{Files, read_listing};
use super::output::tell;
use crate::store::{StoreConnection, refused, serves_reads};

pub const EXAMPLES: &str = "\
Examples:
  raftsman snapshot save backup.snap
  raftsman snapshot save s3://backups/monday.snap --include results,checkpoints";
/// Names the snapshot's list among its files.
const LABEL: &str = "saved";

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Path or s3:// URL of the snapshot to create; it must not exist. Its uploads go into FILE.files
    file: PathBuf,
    /// Other files to save; a comma-separated list. The uploads of CronJobs, PodTemplates and unfinished Jobs are always saved
    #[arg(long, value_name = "FILES", value_enum, value_delimiter = ',')]
    include: Vec<Include>,
    /// Save from the data directory of a stopped member; use this when the cluster has lost quorum. The snapshot may include
    /// writes that the cluster never acknowledged
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// File store to read first; needed only if it has moved, or for a stopped server of a release before 0.6.0 [default: the
    /// --files of the servers]
    #[arg(long, value_name = "DIR|URL", env = "RAFTSMAN_FILES")]
    files: Option<PathBuf>,
    #[command(flatten)]
    store: StoreConnection,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    output: Output,
}

/// A snapshot that has its name.
struct Saved {
    info: Info,
    file: File,
    /// Where it was written.
    directory: PathBuf,
}

pub async fn run(args: &SaveArgs) -> Result<(), Failure> {
    let target = Location::parse(&args.file)?;
    let named_store = args.files.as_deref().map(Location::parse).transpose();
    let named_store = named_store.map_err(|error| Failure::Usage(format!("--files: {error}")))?;
    if let Some(dir) = &args.data_dir {
        owner::require_readable(dir)?;
        // Opening the Raft log creates files.
        Owner::other_than_root(&dir.join("store")).map_or(Ok(()), Owner::own_new_files)?;
    }
    let saved = match &target {
        Location::Path(path) => save_to_file(args, path).await?,
        Location::S3(url) => save_to_bucket(args, url).await?,
    };
    let location = own_pool(&target);
    let report = match read_listing(&path_of(&saved.file), &[saved.directory.clone(), std::env::temp_dir()]) {
        Ok(listing) => save_files(args, &saved, &listing, named_store, &location).await,
        Err(failure) => Report::failed(failure.to_string()),
    };
    let files = Files { location, report };
    tell(&saved.info, &files, Map::new(), args.output.output)?;
    if !files.report.complete {
        return Err(Failure::Failed(format!(
            "{target} has all objects, but the backup is incomplete: {}; remove the cause, or name the file store with \
             --files, and save again; if the files are lost, upload them again or delete what needs them",
            files.report.problem()
        )));
    }
    if files.report.whole > 0 {
        eprintln!(
            "The backup is {target} together with {}. Copy both, and do not change the owner or mode of these files, which may be hard links into the file store.",
            files.location
        );
    }
    files.note_omitted();
    Ok(())
}

fn exists(name: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("{name} already exists; choose another name"))
}

/// Streams into a file beside, and gives it its name when it was read back and found whole.
async fn save_to_file(args: &SaveArgs, path: &Path) -> Result<Saved, Failure> {
    if path.exists() {
        return Err(exists(path.display()));
    }
    let wrong = |error: std::io::Error| Failure::Failed(format!("{}: {error}", path.display()));
    let mut file = begin(path).map_err(wrong)?;
    let info = write(args, file.as_file_mut(), path).await?;
    let file = keep_as(file, path).map_err(wrong)?;
    Ok(Saved { info, file, directory: parent(path).to_owned() })
}

async fn save_to_bucket(args: &SaveArgs, url: &S3Url) -> Result<Saved, Failure> {
    if url.file_name().is_none() {
        return Err(Failure::Usage(format!("{url} is a bucket; add the name of the snapshot")));
    }
    let bucket = Bucket::open(url, &args.s3)?;
    if bucket.exists(url).await? {
        return Err(exists(url));
    }
    let directory = std::env::temp_dir();
    let mut file = tempfile::tempfile_in(&directory).map_err(Error::file("write to", &directory))?;
    let info = write(args, &mut file, &directory).await?;
    let bytes = file.metadata().map_err(Error::file("read", &directory))?.len();
    bucket.upload(&file, bytes, url).await?;
    Ok(Saved { info, file, directory })
}

/// Writes the snapshot into `file`, and verifies it. `shown` is for messages.
async fn write(args: &SaveArgs, file: &mut File, shown: &Path) -> Result<Info, Failure> {
    let wrong = |error: std::io::Error| Failure::Failed(format!("{}: {error}", shown.display()));
    match &args.data_dir {
        Some(dir) => backup::salvage(&dir.join("store"), file).await.map_err(Failure::failed)?,
        None => {
            let session = args.store.open().await?;
            if !serves_reads(&session.channel, false).await {
                eprintln!(
                    "warning: no quorum confirms that this member is up to date, so the snapshot may lack recent writes; \
                     if other servers run, save one there"
                );
            }
            let mut client = MaintenanceClient::new(session.channel).max_decoding_message_size(usize::MAX);
            let mut parts = client.snapshot(SnapshotRequest {}).await.map_err(refused)?.into_inner();
            while let Some(part) = parts.message().await.map_err(refused)? {
                file.write_all(&part.blob).map_err(wrong)?;
            }
            file.sync_all().map_err(wrong)?;
        }
    }
    backup::verify(&path_of(file)).map_err(|error| Failure::Failed(format!("{}: {error}", shown.display())))
}

async fn save_files(
    args: &SaveArgs,
    saved: &Saved,
    listing: &Listing,
    named_store: Option<Location>,
    location: &Location,
) -> Report {
    let name = ListName { label: LABEL.to_owned(), revision: saved.info.revision };
    let mut saver = Saver::new(&listing.catalog, &Include::contents(&args.include), name);
    let reserved = listing.stores.values().map(|store| store.reserved_bytes(&saved.directory));
    let limits = Limits { floor_bytes: reserved.max().unwrap_or_default(), time: None };
    let access = access(args, &saved.info, listing, named_store);
    let pool = Pool::new(location.backend(&args.s3));
    let now = chrono::Utc::now().timestamp();
    let report = saver.attempt(&pool, &access, limits, now).await;
    // An earlier snapshot of this name may have been moved away without its files.
    if let Ok(count @ 1..) = pool.other_lists(saved.info.revision).await {
        eprintln!(
            "{location} also has the files of {count} earlier snapshot(s) of this name. Remove it with each snapshot."
        );
    }
    report
}

/// Every place that may have the cluster's files. Checksums show whether it does, so a wrong guess is harmless.
fn access(args: &SaveArgs, info: &Info, listing: &Listing, named_store: Option<Location>) -> Access {
    let pki_dir = args.store.pki_dir(args.data_dir.as_deref());
    let data_dir = args.data_dir.as_deref().or(pki_dir.as_deref().map(parent));
    let mut stores: Vec<Backend> = data_dir.map(|dir| Backend::Directory(dir.join("files"))).into_iter().collect();
    let mut recorded: Vec<&FileStore> = Vec::new();
    for (server, store) in &listing.stores {
        if info.members.contains(server) && !recorded.iter().any(|known| known.is_same(store)) {
            recorded.push(store);
            stores.extend(store.backends(&args.s3));
        }
    }
    stores.sort_by_key(|backend| matches!(backend, Backend::Bucket(_)));
    let named = named_store.map(|location| location.backend(&args.s3));
    let kubeconfig = pki_dir.map(|dir| dir.join("control-plane.kubeconfig")).filter(|path| path.exists());
    Access {
        stores: named.into_iter().chain(stores).collect(),
        peers: Some(Arc::new(server::Servers::new(kubeconfig))),
    }
}

/// Creates a temporary file with a unique name beside `path`. Only its owner can read it, because it holds every Secret.
fn begin(path: &Path) -> std::io::Result<NamedTempFile> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    tempfile::Builder::new().prefix(&format!("{name}.")).suffix(".part").tempfile_in(parent(path))
}

/// Gives the file its name, which nobody may have taken meanwhile.
fn keep_as(file: NamedTempFile, path: &Path) -> std::io::Result<File> {
    let file = file.persist_noclobber(path).map_err(|error| error.error)?;
    sync_dir(parent(path)).map(|()| file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_touches_no_file_of_others() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let part = folder.path().join("x.part");
        let path = folder.path().join("x.db");
        std::fs::write(&part, "mine").unwrap();
        let mut file = begin(&path).unwrap();
        let beside = file.path().to_owned();
        file.write_all(b"content").unwrap();
        assert_eq!(file.as_file().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        drop(file);
        assert!(!beside.exists(), "what was not kept goes");
        keep_as(begin(&path).unwrap(), &path).unwrap();
        assert!(keep_as(begin(&path).unwrap(), &path).is_err(), "the name is taken");
        assert_eq!(std::fs::read_to_string(&part).unwrap(), "mine");
    }
}
