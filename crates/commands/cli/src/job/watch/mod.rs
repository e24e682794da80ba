//! `raftsman job watch`: waits for Jobs to finish. One watch stream serves all of them.

mod display;
mod line;
pub(super) mod stream;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use api::cron_run;
use api::job_state::JobState;
use api::meta::Object;
use api::runs::Wanted;
use api::verdict::Verdict;
use client::Client;
use client::watch::{Event, WatchOptions};
use exit_code::Failure;
use pacing::duration;
use proto::batch_v1::Job;
use tokio::time::Instant;

use super::progress::Progress;
use super::refusal::{self, Stalled};
use super::{obstacles, tries};
use crate::connection::awaits_quorum;
use crate::failures::Failures;
use crate::report::{ObjectFormat, Report};
use crate::select::Selection;
use display::Display;
pub use line::cause;
pub use stream::{INDEXES_PER_LIST, pods_of};

/// How long a server that went away is waited for: a restart of `dev` takes a few seconds.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long `--timeout 0` waits for the current state.
const CHECK_MAX: Duration = Duration::from_secs(10);
/// The exit code of timeout(1).
const TIMED_OUT: u8 = 124;
/// Nothing has failed, but a Job lacked an upstream run. `job run` has the same code.
const BLOCKED: u8 = 123;

const NAMES_HELP: &str =
    "Job names, each as NAME or job/NAME, or cronjob/NAME for the latest unfinished run, or else the latest run";

#[derive(Debug, clap::Args)]
#[command(mut_arg("names", |names| names.value_parser(crate::name::job_or_run).help(NAMES_HELP)))]
pub struct WatchArgs {
    #[command(flatten)]
    selection: Selection<Job>,
    /// Stop waiting after this long, such as 90s or 1h30m; 0 checks once. The Jobs keep running [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    timeout: Option<Duration>,
    /// Print the finished Jobs in this format instead of their progress
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<ObjectFormat>,
    /// For programs: follow the Job of each line `NAME [UID]` on stdin until stdin closes, and print its changes as JSON lines
    #[arg(long, conflicts_with_all = ["names", "selector", "all", "all_namespaces", "timeout", "output"])]
    stdin: bool,
}

/// The latest known state of a Job.
struct Watched {
    /// The name, with the namespace if `-A` was given.
    label: String,
    job: Job,
    progress: Progress,
}

struct Watcher {
    jobs: Vec<Watched>,
    /// Positions in `jobs`, by UID.
    unfinished: HashMap<String, usize>,
    /// The Jobs that lack Pods, by UID.
    stalled: tokio::sync::watch::Sender<HashMap<String, Stalled>>,
    display: Display,
    /// Set if there is no progress display to show why a Job waits.
    obstacles: Option<obstacles::Warnings>,
    /// Since when the server has been unreachable, and the latest error.
    outage: Option<(Instant, String)>,
}

