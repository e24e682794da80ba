//! `raftsman files list`, `files download` and `files delete`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::selector::LabelSelector;
use chrono::Utc;
use client::ListOptions;
use exit_code::Failure;
use file_tree::{Limits, Modes, Options, Overwrite};
use proto::batch_v1::Job;
use proto::raftsman_v1::{
    BundleRef, DeleteFilesRequest, HistoryListRequest, ListFilesRequest, ListFilesResponse, ListResultsRequest,
    StoredFiles,
};
use serde_json::json;

use super::progress::{Meter, count, size};
use super::{receipt, remote};
use crate::connection::{Connection, Session};
use crate::failures::Failures;
use crate::print::{self, Format, Output, Table};
use crate::workload::delivery::report;

/// `sha256:` and twelve digits. The table shows this much of a digest, and `delete` accepts it.
const SHORT_DIGEST: usize = 19;
const HISTORY_PAGE: u32 = 1000;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// IDs from `files list`, or job/NAME for the results and checkpoints of that Job's latest run
    #[arg(required_unless_present_any = ["selector", "older_than"], value_name = "ID")]
    #[arg(conflicts_with_all = ["selector", "older_than"])]
    ids: Vec<String>,
    /// Select the results and checkpoints of the Jobs with these labels, such as `team=data`, also of deleted ones
    #[arg(short = 'l', long, value_parser = parse_selector)]
    selector: Option<LabelSelector>,
    /// Select what was last stored at least this long ago, such as 12h or 7d
    #[arg(long, value_name = "DURATION", value_parser = pacing::duration::parse)]
    older_than: Option<Duration>,
    /// List the selection without deleting it
    #[arg(long, conflicts_with = "ids")]
    dry_run: bool,
    /// Also delete what only the retry of a finished Job would need
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

/// An unset shell variable must not select everything.
fn parse_selector(text: &str) -> Result<LabelSelector, String> {
    let selector = LabelSelector::parse(text)?;
    if selector.is_empty() { Err("it is empty; give a label, such as team=data".to_owned()) } else { Ok(selector) }
}

