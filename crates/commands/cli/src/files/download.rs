//! `raftsman job download`.

mod extract;
mod release;
mod shortfall;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use api::advice::Command;
use api::cause::{CauseType, Diagnosed};
use api::indexes::Indexes;
use api::meta::Object;
use api::runs::Wanted;
use api::text::printable;
use api::why::reason;
use exit_code::Failure;
use futures::{StreamExt, stream};
use proto::batch_v1::Job;
use proto::raftsman_v1::{ListResultsRequest, ListResultsResponse, PodDirectory, TaskResult};
use transfer::Transfer;

use super::destination::{Destination, Run};
use super::item::{Item, Kind};
use super::parameters::{self, Table};
use super::progress::{Meter, count};
use super::{attempts, from_node, paths, remote, task_list};
use crate::connection::{Connection, Session};
use crate::name;
use crate::runs::{self, CronRuns};
use crate::workload::delivery::report;
use extract::stage_all;
use release::release;
use shortfall::{check_selection, shortfall};

const WARNINGS_MAX: usize = 5;

const AFTER_HELP: &str = "\
Each index of an array gets a subdirectory. The results of a Job's retries are combined. Run the command again to resume, or \
to add the indexes that have finished since. Exits with 1 if any result is missing or partial. Without --force, nothing \
in DIR is deleted: the files of earlier attempts move to DIR/attempts. For a sweep, DIR/tasks.csv lists the index, state \
and parameters of each task.

Examples:
  raftsman job download train
  raftsman job download train out --index 0-9 --merge
  raftsman job download train --partial
  raftsman job download train --live --path logs/
  raftsman job download train --rescue";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
#[command(group = clap::ArgGroup::new("kind").args(["partial", "checkpoint", "live", "rescue", "list"]))]
#[command(group = clap::ArgGroup::new("on_node").args(["live", "rescue"]))]
pub struct DownloadArgs {
    /// The Job, which may have been deleted, or cronjob/NAME for the latest run that has finished
    #[arg(value_parser = name::job_or_run)]
    name: String,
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
    /// Get the latest checkpoint of each task, in DIR/checkpoint
    #[arg(long)]
    checkpoint: bool,
    /// Get the collected paths and checkpoints of running tasks as they are now, in DIR/live
    #[arg(long)]
    live: bool,
    /// Get the whole working directory of tasks whose files were not collected or could not be stored, in DIR/rescue
    #[arg(long)]
    rescue: bool,
    /// With --live or --rescue, get this path under /work instead. Repeatable
    #[arg(long, requires = "on_node", value_parser = paths::collected)]
    path: Vec<String>,
    /// Get the files of this Pod, of all Pods of this Job or retry, or of `all` attempts, in DIR/attempts/POD
    #[arg(long, value_name = "NAME")]
    attempt: Option<String>,
    /// List the attempts that have files, and download nothing
    #[arg(long, conflicts_with_all = ["attempt", "directory"])]
    list: bool,
    /// Put the files of all indexes into one tree. Fails if two differ at the same path
    #[arg(long, conflicts_with_all = ["checkpoint", "live", "rescue", "attempt", "list"])]
    merge: bool,
    /// Overwrite local files that differ, and delete the unedited files that were downloaded to DIR from another run of this name
    #[arg(long)]
    force: bool,
    /// Let the servers evict the downloaded results when a quota is full. It has no effect with --checkpoint
    #[arg(long, conflicts_with_all = ["live", "rescue", "attempt", "list"])]
    release: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The name and the UID of the Job that the arguments mean. The server resolves a Job's name if the UID is empty.
async fn meant(session: &Session, args: &DownloadArgs) -> Result<(String, String), Failure> {
    let uid = args.uid.clone().unwrap_or_default();
    let Some(cron_job) = name::cron_job_in(&args.name) else { return Ok((args.name.clone(), uid)) };
    let wanted = if args.live { Wanted::Unfinished } else { Wanted::Finished };
    let job = CronRuns::read(session, cron_job, false).await?.select(&uid, wanted).await?;
    Ok((job.name().to_owned(), job.uid().to_owned()))
}

pub(crate) fn indexes(text: &str) -> Result<Indexes, &'static str> {
    Indexes::parse(text.trim(), i32::MAX)
        .ok()
        .filter(|indexes| !indexes.is_empty())
        .ok_or("expected indexes such as 3 or 0-9,20")
}