pub async fn run(args: WatchArgs) -> Result<(), Failure> {
    if args.stdin {
        return stream::run(args.selection.filter.connection.open()?).await;
    }
    let deadline = args.timeout.map(|timeout| Instant::now() + timeout);
    let first_deadline = if args.timeout == Some(Duration::ZERO) { Some(Instant::now() + CHECK_MAX) } else { deadline };
    let mut report = Report::new(args.output, &args.selection);
    // The first response decides between "no such Job", "no such server" and going on.
    let Some(found) = until(first_deadline, resolve(&args.selection, &mut report.failures)).await else {
        return Err(Failure::Exit(TIMED_OUT, "timed out waiting for a response from the API server".to_owned()));
    };
    let (client, jobs) = found?;
    let mut watcher = Watcher::new(jobs, args.selection.filter.spans_namespaces(), args.output.is_none());
    watcher.display.show_time_left(&client, watcher.jobs.iter().map(|watched| &watched.job));
    let refusals = refusal::report_all(&client, watcher.stalled.subscribe());
    let end = tokio::select! {
        end = until(deadline, watcher.follow(&client)) => end,
        lost = lost_output() => Some(lost),
        never = refusals => match never {},
    };
    watcher.display.close();
    let (waiting, mut blocked) = (watcher.waiting(), None);
    for Watched { label, job, progress } in watcher.jobs.into_iter().filter(|one| one.progress.state.is_finished()) {
        progress.warning.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        if progress.not_run == Some(Verdict::Blocked) {
            blocked.get_or_insert(Failure::Exit(BLOCKED, format!("Job {label} did not run: {}", progress.message)));
        } else if progress.state == JobState::Failed && progress.not_run.is_none() {
            let time = job.annotation(cron_run::SCHEDULED_TIMESTAMP).map(|time| format!(" (scheduled for {time})"));
            let message = format!("Job {label} failed: {}{}", progress.message, time.unwrap_or_default());
            report.failures.check(Err::<(), _>(Failure::Failed(message)))?;
        }
        report.add(job);
    }
    match end {
        Some(Ok(())) if report.failures.is_empty() => report.finish(blocked.map_or(Ok(()), Err)),
        Some(end) => report.finish(end),
        None if report.failures.is_empty() => report.finish(Err(Failure::Exit(TIMED_OUT, waiting))),
        // Waiting longer would not make the command succeed.
        None => report.finish(Err(Failure::Failed(waiting))),
    }
}

/// Ends the watch when its progress can no longer be printed.
async fn lost_output() -> Result<(), Failure> {
    loop {
        tokio::time::sleep(RETRY_PAUSE).await;
        exit_code::output::check()?;
    }
}

/// `None`: the deadline passed first. A future that is ready at once always completes.
async fn until<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, future).await.ok(),
        None => Some(future.await),
    }
}

async fn resolve(selection: &Selection<Job>, failures: &mut Failures) -> Result<(Client, Vec<Job>), Failure> {
    let mut targets = crate::select::required(super::retired::targets(selection).await?)?;
    crate::runs::resolve_cron_jobs(&mut targets, Wanted::Unfinished).await?;
    let client = targets[0].session.client.clone();
    Ok((client, tries::latest_of_each(targets, failures).await?))
}

impl Watcher {
    fn new(jobs: Vec<Job>, shows_namespace: bool, shows_progress: bool) -> Watcher {
        let watched = |job: Job| {
            let label = if shows_namespace { job.key() } else { job.name().to_owned() };
            Watched { label, progress: Progress::of(&job), job }
        };
        let jobs: Vec<Watched> = jobs.into_iter().map(watched).collect();
        let mut display =
            Display::new(jobs.iter().map(|one| (one.label.clone(), &one.progress)).collect(), shows_progress);
        let mut unfinished = HashMap::new();
        for (index, Watched { job, progress, .. }) in jobs.iter().enumerate() {
            display.show(index, progress);
            if !progress.state.is_finished() {
                unfinished.insert(job.uid().to_owned(), index);
            }
        }
        let obstacles = (!shows_progress).then(obstacles::Warnings::default);
        let watcher = Watcher { jobs, unfinished, stalled: Default::default(), display, obstacles, outage: None };
        watcher.jobs.iter().for_each(|watched| watcher.note_stall(watched));
        watcher
    }

    fn note_stall(&self, Watched { label, job, progress }: &Watched) {
        self.stalled.send_modify(|stalled| {
            match Stalled::of(job, label).filter(|_| !progress.state.is_finished()) {
                Some(entry) => stalled.insert(job.uid().to_owned(), entry),
                None => stalled.remove(job.uid()),
            };
        });
    }

