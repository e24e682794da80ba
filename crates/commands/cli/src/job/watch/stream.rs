//! `job watch --stdin`: a program names Jobs at any time, and gets their states as JSON lines.
//!
//! ```text
//!  stdin --> unread --read the Job, or its record--> followed --one watch of the namespace--> a line with `end`
//!              ^-------------- the watch broke ----------'
//! ```
//!
//! Each Job is read after the watch has opened, so no change falls between the two. A label selector could not promise
//! that: it misses a Job that is created and deleted during an outage.

use std::collections::{HashMap, VecDeque};
use std::io::{BufRead, Read};
use std::os::unix::process::parent_id;

use api::indexes::{INDEX, Indexes};
use api::job_state::{self, CONTROLLER_UID};
use api::meta::Object;
use chrono::Utc;
use client::watch::{Event, WatchOptions};
use client::{Error, ListOptions};
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::{RETRY_PAUSE, line, lost_output};
use crate::connection::Session;
use crate::job::tries;

const REQUEST_BYTES_MAX: u64 = 512;
pub const INDEXES_PER_LIST: usize = 200;

#[derive(Default)]
struct Request {
    text: String,
    name: String,
    /// Empty until a name alone has been resolved.
    uid: String,
    /// Of the Job when it was read. The watch may still deliver older states.
    revision: i64,
    /// The failed indexes whose causes have been printed.
    explained: Indexes,
    printed: Value,
}

struct Follower {
    session: Session,
    input: mpsc::UnboundedReceiver<Request>,
    unread: VecDeque<Request>,
    /// By UID.
    followed: HashMap<String, Vec<Request>>,
    is_disconnected: bool,
}

pub async fn run(session: Session) -> Result<(), Failure> {
    let ((requests, input), (close, closed)) = (mpsc::unbounded_channel(), oneshot::channel());
    // Tokio's stdin would keep the runtime from shutting down.
    threads::start("stdin", move || close.send(read_requests(&requests)).is_ok()).map_err(Failure::failed)?;
    let mut follower =
        Follower { session, input, unread: VecDeque::new(), followed: HashMap::new(), is_disconnected: false };
    tokio::select! {
        error = follower.follow() => return Err(error.into()),
        closed = closed => closed.map_err(Failure::failed)??,
        lost = lost_output() => lost?,
        () = parent_exit() => return Err(Failure::Failed("the parent process has exited".to_owned())),
    }
    if follower.input.is_empty() && follower.unread.is_empty() && follower.followed.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed("stdin was closed before all Jobs had ended; keep it open to follow them".to_owned()))
}

