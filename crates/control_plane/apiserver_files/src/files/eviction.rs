//! Reports what was deleted to make room: at once as an Event and a metric, and later to callers who ask for those files.
//!
//! ```text
//!  /registry/raftsman.io/file-evictions/NAMESPACE_UID/GROUP     written in the transaction that deletes the bundles
//! ```

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use api::indexes::Indexes;
use api::status::{self, StatusError};
use api::time;
use apiserver_core::model::bundle::{Bundle, Id, State, split_key};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::records::{self, Record};
use proto::core_v1::{Event, EventSource, ObjectReference};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::ListResultsRequest;
use serde::{Deserialize, Serialize};

use super::deletion::deletion_of;
use super::retention::Kind;
use super::service::{Files, Namespace, namespaces};
use super::uses::Uses;

const PREFIX: &str = "/registry/raftsman.io/file-evictions/";
/// The notices that a namespace keeps. Those of uploads go first, and then those that only list released results.
const NOTICES_MAX: usize = 1000;
const NOTICES_LISTED: usize = 10;
/// Of the list of indexes in a notice. Further results count as deleted.
const INDEXES_BYTES_MAX: usize = 64 << 10;
/// A message has no longer list.
const INDEXES_BYTES_SHOWN: usize = 100;

/// What an upload or a Job has lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Notice {
    kind: Kind,
    name: String,
    /// Without the released results.
    bundles: u64,
    /// Of the latest eviction, in Unix milliseconds.
    time: i64,
    /// The indexes of the released results, such as "1,3-5".
    #[serde(default, skip_serializing_if = "String::is_empty")]
    released: String,
    /// The Job had not succeeded at an eviction, so a retry may need `released`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_be_retried: bool,
    /// Complete results that nobody had released are among `bundles`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_old_results: bool,
    /// When the latest of the bundles was stored, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "is_default")]
    stored: i64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Notice {
    fn new(victim: &Record<Bundle>) -> Notice {
        Notice {
            kind: Kind::of(victim),
            name: victim.value.name.clone(),
            bundles: 0,
            time: 0,
            released: String::new(),
            may_be_retried: false,
            has_old_results: false,
            stored: 0,
        }
    }

    fn add(&mut self, victim: &Record<Bundle>) {
        self.stored = self.stored.max(victim.value.time);
        if !victim.value.released || victim.value.state != State::Counted {
            self.bundles += 1;
            self.has_old_results |= victim.value.state == State::Counted;
            return;
        }
        let mut indexes = self.indexes();
        indexes.insert(Id::of_key(&victim.key).index.unwrap_or_default().cast_signed());
        let text = indexes.to_string();
        if text.len() <= INDEXES_BYTES_MAX {
            self.released = text;
        }
    }

    fn indexes(&self) -> Indexes {
        Indexes::known(&self.released, i32::MAX)
    }

    /// Only what a client has received is gone.
    fn is_harmless(&self) -> bool {
        self.bundles == 0
    }

    fn message(&self, key: &str) -> String {
        let Notice { kind, name, bundles, time, released, .. } = self;
        let at = chrono::DateTime::from_timestamp_millis(*time).map(time::rfc3339).unwrap_or_default();
        let what = match kind {
            Kind::Upload => format!("upload {name:?} ({}) was", split(key).1),
            Kind::Results if self.has_old_results => format!("the results of Job {name} were old, and were"),
            Kind::Results if !released.is_empty() => {
                let count = self.indexes().len();
                let list =
                    if released.len() > INDEXES_BYTES_SHOWN { String::new() } else { format!(" (index {released})") };
                let partial = if *bundles == 0 {
                    String::new()
                } else {
                    format!(", like the partial results of {bundles} attempt(s),")
                };
                format!("the results of {count} task(s) of Job {name}{list} were delivered and then{partial}")
            }
            Kind::Results => format!("the partial results of {bundles} attempt(s) of Job {name} were"),
            Kind::Checkpoints => format!("{bundles} unused checkpoint(s) of Job {name} were"),
        };
        format!("{what} evicted at {at} to make room for other files")
    }
}

fn key(namespace_uid: &str, group: &str) -> String {
    format!("{PREFIX}{namespace_uid}/{group}")
}

