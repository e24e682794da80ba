//! `raftsman job download`.

use std::fs;
use std::path::{Path, PathBuf};

use api::advice::Command;
use api::indexes::Indexes;
use api::text::printable;
use exit_code::Failure;
use file_tree::{Limits, Modes, Options, Overwrite};
use futures::{StreamExt, stream};
use proto::raftsman_v1::{BundleRef, HistoryListRequest, ListResultsRequest, ListResultsResponse, TaskResult};
use transfer::Transfer;

use super::destination::{self, Destination, PARTIAL};
use super::progress::{Meter, count};
use super::remote;
use crate::connection::{Connection, Session};
use crate::name;
use crate::workload::delivery::report;

/// A larger result resumes in its middle, at the price of being written twice.
const RESUMABLE_BYTES: u64 = 16 << 20;
/// Up to this size, round trips matter more than memory.
const SMALL_BYTES: u64 = 2 << 20;
/// On a file system that ignores case, two files of a result may have one name.
const EXTRACTION: Options = Options { modes: Modes::Umask, overwrite: Overwrite::Never, limits: Limits::BUNDLE };

const AFTER_HELP: &str = "\
Each index of an array gets a subdirectory. The results of a Job's retries are combined. Run the command again to resume, or \
to add the indexes that have finished since. Exits with 1 if any result is missing or partial.

Examples:
  raftsman job download train
  raftsman job download train out --index 0-9 --merge
  raftsman job download train --partial";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct DownloadArgs {
    /// The Job, which may have been deleted, or cronjob/NAME for the run that finished last
    #[arg(value_parser = source)]
    name: Source,
    /// The directory for the files [default: the Job's name]
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    /// An earlier Job of this name, or its results before a rerun: its UID, or the ID in `files list`
    #[arg(long)]
    uid: Option<String>,
    /// Only these indexes, such as 3 or 0-9,20
    #[arg(long, value_name = "INDEXES", value_delimiter = ',', value_parser = indexes)]
    index: Vec<Indexes>,
    /// Also get what failed tasks have left, in DIR/partial
    #[arg(long)]
    partial: bool,
    /// Put the files of all indexes into one tree. Fails if two differ at the same path
    #[arg(long)]
    merge: bool,
    /// Overwrite local files that differ, and delete the unedited files that were downloaded to DIR from another run
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Debug)]
enum Source {
    Job(String),
    CronJob(String),
}

fn source(text: &str) -> Result<Source, name::InvalidName> {
    name::job(text).map(Source::Job).or_else(|error| name::cron_job(text).map(Source::CronJob).map_err(|_| error))
}

async fn job_name(session: &Session, source: &Source) -> Result<String, Failure> {
    let cron_job = match source {
        Source::Job(name) => return Ok(name.clone()),
        Source::CronJob(name) => name,
    };
    let request = HistoryListRequest {
        namespace: session.namespace.clone(),
        cron_job: cron_job.clone(),
        limit: 1,
        ..Default::default()
    };
    let run = session.client.job_history(request).await?.records.pop().and_then(|record| record.job?.metadata);
    run.map(|run| run.name).ok_or_else(|| Failure::Failed(format!("the history has no run of a CronJob {cron_job}")))
}

fn indexes(text: &str) -> Result<Indexes, &'static str> {
    Indexes::parse(text.trim(), i32::MAX)
        .ok()
        .filter(|indexes| !indexes.is_empty())
        .ok_or("expected indexes such as 3 or 0-9,20")
}

