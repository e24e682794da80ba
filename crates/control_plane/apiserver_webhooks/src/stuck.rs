//! `stuck`, and `late` for a run that waits for an upstream one: checks the unfinished Jobs in the watch cache periodically.
//!
//! [`stall`] finds a Job's root causes. Each gets one event per webhook, which names the other Jobs that it holds up.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::Verdict;
use api::{cron_lateness, cron_run, duration, why};
use apiserver_core::job_lookup;
use apiserver_core::model::resource::resource_of;
use apiserver_core::storage::handles::Handles;
use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job, JobVerdict};

use super::causes::{self, Causes};
use super::late;
use super::stall::{self, Namespace, Stall};
use crate::webhook_event::{Blocked, Details, Event, EventType, Root, Webhook, cached, job_labels, latest_attempt};

/// A root cause gets this long to raise its own alert first.
const GRACE: TimeDelta = TimeDelta::seconds(5);
/// An upstream Job can change while the waiting one does not. So that is checked again, less often as it gets older.
const RECHECK_MAX: TimeDelta = TimeDelta::seconds(60);
/// Successful runs that tell how long a CronJob's runs take.
const USUAL_RUNS: usize = 20;
/// Obstacles that are remembered for one Job. Further ones count from the start of its wait.
const OBSTACLES_MAX: usize = 64;

/// What is known of each Job, by its key.
#[derive(Default)]
pub(super) struct Watch(HashMap<String, Seen>);

struct Seen {
    revision: i64,
    /// Until then it needs no check unless it changes.
    until: Option<Instant>,
    /// The [`causes::key`] of its root causes.
    causes: Vec<String>,
    obstacles: Obstacles,
}

/// When each obstacle of each root Job was first seen. The status has only the start of the whole wait.
#[derive(Default)]
struct Obstacles(Vec<Obstacle>);

struct Obstacle {
    job_uid: String,
    name: String,
    seen: Instant,
}

impl Obstacles {
    /// An obstacle keeps its time if it returns, so alternating ones still alert.
    fn observe(&mut self, root: &Root, now: Instant) {
        let name = obstacle_name(root);
        if !name.is_empty() && self.0.len() < OBSTACLES_MAX && self.of(root).all(|known| known.name != name) {
            self.0.push(Obstacle { job_uid: root.job_uid.clone(), name, seen: now });
        }
        // The clock may have been set back.
        self.0.iter_mut().for_each(|known| known.seen = known.seen.min(now));
    }

    /// When the obstacle took the place of another. A new leader knows of that one only if the Job `was_reported`.
    fn replaced_at(&self, root: &Root, was_reported: bool) -> Option<Instant> {
        let name = obstacle_name(root);
        let (earlier, known) = self.of(root).enumerate().find(|(_, known)| known.name == name)?;
        (earlier > 0 || was_reported).then_some(known.seen)
    }

    fn of(&self, root: &Root) -> impl Iterator<Item = &Obstacle> {
        self.0.iter().filter(|known| known.job_uid == root.job_uid)
    }
}

/// What is missing, or else the reason. Empty if the root cause is not a Job that cannot start.
fn obstacle_name(root: &Root) -> String {
    match causes::missing(root) {
        _ if root.verdict != Verdict::Waiting.word() => String::new(),
        missing if missing.is_empty() => root.reason.clone(),
        missing => missing,
    }
}

/// One namespace during one check. Many Jobs wait for the same few, so each is decoded once.
struct Cached<'a> {
    handles: &'a Handles,
    namespace: String,
    jobs: Memo<(String, Option<Instant>), Job>,
    cron_jobs: Memo<String, CronJob>,
}

type Memo<K, V> = RefCell<HashMap<K, Option<Arc<V>>>>;

impl<'a> Cached<'a> {
    fn new(handles: &'a Handles, namespace: &str) -> Self {
        Cached { handles, namespace: namespace.to_owned(), jobs: Memo::default(), cron_jobs: Memo::default() }
    }
}

