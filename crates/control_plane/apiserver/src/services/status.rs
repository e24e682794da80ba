//! The data behind `raftsman status`.
//!
//! Everything is read from one member of the store with serializable reads, not from the cache. So it works without a quorum,
//! and the CLI can run the same code against the store while no API server responds.

pub(crate) mod disks;
mod metric;
pub(crate) mod monitor;
pub(crate) mod servers;
mod waiting_files;

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use api::kind::Kind;
use api::meta::Object;
use api::network::{SETTINGS_KEY, Settings};
use api::node_health;
use api::status::StatusError;
use apiserver_core::metrics::Metrics;
use apiserver_core::model::keys;
use apiserver_core::model::resource;
use apiserver_core::storage::cache::Caches;
use apiserver_core::storage::client::{Storage, StoreEndpoint, StoreServer, members, unavailable};
use apiserver_core::storage::encryption::{DATA_KEYS, DataKeys};
use apiserver_core::storage::{baseline, records};
use bytes::Bytes;
use proto::coordination_v1::Lease;
use proto::core_v1::{Node, Pod};
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use proto::mvccpb::KeyValue;
use proto::raftsman_v1::{ClusterStatus, EncryptionState, NodeHealth, NodeUsages, RecoveryKeyState};
use serde::de::DeserializeOwned;
use tonic::Status;

use crate::registry::Registry;
use crate::services::encryption::{self, PROGRESS, RECOVERY_KEY, manage, recovery};

const SNAPSHOT_RECORDS: &str = "/registry/raftsman.io/snapshots/status/";
/// Keys read under one prefix.
const KEYS_MAX: i64 = 10_000;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The status as this API server sees it.
pub(crate) async fn get(registry: &Registry) -> Result<ClusterStatus, StatusError> {
    let mut status = collect(registry.committer.storage(), None).await.map_err(|error| unavailable(&error))?;
    add_cached(&mut status, registry);
    status.upgrade_blocked = upgrade_blocked(registry).await;
    if let Ok(mut usage) = node_usage(registry).await {
        status.nodes.iter_mut().for_each(|node| node.usage = Some(usage.nodes.remove(&node.name).unwrap_or_default()));
    }
    Ok(status)
}

/// Empty from the baseline on, and if the store does not respond, which other findings report.
async fn upgrade_blocked(registry: &Registry) -> String {
    if !registry.caches.ready() || baseline::is_reached(&registry.caches) {
        return String::new();
    }
    let obstacle = baseline::obstacle(&registry.caches, registry.committer.storage()).await;
    obstacle.map(|obstacle| obstacle.to_string()).unwrap_or_default()
}

/// Adds the sections that only an API server knows.
fn add_cached(status: &mut ClusterStatus, registry: &Registry) {
    status.capacity = Some(registry.capacity.status(&registry.caches));
    status.retirement = crate::services::retirement::state(&registry.caches, registry.now());
    if let Some(encryption) = status.encryption.as_mut().filter(|_| registry.caches.ready()) {
        encryption.secrets = Some(encryption::manage::count(&registry.caches));
    }
    status.keys = registry.caches.ready().then(|| crate::services::keys::state::get(registry));
    status.lost_files = apiserver_files::files::lost(registry);
    status.jobs_without_room = waiting_files::jobs(&registry.caches);
    let members = Vec::from_iter(status.members.iter().map(|member| member.name.clone()));
    status.uncopied_files = apiserver_files::files::Copies::cached(&registry.caches).uncopied(&members);
    status.uncopied_logs = apiserver_files::log_archive::LogCopies::cached(&registry.caches).among(&members).uncopied();
}

/// Reads the cache, and decodes only the Pods of nodes with GPUs.
pub(crate) async fn node_usage(registry: &Registry) -> Result<NodeUsages, StatusError> {
    if !registry.caches.ready() {
        return Err(api::status::service_unavailable("the server is starting"));
    }
    let nodes = crate::registry::runs::all::<Node>(&registry.caches, "");
    let pods = registry.caches.kind(resource::pods()).view("", 0).objects;
    let counting = threads::blocking(move || {
        let with_gpus: HashSet<String> =
            nodes.map(|node| node_health::summarize(&node)).filter(|it| it.gpus > 0).map(|it| it.name).collect();
        let mut all = NodeUsages::default();
        for pod in pods {
            let node = pod.field("spec.nodeName");
            if node.is_empty() || !api::drain::occupies_node(pod.field("status.phase")) {
                continue;
            }
            let usage = all.nodes.entry(node.to_owned()).or_default();
            usage.pods += 1;
            if pod.holds_resources
                && with_gpus.contains(node)
                && let Some(spec) = pod.decode().downcast::<Pod>().and_then(|pod| pod.spec)
            {
                usage.gpus = usage.gpus.saturating_add(api::devices::gpus(&api::resources::pod_requests(&spec)));
            }
        }
        all
    });
    counting.await.map_err(|error| api::status::internal_error(error.to_string()))
}

/// The status without an API server. It lacks the counts of Secrets.
///
/// # Errors
/// The credentials cannot be read, or no member responds.
pub async fn from_store(endpoint: &StoreEndpoint) -> Result<ClusterStatus, Status> {
    let metrics = Metrics::register(&mut prometheus_client::registry::Registry::default());
    let storage = Storage::connect(endpoint, metrics.store).map_err(|error| Status::unavailable(error.to_string()))?;
    collect(&storage, None).await
}