pub async fn run(args: DownloadArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let transfer = remote::connect(&session).await?;
    let selected = args.index.iter().fold(Indexes::default(), |all, more| all.union(more));
    let (namespace, job, indexes) =
        (session.namespace.clone(), job_name(&session, &args.name).await?, selected.to_string());
    let directory = args.directory.clone().unwrap_or_else(|| PathBuf::from(&job));
    let request =
        ListResultsRequest { namespace, job, indexes, uid: args.uid.clone().unwrap_or_default(), ..Default::default() };
    let mut listed = transfer.results(request).await.map_err(remote::failure)?;
    check_selection(&listed, &selected)?;
    // The Job may have been scaled down.
    listed.results.retain(|result| result.index.is_none() || result.index < listed.completions);
    let mut wanted: Vec<&TaskResult> = listed.results.iter().filter(|result| args.partial || !result.partial).collect();
    if !wanted.is_empty() {
        let merge = args.merge && listed.completions.is_some();
        let destination =
            Destination::open(&directory, &listed.results_id, merge, args.force).map_err(Failure::failed)?;
        let mut needed: Vec<&TaskResult> = wanted.iter().copied().filter(|result| !destination.has(result)).collect();
        let lost = stage_all(&transfer, &session.namespace, &destination, &needed).await?;
        for results in [&mut wanted, &mut needed] {
            results.retain(|result| !lost.contains(&result.id));
        }
        if !wanted.is_empty()
            && let removed @ 1.. = destination.commit(&needed).map_err(Failure::failed)?
        {
            report("raftsman", &format!("deleted {} of an earlier download", count(removed, "file")));
        }
        summarize(&listed.job, &directory, &wanted, wanted.len() - needed.len());
        listed.results.retain(|result| !lost.contains(&result.id));
    }
    shortfall(&listed, &selected, args.partial).map_or(Ok(()), |text| Err(Failure::Failed(text)))
}

fn completions(listed: &ListResultsResponse) -> i32 {
    listed.completions.map_or(1, u32::cast_signed)
}

fn check_selection(listed: &ListResultsResponse, selected: &Indexes) -> Result<(), Failure> {
    let (job, all) = (&listed.job, Indexes::between(0, completions(listed)));
    if !selected.is_empty() && listed.completions.is_none() {
        return Err(Failure::Failed(format!("--index requires an Indexed Job, but Job {job} is not indexed")));
    }
    if selected.common(&all) != *selected {
        return Err(Failure::Failed(format!("--index {selected}: Job {job} has only the indexes {all}")));
    }
    Ok(())
}

/// Returns the IDs of the results that no server can supply. They do not hold up the others.
async fn stage_all(
    transfer: &Transfer,
    namespace: &str,
    destination: &Destination,
    results: &[&TaskResult],
) -> Result<std::collections::HashSet<String>, Failure> {
    let absent = results.iter().filter(|result| !destination.staged(result).exists());
    let (small, large): (Vec<&TaskResult>, Vec<&TaskResult>) = absent.partition(|result| result.bytes <= SMALL_BYTES);
    let meter = Meter::new("Downloading", Some(small.iter().chain(&large).map(|result| result.bytes).sum()));
    let mut lost = Vec::new();
    for (results, parallel) in [(small, 8), (large, 2)] {
        let stages = stream::iter(results).map(async |result| {
            let transfer = transfer.with_progress(meter.follow(false));
            (result.id.clone(), stage(&transfer, namespace, result, &destination.staged(result)).await)
        });
        let mut stages = stages.buffer_unordered(parallel);
        while let Some((id, staged)) = stages.next().await {
            match staged {
                Err(error) if error.is_not_found() || matches!(error, transfer::Error::Corrupt(_)) => {
                    lost.push((id, error))
                }
                staged => staged.map_err(remote::failure).inspect_err(|_| meter.finish())?,
            }
        }
    }
    meter.finish();
    lost.iter().take(3).for_each(|(_, error)| report("Warning", &error.to_string()));
    Ok(lost.into_iter().map(|(id, _)| id).collect())
}

async fn stage(
    transfer: &Transfer,
    namespace: &str,
    result: &TaskResult,
    staged: &Path,
) -> Result<(), transfer::Error> {
    let (unfinished, spool) = (staged.with_extension("part"), staged.with_extension("tar"));
    destination::clear(&unfinished)?;
    fs::create_dir_all(&unfinished).map_err(file_tree::Error::writing(&unfinished))?;
    let bundle = BundleRef { namespace: namespace.to_owned(), id: result.id.clone(), pod: String::new() };
    let download = transfer.download(bundle, &result.digest).await?;
    if download.bytes() > RESUMABLE_BYTES {
        download.extract_resumably(&spool, &unfinished, EXTRACTION).await?;
        fs::remove_file(&spool).map_err(file_tree::Error::writing(&spool))?;
    } else {
        download.extract(&unfinished, EXTRACTION).await?;
    }
    Ok(fs::rename(&unfinished, staged).map_err(file_tree::Error::writing(staged))?)
}