impl Namespace for Cached<'_> {
    fn job(&self, name: &str, asked: Option<Instant>) -> Option<Arc<Job>> {
        let read = || latest_attempt(&self.handles.caches, &self.namespace, name, asked).map(Arc::new);
        self.jobs.borrow_mut().entry((name.to_owned(), asked)).or_insert_with(read).clone()
    }

    fn retired(&self, name: &str) -> Option<(JobVerdict, Instant)> {
        let entry = job_lookup::retired_attempt(self.handles, &self.namespace, name)?;
        Some((entry.root_cause.as_deref().cloned().unwrap_or_else(|| entry.job_verdict()), entry.end))
    }

    fn cron_job(&self, name: &str) -> Option<Arc<CronJob>> {
        let read = || cached(&self.handles.caches, &self.namespace, name).map(Arc::new);
        self.cron_jobs.borrow_mut().entry(name.to_owned()).or_insert_with(read).clone()
    }

    fn longest_run(&self, cron_job: &str) -> Option<TimeDelta> {
        let (uid, index) = (self.handles.namespace_uid(&self.namespace)?, self.handles.history.index());
        let runs = index.namespace(&uid)?.runs.get(cron_job)?.iter().rev();
        runs.filter(|run| run.verdict == Verdict::Succeeded).take(USUAL_RUNS).filter_map(|run| run.run_time).max()
    }
}

impl Watch {
    /// The events that are due, each with the UID of its webhook.
    pub async fn check(&mut self, handles: &Handles, webhooks: &[&Webhook], reported: &Causes) -> Vec<(String, Event)> {
        let now = handles.now();
        let (mut before, mut due, mut raised) = (std::mem::take(&mut self.0), Vec::new(), BTreeSet::new());
        let mut others = Cached::new(handles, "");
        for object in handles.caches.active(resource_of::<Job>()) {
            let is_idle = |seen: &Seen| {
                let is_early = |until: Instant| now < until && until - now <= RECHECK_MAX;
                seen.revision == object.revision() && seen.until.is_none_or(is_early)
            };
            let mut earlier = before.remove_entry(object.key());
            if let Some(known) = earlier.take_if(|(_, seen)| is_idle(seen)) {
                self.0.extend([known]);
                continue;
            }
            let Some(job) = object.decode().downcast::<Job>() else { continue };
            let earlier = earlier.filter(|_| !JobState::of(&job).is_finished());
            let obstacles = earlier.map(|(_, seen)| seen.obstacles).unwrap_or_default();
            let (namespace, mut seen) =
                (job.namespace(), Seen { revision: object.revision(), until: None, causes: Vec::new(), obstacles });
            if why::state(&job, now) == JobState::Waiting || why::obstacle::storing_since(&job).is_some() {
                if others.namespace != namespace {
                    others = Cached::new(handles, namespace);
                }
                let cron_job = api::job_record::cron_job(&job).and_then(|name| others.cron_job(name));
                for stall in stall::find(&job, cron_job.as_deref(), &others, now) {
                    let root = Root::from(&stall.root);
                    let cause = causes::key(namespace, &root);
                    seen.obstacles.observe(&root, now);
                    for webhook in webhooks.iter().filter(|it| !reported.covers(&it.uid, namespace, &root, stall.began))
                    {
                        let was_reported = reported.stuck(&webhook.uid, namespace, &root).is_some();
                        let arose = seen.obstacles.replaced_at(&root, was_reported);
                        let event = event(&job, cron_job.as_deref(), &stall, arose, webhook, now);
                        let event = event.filter(|_| raised.insert((&webhook.uid, cause.clone())));
                        due.extend(event.map(|event| (webhook.uid.clone(), cause.clone(), event)));
                    }
                    seen.causes.push(cause);
                }
                let pause = job.created_at().map_or(RECHECK_MAX, |created| (now - created) / 20).min(RECHECK_MAX);
                seen.until = (!seen.causes.is_empty() || stall::awaits_dependencies(&job)).then_some(now + pause);
            }
            self.0.insert(object.key().to_owned(), seen);
            tokio::task::coop::consume_budget().await;
        }
        self.name_blocked(due)
    }

    /// Adds to each event the other Jobs that have its root cause.
    fn name_blocked(&self, due: Vec<(String, String, Event)>) -> Vec<(String, Event)> {
        let mut jobs: HashMap<&str, BTreeSet<&str>> =
            due.iter().map(|(_, cause, _)| (&**cause, BTreeSet::new())).collect();
        for (key, seen) in self.0.iter().filter(|_| !due.is_empty()) {
            for cause in &seen.causes {
                jobs.entry(cause).and_modify(|names| names.extend(key.rsplit('/').next()));
            }
        }
        let complete = |(webhook, cause, event): &(String, String, Event)| {
            let others = jobs[cause.as_str()].iter().filter(|name| **name != event.data.job);
            let blocked = Blocked { jobs: others.map(|name| (*name).to_owned()).collect(), cron_jobs: Vec::new() };
            (webhook.clone(), Event { data: event.data.clone().blocking(blocked), ..event.clone() })
        };
        due.iter().map(complete).collect()
    }
}

