//! Reports what was deleted to make room: at once as an Event and a metric, and later to callers who ask for those files.
//!
//! ```text
//!  /registry/raftsman.io/file-evictions/NAMESPACE_UID/GROUP     written in the transaction that deletes the bundles
//! ```

use std::collections::{BTreeMap, BTreeSet};

use api::status::StatusError;
use api::time;
use apiserver_core::model::bundle::{Bundle, Id, State, split_key};
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::job_record::BATCH;
use apiserver_core::storage::records::{self, Record};
use proto::core_v1::{Event, EventSource, ObjectReference};
use proto::meta_v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::deletion::deletion_of;
use super::retention::Kind;
use super::service::{Files, Namespace, namespaces};

const PREFIX: &str = "/registry/raftsman.io/file-evictions/";
/// The notices that a namespace keeps. Those of uploads go first.
const NOTICES_MAX: usize = 1000;
const NOTICES_LISTED: usize = 10;

/// What an upload or a Job has lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Notice {
    kind: Kind,
    name: String,
    bundles: u64,
    /// Of the latest eviction, in Unix milliseconds.
    time: i64,
}

impl Notice {
    fn message(&self, key: &str) -> String {
        let Notice { kind, name, bundles, time } = self;
        let at = chrono::DateTime::from_timestamp_millis(*time).map(time::rfc3339).unwrap_or_default();
        let what = match kind {
            Kind::Upload => format!("upload {name:?} ({}) was", split(key).1),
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

fn event(namespace: &str, key: &str, notice: &Notice, now: time::Instant) -> Event {
    let (namespace, component) = (namespace.to_owned(), "apiserver".to_owned());
    let (api_version, kind, name, r#type) = match notice.kind {
        Kind::Upload => ("", "Upload", split(key).1, "Normal"),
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
        for batch in victims.chunks(BATCH / 2) {
            let (mut write, mut notices) = (deletion_of(batch), BTreeMap::new());
            let sealed = Vec::from_iter(batch.iter().filter(|victim| victim.value.state != State::Open));
            for victim in &sealed {
                let key = key(split_key(&victim.key).0, Id::of_key(&victim.key).group);
                let bundles = records::get::<Notice>(&self.handles.caches, &key)?.map_or(0, |old| old.value.bundles);
                let notice =
                    Notice { kind: Kind::of(victim), name: victim.value.name.clone(), bundles, time: self.now() };
                notices.entry(key).or_insert(notice).bundles += 1;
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
        notices.sort_by_key(|notice| (notice.value.kind == Kind::Upload, std::cmp::Reverse(notice.value.time)));
        notices
    }

    pub(super) fn latest_evictions(&self, namespace_uid: &str) -> Vec<String> {
        self.notices(Some(namespace_uid)).iter().take(NOTICES_LISTED).map(|it| it.value.message(&it.key)).collect()
    }

    /// Deletes the notices that are too many, older than the retention, or of a deleted namespace.
    pub(super) async fn prune_notices(&self, namespace_uid: Option<&str>) -> Result<(), StatusError> {
        let (mut due, mut counts) = (self.notices(namespace_uid), BTreeMap::<String, usize>::new());
        let live = BTreeSet::from_iter(namespaces(&self.handles).into_iter().map(|namespace| namespace.uid));
        due.retain(|notice| {
            let uid = split(&notice.key).0;
            let count = counts.entry(uid.to_owned()).or_default();
            *count += 1;
            *count > NOTICES_MAX || !live.contains(uid) || self.now() - notice.value.time > self.retention()
        });
        self.erase(&due).await
    }
}
