//! What filters and retention need to know of each record. The records themselves stay in the store.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::job_record::{CANCELLED, RESULTS};
use api::meta::Object;
use api::time::{self, Instant};
use api::verdict::{self, Verdict};
use chrono::TimeDelta;
use prost::Message;
use proto::batch_v1::{JobLineage, JobUsage, JobVerdict};
use proto::meta_v1::PartialObjectMetadata;
use proto::mvccpb::KeyValue;
use proto::raftsman_v1::JobRecord;

use super::keys::{self, Key};

/// What a key costs beside its bytes, in this index and in the store's. So the size limit also bounds memory.
const KEY_OVERHEAD: usize = 256;

/// One record. Entries sort from the oldest to the newest.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    pub end: Instant,
    /// The revision that created the record. It orders Jobs that ended in the same second.
    pub revision: i64,
    pub uid: Arc<str>,
    pub name: Box<str>,
    pub retry_of: Box<str>,
    /// A newer Job took the name `retry_of` before this record was written.
    pub is_name_reused: bool,
    /// Of a retry: see [`api::retry::first_attempt_uid`].
    pub retry_of_uid: Option<Box<str>>,
    pub cron_job: Box<str>,
    pub result: &'static str,
    pub start: Option<Instant>,
    pub template: Option<Arc<str>>,
    pub bytes: u32,
    pub verdict: Verdict,
    /// The cause of the verdict, in one word and in one line.
    pub reason: Box<str>,
    pub message: Box<str>,
    pub root_cause: Option<Box<JobVerdict>>,
    /// Of a CronJob's run.
    pub scheduled: Option<Instant>,
    /// The seconds by which the run's time zone was ahead of UTC.
    pub scheduled_offset: i32,
    pub run_time: Option<TimeDelta>,
    pub has_dependencies: bool,
    pub is_retired: bool,
    /// Those that the record itself has.
    pub labels: Box<[(String, String)]>,
    pub usage: Option<JobUsage>,
    pub changes: Box<[String]>,
    /// See [`api::repair::code::version`].
    pub code: Box<str>,
    pub created: Option<Instant>,
    /// `None` if it has neither inputs nor an origin.
    pub lineage: Option<Box<JobLineage>>,
}

impl Entry {
    /// See [`api::retry::known_as`].
    pub fn known_as(&self) -> &str {
        if self.retry_of.is_empty() { &self.name } else { &self.retry_of }
    }

    /// See [`api::rerun::is_withdrawn`].
    fn is_withdrawn(&self) -> bool {
        &*self.reason == api::why::reason::CANCELLED_BEFORE_START
    }

    /// See [`api::retry::first_attempt_uid`].
    fn first_attempt_uid(&self) -> Option<&str> {
        if self.retry_of.is_empty() { Some(&self.uid) } else { self.retry_of_uid.as_deref() }
    }

    /// The index has no causes.
    pub fn job_verdict(&self) -> JobVerdict {
        JobVerdict {
            verdict: self.verdict.word().to_owned(),
            job: self.name.to_string(),
            uid: self.uid.to_string(),
            cron_job: self.cron_job.to_string(),
            scheduled_time: self.scheduled.map(time::to_time),
            reason: self.reason.to_string(),
            message: self.message.to_string(),
            causes: Vec::new(),
        }
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Entry) -> Ordering {
        (self.end, self.revision, &self.uid).cmp(&(other.end, other.revision, &other.uid))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Entry) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}

/// An entry that sorts by its name first. A set of these costs one pointer for each record.
#[derive(Debug, PartialEq, Eq)]
struct ByName(Arc<Entry>);

impl Ord for ByName {
    fn cmp(&self, other: &ByName) -> Ordering {
        (&self.0.name, &self.0).cmp(&(&other.0.name, &other.0))
    }
}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &ByName) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A template, and who refers to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Template {
    /// Its mod_revision; 0 if it is not stored.
    pub revision: i64,
    pub bytes: u32,
    pub references: u32,
    /// No record has released it after this revision.
    pub released: i64,
}

/// The history of one namespace.
#[derive(Debug, Default)]
pub struct Namespace {
    /// Empty until it has a record.
    pub name: String,
    /// By Job UID.
    pub records: HashMap<Arc<str>, Arc<Entry>>,
    /// By CronJob name.
    pub runs: HashMap<Box<str>, BTreeSet<Arc<Entry>>>,
    names: BTreeSet<ByName>,
    /// By the name of the first attempt.
    retries: HashMap<Box<str>, BTreeSet<Arc<Entry>>>,
    /// By hash.
    pub templates: HashMap<Arc<str>, Template>,
    /// The labels that did not fit into a record, by the hash of the template that has them.
    pub labels: HashMap<Arc<str>, BTreeMap<String, String>>,
}