fn split(key: &str) -> (&str, &str) {
    key.strip_prefix(PREFIX).and_then(|rest| rest.split_once('/')).unwrap_or_default()
}

/// Says what was evicted of an upload, or of a Job's results or checkpoints.
pub fn eviction_notice(caches: &Caches, namespace_uid: &str, group: &str) -> Option<String> {
    records::get::<Notice>(caches, &key(namespace_uid, group)).ok()?.map(|notice| notice.value.message(&notice.key))
}

/// The indexes of a Job whose results were released and then evicted. A Job that is not Indexed has the index 0.
pub fn evicted_indexes(caches: &Caches, namespace_uid: &str, results_id: &str) -> Indexes {
    let notice = records::get::<Notice>(caches, &key(namespace_uid, results_id)).ok().flatten();
    notice.map(|notice| notice.value.indexes()).unwrap_or_default()
}

fn event(namespace: &str, key: &str, notice: &Notice, now: time::Instant) -> Event {
    let (namespace, component) = (namespace.to_owned(), "apiserver".to_owned());
    let (api_version, kind, name, r#type) = match notice.kind {
        Kind::Upload => ("", "Upload", split(key).1, "Normal"),
        Kind::Results if notice.is_harmless() => ("batch/v1", "Job", notice.name.as_str(), "Normal"),
        Kind::Results | Kind::Checkpoints => ("batch/v1", "Job", notice.name.as_str(), "Warning"),
    };
    let [api_version, kind, name, r#type] = [api_version, kind, name, r#type].map(str::to_owned);
    let object = ObjectReference { api_version, kind, name, namespace: namespace.clone(), ..Default::default() };
    let name = format!("files-evicted.{}", uuid::Uuid::new_v4().simple());
    Event {
        metadata: Some(ObjectMeta { name, namespace, ..ObjectMeta::default() }),
        involved_object: Some(object),
        reason: "FilesEvicted".to_owned(),
        message: notice.message(key),
        r#type,
        reporting_component: component.clone(),
        source: Some(EventSource { component, ..EventSource::default() }),
        first_timestamp: Some(time::to_time(now)),
        last_timestamp: Some(time::to_time(now)),
        count: 1,
        ..Event::default()
    }
}

impl Files {
    /// Deletes records unless they have changed, and reports those that were sealed.
    pub(super) async fn erase_evicted(
        &self,
        namespace: &Namespace,
        victims: &[Record<Bundle>],
    ) -> Result<(), StatusError> {
        let has_released = victims.iter().any(|victim| victim.value.released);
        let uses = if has_released { Uses::find(&self.handles, namespace).await? } else { Uses::default() };
        for batch in victims.chunks(BATCH / 2) {
            let (mut write, mut notices) = (deletion_of(batch), BTreeMap::new());
            let sealed = Vec::from_iter(batch.iter().filter(|victim| victim.value.state != State::Open));
            for victim in &sealed {
                let group = Id::of_key(&victim.key).group;
                let notice = match notices.entry(key(split_key(&victim.key).0, group)) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        // Another server may be adding to it.
                        let old = records::get::<Notice>(&self.handles.caches, new.key())?;
                        write = write.require(new.key(), old.as_ref().map_or(0, |old| old.revision));
                        new.insert(old.map_or_else(|| Notice::new(victim), |old| old.value))
                    }
                };
                notice.add(victim);
                notice.name.clone_from(&victim.value.name);
                notice.time = self.now();
                notice.may_be_retried |= victim.value.released && uses.users.contains_key(group);
            }
            for (key, notice) in &notices {
                write = write.put(key, notice);
            }
            if self.handles.records().commit(write).await?.is_none() {
                continue;
            }
            for victim in sealed {
                self.metrics.evicted.get_or_create(&[("type", Kind::of(victim).name())]).inc();
            }
            for (key, notice) in &notices {
                tracing::info!(namespace = namespace.name, "{}", notice.message(key));
                self.events.send(event(&namespace.name, key, notice, self.handles.now())).ok();
            }
        }
        self.prune_notices(Some(&namespace.uid)).await
    }

    /// The most important first. `None`: of all namespaces.
    fn notices(&self, namespace_uid: Option<&str>) -> Vec<Record<Notice>> {
        let prefix = namespace_uid.map_or_else(|| PREFIX.to_owned(), |uid| key(uid, ""));
        let mut notices = records::list::<Notice>(&self.handles.caches, &prefix);
        notices.sort_by_key(|Record { value, .. }| {
            (value.kind == Kind::Upload, value.is_harmless() && !value.may_be_retried, std::cmp::Reverse(value.time))
        });
        notices
    }

    pub(super) fn latest_evictions(&self, namespace_uid: &str) -> Vec<String> {
        self.notices(Some(namespace_uid)).iter().take(NOTICES_LISTED).map(|it| it.value.message(&it.key)).collect()
    }

    /// By `resultsId`, when the evicted results of the Jobs with this name were stored.
    pub(super) fn evictions_of(&self, namespace_uid: &str, name: &str) -> BTreeMap<String, i64> {
        let notices = self.notices(Some(namespace_uid));
        let own = notices.iter().filter(|notice| notice.value.kind == Kind::Results && notice.value.name == name);
        own.map(|notice| (split(&notice.key).1.to_owned(), notice.value.stored)).collect()
    }

    /// Turns the error for a Job that is gone into the eviction of its results, if that is what has happened.
    pub(super) fn explain_absence(&self, request: &ListResultsRequest, not_found: StatusError) -> StatusError {
        let Ok(namespace) = self.namespace(&request.namespace) else { return not_found };
        let kind = if request.checkpoints { Kind::Checkpoints } else { Kind::Results };
        let notices = self.notices(Some(&namespace.uid));
        let own = notices.iter().filter(|notice| notice.value.kind == kind && notice.value.name == request.job);
        let latest = own.max_by_key(|notice| notice.value.time);
        latest.map_or(not_found, |notice| status::failure(404, "NotFound", notice.value.message(&notice.key)))
    }

    /// Deletes the notices that are too many, older than a retention that is set, or of a deleted namespace.
    pub(super) async fn prune_notices(&self, namespace_uid: Option<&str>) -> Result<(), StatusError> {
        let (mut due, mut counts) = (self.notices(namespace_uid), BTreeMap::<String, usize>::new());
        let live = BTreeSet::from_iter(namespaces(&self.handles).into_iter().map(|namespace| namespace.uid));
        due.retain(|notice| {
            let uid = split(&notice.key).0;
            let count = counts.entry(uid.to_owned()).or_default();
            *count += 1;
            let is_expired = self.retention().is_some_and(|retention| self.now() - notice.value.time > retention);
            *count > NOTICES_MAX || !live.contains(uid) || is_expired
        });
        self.erase(&due).await
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle;

    use super::*;

    fn victim(index: u32, state: State) -> Record<Bundle> {
        let value = Bundle { state, name: "map".into(), released: true, ..Bundle::default() };
        Record { key: bundle::key("ns", &format!("id/{index}/pod")), value, revision: 1 }
    }

    #[test]
    fn a_notice_of_an_earlier_release_is_continued_with_the_delivered_indexes() {
        let stored = r#"{"kind":"Results","name":"map","bundles":1,"time":0}"#;
        let mut notice: Notice = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&notice).unwrap(), stored);
        for (index, state) in [(3, State::Counted), (0, State::Counted), (1, State::Counted), (7, State::Sealed)] {
            notice.add(&victim(index, state));
        }
        assert_eq!(
            notice.message(""),
            "the results of 3 task(s) of Job map (index 0,1,3) were delivered and then, like the partial results of 2 \
             attempt(s), evicted at 1970-01-01T00:00:00Z to make room for other files"
        );
    }

    #[test]
    fn the_list_of_indexes_is_bounded() {
        let full: Indexes = (0..9362).map(|number| 100_000 + 2 * number).collect();
        let mut notice = Notice { released: full.to_string(), ..Notice::new(&victim(0, State::Counted)) };
        notice.add(&victim(900_000, State::Counted));
        assert_eq!(notice.indexes(), full);
        assert!(notice.message("").starts_with("the results of 9362 task(s) of Job map were delivered"));
    }
}
