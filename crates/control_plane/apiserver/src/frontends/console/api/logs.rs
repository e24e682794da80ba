//! `GET /ui/api/logs`: the logs of several Pods in one stream, because a browser opens only six HTTP/1.1 connections.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::time::{Duration, Instant};

use api::job_state::JobState;
use api::meta::Object;
use api::status::StatusError;
use apiserver_core::agents::LaterWarnings;
use apiserver_files::log_archive::Runs;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt, StreamExt};
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::raftsman_v1::{LogRun, LogRunFilter, OutputRequest};
use serde::Serialize;

use super::call::{Call, Subject, derived_prefix};
use super::contract::responses;
use super::live::{self, HEARTBEAT};
use super::log_lines::Splitter;

const PODS_MAX: usize = 20;
/// Container runs in one stream.
const SOURCES_MAX: usize = 100;
const LISTED_RUNS_MAX: u32 = 2000;
/// How often a followed Job is checked for new runs, at most.
const RELIST_EVERY: Duration = Duration::from_secs(1);

/// `GET /ui/api/logs?ns=&name=&uid=&pod=&container=&tail=&follow=` streams these as JSON lines, with heartbeats. It
/// merges the logs of at most 20 Pods (failed, then running ones first), from their nodes or the archive. `tail` is the
/// number of lines for each source (default 5,000, at most 100,000). Pods that start later are added.
///
/// Lines of one source are in order; the page orders sources by time. A stream that stops without `end` was
/// interrupted: open it again and start over.
///
/// `GET /ui/api/download?ns=&name=&uid=&pod=&container=` returns the complete logs of all Pods as plain text.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(untagged)]
pub(super) enum LogMessage {
    Sources(LogSources),
    Lines(LogLines),
    Error(LogError),
    End(LogEnd),
}

responses!(
    pub(super) struct LogSources {
        /// Every source so far. The list only grows.
        sources: Vec<LogSource>,
        /// The number of the Job's Pods that have logs.
        pods: usize,
        warnings: Vec<String>,
    }

    /// One run of one container.
    struct LogSource {
        pod: String,
        container: String,
        /// 0 for the first run, 1 after the first restart.
        run: u32,
        index: Option<u32>,
        exit_code: Option<i32>,
    }

    pub(super) struct LogLines {
        /// The position in `sources`, the time and the text. The time is RFC 3339 with nine decimals, so it sorts as text.
        lines: Vec<(usize, String, String)>,
    }

    /// A source could not be read, or not to its end.
    pub(super) struct LogError {
        source: usize,
        error: String,
    }

    /// Everything was sent, and the Job has ended or `follow` is false.
    pub(super) struct LogEnd {
        end: bool,
    }
);

/// The runs of the Job at one moment.
struct Listing {
    runs: Vec<LogRun>,
    pods: usize,
    warnings: Vec<String>,
    /// No more runs will come.
    is_final: bool,
}

enum Event {
    Listed(Result<Listing, StatusError>),
    Message(LogMessage),
}

struct Merger {
    call: Call,
    events: SelectAll<BoxStream<'static, Event>>,
    sources: Vec<LogRun>,
    has_ended: bool,
}

pub(super) async fn serve(mut call: Call) -> Result<Response, StatusError> {
    let subject = call.subject().await?;
    // The stream stays with this Job if another one takes its name.
    subject.job.uid().clone_into(&mut call.params.uid);
    let version = version(&call);
    let first = list(&call, subject).await?;
    let mut events = SelectAll::new();
    let later =
        if call.params.follow && !first.is_final { relist(call.clone(), version) } else { stream::empty().boxed() };
    events.push(stream::iter([Event::Listed(Ok(first))]).chain(later).boxed());
    let draining = call.registry().caches.draining.clone().cancelled_owned();
    let merger = Merger { call, events, sources: Vec::new(), has_ended: false };
    let lines = stream::unfold(merger, |mut merger| async move { merger.next().await.map(|line| (line, merger)) });
    Ok(live::response(Body::from_stream(lines.take_until(draining))))
}

