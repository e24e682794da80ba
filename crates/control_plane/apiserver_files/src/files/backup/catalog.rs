//! Which bundles a snapshot lists, and which of them its work needs.

use std::collections::{BTreeMap, BTreeSet};

use api::files::is_digest;
use api::meta;
use api::storage::{self, DEFAULT_PREFIX};
use apiserver_core::model::bundle::{Bundle, PREFIX, State, split_key};
use apiserver_core::model::keys::FILE_STORES;
use apiserver_core::model::object::Object;
use apiserver_core::model::workload;
use apiserver_core::storage::records::{self, Record};
use proto::batch_v1::{CronJob, Job};
use proto::core_v1::{Namespace, Pod, PodTemplate};
use serde::{Deserialize, Serialize};

use crate::blobs::holders::Holder;
use crate::blobs::store::IDENTIFYING_NAMESPACE;
use crate::files::retention::Kind;

/// The objects that are named for one upload.
const USERS_MAX: usize = 3;

/// What a bundle holds. A backup copies them in this order, because running tasks soon replace their checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Content {
    Checkpoints,
    Uploads,
    Results,
}

/// What a backup has in addition to the uploads that its work needs.
pub type Contents = BTreeSet<Content>;

/// A sealed bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Item {
    pub namespace: String,
    pub id: String,
    pub content: Content,
    /// Of the upload, or of the Job.
    pub name: String,
    /// The first few objects that cannot run without this upload, such as "CronJob nightly".
    pub needed_by: Vec<String>,
    /// The store key of its record.
    #[serde(skip)]
    pub key: String,
    #[serde(skip)]
    pub(super) digest: String,
    #[serde(skip)]
    pub(super) directory: String,
    #[serde(skip)]
    pub(super) is_lost: bool,
}

impl Item {
    /// What the cluster had already lost counts only if work needs it.
    pub(super) fn is_wanted(&self, included: &Contents) -> bool {
        !self.needed_by.is_empty() || (included.contains(&self.content) && !self.is_lost)
    }
}

/// Collects what a snapshot says about files, from its keys in any order.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Names, by UID.
    namespaces: BTreeMap<String, String>,
    /// By namespace and digest.
    users: BTreeMap<(String, String), Vec<String>>,
    /// Without their namespaces and users.
    bundles: Vec<Item>,
    servers: BTreeSet<String>,
}

fn prefix<K: api::kind::Kind>() -> String {
    storage::range_prefix(DEFAULT_PREFIX, K::INFO, "")
}

/// `None` for another kind, and for a value that no server could read either.
fn decode<K: api::kind::Kind>(key: &str, value: &[u8]) -> Option<K> {
    key.strip_prefix(&prefix::<K>())?;
    K::decode(storage::unwrap(value).ok()?.raw).ok()
}

impl Catalog {
    /// The prefixes of the keys that [`Catalog::visit`] needs.
    pub fn prefixes() -> Vec<String> {
        let kinds =
            [prefix::<Namespace>(), prefix::<CronJob>(), prefix::<PodTemplate>(), prefix::<Job>(), prefix::<Pod>()];
        kinds.into_iter().chain([PREFIX.to_owned(), FILE_STORES.to_owned()]).collect()
    }

    pub fn visit(&mut self, key: &str, value: &[u8]) {
        if key.starts_with(PREFIX) {
            if let Ok(value) = records::decode(key, value) {
                self.add_bundle(Record { key: key.to_owned(), value, revision: 0 });
            }
        } else if key.starts_with(FILE_STORES) {
            self.servers.extend(records::decode::<Holder>(key, value).ok().map(|holder| holder.url));
        } else if let Some(namespace) = decode::<Namespace>(key, value) {
            let metadata = namespace.metadata.unwrap_or_default();
            self.namespaces.insert(metadata.uid, metadata.name);
        } else if let Some(cron_job) = decode::<CronJob>(key, value) {
            self.add_user(&cron_job);
        } else if let Some(template) = decode::<PodTemplate>(key, value) {
            self.add_user(&template);
        } else if let Some(job) = decode::<Job>(key, value) {
            self.add_user(&job);
        } else if let Some(pod) = decode::<Pod>(key, value) {
            self.add_user(&pod);
        }
    }

    fn add_bundle(&mut self, record: Record<Bundle>) {
        let content = match Kind::of(&record) {
            Kind::Upload => Content::Uploads,
            Kind::Results => Content::Results,
            Kind::Checkpoints => Content::Checkpoints,
        };
        let Record { key, value, .. } = record;
        // Both become parts of paths.
        let is_valid = is_digest(&value.digest) && uuid::Uuid::try_parse(&value.directory).is_ok();
        if is_valid && value.state != State::Open {
            self.bundles.push(Item {
                namespace: String::new(),
                id: split_key(&key).1.to_owned(),
                content,
                name: value.name,
                needed_by: Vec::new(),
                key,
                digest: value.digest,
                directory: value.directory,
                is_lost: value.lost,
            });
        }
    }

    fn add_user(&mut self, object: &dyn Object) {
        if workload::is_finished(object) {
            return;
        }
        let metadata = object.metadata();
        let name = format!("{} {}", object.kind().kind, metadata.name);
        for digest in workload::needed_files(object, false).filter(|id| is_digest(id)) {
            let users = self.users.entry((metadata.namespace.clone(), digest.to_owned())).or_default();
            // Its owner says more.
            let is_implied = meta::controller_of(metadata).is_some() && !users.is_empty();
            if !is_implied && users.len() < USERS_MAX && !users.contains(&name) {
                users.push(name.clone());
            }
        }
    }

    /// The API URLs of the servers that stored files.
    pub(super) fn servers(&self) -> Vec<String> {
        self.servers.iter().cloned().collect()
    }

    /// Whether the snapshot lists no bundle.
    pub fn is_empty(&self) -> bool {
        self.items().next().is_none()
    }

    /// What tells this cluster's objects in a file store from those of others.
    pub(super) fn cluster(&self) -> &str {
        let found = self.namespaces.iter().find(|(_, name)| *name == IDENTIFYING_NAMESPACE);
        found.map_or("", |(uid, _)| uid.as_str())
    }

    /// All bundles of the namespaces that exist.
    pub(super) fn items(&self) -> impl Iterator<Item = Item> {
        self.bundles.iter().filter_map(|item| {
            let namespace = self.namespaces.get(split_key(&item.key).0)?.clone();
            let needed_by = self.users.get(&(namespace.clone(), item.id.clone())).cloned().unwrap_or_default();
            Some(Item { namespace, needed_by, ..item.clone() })
        })
    }

    /// The bundles of a backup, beginning with those that work needs.
    pub(super) fn wanted(&self, included: &Contents) -> Vec<Item> {
        let mut wanted: Vec<Item> = self.items().filter(|item| item.is_wanted(included)).collect();
        wanted.sort_by_key(|item| (item.needed_by.is_empty(), item.content));
        wanted
    }

    /// How many bundles such a backup leaves out.
    pub(super) fn omitted(&self, included: &Contents) -> usize {
        self.items().filter(|item| !item.is_wanted(included) && !item.is_lost).count()
    }
}