pub async fn run(args: DownloadArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let transfer = remote::connect(&session).await?;
    let selected = args.index.iter().fold(Indexes::default(), |all, more| all.union(more));
    let (job, uid) = meant(&session, &args).await?;
    let request = ListResultsRequest {
        namespace: session.namespace.clone(),
        job,
        indexes: selected.to_string(),
        uid,
        attempts: args.attempt.is_some() && !args.checkpoint,
        checkpoints: args.checkpoint,
        ..Default::default()
    };
    if args.list {
        return attempts::list(&session, &transfer, request, &selected).await;
    }
    let directory = args.directory.clone().unwrap_or_else(|| PathBuf::from(&request.job));
    let download = Download { args, session, transfer, request, selected, directory };
    if download.args.live || download.args.rescue {
        download.directories().await
    } else if download.request.attempts || download.request.checkpoints {
        download.attempts().await
    } else {
        download.results().await
    }
}

struct Download {
    args: DownloadArgs,
    session: Session,
    transfer: Transfer,
    request: ListResultsRequest,
    selected: Indexes,
    directory: PathBuf,
}

impl Download {
    async fn listed(&self) -> Result<ListResultsResponse, Failure> {
        let mut listed = self.transfer.results(self.request.clone()).await.map_err(remote::failure)?;
        listed.warnings.iter().for_each(|warning| report("Warning", warning));
        check_selection(&listed, &self.selected)?;
        // The Job may have been scaled down.
        listed.results.retain(|result| result.index.is_none() || result.index < listed.completions);
        Ok(listed)
    }

    fn open<'a>(&'a self, results_id: &'a str, merge: bool) -> Result<Destination<'a>, Failure> {
        let job = name::cron_job_in(&self.args.name).unwrap_or(&self.args.name);
        Destination::open(&self.directory, Run { job, results_id, merge, force: self.args.force })
            .map_err(Failure::failed)
    }

    async fn results(&self) -> Result<(), Failure> {
        let mut listed = self.listed().await?;
        let wanted = listed.results.iter().filter(|result| self.args.partial || !result.partial);
        let lost = self.fetch(&listed, wanted.collect()).await?;
        self.list_tasks(&listed.job, &self.request.uid, Some(&listed.results_id)).await?;
        listed.results.retain(|result| !lost.contains(&result.id));
        if self.args.release {
            release(&self.session, &listed).await;
        }
        if self.args.partial && listed.results.iter().any(|result| result.other_attempts > 0) {
            report("raftsman", "other attempts have files too; --list shows them, and --attempt downloads them");
        }
        let ListResultsRequest { namespace, uid, .. } = &self.request;
        let mut waiver = None;
        if listed.job_result == "Complete"
            && let Ok(explained) = self.session.client.explain_job(namespace, &listed.job, uid).await
        {
            explained.outdated.iter().for_each(|outdated| report("Warning", &api::lineage::warning(outdated)));
            let is_waived = [reason::ACCEPTED, reason::INDEXES_SKIPPED].contains(&explained.reason.as_str());
            waiver = is_waived.then_some(explained.message);
        }
        let Some(mut text) = shortfall(&listed, &self.selected, self.args.partial, waiver) else { return Ok(()) };
        if self.args.partial && attempts::has_unsent(&self.session, &self.request, &self.selected).await {
            text += "; some partial results could not be stored so far, and --rescue downloads them from their nodes";
        } else if listed.job_result.is_empty() {
            text += "; --live downloads the current files of running tasks";
        } else if self.needs_rescue(&listed.job).await {
            text += "; --rescue downloads what could not be collected, while its node keeps it";
        }
        // Scripts poll the download of an unfinished Job, so that looks up nothing more.
        if !["", "Complete"].contains(&listed.job_result.as_str())
            && let Some(run) = attempts::run_of(&self.session, &listed.job, uid).await
            && let Some(note) = runs::earlier_success_note(&run)
        {
            report("raftsman", &note);
        }
        Err(Failure::Failed(text))
    }

