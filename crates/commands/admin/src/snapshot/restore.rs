//! `raftsman snapshot restore`.
//!
//! ```text
//!   fetch --> build the store beside its place --> check the key --> add the files to the file store
//!         --> build the store again, with their records --> write the PKI directory --> move the store in
//! ```
//!
//! The store comes last, so a restore that fails or is interrupted can simply be repeated.

use std::path::PathBuf;

use apiserver::file_backup::Placement;
use chrono::{DateTime, Utc};
use clap::Args;
use cli::print::Output;
use data_dir::owner::Owner;
use exit_code::Failure;
use server::backup::s3::S3Flags;
use store::backup::{self, Changes, Edit, NewMember, Staged};

use super::inventory::Inventory;
use super::keys::{KeyFlags, Keys};
use super::output::tell;
use super::placement::{FileFlags, place};
use super::rewrite::Rewriter;
use super::source::Source;

pub const EXAMPLES: &str = "\
Examples:
  raftsman snapshot restore s3://backups/prod --recovery-key recovery.key
  raftsman snapshot restore backup.snap --name a --data-dir /var/lib/raftsman";
/// The name of a member of a `pki create` cluster that has no `--name`.
const DEFAULT_NAME: &str = "default";

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Path or s3:// URL of a snapshot, or of a directory or prefix, whose newest scheduled snapshot is used
    file: PathBuf,
    /// Name of the restored member; start `raftsman server` with the same --name, or without one if the cluster
    /// was created with --init [default: the host name for such a cluster, otherwise `default`]
    #[arg(long, env = "RAFTSMAN_NAME")]
    name: Option<String>,
    /// Data directory to restore into: the --data-dir of `raftsman server`; it must not already contain a store
    #[arg(long, value_name = "DIR", env = "RAFTSMAN_DATA_DIR", default_value = "/var/lib/raftsman")]
    data_dir: PathBuf,
    /// Peer URL of the restored member, needed to add other members later; only the entry for --name is used
    #[arg(long, value_name = "NAME=URL", value_delimiter = ',', env = "RAFTSMAN_INITIAL_CLUSTER")]
    initial_cluster: Vec<String>,
    /// Pause all CronJobs, unfinished Jobs and unstarted Pods until `resume --restored`. This is the default
    #[arg(long)]
    paused: bool,
    /// Pause nothing. Work that finished after the snapshot then runs again as soon as the server starts
    #[arg(long, conflicts_with = "paused")]
    no_pause: bool,
    /// The server's configuration file; its data-dir, name, pki-dir, initial-cluster, files and s3-* settings apply [default:
    /// /etc/raftsman/server.toml if it exists, unless --data-dir is set]
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_CONFIG")]
    config: Option<PathBuf>,
    /// Raise the revision by at least this much. Needed only if this host's clock is behind the clock used for an
    /// earlier restore
    #[arg(long, value_name = "N", default_value_t = 0)]
    bump_revision: u64,
    #[command(flatten)]
    keys: KeyFlags,
    #[command(flatten)]
    files: FileFlags,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    output: Output,
}

/// A store that has been built, and what was found in it.
struct Prepared {
    name: String,
    store: Staged,
    rewriter: Rewriter,
    inventory: Inventory,
}