impl Merger {
    async fn next(&mut self) -> Option<Result<Bytes, StatusError>> {
        if self.has_ended {
            return None;
        }
        let message = match tokio::time::timeout(HEARTBEAT, self.events.next()).await {
            Err(_) => return Some(Ok(Bytes::from_static(b"\n"))),
            Ok(Some(Event::Message(message))) => message,
            Ok(Some(Event::Listed(Ok(listing)))) => self.add(listing),
            Ok(Some(Event::Listed(Err(error)))) => {
                self.has_ended = true;
                return Some(Err(error));
            }
            Ok(None) => {
                self.has_ended = true;
                LogMessage::End(LogEnd { end: true })
            }
        };
        Some(Ok(live::line(message)))
    }

    /// Opens the new runs that fit, and describes all sources.
    fn add(&mut self, mut listing: Listing) -> LogMessage {
        let known = self.sources.len();
        if !select(&mut self.sources, listing.runs) {
            listing
                .warnings
                .push(format!("Only {SOURCES_MAX} container runs are shown. Select a Pod, or download the logs."));
        }
        for (position, run) in self.sources.iter().enumerate().skip(known) {
            self.events.push(read(self.call.clone(), position, run.clone()));
        }
        let source = |run: &LogRun| LogSource {
            pod: run.pod.clone(),
            container: run.container.clone(),
            run: run.run,
            index: run.index,
            exit_code: run.exit_code,
        };
        let sources = self.sources.iter().map(source).collect();
        LogMessage::Sources(LogSources { sources, pods: listing.pods, warnings: listing.warnings })
    }
}

/// Updates the known sources, and adds new ones: those of failed Pods first, then of running ones. Returns false if runs of the
/// selected Pods did not fit.
fn select(sources: &mut Vec<LogRun>, mut runs: Vec<LogRun>) -> bool {
    let rank = |run: &LogRun| match run.exit_code {
        Some(0) => 2,
        None => 1,
        Some(_) => 0,
    };
    runs.sort_by_key(|run| (rank(run), Reverse(run.run)));
    let mut pods: HashSet<String> = sources.iter().map(|run| run.pod_uid.clone()).collect();
    let mut fits = true;
    for run in runs {
        if pods.len() >= PODS_MAX && !pods.contains(&run.pod_uid) {
            continue;
        }
        let same =
            |known: &LogRun| (&known.pod_uid, &known.container, known.run) == (&run.pod_uid, &run.container, run.run);
        match sources.iter().position(same) {
            Some(position) => sources[position] = run,
            None if sources.len() < SOURCES_MAX => {
                pods.insert(run.pod_uid.clone());
                sources.push(run);
            }
            None => fits = false,
        }
    }
    fits
}

pub(super) fn filter(call: &Call) -> LogRunFilter {
    LogRunFilter { pod: call.params.pod.clone(), container: call.params.container.clone(), ..LogRunFilter::default() }
}

async fn list(call: &Call, Subject { job, cut }: Subject) -> Result<Listing, StatusError> {
    let page =
        |filter| call.sources.archive.list(&call.ctx, &job, Runs { filter, limit: LISTED_RUNS_MAX, ..Runs::default() });
    let first = page(filter(call)).await?;
    let (mut runs, mut pods) = (first.runs, 0);
    if !first.next_page.is_empty() && call.params.pod.is_empty() {
        // The first page of a large Job has only its lowest indexes.
        runs.extend(page(LogRunFilter { failed: true, ..filter(call) }).await?.runs);
        for pod in running_pods(call, &job) {
            runs.extend(page(LogRunFilter { pod, ..filter(call) }).await?.runs);
        }
        let counts = job.status.iter().flat_map(|status| [status.active, status.succeeded, status.failed]);
        pods = counts.map(|count| usize::try_from(count).unwrap_or(0)).sum();
    }
    let pods = pods.max(runs.iter().map(|run| &run.pod_uid).collect::<BTreeSet<_>>().len());
    Ok(Listing { runs, pods, warnings: first.warnings, is_final: cut.is_some() || JobState::of(&job).is_finished() })
}

fn running_pods(call: &Call, job: &Job) -> Vec<String> {
    let pods = call.cache::<Pod>().prefixed(&derived_prefix(job.namespace(), job.name()));
    let is_own = |labels: std::collections::BTreeMap<String, String>| {
        labels.get(api::job_state::CONTROLLER_UID).is_some_and(|uid| uid == job.uid())
    };
    let running = pods.iter().filter(|pod| pod.field("status.phase") == "Running" && is_own(pod.labels()));
    running.take(PODS_MAX).map(|pod| pod.name().to_owned()).collect()
}

