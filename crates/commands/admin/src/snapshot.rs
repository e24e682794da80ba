//! `raftsman snapshot save|list|restore|verify`: backups of a store's content.

mod inventory;
mod keys;
mod list;
mod restore;
mod rewrite;
mod source;

use std::io::Write;
use std::path::{Path, PathBuf};

use atomic_file::{parent, sync_dir};
use clap::{Args, Subcommand};
use cli::print::{self, Format, Output, Table};
use data_dir::owner::{self, Owner};
use exit_code::Failure;
use proto::etcdserverpb::SnapshotRequest;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use serde_json::{Map, Value};
use server::backup::s3::S3Flags;
use store::backup::{self, Info};
use tempfile::NamedTempFile;

use super::store::{StoreConnection, refused, serves_reads};
use source::Source;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a snapshot of the store to a file and verify it
    #[command(after_help = "Example:\n  raftsman snapshot save monday.snapshot")]
    Save(SaveArgs),
    /// List the scheduled snapshots in a directory or an S3 bucket
    #[command(after_help = "Examples:\n  raftsman snapshot list\n  raftsman snapshot list s3://backups/prod")]
    List(list::ListArgs),
    /// Restore a snapshot into a new data directory, as a new single-member cluster
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
    /// Verify a snapshot file against its checksums
    #[command(after_help = "Example:\n  raftsman snapshot verify monday.snapshot")]
    Verify(VerifyArgs),
}

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Path of the snapshot file to create; it must not exist
    file: PathBuf,
    /// Save from the data directory of a stopped member; use this when the cluster has lost quorum. The snapshot may include
    /// writes that the cluster never acknowledged
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    store: StoreConnection,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Path or s3:// URL of a snapshot, or of a directory or prefix, whose newest scheduled snapshot is used
    file: PathBuf,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    output: Output,
}

pub async fn run(command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save(args) => tell(&save(&args).await?, Map::new(), args.output.output),
        SnapshotCommand::List(args) => list::run(&args).await,
        SnapshotCommand::Restore(args) => {
            let (info, details) = restore::run(&args).await?;
            tell(&info, details, args.output.output)
        }
        SnapshotCommand::Verify(args) => {
            let source = Source::fetch(&args.file, &args.s3, &std::env::temp_dir()).await?;
            let info = backup::verify(source.path()).map_err(|error| source.explain(&error))?;
            tell(&info, Map::new(), args.output.output)
        }
    }
}

/// Streams into a file beside, and gives it its name when it was read back and found whole.
async fn save(args: &SaveArgs) -> Result<Info, Failure> {
    let path = &args.file;
    if path.exists() {
        return Err(Failure::Failed(format!("{} already exists; choose another name", path.display())));
    }
    let wrong = |error: std::io::Error| Failure::Failed(format!("{}: {error}", path.display()));
    let mut file = begin(path).map_err(wrong)?;
    match &args.data_dir {
        Some(dir) => {
            let store = dir.join("store");
            owner::require_readable(dir)?;
            // Opening the Raft log creates files.
            Owner::other_than_root(&store).map_or(Ok(()), Owner::own_new_files)?;
            backup::salvage(&store, file.as_file_mut()).await.map_err(Failure::failed)?;
        }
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
            file.as_file().sync_all().map_err(wrong)?;
        }
    }
    let info = backup::verify(file.path()).map_err(Failure::failed)?;
    keep_as(file, path).map_err(wrong)?;
    Ok(info)
}

/// A file beside `path`, of a name that nobody has, which goes unless it is kept. Its owner alone may read it, for it holds every
/// Secret.
fn begin(path: &Path) -> std::io::Result<NamedTempFile> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    tempfile::Builder::new().prefix(&format!("{name}.")).suffix(".part").tempfile_in(parent(path))
}

/// Gives the file its name, which nobody may have taken meanwhile.
fn keep_as(file: NamedTempFile, path: &Path) -> std::io::Result<()> {
    file.persist_noclobber(path).map_err(|error| error.error)?;
    sync_dir(parent(path))
}

/// `details` are further fields for JSON and YAML.
fn tell(info: &Info, details: Map<String, Value>, format: Format) -> Result<(), Failure> {
    let mut json = serde_json::json!({
        "revision": info.revision,
        "compactedRevision": info.compacted,
        "clusterId": format!("{:x}", info.cluster_id),
        "appliedIndex": info.applied_index,
        "members": info.members,
        "bytes": info.bytes,
    });
    for (field, value) in details {
        json[field] = value;
    }
    match format {
        Format::Json | Format::Yaml => print::value(&json, format)?,
        Format::Name => println!("revision/{}", info.revision),
        Format::Table | Format::Wide => {
            let mut table = Table::new(&["REVISION", "COMPACTED", "CLUSTER", "MEMBERS", "BYTES"]);
            table.row([
                info.revision.to_string(),
                info.compacted.to_string(),
                format!("{:x}", info.cluster_id),
                info.members.join(","),
                info.bytes.to_string(),
            ]);
            print!("{}", table.render());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_touches_no_file_of_others() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let (part, path) = (folder.path().join("x.part"), folder.path().join("x.db"));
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