    /// Watches until all Jobs have finished, over interruptions.
    async fn follow(&mut self, client: &Client) -> Result<(), Failure> {
        while !self.unfinished.is_empty() {
            match self.watch_once(client).await {
                Ok(()) => {}
                Err(error) if awaits_quorum(&error) => self.outage = Some((Instant::now(), error.to_string())),
                Err(error) if error.is_unreachable() || error.is_servers_fault() => {
                    let since = self.outage.as_ref().map_or_else(Instant::now, |(since, _)| *since);
                    if since.elapsed() > OUTAGE_MAX {
                        return Err(error.into());
                    }
                    self.outage = Some((since, error.to_string()));
                }
                Err(error) if error.is_expired() => {}
                Err(error) => return Err(error.into()),
            }
            if !self.unfinished.is_empty() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        Ok(())
    }

    /// The narrowest watch that covers the unfinished Jobs.
    fn options(&self) -> WatchOptions {
        let shared = |field: fn(&Job) -> &str| {
            let values: HashSet<&str> = self.unfinished.values().map(|index| field(&self.jobs[*index].job)).collect();
            values.iter().next().filter(|_| values.len() == 1).map(|value| (*value).to_owned())
        };
        WatchOptions {
            namespace: shared(|job| job.namespace()).unwrap_or_default(),
            field_selector: shared(|job| job.name()).map(|name| format!("metadata.name={name}")).unwrap_or_default(),
            ..Default::default()
        }
    }

    /// One watch, from the present state on, until the Jobs have finished or the server ends the watch.
    async fn watch_once(&mut self, client: &Client) -> Result<(), client::Error> {
        let mut watch = client.watch::<Job>(self.options()).await?;
        // Those that the initial events do not mention were deleted between two watches.
        let mut missing = self.unfinished.clone();
        while !self.unfinished.is_empty()
            && let Some(batch) = watch.next().await?
        {
            self.outage = None;
            for event in batch.events {
                match event {
                    Event::Added(job) | Event::Modified(job) => {
                        missing.remove(job.uid());
                        self.update(*job, false);
                    }
                    Event::Deleted(job) => self.update(*job, true),
                    Event::Bookmark { initial_end: true } => {
                        for index in std::mem::take(&mut missing).into_values() {
                            let last_seen = &self.jobs[index].job;
                            let end =
                                tries::recorded_end(client, last_seen).await?.unwrap_or_else(|| last_seen.clone());
                            self.update(end, true);
                        }
                    }
                    Event::Bookmark { .. } => {}
                }
            }
        }
        Ok(())
    }

    fn update(&mut self, job: Job, is_deleted: bool) {
        let Some(&index) = self.unfinished.get(job.uid()) else { return };
        let mut progress = Progress::of(&job);
        if is_deleted && !progress.state.is_finished() {
            (progress.state, progress.message) = (JobState::Failed, "it was deleted before it finished".to_owned());
        }
        if progress.state.is_finished() {
            self.unfinished.remove(job.uid());
        }
        self.display.show(index, &progress);
        let watched = &mut self.jobs[index];
        if let Some(obstacles) = &mut self.obstacles {
            obstacles.check(&job, &watched.label);
        }
        (watched.job, watched.progress) = (job, progress);
        self.note_stall(&self.jobs[index]);
    }

    /// The message for a timeout.
    fn waiting(&self) -> String {
        let first = self.unfinished.values().min().map(|index| &self.jobs[*index]);
        let why = first.map(|one| &one.progress.message).filter(|message| !message.is_empty());
        let why = why.map(|message| format!(": {message}")).unwrap_or_default();
        let first = first.map(|one| format!("{} ({})", one.label, one.progress.state.word())).unwrap_or_default();
        let others = match self.unfinished.len() {
            0 | 1 => String::new(),
            count => format!(" and {} more", count - 1),
        };
        let outage = self.outage.as_ref().map(|(_, error)| format!("; the API server is unreachable: {error}"));
        let why = if others.is_empty() { why } else { String::new() };
        format!("timed out waiting for Job {first}{others}{why}{}", outage.unwrap_or_default())
    }
}
