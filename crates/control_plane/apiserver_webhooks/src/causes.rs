//! Which root causes a webhook has been told about, so that each gets one alert. Pure.
//!
//! A blocked Job cannot know whether its root cause raised an alert: that may have been cancelled, filtered out, or older than the
//! webhook. So every blocked Job writes an event, and the delivering server decides from the alerts that it has really queued.
//!
//! | Key, after the webhook's UID | An alert has said that |
//! |---|---|
//! | `ended/NAMESPACE/JOB_UID` | this Job has ended without success |
//! | `missed/NAMESPACE/CRONJOB/SECOND` | the times from that second up to `until` have no Job |
//! | `waits/NAMESPACE/...` | a Job, the runs of a CronJob, or all Jobs with one obstacle made no progress up to `until` |
//! | `open/NAMESPACE/SUBJECT` | this Job or CronJob has failed, so it gets its `recovered` even if it was blocked |

use std::collections::{BTreeMap, BTreeSet};

use api::cause::{CauseJson, CauseType};
use api::time::{self, Instant};
use api::verdict::{MESSAGE_MAX, Verdict};
use api::why::reason;
use serde::{Deserialize, Serialize};

use crate::webhook_event::{Details, Event, EventType, Root, id};

/// `open` notes of all webhooks together, and likewise the others. Beyond that the oldest go, and their causes may be reported again.
const NOTES_MAX: usize = 20_000;
/// Longer than the interval of a monthly CronJob.
const RETENTION_SECONDS: i64 = 35 * 86_400;

/// Times are in seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Note {
    written: i64,
    until: i64,
    /// The event that was sent for it. A new leader that reads that event again must send it again.
    #[serde(skip_serializing_if = "String::is_empty")]
    event: String,
    /// Under a [`stuck_key`], what was [`missing`]. Release 0.3 does not store it.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<String>,
    /// Under `open`, the latest scheduled time that has failed since the last recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing: Option<i64>,
}

#[derive(Default)]
pub(super) struct Causes {
    notes: BTreeMap<String, Note>,
    /// The keys whose stored value is outdated.
    dirty: BTreeSet<String>,
}

fn seconds(text: Option<&String>) -> Option<i64> {
    Some(time::parse_rfc3339(text?)?.timestamp())
}

/// Identifies a root cause within a namespace. Jobs that cannot start for the same reason have the same one.
pub(super) fn key(namespace: &str, root: &Root) -> String {
    match (Verdict::parse(&root.verdict), seconds(root.scheduled_time.as_ref())) {
        (Some(Verdict::Waiting), _) => obstacle_key(namespace, root, &obstacle(root)),
        (Some(Verdict::Running), _) => format!("waits/{namespace}/job/{}", root.job_uid),
        _ if !root.job_uid.is_empty() => format!("ended/{namespace}/{}", root.job_uid),
        (_, Some(second)) => format!("missed/{namespace}/{}/{second:020}", root.cron_job),
        (_, None) => format!("waits/{namespace}/name/{}", root.job),
    }
}

fn obstacle_key(namespace: &str, root: &Root, obstacle: &str) -> String {
    format!("waits/{namespace}/obstacle/{}", id(&[&root.reason, obstacle]))
}

/// The message without its counts. It is compared but not interpreted. A stored verdict has only its beginning.
fn words(root: &Root) -> String {
    let words = api::meta::cut(&root.message, MESSAGE_MAX / 2).split(' ');
    words.filter(|word| word.contains(char::is_alphabetic)).collect()
}