#[derive(Debug, clap::Args)]
pub struct DownloadArgs {
    /// The digest, or its first 12 digits. Several, separated by commas, are combined as in a Job's /work
    digest: String,
    /// A directory that is empty or does not exist [default: upload-DIGEST]
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

pub(super) async fn all(session: &Session) -> Result<ListFilesResponse, Failure> {
    remote::connect(session).await?;
    let (mut items, mut page) = (Vec::new(), String::new());
    loop {
        let request = ListFilesRequest { namespace: session.namespace.clone(), page };
        let mut response = session.client.list_files(request).await.map_err(remote::failure)?;
        items.append(&mut response.items);
        if response.next_page.is_empty() {
            items.sort_by_key(|item| std::cmp::Reverse(api::time::opt(&item.time)));
            return Ok(ListFilesResponse { items, ..response });
        }
        page = response.next_page;
    }
}

pub async fn list(args: ListArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let ListFilesResponse { items, used_bytes, limit_bytes, warnings, .. } = all(&session).await?;
    warnings.iter().for_each(|warning| report("Warning", warning));
    match args.output.output {
        Format::Name => items.iter().for_each(|item| println!("{}", item.id)),
        format @ (Format::Json | Format::Yaml) => {
            let value = |item: &StoredFiles| {
                json!({
                    "id": item.id, "type": item.r#type, "name": item.name, "bytes": item.bytes, "lost": item.lost,
                    "time": api::time::opt(&item.time).map(api::time::rfc3339),
                    "createdBy": item.created_by, "usedBy": item.used_by, "releasedBytes": item.released_bytes,
                    "orphaned": item.orphaned,
                })
            };
            let items: Vec<_> = items.iter().map(value).collect();
            print::value(&json!({"items": items, "usedBytes": used_bytes, "limitBytes": limit_bytes}), format)?;
        }
        format => {
            if !items.is_empty() {
                print!("{}", table(&items, format == Format::Wide).render());
            }
            eprintln!("Namespace {} uses {} of {}.", session.namespace, size(used_bytes), size(limit_bytes));
        }
    }
    Ok(())
}

fn table(items: &[StoredFiles], is_wide: bool) -> Table {
    let or_none = |text: &str| if text.is_empty() { "<none>" } else { text }.to_owned();
    let mut table = Table::new(&["ID", "TYPE", "NAME", "SIZE", "AGE", "USED BY"]);
    for item in items {
        let id = if !is_wide && api::files::is_digest(&item.id) { &item.id[..SHORT_DIGEST] } else { &item.id };
        let marks = [(item.released_bytes > 0, ",Released"), (item.orphaned, ",Orphaned"), (item.lost, ",Lost")];
        let marks: String = marks.into_iter().filter_map(|(holds, mark)| holds.then_some(mark)).collect();
        let kind = format!("{}{marks}", item.r#type);
        let age = api::time::opt(&item.time).map(|time| api::duration::human(Utc::now() - time)).unwrap_or_default();
        table.row([id, &kind, &item.name, &size(item.bytes), &age, &item.used_by].map(or_none));
    }
    if is_wide {
        table.append_column("CREATED BY", items.iter().map(|item| or_none(&item.created_by)));
    }
    table
}

pub async fn download(args: DownloadArgs) -> Result<(), Failure> {
    let typed: Vec<&str> = args.digest.split(',').map(|text| text.trim().trim_start_matches("sha256:")).collect();
    let is_valid = |hex: &&str| (12..=64).contains(&hex.len()) && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    if typed.len() > api::files::UPLOADS_MAX || !typed.iter().all(is_valid) {
        return Err(Failure::Usage(format!(
            "expected at most {} digests such as sha256:9f86d081884c; for results, use `raftsman job download`",
            api::files::UPLOADS_MAX
        )));
    }
    let directory = args.directory.clone().unwrap_or_else(|| format!("upload-{}", &typed[0][..12]).into());
    if directory.exists() && !file_tree::children(&directory).map_err(Failure::failed)?.is_empty() {
        return Err(Failure::Failed(format!("{directory:?} is not empty; name another directory")));
    }
    let session = args.connection.open()?;
    let transfer = remote::connect(&session).await?;
    let (meter, mut downloads) = (Meter::new("Downloading", None), Vec::new());
    for mut id in typed.iter().map(|hex| format!("sha256:{hex}")) {
        if !api::files::is_digest(&id) {
            id = complete_id(&all(&session).await?.items, &id)?;
        }
        let bundle = BundleRef { namespace: session.namespace.clone(), id: id.clone(), pod: String::new() };
        downloads
            .push(transfer.with_progress(meter.follow(false)).download(bundle, &id).await.map_err(remote::failure)?);
    }
    let staging = fs::create_dir_all(&directory).and_then(|()| tempfile::tempdir_in(&directory));
    let staging = staging.map_err(file_tree::Error::writing(&directory)).map_err(Failure::failed)?;
    let (options, mut files) = (Options { modes: Modes::Umask, overwrite: Overwrite::All, limits: Limits::BUNDLE }, 0);
    for download in downloads {
        files += download.extract(staging.path(), options).await.map_err(remote::failure)?.files;
    }
    meter.finish();
    move_children(staging.path(), &directory).map_err(Failure::failed)?;
    // The default directory is often inside the project, whose next upload should skip it.
    if args.directory.is_none() {
        let marker = directory.join(receipt::DEDICATED);
        fs::create_dir_all(&marker).map_err(file_tree::Error::writing(&marker)).map_err(Failure::failed)?;
    }
    println!("Downloaded {} to {}", count(files as usize, "file"), directory.display());
    Ok(())
}

fn move_children(from: &Path, to: &Path) -> Result<(), file_tree::Error> {
    let rename = |child| fs::rename(from.join(&child), to.join(&child)).map_err(file_tree::Error::writing(to));
    file_tree::children(from)?.into_iter().try_for_each(rename)
}

pub async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    args.connection.reject_empty_namespace().map_err(Failure::Usage)?;
    let session = args.connection.open()?;
    let (stored, mut ids, mut failures) = (all(&session).await?.items, Vec::new(), Failures::default());
    for argument in &args.ids {
        ids.extend(resolve(&session, &stored, argument).await.map_err(|failure| failure.and("nothing was deleted"))?);
    }
    if args.ids.is_empty() {
        let selected = select(&session, &stored, &args).await?;
        if args.dry_run {
            print!("{}", table(&selected, false).render());
            return Ok(());
        }
        ids.extend(selected.into_iter().map(|item| item.id));
    }
    for id in ids {
        let request = DeleteFilesRequest { namespace: session.namespace.clone(), id: id.clone(), force: args.force };
        if let Some(deleted) = failures.check(session.client.delete_files(request).await)? {
            println!("{id} deleted ({})", size(deleted.bytes));
        }
    }
    failures.finish()
}

/// What matches `--selector` and `--older-than`. Without `--force`, that leaves out what is in use.
async fn select(session: &Session, stored: &[StoredFiles], args: &DeleteArgs) -> Result<Vec<StoredFiles>, Failure> {
    let mut selected = stored.to_vec();
    if let Some(selector) = &args.selector {
        let ids = ids_of_jobs(session, selector).await?;
        selected.retain(|item| ids.contains(&item.id));
    }
    if let Some(limit) = args.older_than {
        let age = |item: &StoredFiles| (Utc::now() - api::time::opt(&item.time)?).to_std().ok();
        selected.retain(|item| age(item).unwrap_or_default() >= limit);
    }
    let matches = selected.len();
    selected.retain(|item| args.force || item.used_by.is_empty());
    if matches == 0 {
        report("raftsman", &format!("no files in namespace {} match", session.namespace));
    } else if selected.len() < matches {
        let skipped = count(matches - selected.len(), "item");
        report("raftsman", &format!("skipped {skipped} in use; --force also deletes what only a retry would need"));
    }
    Ok(selected)
}

/// The IDs of the results and checkpoints of the matching Jobs, live or in the history.
async fn ids_of_jobs(session: &Session, selector: &LabelSelector) -> Result<BTreeSet<String>, Failure> {
    let options = ListOptions { label_selector: selector.to_string(), ..ListOptions::namespace(&session.namespace) };
    let mut jobs = session.client.list::<Job>(options).await?.items;
    let mut request = HistoryListRequest {
        namespace: session.namespace.clone(),
        label_selector: selector.to_string(),
        limit: HISTORY_PAGE,
        ..Default::default()
    };
    loop {
        let page = session.client.job_history(request.clone()).await?;
        jobs.extend(page.records.into_iter().filter_map(|record| record.job));
        if page.r#continue.is_empty() {
            break;
        }
        request.r#continue = page.r#continue;
    }
    let ids = jobs.iter().flat_map(|job| [api::files::results_id(job), api::checkpoint::id(job)]);
    Ok(ids.flatten().map(str::to_owned).collect())
}