/// With `caches`, the Nodes and their Leases come from there, which spares the store the only two large reads.
async fn collect(storage: &Storage, caches: Option<&Caches>) -> Result<ClusterStatus, Status> {
    let members = members::probe(storage).await?;
    let responding = members.iter().filter(|member| member.server.is_some());
    let newest = responding.max_by_key(|member| (member.has_quorum(), member.health.revision));
    let store = Reader(newest.and_then(|member| member.server.as_ref()));
    let (nodes, encryption, recovery_key, snapshots, network, node_clocks, reports) = tokio::join!(
        store.nodes(caches),
        store.encryption(),
        store.recovery_key(),
        store.under(SNAPSHOT_RECORDS),
        store.network_settings(),
        store.node_clocks(caches),
        store.under(servers::RECORDS)
    );
    // Nodes measure their offset from the cluster's time, which only an API server knows.
    let node_clocks = node_clocks.ok().filter(|_| storage.told_time().is_some()).unwrap_or_default();
    let ready = nodes.iter().flatten().filter(|node| node.ready == "True");

    let mut status = ClusterStatus {
        quorum: members.iter().any(members::Member::has_quorum),
        time: storage.clock.now().timestamp(),
        member_clock_offsets: members
            .iter()
            .filter_map(|one| Some((one.health.name.clone(), one.clock_offset?)))
            .collect(),
        node_clock_offsets: ready.filter_map(|node| Some((node.name.clone(), *node_clocks.get(&node.name)?))).collect(),
        members: members.into_iter().map(|member| member.health).collect(),
        ..ClusterStatus::default()
    };
    let errors = [
        ("nodes", nodes.map(|nodes| status.nodes = nodes)),
        ("encryption", encryption.map(|state| status.encryption = Some(state))),
        ("recoveryKey", recovery_key.map(|state| status.recovery_key = state)),
        ("network", network.map(|settings| status.network_settings = settings)),
        ("servers", reports.map(|kvs| status.servers = servers::current(kvs, &status.members))),
        ("backup", snapshots.map(|kvs| status.snapshot_records = kvs.iter().map(|kv| kv.value.to_vec()).collect())),
    ];
    for (section, error) in errors {
        status.unavailable.extend(error.err().map(|error| (section.to_owned(), error.message().to_owned())));
    }
    Ok(status)
}

/// Reads from one member.
struct Reader<'a>(Option<&'a StoreServer>);

impl Reader<'_> {
    async fn nodes(&self, caches: Option<&Caches>) -> Result<Vec<NodeHealth>, StatusError> {
        self.objects(caches, "", |node: Node| node_health::summarize(&node)).await
    }

    async fn node_clocks(&self, caches: Option<&Caches>) -> Result<BTreeMap<String, i64>, StatusError> {
        let offset = |lease: Lease| {
            Some((lease.name().to_owned(), lease.annotation(api::clock::OFFSET_ANNOTATION)?.parse::<i64>().ok()?))
        };
        Ok(self.objects(caches, "kube-node-lease", offset).await?.into_iter().flatten().collect())
    }

    async fn objects<K: Kind, T>(
        &self,
        caches: Option<&Caches>,
        namespace: &str,
        summarize: fn(K) -> T,
    ) -> Result<Vec<T>, StatusError> {
        if let Some(caches) = caches {
            return Ok(threads::in_place(|| crate::registry::runs::all(caches, namespace).map(summarize).collect()));
        }
        let prefix = api::storage::range_prefix(api::storage::DEFAULT_PREFIX, K::INFO, namespace);
        let decode = |kv: &KeyValue| K::decode(api::storage::unwrap(&kv.value).ok()?.raw).ok();
        Ok(self.under(&prefix).await?.iter().filter_map(decode).map(summarize).collect())
    }

    async fn network_settings(&self) -> Result<Vec<u8>, StatusError> {
        let settings = self.record::<Settings>(SETTINGS_KEY).await?.unwrap_or_default();
        Ok(serde_json::to_vec(&settings).expect("the settings have no maps"))
    }

    async fn encryption(&self) -> Result<EncryptionState, StatusError> {
        Ok(manage::describe(self.record(DATA_KEYS).await?, self.record(PROGRESS).await.ok().flatten()))
    }

    /// A restore needs the cluster key if that seals the data keys or the CAs.
    async fn recovery_key(&self) -> Result<Option<RecoveryKeyState>, StatusError> {
        let fingerprint = match self.record::<DataKeys>(DATA_KEYS).await {
            Ok(Some(data_keys)) => Some(data_keys.cluster_key),
            _ => self.value(pki::KEYRING_KEY).await?.and_then(|keyring| pki::Keyring::sealed_by(&keyring).ok()),
        };
        let confirmation = self.record(RECOVERY_KEY).await?;
        Ok(fingerprint.map(|fingerprint| recovery::describe(fingerprint, confirmation)))
    }

    async fn record<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, StatusError> {
        self.value(key).await?.map(|value| records::decode(key, &value)).transpose()
    }

    async fn value(&self, key: &str) -> Result<Option<Bytes>, StatusError> {
        Ok(self.range(key, Bytes::new()).await?.pop().map(|kv| kv.value))
    }

    async fn under(&self, prefix: &str) -> Result<Vec<KeyValue>, StatusError> {
        self.range(prefix, keys::end_of(prefix)).await
    }

    async fn range(&self, key: &str, range_end: Bytes) -> Result<Vec<KeyValue>, StatusError> {
        let server = self.0.ok_or_else(|| api::status::service_unavailable("no member of the store responds"))?;
        let key = Bytes::copy_from_slice(key.as_bytes());
        let request = RangeRequest { key, range_end, limit: KEYS_MAX, serializable: true, ..RangeRequest::default() };
        let mut kv = KvClient::new(server.line.clone()).max_decoding_message_size(usize::MAX);
        let response = apiserver_core::storage::client::in_time(READ_TIMEOUT, kv.range(request)).await;
        response.map(|response| response.kvs).map_err(|error| unavailable(&error))
    }
}