/// What tells obstacles of one reason apart, without the counts that change while they stay.
fn obstacle(root: &Root) -> String {
    use CauseType::*;
    const NAMING: [CauseType; 8] = [
        Node,
        ImageUnavailable,
        SecretMissing,
        ConfigMapMissing,
        ServiceAccountMissing,
        FlavorMissing,
        NamespaceNotSelected,
        QuotaExceeded,
    ];
    let identifies = |cause: &CauseJson| match CauseType::parse(&cause.r#type) {
        Some(Unstarted) => cause.name == reason::UNSCHEDULABLE,
        // For a volume, an agent of release 0.3 names only the key.
        Some(KeyMissing) => cause.name.contains('/'),
        None | Some(Other) => false,
        Some(known) => root.reason == reason::UNSCHEDULABLE || NAMING.contains(&known),
    };
    if !root.causes.iter().any(identifies) {
        return words(root);
    }
    let causes: BTreeSet<String> =
        root.causes.iter().map(|cause| format!("{}={};", cause.r#type, cause.name)).collect();
    causes.into_iter().collect()
}

/// The object that keeps a Job from starting because it does not exist. Empty for any other root cause.
pub(super) fn missing(root: &Root) -> String {
    use CauseType::*;
    const ABSENCES: [CauseType; 8] = [
        ClaimMissing,
        StorageClassMissing,
        ServiceAccountMissing,
        FlavorMissing,
        ImageUnavailable,
        SecretMissing,
        ConfigMapMissing,
        KeyMissing,
    ];
    let absent = root.causes.iter().find(|cause| ABSENCES.iter().any(|it| cause.r#type == it.word()));
    absent.map(|cause| format!("{}={}", cause.r#type, cause.name)).unwrap_or_default()
}

/// One Job's wait is reported once, even if its obstacle changes, unless what is [`missing`] does.
fn stuck_key(namespace: &str, root: &Root) -> String {
    format!("waits/{namespace}/stuck/{}", root.job_uid)
}

/// The part of a note's key after the webhook.
fn class(key: &str) -> &str {
    key.split('/').nth(1).unwrap_or_default()
}

/// The root cause that an event reports: the one that it names, or else its own Job.
fn root_of(data: &Details) -> Root {
    data.root_cause.clone().unwrap_or_else(|| Root {
        verdict: data.verdict.clone(),
        job: data.job.clone(),
        job_uid: data.job_uid.clone(),
        cron_job: data.cron_job.clone(),
        scheduled_time: data.scheduled_time.clone(),
        reason: data.reason.clone(),
        message: data.message.clone(),
        causes: data.causes.clone(),
    })
}

impl Causes {
    pub fn new(notes: BTreeMap<String, Note>) -> Causes {
        Causes { notes, dirty: BTreeSet::new() }
    }

    /// Whether this webhook gets the event. If it does, the event's root cause counts as reported.
    pub fn admit(&mut self, webhook: &str, event: &Event) -> bool {
        let (data, at) = (&event.data, seconds(Some(&event.timestamp)).unwrap_or_default());
        let (namespace, subject) = data.subject();
        let open = format!("{webhook}/open/{namespace}/{subject}");
        let note = Note { written: at, until: at, event: event.id.clone(), ..Note::default() };
        let root = root_of(data);
        let own = format!("{webhook}/{}", key(namespace, &root));
        match event.r#type {
            EventType::Failed if data.root_cause.is_some() => {
                if let Some(known) = self.ended(webhook, namespace, &root) {
                    return known.event == event.id;
                }
                self.note_end(webhook, namespace, &root, note.clone());
                self.note_open(open, data, note);
            }
            EventType::Failed => {
                self.note_end(webhook, namespace, &root, note.clone());
                // Otherwise its recovery needs no note.
                if !data.cron_job.is_empty() || data.verdict == Verdict::Blocked.word() {
                    self.note_open(open, data, note);
                }
            }
            EventType::Recovered if self.is_failing_after(&open, data, at) => return false,
            EventType::Recovered if self.is_failing_only_before(&open, data) => return false,
            EventType::Recovered => match self.notes.get(&open).map(|known| known.event.as_str()) {
                Some("") => self.set(open, note),
                sent => return !data.was_blocked || sent == Some(&event.id),
            },
            EventType::Missed => {
                self.set(own, Note { until: seconds(data.last_scheduled_time.as_ref()).unwrap_or_default(), ..note });
            }
            EventType::Late | EventType::Stuck if data.root_cause.is_some() && class(&own) == "missed" => {
                self.note_end(webhook, namespace, &root, note);
            }
            EventType::Late if data.root_cause.is_none() && data.reason == "StartedLate" => {}
            EventType::Late if data.root_cause.is_none() => {
                if !root.job_uid.is_empty() {
                    self.note_stuck(webhook, namespace, &root, note.clone());
                }
                self.set(format!("{webhook}/waits/{namespace}/cronjob/{}", data.cron_job), note);
            }
            EventType::Late | EventType::Stuck => {
                self.note_stuck(webhook, namespace, &root, note.clone());
                self.set(own, note);
            }
            EventType::Succeeded | EventType::Test => {}
        }
        true
    }

    /// Whether the webhook knows of a root cause that arose at `began`.
    pub fn covers(&self, webhook: &str, namespace: &str, root: &Root, began: Instant) -> bool {
        let until = |key: String| self.notes.get(&format!("{webhook}/{key}")).map(|note| note.until);
        let own = key(namespace, root);
        // A run that has ended needs an alert for that, even if it was late before.
        let may_be_late = !root.cron_job.is_empty() && !own.starts_with("ended/");
        let late = until(format!("waits/{namespace}/cronjob/{}", root.cron_job)).filter(|_| may_be_late);
        let is_waiting = root.verdict == Verdict::Waiting.word();
        let of_job = match self.stuck(webhook, namespace, root) {
            Some(Note { missing: Some(earlier), .. }) if *earlier != missing(root) => None,
            stuck => late.max(stuck.map(|note| note.until)),
        };
        // Release 0.3 noted every obstacle by its words.
        let legacy = is_waiting.then(|| obstacle_key(namespace, root, &words(root))).and_then(until);
        self.ended(webhook, namespace, root).is_some() || of_job.max(legacy).max(until(own)) >= Some(began.timestamp())
    }

    /// The note of the last alert that said that this waiting Job cannot start.
    pub fn stuck(&self, webhook: &str, namespace: &str, root: &Root) -> Option<&Note> {
        let note = self.notes.get(&format!("{webhook}/{}", stuck_key(namespace, root)));
        note.filter(|_| root.verdict == Verdict::Waiting.word())
    }

    /// The note that says that the root cause has ended, or never began.
    fn ended(&self, webhook: &str, namespace: &str, root: &Root) -> Option<&Note> {
        if !root.job_uid.is_empty() {
            return self.notes.get(&format!("{webhook}/ended/{namespace}/{}", root.job_uid));
        }
        let (second, prefix) =
            (seconds(root.scheduled_time.as_ref())?, format!("{webhook}/missed/{namespace}/{}/", root.cron_job));
        let mut earlier = self.notes.range(prefix.clone()..=format!("{prefix}{second:020}")).map(|(_, note)| note);
        earlier.rfind(|note| second <= note.until)
    }

    fn note_open(&mut self, key: String, data: &Details, note: Note) {
        let own = seconds(data.scheduled_time.as_ref()).filter(|_| !data.changed);
        let failing = self.notes.get(&key).and_then(|known| known.failing).max(own);
        self.set(key, Note { event: String::new(), failing, ..note });
    }

    /// Whether the webhook knows that a later time than that of this recovery has failed. The CronJob controller writes a
    /// recovery some time after the run's end, so the next run's failure can be first in the outbox.
    fn is_failing_after(&self, open: &str, recovery: &Details, now: i64) -> bool {
        let failing = self.notes.get(open).and_then(|note| note.failing);
        // A time in the future is from before the clock was set back.
        let failing = failing.filter(|at| *at <= now + api::clock::SKEW_MAX.num_seconds());
        failing.zip(seconds(recovery.scheduled_time.as_ref())).is_some_and(|(failing, recovered)| failing > recovered)
    }

    /// Whether the webhook knows only of older failures than those that this recovery ends, such as that of a backfill.
    /// A failure from before the previous success ended does not count: a later blocked run has held back its recovery.
    fn is_failing_only_before(&self, open: &str, recovery: &Details) -> bool {
        let Some(note) = self.notes.get(open) else { return false };
        let times = note.failing.zip(seconds(recovery.previous_success_time.as_ref()));
        let was_held_back = seconds(recovery.previous_success_finish_time.as_ref()) >= Some(note.written);
        times.is_some_and(|(failing, success)| failing < success) && !was_held_back
    }

    fn note_stuck(&mut self, webhook: &str, namespace: &str, root: &Root, note: Note) {
        if root.verdict == Verdict::Waiting.word() {
            self.set(
                format!("{webhook}/{}", stuck_key(namespace, root)),
                Note { missing: Some(missing(root)), ..note },
            );
        }
    }

    fn note_end(&mut self, webhook: &str, namespace: &str, root: &Root, note: Note) {
        match seconds(root.scheduled_time.as_ref()) {
            _ if !root.job_uid.is_empty() => self.set(format!("{webhook}/ended/{namespace}/{}", root.job_uid), note),
            Some(until) => self.set(format!("{webhook}/{}", key(namespace, root)), Note { until, ..note }),
            None => {}
        }
    }

    fn set(&mut self, key: String, note: Note) {
        if self.notes.get(&key) != Some(&note) {
            self.dirty.insert(key.clone());
            self.notes.insert(key, note);
        }
    }

    /// Drops the notes that have expired, are too many, or belong to a webhook that was removed.
    pub fn prune(&mut self, exists: impl Fn(&str) -> bool, now: Instant) {
        let cutoff = |is_open: bool| {
            let notes = self.notes.iter().filter(|(key, _)| (class(key) == "open") == is_open);
            let mut times: Vec<i64> = notes.map(|(_, note)| note.written).collect();
            let oldest_kept = times.len().checked_sub(NOTES_MAX).map(|surplus| *times.select_nth_unstable(surplus).1);
            oldest_kept.unwrap_or_default().max(now.timestamp() - RETENTION_SECONDS)
        };
        // A note from before the clock was set back would mute alerts until then.
        let kept = [false, true].map(|is_open| cutoff(is_open)..=(now + api::clock::SKEW_MAX).timestamp());
        let is_due = |key: &String, note: &mut Note| {
            !kept[usize::from(class(key) == "open")].contains(&note.written)
                || key.split_once('/').is_none_or(|(webhook, _)| !exists(webhook))
        };
        self.dirty.extend(self.notes.extract_if(.., is_due).map(|(key, _)| key));
    }

    /// The keys to store or delete. Call [`Causes::mark_written`] once that has succeeded.
    pub fn changes(&self) -> impl Iterator<Item = (&String, Option<&Note>)> {
        self.dirty.iter().map(|key| (key, self.notes.get(key)))
    }

    pub fn mark_written(&mut self) {
        self.dirty.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webhook_event::fixtures::at;

    fn event(r#type: EventType, job: &str, root_cause: Option<Root>) -> Event {
        let data = Details { namespace: "n".into(), job: job.into(), job_uid: job.into(), ..Details::default() };
        let was_blocked = r#type == EventType::Recovered;
        Event::new(r#type, &[job], at(100), Details { root_cause, was_blocked, ..data })
    }

    fn job(uid: &str, verdict: Verdict) -> Root {
        Root { verdict: verdict.to_string(), job: uid.into(), job_uid: uid.into(), ..Root::default() }
    }

    fn run(second: i64) -> Root {
        let scheduled_time = Some(time::rfc3339(at(second)));
        Root { verdict: "Missed".into(), cron_job: "c".into(), scheduled_time, ..Root::default() }
    }

    #[test]
    fn a_root_cause_gets_one_alert_and_only_the_job_that_raised_it_recovers() {
        let (mut causes, root) = (Causes::default(), Some(job("a", Verdict::Failed)));
        assert!(causes.admit("told", &event(EventType::Failed, "a", None)));
        for (webhook, expected) in [("told", [false, false]), ("filtered", [true, false])] {
            for (r#type, root) in [(EventType::Failed, &root), (EventType::Recovered, &None)] {
                // The second round is that of a new leader.
                for _ in 0..2 {
                    assert_eq!(
                        ["b", "c"].map(|job| causes.admit(webhook, &event(r#type, job, root.clone()))),
                        expected
                    );
                }
            }
        }
        causes.prune(|webhook| webhook == "told", at(200));
        assert_eq!(causes.notes.keys().collect::<Vec<_>>(), ["told/ended/n/a"]);
    }

    #[test]
    fn a_cause_that_names_no_object_does_not_merge_obstacles() {
        let key = |cause: CauseType, message: &str| {
            let causes = CauseJson::all(&[cause.named("password")]);
            key("n", &Root { message: message.into(), causes, ..job("a", Verdict::Waiting) })
        };
        assert_ne!(key(CauseType::KeyMissing, "in Secret db"), key(CauseType::KeyMissing, "in Secret mail"));
        assert_eq!(key(CauseType::SecretMissing, "one wording"), key(CauseType::SecretMissing, ""));
    }

    #[test]
    fn nodes_and_keys_tell_obstacles_apart_without_a_message() {
        for (cause, names) in [(CauseType::Node, ["10.0.0.5", "10.0.0.6"]), (CauseType::KeyMissing, ["db/k", "mail/k"])]
        {
            let root = |name| Root { causes: CauseJson::all(&[cause.named(name)]), ..job("a", Verdict::Waiting) };
            assert_ne!(key("n", &root(names[0])), key("n", &root(names[1])));
        }
    }

    #[test]
    fn a_shared_alert_of_release_0_3_still_covers_the_other_jobs() {
        let stored = format!("w/waits/n/obstacle/{}", id(&["FailedMount", r#"secret"db"notfound"#]));
        let causes = Causes::new([(stored, Note { until: at(100).timestamp(), ..Note::default() })].into());
        let covers = |name: &str| {
            let (reason, message) = (reason::FAILED_MOUNT.into(), format!("secret {name:?} not found"));
            let typed = CauseJson::all(&[CauseType::SecretMissing.named(name)]);
            causes.covers("w", "n", &Root { reason, message, causes: typed, ..job("b", Verdict::Waiting) }, at(50))
        };
        assert_eq!(["db", "mail"].map(covers), [true, false]);
    }

    #[test]
    fn a_stuck_job_is_reported_again_only_when_something_else_is_missing() {
        use CauseType::*;
        let root = |reason: &str, cause: CauseType, name: &str| {
            let causes = CauseJson::all(&[cause.named(name)]);
            Root { reason: reason.into(), causes, ..job("a", Verdict::Waiting) }
        };
        let mut causes = Causes::default();
        for (root, is_reported) in [
            (root(reason::UNSCHEDULABLE, Cordoned, ""), true),
            (root(reason::UNSCHEDULABLE, UntoleratedTaint, ""), false),
            (root(reason::FAILED_MOUNT, SecretMissing, "db"), true),
            (root(reason::PODS_READY_TIMEOUT, SecretMissing, "db"), false),
            (root(reason::FAILED_MOUNT, SecretMissing, "mail"), true),
            (root(reason::FAILED_MOUNT, SecretMissing, "db"), false),
            (root(reason::IMAGE_PULL, ImageUnavailable, "db"), true),
        ] {
            assert_eq!(!causes.covers("w", "n", &root, at(50)), is_reported, "{root:?}");
            assert!(!is_reported || causes.admit("w", &event(EventType::Stuck, "a", Some(root))));
        }
        let released = serde_json::from_value(serde_json::json!({"until": at(100).timestamp()})).unwrap();
        let causes = Causes::new([("w/waits/n/stuck/a".to_owned(), released)].into());
        assert!(causes.covers("w", "n", &root(reason::FAILED_MOUNT, SecretMissing, "db"), at(50)));
    }

    #[test]
    fn obstacles_differ_by_their_names_but_not_by_counts() {
        let key = |message: &str| key("n", &Root { message: message.into(), ..job("a", Verdict::Waiting) });
        assert_ne!(key(r#"secret "db1" not found"#), key(r#"secret "db2" not found"#));
        assert_eq!(key("0/3 nodes are available: 3 node(s)"), key("0/4 nodes are available: 4 node(s)"));
    }

    #[test]
    fn a_missed_event_covers_exactly_its_times() {
        let (mut causes, mut missed) = (Causes::default(), event(EventType::Missed, "", None));
        missed.data.cron_job = "c".into();
        (missed.data.scheduled_time, missed.data.last_scheduled_time) =
            (run(10).scheduled_time, run(30).scheduled_time);
        assert!(causes.admit("w", &missed));
        let is_sent =
            |second: i64| causes.admit("w", &event(EventType::Failed, &second.to_string(), Some(run(second))));
        assert_eq!([0, 10, 30, 40].map(is_sent), [true, false, false, true]);
    }

    #[test]
    fn an_alert_for_a_late_run_does_not_cover_an_object_that_it_did_not_name() {
        let (mut causes, mut late) = (Causes::default(), event(EventType::Late, "a", None));
        (late.data.cron_job, late.data.verdict) = ("c".into(), "Waiting".into());
        assert!(causes.admit("w", &late));
        let covers = |cause: CauseType| {
            let root = Root { causes: CauseJson::all(&[cause.named("db")]), ..root_of(&late.data) };
            causes.covers("w", "n", &root, at(50))
        };
        assert_eq!([CauseType::MountPath, CauseType::SecretMissing].map(covers), [true, false]);
    }

    #[test]
    fn an_alert_for_a_late_run_does_not_cover_its_cancellation() {
        let (mut causes, mut late) = (Causes::default(), event(EventType::Late, "a", None));
        late.data.cron_job = "c".into();
        assert!(causes.admit("w", &late));
        let covers = |verdict: Verdict, second| {
            let root = Root { verdict: verdict.to_string(), job_uid: "a".into(), ..run(second) };
            causes.covers("w", "n", &root, at(second))
        };
        assert_eq!([covers(Verdict::Running, 50), covers(Verdict::Running, 150)], [true, false]);
        assert!(!covers(Verdict::Cancelled, 50));
        let backfill = Root { verdict: "Waiting".into(), job_uid: "b".into(), ..run(50) };
        assert!(!causes.covers("w", "n", &backfill, at(150)), "it began after the alert");
    }

    #[test]
    fn the_end_of_an_unreported_blockage_does_not_recover_a_failed_backfill() {
        use EventType::{Failed, Recovered};
        let mut causes = Causes::default();
        for (r#type, second, previous_success, is_sent) in [
            (Failed, 1, None, true),
            (Recovered, 7, Some(5), false),
            (Recovered, 1, Some(0), true),
            (Failed, 8, None, true),
            (Recovered, 9, Some(7), true),
        ] {
            let data = Details {
                cron_job: "c".into(),
                cron_job_uid: "c".into(),
                scheduled_time: run(second).scheduled_time,
                was_blocked: r#type == Recovered,
                previous_success_time: previous_success.map(|second| time::rfc3339(at(second))),
                ..Details::default()
            };
            let event = Event::new(r#type, &[&second.to_string()], at(100), data);
            assert_eq!(causes.admit("w", &event), is_sent, "{event:?}");
        }
    }

    #[test]
    fn the_end_of_an_unreported_blockage_recovers_a_failure_from_before_the_previous_success() {
        for (success_finished, is_sent) in [(99, false), (100, true), (101, true)] {
            let details = |second| Details {
                cron_job: "c".into(),
                cron_job_uid: "c".into(),
                scheduled_time: run(second).scheduled_time,
                ..Details::default()
            };
            let mut causes = Causes::default();
            assert!(causes.admit("w", &Event::new(EventType::Failed, &["3"], at(100), details(3))));
            let data = Details {
                was_blocked: true,
                previous_success_time: run(4).scheduled_time,
                previous_success_finish_time: Some(time::rfc3339(at(success_finished))),
                ..details(6)
            };
            let recovery = |id| Event::new(EventType::Recovered, &[id], at(200), data.clone());
            assert_eq!(causes.admit("w", &recovery("6")), is_sent, "{success_finished}");
            assert!(!causes.admit("w", &recovery("7")), "{success_finished}");
        }
    }

    #[test]
    fn an_older_time_does_not_recover_from_the_failure_of_a_later_one() {
        use EventType::{Failed, Recovered};
        let mut causes = Causes::default();
        for (r#type, second, changed, is_sent) in [
            (Failed, 3, false, true),
            (Failed, 1, false, true),
            (Recovered, 2, false, false),
            (Failed, 9, true, true),
            (Recovered, 3, false, true),
            (Failed, 0, false, true),
            (Recovered, 0, false, true),
        ] {
            let (cron_job, cron_job_uid, scheduled_time) = ("c".into(), "c".into(), run(second).scheduled_time);
            let data = Details { cron_job, cron_job_uid, scheduled_time, changed, ..Details::default() };
            let event = Event::new(r#type, &[&second.to_string()], at(100), data);
            assert_eq!(causes.admit("w", &event), is_sent, "{event:?}");
        }
    }
}