async fn resolve(session: &Session, stored: &[StoredFiles], argument: &str) -> Result<Vec<String>, Failure> {
    let Some(job) = crate::name::job(argument).ok().filter(|_| argument.contains('/')) else {
        return Ok(vec![complete_id(stored, argument)?]);
    };
    let request = ListResultsRequest { namespace: session.namespace.clone(), job, ..Default::default() };
    let results = session.client.list_results(request.clone()).await;
    // A Job may have only results, or only checkpoints.
    let checkpoints = session.client.list_results(ListResultsRequest { checkpoints: true, ..request }).await;
    let is_meant = |id: &String| results.iter().chain(&checkpoints).any(|listed| listed.results_id == *id);
    let ids: Vec<String> = stored.iter().map(|item| item.id.clone()).filter(is_meant).collect();
    Ok(if ids.is_empty() { vec![results?.results_id] } else { ids })
}

fn complete_id(stored: &[StoredFiles], argument: &str) -> Result<String, Failure> {
    let is_meant = |id: &&String| *id == argument || argument.len() >= SHORT_DIGEST && id.starts_with(argument);
    match stored.iter().map(|item| &item.id).filter(is_meant).collect::<Vec<_>>()[..] {
        [id] => Ok(id.clone()),
        [] => Err(Failure::Failed(format!(
            "files {argument:?} not found; give an ID from `raftsman files list`, or job/NAME"
        ))),
        _ => Err(Failure::Failed(format!("{argument:?} is ambiguous; `raftsman files list -o wide` shows full IDs"))),
    }
}