/// The history of all namespaces.
#[derive(Debug, Default)]
pub struct Index {
    /// By namespace UID.
    pub namespaces: HashMap<Arc<str>, Namespace>,
    /// The size of all records and templates, as it counts against the limit.
    pub bytes: u64,
    pub records: usize,
}

/// The size of a key and its value, as it counts against the limit.
pub(super) fn size(key: &[u8], value: &[u8]) -> u32 {
    u32::try_from(key.len() + value.len() + KEY_OVERHEAD).unwrap_or(u32::MAX)
}

impl Index {
    pub fn namespace(&self, uid: &str) -> Option<&Namespace> {
        self.namespaces.get(uid)
    }

    /// Applies a put or a deletion that was seen at `revision`.
    pub(super) fn apply(&mut self, kv: &KeyValue, is_deleted: bool, revision: i64) {
        let Some(key) = keys::parse(&kv.key) else { return };
        let (Key::Record { namespace: namespace_uid, .. } | Key::Template { namespace: namespace_uid, .. }) = key;
        let namespace = self.namespaces.entry(namespace_uid.into()).or_default();
        let added = if is_deleted { 0 } else { size(&kv.key, &kv.value) };
        let before = namespace.records.len();
        let removed = match key {
            Key::Record { uid, .. } => {
                let removed = namespace.remove(uid, revision);
                if !is_deleted {
                    namespace.insert(uid, kv);
                }
                removed
            }
            Key::Template { hash, .. } => {
                let new = Template { released: revision, ..Template::default() };
                let template = namespace.templates.entry(hash.into()).or_insert(new);
                template.revision = if is_deleted { 0 } else { kv.mod_revision };
                let removed = std::mem::replace(&mut template.bytes, added);
                namespace.forget_if_gone(hash);
                let metadata = PartialObjectMetadata::decode(&kv.value[..]).unwrap_or_default().metadata;
                match metadata.map(|metadata| metadata.labels).filter(|labels| !is_deleted && !labels.is_empty()) {
                    Some(labels) => namespace.labels.insert(hash.into(), labels),
                    None => namespace.labels.remove(hash),
                };
                removed
            }
        };
        self.records = self.records + namespace.records.len() - before;
        self.bytes = self.bytes + u64::from(added) - u64::from(removed);
        if namespace.records.is_empty() && namespace.templates.is_empty() {
            self.namespaces.remove(namespace_uid);
        }
    }
}

impl Namespace {
    /// The Job of this name with this UID or, if `uid` is empty, the newest one. A withdrawn one counts only if there is no other.
    pub fn find(&self, name: &str, uid: &str) -> Option<&Arc<Entry>> {
        if uid.is_empty() {
            return self.named(name).rfind(|entry| !entry.is_withdrawn()).or_else(|| self.named(name).next_back());
        }
        self.records.get(uid).filter(|entry| *entry.name == *name)
    }

