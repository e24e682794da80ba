//! `raftsman snapshot restore`.
//!
//! ```text
//!   fetch --> build the store beside its place --> check the key --> write the PKI directory --> move the store in
//! ```
//!
//! The store comes last, so a restore that fails or is interrupted can simply be repeated.

use std::path::PathBuf;

use chrono::{DateTime, Utc};
use clap::Args;
use cli::print::Output;
use exit_code::Failure;
use serde_json::{Map, Value};
use server::backup::s3::S3Flags;
use store::backup::{self, Changes, Edit, Info, NewMember, Staged};

use super::inventory::Inventory;
use super::keys::{KeyFlags, Keys};
use super::rewrite::Rewriter;
use super::source::Source;

pub const EXAMPLES: &str = "\
Examples:
  raftsman snapshot restore s3://backups/prod --recovery-key recovery.key --paused
  raftsman snapshot restore monday.snapshot --name a --data-dir /var/lib/raftsman";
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
    /// Suspend all CronJobs and unfinished Jobs. Otherwise, work that finished after the snapshot runs again
    #[arg(long)]
    paused: bool,
    /// Raise the revision by at least this much. Needed only if this host's clock is behind the clock used for an
    /// earlier restore
    #[arg(long, value_name = "N", default_value_t = 0)]
    bump_revision: u64,
    #[command(flatten)]
    keys: KeyFlags,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    pub output: Output,
}

/// A store that has been built, and what was found in it.
struct Prepared {
    name: String,
    store: Staged,
    rewriter: Rewriter,
    inventory: Inventory,
}

/// Returns the snapshot's description, and further fields for `-o json`.
pub async fn run(args: &RestoreArgs) -> Result<(Info, Map<String, Value>), Failure> {
    let now = Utc::now();
    let keys = Keys::read(&args.keys, &args.data_dir)?;
    // Whether the cluster is managed is known only once the store is built, which needs the name.
    let managed_name = keys.server_name().filter(|_| args.name.is_none());
    let name = args.name.as_deref().or(managed_name.as_deref()).unwrap_or(DEFAULT_NAME);
    let source = Source::fetch(&args.file, &args.s3, &args.data_dir).await?;
    let mut prepared = prepare(args, &source, &keys, name, now)?;
    if managed_name.is_some() && !prepared.inventory.is_managed() {
        drop(prepared);
        prepared = prepare(args, &source, &keys, DEFAULT_NAME, now)?;
    }
    let Prepared { name, store, rewriter, inventory } = prepared;
    let next_steps = keys.install(&inventory, &name, now)?;
    let restored = store.commit().map_err(Failure::failed)?;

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
    if let count @ 1.. = inventory.files.bundles() {
        eprintln!(
            "\nThe snapshot lists {count} upload(s) and result(s), but does not contain their data. Unless that is in S3 or\n\
             still in place, copy a server's directory of files back before you start (or to its --files directory):\n  \
             rsync -aH BACKUP/files/ {}/\n\
             Checkpoints that were stored after the snapshot are found again. Other newer files are deleted after seven days.",
            args.data_dir.join("files").display()
        );
    }
    for paragraph in inventory.report().iter().chain(&next_steps) {
        eprintln!("\n{paragraph}");
    }
    let mut details = inventory.to_json();
    details.insert("restoredRevision".to_owned(), restored.revision.into());
    Ok((restored.info, details))
}

fn prepare(
    args: &RestoreArgs,
    source: &Source,
    keys: &Keys,
    name: &str,
    now: DateTime<Utc>,
) -> Result<Prepared, Failure> {
    let member = NewMember {
        name: name.to_owned(),
        peer_urls: own_urls(&args.initial_cluster, name)?,
        ids: (rand::random_range(1..=u64::MAX), rand::random_range(1..=u64::MAX)),
    };
    let (mut rewriter, mut inventory) = (Rewriter::new(args.paused, now), Inventory::new(keys.mode(), now));
    let changes = Changes {
        now: now.into(),
        bump_revision: args.bump_revision,
        rewrite: &mut |key, value| match inventory.visit(key, value) {
            Edit::Keep => Ok(rewriter.edit(key, value)?),
            edit => Ok(edit),
        },
    };
    let staged = backup::stage(source.path(), &args.data_dir.join("store"), &member, changes);
    let store = staged.map_err(|error| source.explain(&error))?;
    inventory.finish();
    Ok(Prepared { name: member.name, store, rewriter, inventory })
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