/// Changes with the Job or any of its Pods.
fn version(call: &Call) -> (Option<i64>, usize, Option<i64>) {
    let (namespace, name) = (&call.params.namespace, &call.params.name);
    let job = call.cache::<Job>().get(&api::meta::key_of(namespace, name));
    let pods = call.cache::<Pod>().prefixed(&derived_prefix(namespace, name));
    (job.map(|job| job.revision()), pods.len(), pods.iter().map(|pod| pod.revision()).max())
}

/// Lists the runs after each change, until the Job has ended.
fn relist(call: Call, seen: (Option<i64>, usize, Option<i64>)) -> BoxStream<'static, Event> {
    let next = |state: Option<(Call, _, Duration)>| async move {
        let (mut call, seen, pause) = state?;
        // Logs can also reach the archive without any change, so the wait is bounded.
        for _ in 0..10 {
            tokio::time::sleep(pause).await;
            if version(&call) != seen {
                break;
            }
        }
        let (begun, seen) = (Instant::now(), version(&call));
        call.ctx.now = call.registry().now();
        let listing = async { list(&call, call.subject().await?).await }.await;
        let pause = (begun.elapsed() * 20).clamp(RELIST_EVERY, HEARTBEAT);
        let state = listing.as_ref().is_ok_and(|listing| !listing.is_final).then_some((call, seen, pause));
        Some((Event::Listed(listing), state))
    };
    stream::unfold(Some((call, seen, RELIST_EVERY)), next).boxed()
}

/// The messages of one source.
fn read(call: Call, position: usize, run: LogRun) -> BoxStream<'static, Event> {
    let opened = async move {
        let (follow, tail_lines) = (call.params.follow, Some(call.params.tail.into()));
        let options = OutputRequest { follow, timestamps: true, tail_lines, ..OutputRequest::default() };
        match call.sources.archive.read(&call.ctx, &run, options, LaterWarnings::Separate).await {
            Ok(logs) => stream::iter([Ok(logs.opening)]).chain(logs.chunks).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    };
    let mut splitter = Splitter::default();
    let messages = opened.flatten_stream().map(Some).chain(stream::iter([None])).flat_map(move |chunk| {
        let (lines, error) = match chunk {
            Some(Ok(chunk)) => (splitter.push(&chunk.data), chunk.warning),
            Some(Err(error)) => (splitter.finish(), error.message().to_owned()),
            None => (splitter.finish(), String::new()),
        };
        let lines: Vec<_> = lines.into_iter().map(|(time, text)| (position, time, text)).collect();
        let lines = (!lines.is_empty()).then_some(LogMessage::Lines(LogLines { lines }));
        let error = (!error.is_empty()).then_some(LogMessage::Error(LogError { source: position, error }));
        stream::iter(lines.into_iter().chain(error))
    });
    messages.map(Event::Message).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(pod: usize, run: u32, exit_code: Option<i32>) -> LogRun {
        LogRun { pod_uid: pod.to_string(), run, exit_code, ..LogRun::default() }
    }

    #[test]
    fn failed_and_running_pods_are_selected_first_and_keep_their_positions() {
        let mut runs: Vec<LogRun> = (0..50).map(|pod| run(pod, 0, Some(0))).collect();
        runs.extend([run(50, 0, None), run(51, 0, Some(1))]);
        let mut sources = Vec::new();
        assert!(select(&mut sources, runs));
        assert_eq!((sources.len(), &*sources[0].pod_uid, &*sources[1].pod_uid), (PODS_MAX, "51", "50"));
        assert!(select(&mut sources, vec![run(50, 0, Some(2)), run(50, 1, None), run(52, 0, Some(1))]));
        assert_eq!((sources.len(), sources[1].exit_code, sources[PODS_MAX].run), (PODS_MAX + 1, Some(2), 1));
    }

    #[test]
    fn of_too_many_restarts_the_latest_are_selected() {
        let mut sources = Vec::new();
        assert!(!select(&mut sources, (0..150).map(|number| run(0, number, Some(1))).collect()));
        assert_eq!((sources.len(), sources[0].run), (SOURCES_MAX, 149));
    }
}