    /// Writes `tasks.csv` if the Job is a sweep. `results_id` guards against a new Job that has taken the name.
    async fn list_tasks(&self, name: &str, uid: &str, results_id: Option<&str>) -> Result<(), Failure> {
        let mut job = match parameters::find_job(&self.session, name, uid).await {
            Err(error) if error.is_not_found() || error.is_unauthorized() => return Ok(()),
            job => job?,
        };
        let Some(table) = Table::of(&self.session, &job) else { return Ok(()) };
        if results_id.is_some() && results_id != api::files::results_id(&job) {
            return Err(Failure::Failed(format!(
                "Job {name} was replaced during the download; select a run with --uid"
            )));
        }
        // `--uid` may name an earlier attempt, whose status lacks what its retries have completed.
        if self.args.uid.is_some() && api::files::results_id(&job).is_some() {
            let all = ListResultsRequest {
                indexes: String::new(),
                attempts: false,
                checkpoints: false,
                ..self.request.clone()
            };
            let results = self.transfer.results(all).await.map_err(remote::failure)?.results;
            let stored = results.iter().filter(|it| !it.partial).filter_map(|it| Some(it.index? as i32)).collect();
            let completed = &mut job.status.get_or_insert_default().completed_indexes;
            *completed = Indexes::known(completed, i32::MAX).union(&stored).to_string();
        }
        let locked = self.open("", false)?;
        if let Some(file) = task_list::write(&locked.directory, locked.run.job, &job, table, &self.selected).await? {
            println!("Job {name}: listed the tasks in {}", printable(&self.directory.join(file).to_string_lossy()));
        }
        Ok(())
    }

    /// Reads only the record of a finished Job, because scripts poll downloads, and a list of directories asks every node.
    async fn needs_rescue(&self, job: &str) -> bool {
        let record = self.session.client.job_record(&self.request.namespace, job, &self.request.uid).await;
        record.is_ok_and(|record| record.job.as_ref().is_some_and(needs_rescue))
    }

    /// `--attempt` and `--checkpoint`.
    async fn attempts(&self) -> Result<(), Failure> {
        let listed = self.listed().await?;
        if self.needs_rescue(&listed.job).await {
            report("Warning", "a node could not store the files of an attempt; --rescue gets them while it keeps them");
        }
        let mut choice = attempts::Choice::new(self.args.attempt.as_deref());
        // Outside a gang, a checkpoint that its task skips is still its latest.
        let is_of_gang = |result: &TaskResult| result.checkpoint.as_ref().is_some_and(|origin| origin.gang.is_some());
        let is_offered = |result: &&TaskResult| self.args.attempt.is_some() || !result.unmatched || !is_of_gang(result);
        let mut wanted: Vec<_> =
            listed.results.iter().filter(is_offered).filter(|it| choice.takes(&it.job, &it.pod, it.index)).collect();
        // Of a Pod's copies, the newest is listed first.
        wanted.dedup_by_key(|result| result.pod.clone());
        if wanted.is_empty() {
            return Err(self.nothing(if self.args.checkpoint { "checkpoint" } else { "stored files" }));
        }
        let lost = self.fetch(&listed, wanted).await?;
        self.list_tasks(&listed.job, &self.request.uid, None).await?;
        match lost.len() {
            0 => Ok(()),
            lost => Err(Failure::Failed(format!("the files of {} were deleted or are lost", count(lost, "attempt")))),
        }
    }