/// Stdin stays open if a fork of the parent has inherited the pipe.
pub async fn parent_exit() {
    let parent = parent_id();
    while parent_id() == parent {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn read_requests(requests: &mpsc::UnboundedSender<Request>) -> Result<(), Failure> {
    loop {
        let mut text = String::new();
        let read = std::io::stdin().lock().take(REQUEST_BYTES_MAX + 1).read_line(&mut text);
        let invalid = |cause: String| Failure::Usage(format!("invalid line {:?} on stdin: {cause}", text.trim()));
        let bytes = read.map_err(|error| invalid(error.to_string()))? as u64;
        let (name, uid) = match text.split_whitespace().collect::<Vec<_>>()[..] {
            _ if bytes == 0 => return Ok(()),
            _ if bytes > REQUEST_BYTES_MAX => return Err(invalid(format!("longer than {REQUEST_BYTES_MAX} bytes"))),
            [] => continue,
            [name] => (name, ""),
            [name, uid] => (name, uid),
            _ => return Err(invalid("expected NAME or NAME UID".to_owned())),
        };
        let name = crate::name::job(name).map_err(|error| invalid(error.to_string()))?;
        requests.send(Request { text: text.trim().to_owned(), name, uid: uid.to_owned(), ..Request::default() }).ok();
    }
}

impl Follower {
    /// Returns the first error that waiting cannot resolve.
    async fn follow(&mut self) -> Error {
        loop {
            match self.watch_once().await {
                Err(error) if is_outage(&error) && self.is_disconnected => {}
                Err(error) if is_outage(&error) => {
                    self.is_disconnected = true;
                    println!("{}", json!({"type": "disconnected", "message": error.to_string()}));
                }
                Err(error) if !error.is_expired() => return error,
                _ => {}
            }
            let followed = self.followed.drain().flat_map(|(_, requests)| requests);
            self.unread.extend(followed.filter(|request| !request.has_ended()));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_once(&mut self) -> Result<(), Error> {
        let (client, namespace) = (self.session.client.clone(), self.session.namespace.clone());
        // This gets the current revision without the namespace's Jobs, which may be many.
        let few = ListOptions { field_selector: "metadata.name=0".to_owned(), ..ListOptions::namespace(&namespace) };
        let resource_version = client.list::<Job>(few).await?.metadata.resource_version;
        let mut watch = client.watch::<Job>(WatchOptions { namespace, resource_version, ..Default::default() }).await?;
        if std::mem::take(&mut self.is_disconnected) {
            println!("{}", json!({"type": "connected"}));
        }
        loop {
            tokio::select! {
                Some(request) = self.input.recv() => self.unread.push_back(request),
                () = std::future::ready(()), if !self.unread.is_empty() => self.read_next().await?,
                batch = watch.next() => match batch? {
                    Some(batch) => self.apply(batch.events).await?,
                    None => return Ok(()),
                },
            }
        }
    }

    async fn read_next(&mut self) -> Result<(), Error> {
        let Some(request) = self.unread.front_mut() else { return Ok(()) };
        let job = find(&self.session, &request.name, &request.uid).await?;
        if let Some(job) = &job {
            (request.name, request.uid, request.revision) = (job.name().into(), job.uid().into(), revision(job));
        }
        request.report(&self.session, job.as_ref()).await?;
        if let Some(request) = self.unread.pop_front().filter(|request| !request.has_ended()) {
            self.followed.entry(request.uid.clone()).or_default().push(request);
        }
        Ok(())
    }

    async fn apply(&mut self, events: Vec<Event<Job>>) -> Result<(), Error> {
        let jobs = events.into_iter().filter_map(|event| match event {
            Event::Added(job) | Event::Modified(job) => Some(*job),
            Event::Deleted(job) => Some(deleted(*job)),
            Event::Bookmark { .. } => None,
        });
        let latest: HashMap<String, Job> = jobs.map(|job| (job.uid().to_owned(), job)).collect();
        for (uid, job) in latest {
            let Some(requests) = self.followed.get_mut(&uid) else { continue };
            for request in requests.iter_mut().filter(|request| request.revision <= revision(&job)) {
                request.report(&self.session, Some(&job)).await?;
            }
            if requests.iter().all(Request::has_ended) {
                self.followed.remove(&uid);
            }
        }
        Ok(())
    }
}

impl Request {
    fn has_ended(&self) -> bool {
        !self.printed["end"].is_null()
    }

    async fn report(&mut self, session: &Session, job: Option<&Job>) -> Result<(), Error> {
        let mut line = line::state(&self.text, (&self.name, &self.uid), job, Utc::now());
        if line == self.printed {
            return Ok(());
        }
        let mut failures = Vec::new();
        if let Some(job) = job {
            let failed = Indexes::known(job.status.as_ref().map_or("", |status| status.failed_indexes()), i32::MAX);
            let new: Vec<i32> = failed.common(&self.explained.missing(i32::MAX)).iter().collect();
            for indexes in new.chunks(INDEXES_PER_LIST) {
                let pods = pods_of(session, job, indexes).await?;
                failures.extend(indexes.iter().map(|index| line::failure(job, *index, &pods, Utc::now())));
            }
            self.explained = failed;
        }
        self.printed = line.clone();
        line["failures"] = failures.into();
        println!("{line}");
        Ok(())
    }
}

pub fn is_outage(error: &Error) -> bool {
    error.is_no_quorum() || error.is_unreachable() || error.is_servers_fault() || error.reason() == "TooManyRequests"
}

fn revision(job: &Job) -> i64 {
    job.resource_version().parse().unwrap_or(0)
}

/// Gives a deleted Job the end that its record has.
fn deleted(mut job: Job) -> Job {
    let end = api::job_record::result(&job).is_none().then(|| job_state::end_by_deletion(&job, Utc::now()));
    job.status.get_or_insert_default().conditions.extend(end);
    job
}

/// The Job or else its record. Without a UID, its latest retry.
async fn find(session: &Session, name: &str, uid: &str) -> Result<Option<Job>, Error> {
    let (client, namespace) = (&session.client, &session.namespace);
    let live = if uid.is_empty() { tries::latest(session, name).await } else { client.get(namespace, name).await };
    let record = match live {
        Ok(job) if uid.is_empty() || job.uid() == uid => return Ok(Some(job)),
        Err(error) if !error.is_not_found() => return Err(error),
        _ if uid.is_empty() => tries::latest_record(session, name).await,
        _ => client.job_record(namespace, name, uid).await,
    };
    Ok(tries::if_recorded(record)?.and_then(|record| record.job).map(deleted))
}

/// Empty if the user may not list Pods.
pub async fn pods_of(session: &Session, job: &Job, indexes: &[i32]) -> Result<Vec<Pod>, Error> {
    let indexes = Vec::from_iter(indexes.iter().map(i32::to_string)).join(",");
    let label_selector = format!("{CONTROLLER_UID}={},{INDEX} in ({indexes})", job.uid());
    match session.client.list(ListOptions { label_selector, ..ListOptions::namespace(job.namespace()) }).await {
        Err(error) if error.is_unauthorized() => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}