fn summarize(job: &str, directory: &Path, results: &[&TaskResult], unchanged: usize) {
    let partial = results.iter().filter(|result| result.partial).count();
    let groups = [
        (results.len() - partial, "result", directory.to_owned()),
        (partial, "partial result", directory.join(PARTIAL)),
    ];
    let groups = groups.iter().filter(|(number, ..)| *number > 0);
    let parts: Vec<String> =
        groups.map(|(number, noun, path)| format!("{} to {}", count(*number, noun), path.display())).collect();
    let known = if unchanged > 0 { format!(" ({unchanged} already there)") } else { String::new() };
    if !parts.is_empty() {
        println!("Job {job}: downloaded {}{known}", printable(&parts.join(", and ")));
    }
}

/// What is missing and why; `None` if the download is complete.
fn shortfall(listed: &ListResultsResponse, selected: &Indexes, has_partial: bool) -> Option<String> {
    let complete = listed.results.iter().filter(|result| !result.partial);
    let complete: Indexes = complete.map(|result| result.index.unwrap_or(0).cast_signed()).collect();
    let missing = complete.missing(completions(listed));
    let missing = if selected.is_empty() { missing } else { missing.common(selected) };
    let (job, is_any_gone) = (&listed.job, selected.is_empty() && complete.len() < i64::from(listed.succeeded));
    let cause = match listed.job_result.as_str() {
        "Unknown" => return Some(format!("the history no longer has Job {job}, so the download may be incomplete")),
        _ if missing.is_empty() => return None,
        // A success policy completes a Job without its other indexes.
        "Complete" if selected.is_empty() && !is_any_gone && !complete.is_empty() => return None,
        "" => format!(
            "it has not finished; wait with {}, and download again",
            Command::new("raftsman job watch").arg(job)
        ),
        "Complete" => "the files have expired, were deleted or are lost".to_owned(),
        _ if is_any_gone => "it did not complete, and some files have expired, were deleted or are lost".to_owned(),
        "Failed" => format!("it has failed; see {}", Command::new("raftsman job why").arg(job)),
        _ => "it was cancelled".to_owned(),
    };
    let text = missing.to_string();
    let scope = match (listed.completions, missing.len()) {
        (None, _) => String::new(),
        (_, 1) => format!(" for index {text}"),
        (_, number) if text.len() > 200 => format!(" for {number} indexes"),
        _ => format!(" for indexes {text}"),
    };
    let offers_partial = !has_partial && listed.results.iter().any(|result| result.partial);
    let hint = if offers_partial { "; --partial downloads what unsuccessful tasks have left" } else { "" };
    Some(format!("Job {job} has no complete result{scope}: {cause}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_is_complete_only_with_every_expected_result() {
        let result = |index, partial| TaskResult { index: Some(index), partial, ..Default::default() };
        for (job_result, succeeded, selected, expected) in [
            ("", 1, "", Some("indexes 1,2: it has not finished")),
            ("", 1, "0", None),
            ("Failed", 1, "0-1", Some("index 1: it has failed; see `raftsman job why a`; --partial")),
            ("Failed", 2, "", Some("expired")),
            ("Complete", 3, "", Some("expired")),
            ("Complete", 1, "", None),
            ("Complete", 1, "2", Some("index 2")),
        ] {
            let (job, job_result, results) = ("a".into(), job_result.into(), vec![result(0, false), result(1, true)]);
            let listed =
                ListResultsResponse { job, job_result, succeeded, results, completions: Some(3), ..Default::default() };
            let text = shortfall(&listed, &Indexes::known(selected, 3), false);
            assert_eq!(text.as_ref().map(|text| text.contains(expected.unwrap())), expected.map(|_| true), "{text:?}");
        }
    }
}