    fn nothing(&self, what: &str) -> Failure {
        let (job, is_narrowed) = (&self.request.job, self.args.attempt.is_some() || !self.selected.is_empty());
        let list = Command::new("raftsman job download").arg(job).words("--list");
        let scope = if is_narrowed { " in this selection" } else { "" };
        Failure::Failed(format!("Job {job} has no {what}{scope}; {list} shows what it has"))
    }

    /// Returns the IDs of the bundles that no server can supply. They do not hold up the others.
    async fn fetch(&self, listed: &ListResultsResponse, wanted: Vec<&TaskResult>) -> Result<HashSet<String>, Failure> {
        if wanted.is_empty() {
            return Ok(HashSet::new());
        }
        let wanted: Vec<_> =
            wanted.into_iter().map(|it| (it, attempts::item(it, self.args.attempt.is_some()))).collect();
        let destination = self.open(&listed.results_id, self.args.merge && listed.completions.is_some())?;
        if wanted.iter().any(|(_, item)| item.is_result()) {
            destination.check_rivals().map_err(Failure::failed)?;
        }
        let (known, needed): (Vec<_>, Vec<_>) = wanted.iter().partition(|(_, item)| destination.has(item));
        let places = needed.iter().map(|(result, item)| (*result, destination.staged(item)));
        let lost = stage_all(&self.transfer, &self.session.namespace, places).await?;
        let staged: Vec<&Item> = needed.iter().filter(|it| !lost.contains(&it.0.id)).map(|it| &it.1).collect();
        let at_root = || staged.iter().filter(|item| item.prefix(destination.run.merge).as_os_str().is_empty());
        let is_needed =
            |name: &Path| at_root().any(|item| destination.staged(item).join(name).symlink_metadata().is_ok());
        task_list::make_way(&destination.directory, is_needed).map_err(Failure::failed)?;
        destination.commit(&staged).map_err(Failure::failed)?;
        if staged.iter().any(|item| item.is_result()) {
            task_list::remove_stale(&destination.directory, destination.run.job, &listed.results_id)
                .map_err(Failure::failed)?;
        }
        warn(wanted.iter().map(|(result, _)| (result.warning.as_str(), result.pod.as_str())));
        summarize(&listed.job, &self.directory, known.iter().map(|it| &it.1).chain(staged), known.len());
        Ok(lost)
    }

