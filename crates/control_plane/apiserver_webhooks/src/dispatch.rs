//! The loop of the delivering server. Requests run as tasks of their own, so no receiver can delay it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::cron_gaps::CONCURRENCY_LIMIT;
use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::Verdict;
use apiserver_core::storage::cache::CachedObject;
use apiserver_core::storage::commit::Condition;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records;
use chrono::TimeDelta;
use proto::batch_v1::{CronJob, Job};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::causes::Causes;
use super::late::{self, Reported};
use super::metrics::Metrics;
use super::outbox::{self, CAUSES, Error, LATE, Outbox, STATUS};
use super::queue::{Queue, Status, Stored};
use super::send::{Failure, Sender};
use super::stuck::Watch;
use crate::webhook_event::{CONFIG, Entry, Event, EventType, Webhook, blocked_with, cache_of, cached, cron_job_labels};

/// How often new events are read, and deliveries are recorded.
const TICK: Duration = Duration::from_millis(500);
const LATE_CHECK_INTERVAL: TimeDelta = TimeDelta::seconds(2);
/// After an outage, the controllers get this long to catch up before runs count as late.
const LATE_CHECK_DELAY: TimeDelta = TimeDelta::seconds(10);

/// How long the event of a blocked Job waits for a root cause that is still running.
const HOLD_MAX: TimeDelta = TimeDelta::minutes(5);
/// Events of blocked Jobs that get the names of the other blocked Jobs, in one tick.
const SCANS_MAX: usize = 16;

struct Receiver {
    webhook: Webhook,
    /// The revision of `webhook`.
    revision: i64,
    sender: Result<Arc<Sender>, Failure>,
    queue: Queue,
    /// Whether the last attempt failed. Only changes of this are logged.
    is_failing: bool,
}

/// A finished request: the webhook's UID, the event, and the result.
type Attempt = (String, Arc<Stored>, Result<(), Failure>);

pub(super) struct Dispatcher {
    handles: Arc<Handles>,
    metrics: Metrics,
    fence: Condition,
    outbox: Outbox,
    /// By webhook UID.
    receivers: BTreeMap<String, Receiver>,
    /// What the store has under [`STATUS`].
    statuses: BTreeMap<String, Status>,
    /// What the store should have under [`LATE`], and the keys at which it differs.
    reported: BTreeMap<String, Reported>,
    dirty_reported: BTreeSet<String>,
    /// CronJobs that need no check while they have this revision, until this time.
    idle: HashMap<String, (i64, Option<Instant>)>,
    next_late_check: Instant,
    stuck: Watch,
    causes: Causes,
    /// The events of blocked Jobs, with the UIDs of their webhooks, until it is known whether their root cause has an event.
    held: Vec<(String, Arc<Stored>)>,
    /// What this tick has left of [`SCANS_MAX`].
    scans_left: usize,
    attempts: JoinSet<Attempt>,
}