    /// The Jobs of this name, and their retries.
    pub fn attempts<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<Entry>> + use<'a> {
        self.named(name).chain(self.retries.get(name).into_iter().flatten().filter(|it| it.name != it.retry_of))
    }

    /// From the oldest to the newest.
    fn named<'a>(&'a self, name: &str) -> impl DoubleEndedIterator<Item = &'a Arc<Entry>> + use<'a> {
        let bound = |end| ByName(Arc::new(Entry { name: name.into(), end, ..Entry::default() }));
        self.names.range(bound(Instant::MIN_UTC)..bound(Instant::MAX_UTC)).map(|entry| &entry.0)
    }

    /// The newest retry that followed `entry`, before the name was used for another Job; else `entry` itself.
    pub fn latest_attempt<'a>(&'a self, entry: &'a Arc<Entry>) -> &'a Arc<Entry> {
        if entry.is_name_reused {
            return entry;
        }
        let first = entry.known_as();
        let later =
            || self.attempts(first).filter(|other| *other > entry && !other.is_name_reused && !other.is_withdrawn());
        let reused = later().filter(|other| *other.name == *first).min();
        later()
            .filter(|other| *other.retry_of == *first && reused.is_none_or(|reused| *other < reused))
            .max()
            .unwrap_or(entry)
    }

    /// The newest attempt that continues the work of `entry`, whichever Job has had the name since; else `entry` itself.
    pub fn latest_continuation<'a>(&'a self, entry: &'a Arc<Entry>) -> &'a Arc<Entry> {
        let by_name = self.latest_attempt(entry);
        let Some(uid) = entry.first_attempt_uid() else { return by_name };
        let first = entry.known_as();
        let later = self.attempts(first).filter(|other| *other > entry && !other.is_withdrawn());
        let related = later.filter(|other| other.retry_of_uid.as_deref() == Some(uid));
        // Only its name can relate a retry that records no UID.
        let unrecorded = Some(by_name).filter(|other| other.first_attempt_uid().is_none());
        related.chain(unrecorded).max().unwrap_or(entry)
    }

    /// A record that cannot be decoded counts as expired, so the pruner deletes it.
    fn insert(&mut self, uid: &str, kv: &KeyValue) {
        let record = JobRecord::decode(&kv.value[..]).unwrap_or_default();
        let job = record.job.unwrap_or_default();
        if self.name.is_empty() {
            job.namespace().clone_into(&mut self.name);
        }
        let hash = Some(record.template_hash).filter(|hash| !hash.is_empty());
        let template = hash.map(|hash| {
            let template = self.templates.entry(hash.into());
            // All records of a template share one copy of its hash.
            let hash = template.key().clone();
            template.or_default().references += 1;
            hash
        });
        let status = job.status.as_ref();
        let end = time::opt(&record.end_time).unwrap_or_default();
        let why = api::why::of(&job, end);
        let lineage = api::lineage::of(&job);
        let entry = Arc::new(Entry {
            end,
            verdict: Verdict::of(&job, end),
            reason: why.reason.into(),
            message: why.line.into(),
            root_cause: verdict::root_cause(&job).cloned().map(Box::new),
            scheduled: verdict::scheduled_time(&job),
            scheduled_offset: api::cron_local_time::of(&job).map_or(0, |at| at.offset().local_minus_utc()),
            run_time: api::job_state::run_time(&job, end),
            has_dependencies: !api::retry::upstream_names(&job).is_empty(),
            is_retired: record.retired,
            labels: job.meta().labels.clone().into_iter().collect(),
            usage: status.and_then(|status| status.usage),
            changes: status.map(|status| status.changes.clone()).unwrap_or_default().into(),
            lineage: (!lineage.inputs.is_empty() || !lineage.origin.is_empty()).then(|| Box::new(lineage)),
            code: record.code.into(),
            created: job.created_at(),
            revision: kv.create_revision,
            uid: uid.into(),
            name: job.name().into(),
            retry_of: status.map_or("", |status| &status.retry_of).into(),
            is_name_reused: api::retry::is_name_reused(&job),
            retry_of_uid: api::retry::first_attempt_uid(&job).filter(|first| *first != job.uid()).map(Box::from),
            cron_job: record.cron_job.into(),
            result: RESULTS.into_iter().find(|result| *result == record.result).unwrap_or(CANCELLED),
            start: status.and_then(|status| time::opt(&status.start_time)),
            template,
            bytes: size(&kv.key, &kv.value),
        });
        for (sets, name) in [(&mut self.runs, &entry.cron_job), (&mut self.retries, &entry.retry_of)] {
            if !name.is_empty() {
                sets.entry(name.clone()).or_default().insert(entry.clone());
            }
        }
        self.names.insert(ByName(entry.clone()));
        self.records.insert(entry.uid.clone(), entry);
    }

    /// Returns the bytes that it had.
    fn remove(&mut self, uid: &str, revision: i64) -> u32 {
        let Some(entry) = self.records.remove(uid) else { return 0 };
        for (sets, name) in [(&mut self.runs, &entry.cron_job), (&mut self.retries, &entry.retry_of)] {
            if sets.get_mut(name).is_some_and(|set| set.remove(&entry) && set.is_empty()) {
                sets.remove(name);
            }
        }
        self.names.remove(&ByName(entry.clone()));
        if let Some(hash) = &entry.template
            && let Some(template) = self.templates.get_mut(hash)
        {
            template.references -= 1;
            template.released = revision;
            self.forget_if_gone(hash);
        }
        entry.bytes
    }

    fn forget_if_gone(&mut self, hash: &str) {
        if self.templates.get(hash).is_some_and(|template| template.revision == 0 && template.references == 0) {
            self.templates.remove(hash);
        }
    }
}

impl Template {
    /// The mod_revision under which a new record may refer to this template without writing it.
    pub fn reusable(&self) -> Option<i64> {
        (self.revision > 0 && self.references > 0).then_some(self.revision)
    }

    /// What the pruner does with it, under the condition that its mod_revision has not changed.
    ///
    /// A Commit in flight may have seen the template while it had references, and compares its mod_revision. So the pruner
    /// first rewrites the template, which makes all such Commits conflict, and deletes it only if none got in before.
    pub fn collection(&self) -> Option<Collection> {
        let step = if self.revision > self.released { Collection::Delete } else { Collection::Rewrite };
        (self.revision > 0 && self.references == 0).then_some(step)
    }
}