    /// `--live` and `--rescue`. A Pod that cannot be read does not hold up the others.
    async fn directories(&self) -> Result<(), Failure> {
        let Download { args, session, request, .. } = self;
        let mut listed = from_node::list(session, &request.job, &request.uid).await?;
        let index = |directory: &PodDirectory| directory.source.as_ref()?.index;
        // The Pod of a task whose results wait for the servers still runs, so both flags get its files.
        let is_meant =
            |directory: &PodDirectory| if args.rescue { directory.kept || directory.unsent } else { !directory.kept };
        listed.directories.retain(|it| is_meant(it) && attempts::is_selected(&self.selected, index(it)));
        let mut choice = attempts::Choice::new(args.attempt.as_deref());
        let is_wanted =
            |it: &&PodDirectory| it.source.as_ref().is_some_and(|it| choice.takes(&it.job, &it.pod, it.index));
        let wanted = listed.directories.iter().rev().filter(is_wanted);
        let kind = if args.rescue { Kind::Rescue } else { Kind::Live };
        let item =
            |directory: &PodDirectory| Item { kind, ..from_node::item(directory, &args.path, args.attempt.is_some()) };
        let wanted: Vec<_> = wanted.map(|directory| (directory, item(directory))).collect();
        if args.rescue {
            attempts::warn_of_unlisted(&listed);
        }
        if wanted.is_empty() {
            return Err(self.nothing(if args.rescue { "directory to rescue" } else { "running task with files" }));
        }
        let (destination, meter) = (self.open(&request.job, false)?, Meter::new("Downloading", None));
        let (known, needed): (Vec<_>, Vec<_>) = wanted.iter().partition(|(_, item)| destination.has(item));
        let whole = [".".to_owned()];
        let stages = stream::iter(needed).map(async |(directory, item)| {
            let paths =
                if args.rescue && !directory.kept && args.path.is_empty() { &whole[..] } else { &args.path[..] };
            (item, from_node::stage(session, directory, paths, &destination.staged(item), &meter).await)
        });
        let outcomes: Vec<_> = stages.buffer_unordered(2).collect().await;
        meter.finish();
        let staged: Vec<&Item> =
            outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(item, _)| *item).collect();
        destination.commit(&staged).map_err(Failure::failed)?;
        warn(
            outcomes.iter().flat_map(|(item, lines)| lines.iter().flatten().map(|it| (it.as_str(), item.pod.as_str()))),
        );
        summarize(&request.job, &self.directory, known.iter().map(|it| &it.1).chain(staged), known.len());
        drop(destination);
        if let Some(latest) = &wanted[0].0.source {
            self.list_tasks(&latest.job, &latest.job_uid, None).await?;
        }
        if args.attempt.is_none() && wanted.len() < listed.directories.len() {
            report("raftsman", "other Pods of these tasks have directories too; add --attempt all to get them");
        }
        let mut failures = outcomes.into_iter().filter_map(|(item, outcome)| Some((&item.pod, outcome.err()?)));
        let Some((pod, failure)) = failures.next() else { return Ok(()) };
        Err(failure.and(&format!("the files of {} were not downloaded", pods(pod, failures.count()))))
    }
}

/// Whether a node could not store the files of one of the Job's Pods.
pub fn needs_rescue(job: &Job) -> bool {
    let mut failures = job.status.iter().flat_map(|status| status.failures.iter().chain(&status.incidents));
    // It stays in the status if the Job's deadline has ended it.
    let wait = job.status.as_ref().and_then(|status| status.waiting.as_ref());
    failures.any(|failure| [api::files::COLLECT_FAILED, api::checkpoint::FAILED].contains(&failure.reason.as_str()))
        || wait.is_some_and(|wait| wait.diagnosis().has(CauseType::FilesFull))
}

fn pods(first: &str, others: usize) -> String {
    if others == 0 { format!("Pod {first}") } else { format!("Pod {first} and {others} more") }
}

/// Prints each of the nodes' warnings once. An item is a warning, which may be empty, and its Pod.
pub fn warn<'a>(warnings: impl Iterator<Item = (&'a str, &'a str)>) {
    let mut all: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    warnings.filter(|(text, _)| !text.is_empty()).for_each(|(text, pod)| all.entry(text).or_default().push(pod));
    for (text, names) in all.iter().take(WARNINGS_MAX) {
        report("Warning", &format!("{text} ({})", pods(names[0], names.len() - 1)));
    }
    if all.len() > WARNINGS_MAX {
        report("Warning", &format!("{} not shown", count(all.len() - WARNINGS_MAX, "more warning")));
    }
}

fn summarize<'a>(job: &str, directory: &Path, items: impl Iterator<Item = &'a Item>, unchanged: usize) {
    let mut groups = BTreeMap::new();
    items.for_each(|item| *groups.entry((item.kind, item.area())).or_default() += 1);
    let parts = groups.into_iter().map(|((kind, area), number)| {
        let path = area.map_or_else(|| directory.to_owned(), |area| directory.join(area));
        format!("{} to {}", count(number, kind.noun()), path.display())
    });
    let parts: Vec<String> = parts.collect();
    let known = if unchanged > 0 { format!(" ({unchanged} already there)") } else { String::new() };
    if !parts.is_empty() {
        println!("Job {job}: downloaded {}{known}", printable(&parts.join(", and ")));
    }
}