impl Dispatcher {
    /// Returns when the leader lock is lost, or the last webhook has been removed and its keys are deleted.
    pub async fn run(handles: Arc<Handles>, metrics: Metrics, fence: Condition) {
        let loaded = futures::try_join!(
            outbox::read_all(&handles, STATUS),
            outbox::read_all(&handles, LATE),
            outbox::read_all(&handles, CAUSES)
        );
        let Ok((statuses, reported, notes)) = loaded else { return };
        // The first tick must know every webhook, or it would delete the keys of some.
        if handles.caches.consistent().await.is_err() {
            return;
        }
        let mut dispatcher = Dispatcher {
            next_late_check: handles.now() + LATE_CHECK_DELAY,
            handles,
            metrics,
            fence,
            outbox: Outbox::default(),
            receivers: BTreeMap::new(),
            statuses,
            reported,
            dirty_reported: BTreeSet::new(),
            idle: HashMap::new(),
            stuck: Watch::default(),
            causes: Causes::new(notes),
            held: Vec::new(),
            scans_left: 0,
            attempts: JoinSet::new(),
        };
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(attempt) = dispatcher.attempts.join_next() => match attempt {
                    Ok(attempt) => dispatcher.finish(attempt),
                    Err(error) => return tracing::error!(%error, "a webhook request has panicked"),
                },
                _ = ticks.tick() => match dispatcher.tick().await {
                    Ok(()) if dispatcher.receivers.is_empty() => return,
                    Ok(()) => {}
                    Err(Error::Deposed) => return,
                    Err(error) => tracing::warn!(%error, "cannot update the webhook outbox; will retry"),
                },
            }
        }
    }

    async fn tick(&mut self) -> Result<(), Error> {
        let now = self.handles.now();
        // The clock was set back.
        if api::clock::is_future(self.next_late_check, now) {
            self.next_late_check = now;
            for receiver in self.receivers.values_mut() {
                receiver.queue.unpause();
                receiver.queue.retry_now(now);
            }
        }
        // These are taken before the outbox is read, so that every `missed` event of theirs is known when they are checked.
        let cron_jobs =
            (now >= self.next_late_check).then(|| cache_of::<CronJob>(&self.handles.caches).view("", 0).objects);
        // Likewise, so that the event of each root cause that has ended is known.
        let ripe = self.ripe(now);
        self.scans_left = SCANS_MAX;
        // An event is written together with its object, so there is none while the cache stands still.
        let has_changed = cron_jobs.is_some() || self.handles.caches.revision() > self.outbox.revision();
        let new = if has_changed { self.outbox.read_new(&self.handles).await? } else { Vec::new() };
        self.sync_receivers().await;
        self.enqueue(new);
        let released: Vec<_> =
            self.held.extract_if(.., |(uid, stored)| ripe.contains(&(uid.clone(), stored.key.clone()))).collect();
        for (uid, stored) in released {
            self.admit(&uid, &stored);
        }
        for uid in self.receivers.keys().cloned().collect::<Vec<_>>() {
            self.start(&uid);
        }
        if let Some(cron_jobs) = cron_jobs {
            self.check_late(&cron_jobs).await?;
            self.check_stuck().await?;
        }
        self.save().await
    }

    /// Follows the webhooks in the watch cache.
    async fn sync_receivers(&mut self) {
        let handles = self.handles.clone();
        let records = records::list::<Webhook>(&handles.caches, CONFIG);
        let is_removed = |uid: &String, _: &mut Receiver| records.iter().all(|record| record.value.uid != *uid);
        for (uid, receiver) in self.receivers.extract_if(.., is_removed) {
            self.outbox.release_all(&uid);
            self.metrics.remove(&receiver.webhook.name);
        }
        for records::Record { value: webhook, revision, .. } in records {
            if self.receivers.get(&webhook.uid).is_some_and(|known| known.revision == revision) {
                continue;
            }
            let key = super::credentials::key_of(&webhook, &handles.caches);
            let sender = Sender::new(&webhook, key.as_ref()).await.map(Arc::new);
            let mut queue = match self.receivers.remove(&webhook.uid) {
                Some(known) => known.queue,
                None => Queue::new(self.statuses.get(&webhook.uid).cloned().unwrap_or_default()),
            };
            queue.configure(revision, handles.now());
            self.metrics.add(&webhook.name);
            self.idle.clear();
            self.stuck = Watch::default();
            self.receivers
                .insert(webhook.uid.clone(), Receiver { webhook, revision, sender, queue, is_failing: false });
        }
    }

    fn enqueue(&mut self, entries: Vec<Entry<Arc<Stored>>>) {
        for Entry { receivers, event: stored } in entries {
            let Event { r#type, data, .. } = &stored.event;
            for uid in receivers {
                // The failures and recoveries of one Job or CronJob stay in their order.
                let follows =
                    || self.held.iter().any(|(to, held)| *to == uid && held.event.data.subject() == data.subject());
                let is_blocked = data.root_cause.is_some() || data.was_blocked;
                if matches!(r#type, EventType::Failed | EventType::Recovered) && (is_blocked || follows()) {
                    self.held.push((uid.clone(), stored.clone()));
                } else {
                    self.admit(&uid, &stored);
                }
                if stored.event.r#type == EventType::Missed && stored.event.data.reason != CONCURRENCY_LIMIT {
                    self.cover_late_start(&stored.event, &uid);
                }
            }
        }
    }

    /// Queues an event, unless the webhook knows of its root cause.
    fn admit(&mut self, uid: &str, stored: &Arc<Stored>) {
        let Some(receiver) = self.receivers.get_mut(uid).filter(|_| self.causes.admit(uid, &stored.event)) else {
            return self.outbox.release(&stored.key, uid);
        };
        let mut stored = stored.clone();
        if stored.event.r#type == EventType::Failed && stored.event.data.root_cause.is_some() && self.scans_left > 0 {
            self.scans_left -= 1;
            let data = blocked_with(&self.handles.caches, stored.event.data.clone());
            let event = Event { data, ..stored.event.clone() };
            stored = Arc::new(Stored { key: stored.key.clone(), event, bytes: stored.bytes });
        }
        receiver.queue.push(stored, self.handles.now());
    }

    /// The held events that can be decided, by webhook and outbox key. With `IndexComplete` a Job can fail before its root cause
    /// does. Its event then waits for that, within [`HOLD_MAX`], and so do the later ones of that Job.
    fn ripe(&self, now: Instant) -> HashSet<(String, String)> {
        let mut waiting = HashSet::new();
        let is_ripe = |(uid, stored): &&(String, Arc<Stored>)| {
            let Event { timestamp, data, .. } = &stored.event;
            let root =
                data.root_cause.as_ref().filter(|root| Verdict::parse(&root.verdict).is_some_and(|it| !it.is_final()));
            let runs = root.is_some_and(|root| {
                let job = cached::<Job>(&self.handles.caches, &data.namespace, &root.job);
                job.is_some_and(|job| job.uid() == root.job_uid && Verdict::ended(&job).is_none())
            });
            let subject = (uid.clone(), data.namespace.clone(), data.subject().1.to_owned());
            if runs && time::parse_rfc3339(timestamp).is_some_and(|at| (now - at).abs() < HOLD_MAX) {
                waiting.insert(subject);
                return false;
            }
            !waiting.contains(&subject)
        };
        self.held.iter().filter(is_ripe).map(|(uid, stored)| (uid.clone(), stored.key.clone())).collect()
    }

    /// The `missed` event of an outage also stands for the delayed start of the run that follows, so it is reported once.
    fn cover_late_start(&mut self, missed: &Event, webhook_uid: &str) {
        let cron_job = cached::<CronJob>(&self.handles.caches, &missed.data.namespace, &missed.data.cron_job);
        if let Some(cron_job) = cron_job
            && let Some(receiver) = self.receivers.get(webhook_uid)
            && let Some(at) = time::parse_rfc3339(&missed.timestamp)
        {
            let key = format!("{}/{webhook_uid}", missed.data.cron_job_uid);
            self.reported.entry(key.clone()).or_default().cover_start(&cron_job, &receiver.webhook, at);
            self.dirty_reported.insert(key);
        }
    }

    /// Sends what is due for one receiver, and releases the events that have left its queue.
    fn start(&mut self, uid: &str) {
        let Some(receiver) = self.receivers.get_mut(uid) else { return };
        let now = self.handles.now();
        for stored in receiver.queue.start(now) {
            let (sender, uid) = (receiver.sender.clone(), uid.to_owned());
            self.attempts.spawn(async move {
                let result = match sender {
                    Ok(sender) => sender.send(&stored.event, now).await,
                    Err(failure) => Err(failure),
                };
                (uid, stored, result)
            });
        }
        let (name, mut drops) = (&receiver.webhook.name, BTreeMap::<&str, usize>::new());
        for (stored, dropped) in receiver.queue.take_settled() {
            self.outbox.release(&stored.key, uid);
            if let Some(reason) = dropped {
                self.metrics.dropped(name, reason);
                *drops.entry(reason.as_str()).or_default() += 1;
            }
        }
        for (reason, events) in drops {
            tracing::warn!(webhook = %name, reason, events, "dropped webhook events");
        }
    }

    fn finish(&mut self, (uid, stored, result): Attempt) {
        let Some(receiver) = self.receivers.get_mut(&uid) else { return };
        let name = &receiver.webhook.name;
        self.metrics.attempted(name, result.is_ok());
        match (&result, std::mem::replace(&mut receiver.is_failing, result.is_err())) {
            (Err(error), _) if error.gone => {
                tracing::warn!(webhook = %name, %error, "the receiver is gone; delivery stops until the webhook is updated");
            }
            (Err(error), false) => tracing::warn!(webhook = %name, %error, "webhook delivery failed; will retry"),
            (Ok(()), true) => tracing::info!(webhook = %name, "webhook delivery works again"),
            _ => {}
        }
        receiver.queue.finish(&stored.key, result, self.handles.now(), rand::random());
        self.start(&uid);
    }

    /// Writes the `late` events that are due, each in one transaction with the note that it has been reported.
    async fn check_late(&mut self, cron_jobs: &[Arc<CachedObject>]) -> Result<(), Error> {
        let now = self.handles.now();
        let (mut changes, mut notes, mut idle) = (Vec::new(), Vec::new(), HashMap::new());
        let is_wanted = self.receivers.values().any(|it| it.webhook.settings.events.contains(&EventType::Late));
        for object in cron_jobs.iter().filter(|_| is_wanted) {
            let is_idle = |(revision, until): &(i64, Option<Instant>)| {
                *revision == object.revision() && until.is_none_or(|until| now < until)
            };
            if let Some(known) = self.idle.remove_entry(object.key()).filter(|(_, state)| is_idle(state)) {
                idle.extend([known]);
                continue;
            }
            let Some(cron_job) = object.decode().downcast::<CronJob>().filter(|it| !it.is_deleting()) else { continue };
            let events = self.late_events(&cron_job, now);
            if events.is_empty() && cron_job.status.as_ref().is_none_or(|status| status.active.is_empty()) {
                idle.insert(object.key().to_owned(), (object.revision(), late::next_due(&cron_job)));
            }
            for (uid, event, reported) in events {
                let key = format!("{}/{uid}", cron_job.uid());
                changes.push(Entry { receivers: vec![uid.clone()], event: &event }.put(&event.key(&uid)));
                changes.push(outbox::change(format!("{LATE}{key}"), Some(&reported)));
                notes.push((key, reported));
            }
            tokio::task::coop::consume_budget().await;
        }
        self.idle = idle;
        outbox::write(&self.handles, &self.fence, &changes).await?;
        self.reported.extend(notes);
        self.forget_deleted(cron_jobs);
        if !changes.is_empty() {
            self.read_own().await?;
        }
        self.next_late_check = now + LATE_CHECK_INTERVAL;
        Ok(())
    }

    /// Writes the events that are due for Jobs that cannot start.
    async fn check_stuck(&mut self) -> Result<(), Error> {
        self.causes.prune(|uid| self.receivers.contains_key(uid), self.handles.now());
        let is_wanted = |webhook: &&Webhook| {
            [EventType::Late, EventType::Stuck].iter().any(|r#type| webhook.settings.events.contains(r#type))
        };
        let webhooks: Vec<&Webhook> = self.receivers.values().map(|it| &it.webhook).filter(is_wanted).collect();
        if webhooks.is_empty() {
            return Ok(());
        }
        let events = self.stuck.check(&self.handles, &webhooks, &self.causes).await;
        let put = |(uid, event): &(String, Event)| Entry { receivers: vec![uid.clone()], event }.put(&event.key(uid));
        outbox::write(&self.handles, &self.fence, &events.iter().map(put).collect::<Vec<_>>()).await?;
        if events.is_empty() { Ok(()) } else { self.read_own().await }
    }

    /// Queues the events that a check has just written.
    async fn read_own(&mut self) -> Result<(), Error> {
        let new = self.outbox.read_new(&self.handles).await?;
        self.sync_receivers().await;
        self.enqueue(new);
        Ok(())
    }

    /// The events of one CronJob, with the UID of the webhook for which each is due.
    fn late_events(&self, cron_job: &CronJob, now: Instant) -> Vec<(String, Event, Reported)> {
        let labels = cron_job_labels(cron_job);
        let wants = |webhook: &&Webhook| webhook.settings.wants(EventType::Late, cron_job.namespace(), &labels);
        let webhooks: Vec<&Webhook> = self.receivers.values().map(|receiver| &receiver.webhook).filter(wants).collect();
        let names = if webhooks.is_empty() { Vec::new() } else { late::job_names(cron_job) };
        let jobs: Vec<Job> =
            names.iter().filter_map(|name| cached(&self.handles.caches, cron_job.namespace(), name)).collect();
        let check = |webhook: &Webhook| {
            let reported =
                self.reported.get(&format!("{}/{}", cron_job.uid(), webhook.uid)).copied().unwrap_or_default();
            let (event, reported) = late::check(cron_job, &jobs, webhook, reported, now)?;
            Some((webhook.uid.clone(), event, reported))
        };
        webhooks.into_iter().filter_map(check).collect()
    }

    /// Drops the notes about CronJobs that no longer exist.
    fn forget_deleted(&mut self, cron_jobs: &[Arc<CachedObject>]) {
        if !self.reported.is_empty() {
            let uids: HashSet<String> = cron_jobs.iter().map(|object| object.uid()).collect();
            let is_gone =
                |key: &String, _: &mut Reported| key.split_once('/').is_none_or(|(uid, _)| !uids.contains(uid));
            self.dirty_reported.extend(self.reported.extract_if(.., is_gone).map(|(key, _)| key));
        }
    }

    /// Writes what has changed in memory. The counters come first, so that no drop goes uncounted.
    async fn save(&mut self) -> Result<(), Error> {
        let is_removed = |key: &String, _: &mut Reported| {
            key.split_once('/').is_none_or(|(_, uid)| !self.receivers.contains_key(uid))
        };
        self.dirty_reported.extend(self.reported.extract_if(.., is_removed).map(|(key, _)| key));
        let mut statuses = BTreeMap::new();
        for (uid, receiver) in &self.receivers {
            let status = receiver.queue.status();
            self.metrics.set_backlog(&receiver.webhook.name, status.backlog);
            self.metrics.set_stopped(&receiver.webhook.name, receiver.queue.is_stopped());
            statuses.insert(uid.clone(), status);
        }
        let uids: BTreeSet<&String> = statuses.keys().chain(self.statuses.keys()).collect();
        let changed = uids.into_iter().filter(|uid| statuses.get(*uid) != self.statuses.get(*uid));
        let mut changes: Vec<_> =
            changed.map(|uid| outbox::change(format!("{STATUS}{uid}"), statuses.get(uid))).collect();
        changes.extend(
            self.dirty_reported.iter().map(|key| outbox::change(format!("{LATE}{key}"), self.reported.get(key))),
        );
        if self.receivers.is_empty() {
            self.causes.prune(|_| false, self.handles.now());
        }
        changes.extend(self.causes.changes().map(|(key, note)| outbox::change(format!("{CAUSES}{key}"), note)));
        changes.extend(self.outbox.changes());
        outbox::write(&self.handles, &self.fence, &changes).await?;
        self.statuses = statuses;
        self.dirty_reported.clear();
        self.causes.mark_written();
        self.outbox.mark_written();
        self.receivers.values_mut().for_each(|receiver| receiver.queue.mark_written());
        Ok(())
    }
}

impl Drop for Dispatcher {
    /// The next leader reports the backlogs.
    fn drop(&mut self) {
        self.receivers.values().for_each(|receiver| self.metrics.reset_gauges(&receiver.webhook.name));
    }
}
