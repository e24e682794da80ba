//! `raftsman snapshot save|restore|verify`: backups of a store's content.

mod rewrite;

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use proto::etcdserverpb::SnapshotRequest;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store::backup::{self, BackupError, Changes, Info, NewMember};
use tempfile::NamedTempFile;

use super::print::{self, Format, Output, Table};
use super::store::{StoreConnection, refused};
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a snapshot of the store to a file and verify it
    #[command(after_help = "Example:\n  raftsman snapshot save monday.snapshot")]
    Save(SaveArgs),
    /// Restore a snapshot into a new data directory, as a new single-member cluster
    #[command(
        after_help = "Example:\n  raftsman snapshot restore monday.snapshot --name a --data-dir /var/lib/raftsman"
    )]
    Restore(RestoreArgs),
    /// Verify a snapshot file against its checksums
    #[command(after_help = "Example:\n  raftsman snapshot verify monday.snapshot")]
    Verify(VerifyArgs),
}

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Path of the snapshot file to create; it must not exist
    file: PathBuf,
    /// Save from the data directory of a stopped member, for use when the cluster has lost quorum. The snapshot may
    /// include writes that the cluster never acknowledged
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    store: StoreConnection,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Snapshot file written by `snapshot save`, or by `etcdctl snapshot save` from a Raftsman store
    file: PathBuf,
    /// Name of the restored member; start `raftsman server` with the same --name
    #[arg(long, env = "RAFTSMAN_NAME", default_value = "default")]
    name: String,
    /// Data directory to restore into, as for `raftsman server --data-dir`; it must not already contain a store
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR", default_value = "/var/lib/raftsman")]
    data_dir: PathBuf,
    /// Peer URL of the restored member, needed to add other members later; only the entry for --name is used
    #[arg(long, value_name = "NAME=URL", value_delimiter = ',', env = "RAFTSMAN_INITIAL_CLUSTER")]
    initial_cluster: Vec<String>,
    /// Suspend all CronJobs and unfinished Jobs, so that work that finished after the snapshot does not run again
    #[arg(long)]
    paused: bool,
    /// Raise the revision by at least this much. Needed only if this host's clock is behind the clock used for an
    /// earlier restore
    #[arg(long, value_name = "N", default_value_t = 0)]
    bump_revision: u64,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Snapshot file written by `snapshot save`
    file: PathBuf,
    #[command(flatten)]
    output: Output,
}

pub async fn run(command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save(args) => tell(&save(&args).await?, None, args.output.output),
        SnapshotCommand::Restore(args) => restore(&args),
        SnapshotCommand::Verify(args) => tell(&backup::verify(&args.file)?, None, args.output.output),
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
        Some(dir) => backup::salvage(&dir.join("store"), file.as_file_mut()).await?,
        None => {
            let session = args.store.open().await?;
            let mut client = MaintenanceClient::new(session.channel).max_decoding_message_size(usize::MAX);
            let mut parts = client.snapshot(SnapshotRequest {}).await.map_err(refused)?.into_inner();
            while let Some(part) = parts.message().await.map_err(refused)? {
                file.write_all(&part.blob).map_err(wrong)?;
            }
            file.as_file().sync_all().map_err(wrong)?;
        }
    }
    let info = backup::verify(file.path())?;
    keep_as(file, path).map_err(wrong)?;
    Ok(info)
}

/// A file beside `path`, of a name that nobody has, which goes unless it is kept. Its owner alone may read it, for it holds every
/// Secret.
fn begin(path: &Path) -> std::io::Result<NamedTempFile> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    tempfile::Builder::new().prefix(&format!("{name}.")).suffix(".part").tempfile_in(folder(path))
}

/// Gives the file its name, which nobody may have taken meanwhile.
fn keep_as(file: NamedTempFile, path: &Path) -> std::io::Result<()> {
    file.persist_noclobber(path).map_err(|error| error.error)?;
    File::open(folder(path))?.sync_all()
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let member = NewMember {
        name: args.name.clone(),
        peer_urls: own_urls(&args.initial_cluster, &args.name)?,
        ids: (rand::random_range(1..=u64::MAX), rand::random_range(1..=u64::MAX)),
    };
    let now = chrono::Utc::now();
    let mut rewriter = rewrite::Rewriter::new(args.paused, now);
    let changes = Changes {
        now: now.into(),
        bump_revision: args.bump_revision,
        rewrite: &mut |key, value| Ok(rewriter.edit(key, value)?),
    };
    let restored = backup::restore(&args.file, &args.data_dir.join("store"), &member, changes)?;
    eprintln!(
        "The new cluster starts at revision {}. Clients that watched the old cluster must relist.",
        restored.revision
    );
    eprintln!("Warning: Jobs and CronJob runs that finished after the snapshot was taken can run again.");
    if args.paused {
        let (jobs, cron_jobs) = (rewriter.jobs, rewriter.cron_jobs);
        eprintln!("Suspended {jobs} unfinished Job(s) and {cron_jobs} CronJob(s).\n{HOW_TO_RESUME}");
    } else {
        eprintln!(
            "To review them first, do not start the server: remove the restored store and restore with --paused."
        );
    }
    tell(&restored.info, Some(restored.revision), args.output.output)
}

const HOW_TO_RESUME: &str = "\
Start the server, delete the Jobs that must not run again, then resume the rest in all namespaces:
  raftsman job resume --restored
  raftsman cron resume --restored
A resumed CronJob treats every run since the snapshot as missed, and starts those that its catchUp and
startingDeadlineSeconds allow.";

fn own_urls(cluster: &[String], name: &str) -> Result<Vec<String>, Failure> {
    let mut urls = Vec::new();
    for member in cluster {
        let Some((of, url)) = member.split_once('=') else {
            return Err(Failure::Usage(format!("invalid --initial-cluster entry {member:?}: expected NAME=URL")));
        };
        if of == name {
            urls.push(url.to_owned());
        }
    }
    match urls.is_empty() && !cluster.is_empty() {
        true => Err(Failure::Usage(format!("--initial-cluster has no entry for {name:?}, the value of --name"))),
        false => Ok(urls),
    }
}

fn tell(info: &Info, restored_revision: Option<i64>, format: Format) -> Result<(), Failure> {
    let mut json = serde_json::json!({
        "revision": info.revision,
        "compactedRevision": info.compacted,
        "clusterId": format!("{:x}", info.cluster_id),
        "appliedIndex": info.applied_index,
        "members": info.members,
        "bytes": info.bytes,
    });
    if let Some(revision) = restored_revision {
        json["restoredRevision"] = revision.into();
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

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        Failure::Failed(error.to_string())
    }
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

    #[test]
    fn the_own_url_is_found() {
        let cluster = ["a=https://a:2380".to_owned(), "b=https://b:2380".to_owned()];
        assert_eq!(own_urls(&cluster, "b").unwrap(), ["https://b:2380"]);
        assert_eq!(own_urls(&[], "b").unwrap(), Vec::<String>::new());
        assert!(own_urls(&cluster, "c").is_err());
        assert!(own_urls(&["https://b".to_owned()], "b").is_err());
    }
}