pub async fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let now = Utc::now();
    if let Some(config) = &args.config {
        eprintln!("Using the server's settings in {}.", config.display());
    }
    // First, because it does not reach the threads that have started. A new machine may have no data directory yet.
    let owner = Owner::other_than_root(&args.data_dir).or_else(|| Owner::other_than_root(args.files.path()?));
    owner.map_or(Ok(()), Owner::own_new_files)?;
    let keys = Keys::read(&args.keys, &args.data_dir)?;
    let target = args.files.target(&args.data_dir, &args.s3)?;
    // Whether the cluster is managed is known only once the store is built, which needs the name.
    let managed_name = keys.server_name().filter(|_| args.name.is_none());
    let name = args.name.as_deref().or(managed_name.as_deref()).unwrap_or(DEFAULT_NAME);
    let source = Source::fetch(&args.file, &args.s3, &args.data_dir).await?;
    let mut prepared = prepare(args, &source, &keys, name, None, now)?;
    if managed_name.is_some() && !prepared.inventory.is_managed() {
        drop(prepared);
        prepared = prepare(args, &source, &keys, DEFAULT_NAME, None, now)?;
    }
    keys.require(&prepared.inventory)?;
    let info = prepared.store.info().clone();
    let placed = place(&source.location, &info, &prepared.inventory.files, target.as_ref(), &args.s3).await?;
    if let Some(placement) = &placed.placement {
        let name = prepared.name.clone();
        drop(prepared);
        prepared = prepare(args, &source, &keys, &name, Some(placement), now)?;
    }
    let Prepared { name, store, rewriter, inventory } = prepared;
    let how_to_start = keys.install(&inventory, &name, now)?;
    let revision = store.commit().map_err(Failure::failed)?.revision;

    eprintln!("The new cluster starts at revision {revision}. Clients that watched the old cluster must relist.");
    let Rewriter { jobs, cron_jobs, pods, .. } = rewriter;
    let pause = match args.no_pause {
        true => NOT_PAUSED.to_owned(),
        false => format!(
            "Paused {jobs} unfinished Job(s), {cron_jobs} CronJob(s) and {pods} Pod(s) without a Job, because work \
             that finished\nafter the snapshot was taken can run again.\n{HOW_TO_RESUME}"
        ),
    };
    for paragraph in inventory.report().iter().chain(&how_to_start).chain([&pause]).chain(&placed.notes) {
        eprintln!("\n{paragraph}");
    }
    let mut details = inventory.to_json();
    details.insert("restoredRevision".to_owned(), revision.into());
    details.insert("paused".to_owned(), (!args.no_pause).into());
    tell(&info, &placed.files, details, args.output.output)
}

/// With a `placement`, the records of the files say what has become of them.
fn prepare(
    args: &RestoreArgs,
    source: &Source,
    keys: &Keys,
    name: &str,
    placement: Option<&Placement>,
    now: DateTime<Utc>,
) -> Result<Prepared, Failure> {
    let member = NewMember {
        name: name.to_owned(),
        peer_urls: own_urls(&args.initial_cluster, name)?,
        ids: (rand::random_range(1..=u64::MAX), rand::random_range(1..=u64::MAX)),
    };
    let mut rewriter = Rewriter::new(args.paused || !args.no_pause, now);
    let mut inventory = Inventory::new(keys.mode(), now);
    let record = |key: &[u8], value: &[u8]| placement?.edit(str::from_utf8(key).ok()?, value);
    let changes = Changes {
        now: now.into(),
        bump_revision: args.bump_revision,
        rewrite: &mut |key, value| match (inventory.visit(key, value), record(key, value)) {
            (Edit::Keep, Some(record)) => Ok(Edit::Put(record)),
            (Edit::Keep, None) => Ok(rewriter.edit(key, value)?),
            (edit, _) => Ok(edit),
        },
    };
    let staged = backup::stage(source.path(), &args.data_dir.join("store"), &member, changes);
    let store = staged.map_err(|error| source.explain(&error))?;
    inventory.finish();
    Ok(Prepared { name: member.name, store, rewriter, inventory })
}

const NOT_PAUSED: &str = "\
Warning: Jobs and CronJob runs that finished after the snapshot was taken can run again. To review them first, do not start
the server: remove the restored store, and restore without --no-pause.";

const HOW_TO_RESUME: &str = "\
Next steps:
  1. Start the server, and wait until `raftsman node list` shows the nodes as Ready.
  2. Delete what must not run again: see `raftsman job list --all-namespaces`.
  3. Resume the rest, in all namespaces. None of it starts before:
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_url_is_found() {
        let cluster = ["a=https://a:2380".to_owned(), "b=https://b:2380".to_owned()];
        assert_eq!(own_urls(&cluster, "b").unwrap(), ["https://b:2380"]);
        assert_eq!(own_urls(&[], "b").unwrap(), Vec::<String>::new());
        assert!(own_urls(&cluster, "c").is_err());
        assert!(own_urls(&["https://b".to_owned()], "b").is_err());
    }
}