/// The two steps in which an unused template is collected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Collection {
    Rewrite,
    Delete,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::batch_v1::{Job, JobStatus};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn record(uid: &str, name: &str, retry_of: &str, revision: i64) -> KeyValue {
        let job = Job {
            metadata: Some(ObjectMeta { name: name.into(), ..Default::default() }),
            status: Some(JobStatus { retry_of: retry_of.into(), ..Default::default() }),
            spec: None,
        };
        let record =
            JobRecord { job: Some(job), template_hash: "h".into(), cron_job: "c".into(), ..Default::default() };
        let (key, value) = (keys::record("n", uid).into(), record.encode_to_vec().into());
        KeyValue { key, value, create_revision: revision, mod_revision: revision, ..Default::default() }
    }

    fn template(revision: i64) -> KeyValue {
        KeyValue { key: keys::template("n", "h").into(), mod_revision: revision, ..Default::default() }
    }

    #[test]
    fn retries_belong_to_the_job_that_had_the_name_then() {
        let mut index = Index::default();
        let attempts = [("a", ""), ("a-r1", "a"), ("a-r2", "a"), ("a", ""), ("a-r1", "a"), ("a", "")];
        for (revision, (name, retry_of)) in (1..).zip(attempts) {
            index.apply(&record(&revision.to_string(), name, retry_of, revision), false, revision);
        }
        let namespace = index.namespace("n").unwrap();
        let latest = |name, uid| namespace.latest_attempt(namespace.find(name, uid).unwrap()).revision;
        assert_eq!([latest("a", "1"), latest("a-r1", "2"), latest("a", "4"), latest("a", "")], [3, 3, 5, 6]);
        assert!(namespace.find("a-r1", "1").is_none(), "the UID belongs to another name");
    }

    #[test]
    fn a_job_is_continued_by_its_own_retries_whoever_has_had_the_name() {
        // The UID of each is its position, starting with 1.
        let attempts = [("a", ""), ("a", ""), ("a-r1", "2"), ("a-r2", "1"), ("a", "")];
        let mut index = Index::default();
        for (revision, (name, first)) in (1..).zip(attempts) {
            let mut kv = record(&revision.to_string(), name, if first.is_empty() { "" } else { "a" }, revision);
            let mut stored = JobRecord::decode(&kv.value[..]).unwrap();
            let metadata = stored.job.as_mut().unwrap().metadata.as_mut().unwrap();
            metadata.annotations.insert("raftsman.io/first-attempt-uid".into(), first.into());
            kv.value = stored.encode_to_vec().into();
            index.apply(&kv, false, revision);
        }
        index.apply(&record("6", "a-r1", "a", 6), false, 6);
        let namespace = index.namespace("n").unwrap();
        let latest = |uid| namespace.latest_continuation(&namespace.records[uid]).revision;
        assert_eq!(["1", "2", "3", "4"].map(latest), [4, 3, 3, 4]);
        assert_eq!(latest("5"), 6, "an older server created this retry");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Writers and the pruner decide on one revision and commit at any later one. The index stands for the store.
        #[test]
        fn no_record_ever_loses_its_template(steps in prop::collection::vec((0..5u8, any::<usize>()), 0..120)) {
            let mut index = Index::default();
            let state = |index: &Index| index.namespace("n").and_then(|all| all.templates.get("h")).copied().unwrap_or_default();
            let (mut writers, mut pruners, mut stored) = (Vec::new(), Vec::new(), Vec::new());
            for (revision, (step, choice)) in (1..).zip(steps) {
                let now = state(&index);
                match step {
                    0 if writers.len() < 2 => writers.push(now.reusable()),
                    1 if !writers.is_empty() => {
                        let seen: Option<i64> = writers.swap_remove(choice % writers.len());
                        if seen.is_none() {
                            index.apply(&template(revision), false, revision);
                        }
                        if seen.is_none_or(|seen| seen == now.revision) {
                            stored.push(record(&revision.to_string(), "a", "", revision));
                            index.apply(&stored[stored.len() - 1], false, revision);
                        }
                    }
                    2 => stored.drain(..).for_each(|record| index.apply(&record, true, revision)),
                    3 => pruners.extend(now.collection().map(|step| (step, now.revision))),
                    4 if !pruners.is_empty() => {
                        let (step, seen) = pruners.swap_remove(choice % pruners.len());
                        if seen == now.revision {
                            index.apply(&template(revision), step == Collection::Delete, revision);
                        }
                    }
                    _ => {}
                }
                prop_assert!(stored.is_empty() || state(&index).revision > 0);
                let bytes: u32 = stored.iter().map(|kv| size(&kv.key, &kv.value)).sum();
                prop_assert_eq!((index.records, index.bytes), (stored.len(), u64::from(bytes + state(&index).bytes)));
            }
        }
    }
}