/// The event for one root cause of a Job, if this webhook wants it and its threshold has passed.
fn event(
    job: &Job,
    cron_job: Option<&CronJob>,
    stall: &Stall,
    arose: Option<Instant>,
    webhook: &Webhook,
    now: Instant,
) -> Option<Event> {
    let (settings, is_own) = (&webhook.settings, stall.root.uid == job.uid());
    let is_scheduled = cron_job.is_some() && !cron_run::is_by_user(job);
    let labels = job_labels(job, cron_job);
    let types = [(EventType::Late, is_scheduled && !is_own), (EventType::Stuck, true)];
    let (r#type, _) =
        types.into_iter().find(|(it, applies)| *applies && settings.wants(*it, job.namespace(), &labels))?;
    let start = late::limit(cron_job, cron_lateness::START_WITHIN, settings.start_within_seconds);
    let finish = late::limit(cron_job, cron_lateness::FINISH_WITHIN, settings.finish_within_seconds);
    // A step that cannot even start within the time for finishing is late, however well its upstream run is doing.
    let finish =
        finish.filter(|_| r#type == EventType::Late).zip(job.created_at()).map(|(limit, created)| created + limit);
    let since = arose.map_or(stall.since, |arose| arose.max(stall.since));
    let threshold = start.map(|limit| since + limit).into_iter().chain(finish).min()?;
    if now <= threshold + if is_own && !is_scheduled { TimeDelta::zero() } else { GRACE } {
        return None;
    }
    let (mut data, root) = (Details::of_job(job, cron_job, now).explained(why::with_causes(job, now)), &stall.root);
    if is_own {
        // The webhook's notes go by the event's verdict, and later checks by that of the root cause.
        data.verdict.clone_from(&root.verdict);
    } else {
        let waited = duration::human(now - job.created_at()?);
        data.message = format!("has waited {waited} for {}, which {}", root.job, state_of(stall));
        if !root.uid.is_empty() {
            let command = Command::on("raftsman job why", &root.job, job.namespace()).flag("--uid", &root.uid);
            data.next_step = format!("See the root cause: {command}.");
        }
        data.root_cause = Some(Root::from(root));
    }
    if r#type == EventType::Late {
        "NotStarted".clone_into(&mut data.reason);
    }
    let obstacle = format!("{}{}", root.verdict, obstacle_name(&Root::from(root)));
    Some(Event::new(r#type, &[job.uid(), &root.job, &root.uid, &obstacle, &time::rfc3339(stall.since)], now, data))
}

fn state_of(Stall { root, .. }: &Stall) -> String {
    let state = match Verdict::stored(root) {
        Verdict::Running => "has not finished",
        Verdict::Waiting if root.reason == api::files::STORING => "cannot finish",
        Verdict::Waiting => "cannot start",
        Verdict::Missed | Verdict::Rejected => "is missing",
        Verdict::Cancelled => "was cancelled",
        _ => "has failed",
    };
    if root.message.is_empty() { state.to_owned() } else { format!("{state}: {}", root.message) }
}

#[cfg(test)]
mod tests {
    use api::cause::{CauseJson, CauseType};

    use super::*;
    use crate::webhook_event::fixtures::at;

    #[test]
    fn an_obstacle_restarts_the_wait_only_when_it_first_replaces_another() {
        let mut obstacles = Obstacles::default();
        for (second, job, secret, expected) in [
            (10, "a", "db", None),
            (20, "a", "mail", Some(20)),
            (30, "a", "db", None),
            (40, "a", "mail", Some(20)),
            (50, "b", "mail", None),
            (5, "a", "mail", Some(5)),
        ] {
            let causes = CauseJson::all(&[CauseType::SecretMissing.named(secret)]);
            let root = Root { verdict: "Waiting".into(), job_uid: job.into(), causes, ..Root::default() };
            obstacles.observe(&root, at(second));
            assert_eq!(obstacles.replaced_at(&root, false), expected.map(at), "{second}");
        }
    }

    #[test]
    fn a_new_leader_restarts_the_wait_of_a_reported_job_and_so_does_another_reason() {
        let mut obstacles = Obstacles::default();
        let mut observe = |reason: &str, second| {
            let root = Root { verdict: "Waiting".into(), reason: reason.into(), ..Root::default() };
            obstacles.observe(&root, at(second));
            [false, true].map(|was_reported| obstacles.replaced_at(&root, was_reported))
        };
        assert_eq!(observe("FailedMount", 10), [None, Some(at(10))]);
        assert_eq!(observe("CreateContainerConfigError", 20), [Some(at(20)); 2]);
    }
}
