//! Files for Jobs: `raftsman files`, `job download`, and the flags that upload and collect.

mod attempts;
mod destination;
pub mod download;
pub mod flags;
mod from_node;
mod git;
mod ignore;
mod item;
mod make;
pub mod parameters;
mod paths;
pub mod progress;
mod receipt;
mod remote;
pub mod replace;
pub mod rows;
mod rules;
mod scan;
mod stored;
pub(crate) mod task_list;
mod upload;

use std::ffi::OsString;

use exit_code::Failure;

use crate::connection::Connection;

#[derive(Debug, clap::Subcommand)]
pub enum FilesCommand {
    /// Upload files, and print the digest for a manifest's `files` volume
    #[command(
        after_help = "Paths and ignore files work as in `job run --upload`. An upload that nothing uses is deleted \
        after seven days.\n\n\
        Examples:\n  raftsman files upload .\n  raftsman files upload ../corpus:data --exclude '*.tmp' --dry-run"
    )]
    Upload(UploadArgs),
    /// Download an upload, such as the code that a Job ran
    #[command(after_help = "For the results of a Job, use `job download`.\n\n\
        Example:\n  raftsman files download sha256:9f86d081884c old-code")]
    Download(stored::DownloadArgs),
    /// List the uploads and results of a namespace, newest first
    #[command(visible_alias = "ls", after_help = "Example:\n  raftsman files list -o wide")]
    List(stored::ListArgs),
    /// Delete uploads, or the results of Jobs
    #[command(
        alias = "rm",
        after_help = "What a CronJob or an unfinished Job uses cannot be deleted.\n\n\
        Examples:\n  raftsman files delete job/train\n  raftsman files delete sha256:9f86d081884c --force\n  \
        raftsman files delete --older-than 7d -l team=data --dry-run"
    )]
    Delete(stored::DeleteArgs),
}

#[derive(Debug, clap::Args)]
pub struct UploadArgs {
    /// A file or directory, and its place in the volume. Each gets its own digest
    #[arg(required = true, value_name = "PATH[:DEST]")]
    paths: Vec<OsString>,
    /// Do not upload what matches this .gitignore pattern. Repeatable
    #[arg(long, value_name = "PATTERN", value_parser = upload::pattern)]
    exclude: Vec<ignore::Pattern>,
    /// Upload the targets of symlinks that point outside the uploads
    #[arg(long)]
    follow_links: bool,
    /// List the files and print the digest, but upload nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(command: FilesCommand) -> Result<(), Failure> {
    match command {
        FilesCommand::Upload(args) => print_digests(args).await,
        FilesCommand::Download(args) => stored::download(args).await,
        FilesCommand::List(args) => stored::list(args).await,
        FilesCommand::Delete(args) => stored::delete(args).await,
    }
}

async fn print_digests(args: UploadArgs) -> Result<(), Failure> {
    let selection = upload::select(&args.paths, &args.exclude, &[])?.following_links(args.follow_links);
    let digests = if args.dry_run {
        upload::files(&selection, None).await?
    } else {
        let session = args.connection.open()?;
        let transfer = &remote::connect(&session).await?;
        upload::files(&selection, Some(upload::Target { transfer, namespace: &session.namespace })).await?
    };
    digests.iter().for_each(|digest| println!("{digest}"));
    Ok(())
}
