//! `raftsman snapshot verify`.

use std::path::PathBuf;

use apiserver::file_backup::Contents;
use atomic_file::parent;
use clap::Args;
use cli::print::Output;
use exit_code::Failure;
use serde_json::Map;
use server::backup::files::Listing;
use server::backup::location::Location;
use server::backup::s3::S3Flags;
use store::backup;

use super::files::{Beside, Files, read_listing, unreadable};
use super::output::tell;
use super::source::Source;

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Path or s3:// URL of a snapshot, or of a directory or prefix, whose newest scheduled snapshot is used
    file: PathBuf,
    #[command(flatten)]
    s3: S3Flags,
    #[command(flatten)]
    output: Output,
}

pub async fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let source = Source::fetch(&args.file, &args.s3, &std::env::temp_dir()).await?;
    let info = backup::verify(source.path()).map_err(|error| source.explain(&error))?;
    let mut directories = vec![std::env::temp_dir()];
    if let Location::Path(path) = &source.location {
        directories.push(parent(path).to_owned());
    }
    let Listing { catalog, stores } = read_listing(source.path(), &directories)?;
    // A snapshot without files then needs no permission to list a bucket.
    let beside = match catalog.is_empty() {
        true => Beside::expected(&source.location, &info, &args.s3),
        false => Beside::find(&source.location, &info, &args.s3).await?,
    };
    let included = match beside.exists {
        true => beside.pool.included(info.revision).await.map_err(unreadable)?,
        false => Contents::new(),
    };
    let report = beside.pool.check(&catalog, &included).await.map_err(unreadable)?;
    let files = Files { location: beside.location.clone(), report };
    tell(&info, &files, Map::new(), args.output.output)?;
    files.note_omitted();
    if files.report.complete {
        if !beside.exists && !catalog.is_empty() {
            eprintln!("{} does not exist. If the snapshot was saved with files, copy that too.", beside.location);
        }
        return Ok(());
    }
    let problem = format!("the backup is incomplete: {}; {}", files.report.problem(), beside.advice(&info));
    // During an upgrade, a server that saves files writes the earlier format. It has then recorded its file store.
    if beside.predates_files(&info) && stores.is_empty() {
        eprintln!("Warning: the snapshot is intact, but {problem}.");
        return Ok(());
    }
    Err(Failure::Failed(format!("the snapshot is intact, but {problem}")))
}
