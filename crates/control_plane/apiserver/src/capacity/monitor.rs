//! Measures this server's usage, exports it as metrics, and tells the other servers.

use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use apiserver_core::model::keys;
use apiserver_core::reconciler::Reconciler;
use apiserver_core::storage::client::health;
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::{self, Transaction};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use super::{Capacity, Level, RECORDS, Resource, Usage};

/// Short, because a flood of large Jobs takes tens of megabytes a second.
const MEMORY_INTERVAL: Duration = Duration::from_millis(250);
const STORE_INTERVAL: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(500);

/// In bytes.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub used: u64,
    pub limit: u64,
}

/// Measures the process that the API server runs in.
pub trait MemoryProbe: Debug + Send + Sync {
    fn measure(&self) -> Option<Memory>;
}

type ByResource = Family<[(&'static str, &'static str); 1], Gauge>;

pub(crate) struct Monitor {
    handles: Arc<Handles>,
    capacity: Arc<Capacity>,
    server: String,
    level_changed: watch::Sender<()>,
    /// Used bytes, limit and level.
    gauges: [ByResource; 3],
}

impl Monitor {
    pub fn new(handles: Arc<Handles>, capacity: Arc<Capacity>, server: String, metrics: &mut Registry) -> Self {
        let gauges = [
            ("raftsman_capacity_used_bytes", "Use of this server's memory, of the store, and of the records of files"),
            ("raftsman_capacity_limit_bytes", "Limit of raftsman_capacity_used_bytes"),
            ("raftsman_capacity_level", "0 if the resource has room, 1 near its limit, 2 while new Jobs are refused"),
        ]
        .map(|(name, help)| {
            let family = ByResource::default();
            metrics.register(name, help, family.clone());
            family
        });
        Monitor { handles, capacity, server, level_changed: watch::Sender::new(()), gauges }
    }

    /// Runs until it is dropped. The loops are separate, so that a slow store does not delay the measurement of memory.
    pub async fn run(&self, probe: Option<Arc<dyn MemoryProbe>>, registration: &str) -> Infallible {
        let key = self.capacity.own_key.get_or_init(|| format!("{RECORDS}{registration}"));
        let memory = async {
            while let Some(probe) = &probe {
                if let Some(Memory { used, limit }) = probe.measure() {
                    self.observe(Resource::Memory, None, used, limit);
                }
                tokio::time::sleep(MEMORY_INTERVAL).await;
            }
        };
        let store = async {
            loop {
                self.measure_store().await;
                tokio::time::sleep(STORE_INTERVAL).await;
            }
        };
        let publish = async {
            let reconciler = Reconciler::new("publish this server's capacity", RETRY).resync(STORE_INTERVAL);
            let mut reconciler = reconciler.on_change(self.level_changed.subscribe()).quiet();
            loop {
                reconciler.pass(self.publish(key, registration)).await;
            }
        };
        tokio::join!(memory, store, publish).2
    }

    async fn measure_store(&self) {
        let (namespace, used, limit) = apiserver_files::files::fullest_record_limit(&self.handles);
        self.observe(Resource::FileRecords, namespace, used, limit);
        if let Some((used, limit @ 1..)) = health::space(self.handles.committer.storage()).await {
            self.observe(Resource::Store, None, used, limit);
        }
    }

    fn observe(&self, resource: Resource, namespace: Option<String>, used_bytes: u64, limit_bytes: u64) {
        let previous = self.capacity.own.lock().get(&resource).map(|usage| usage.level).unwrap_or_default();
        let usage =
            Usage { resource, server: self.server.clone(), namespace, used_bytes, limit_bytes, level: previous };
        let level = resource.level(usage.percent(), previous);
        self.capacity.own.lock().insert(resource, Usage { level, ..usage });
        let resource = resource.name();
        for (family, value) in self.gauges.iter().zip([used_bytes, limit_bytes, level as u64]) {
            family.get_or_create(&[("resource", resource)]).set(value.try_into().unwrap_or(i64::MAX));
        }
        match level {
            _ if level == previous => return,
            Level::Normal => tracing::info!(resource, used_bytes, limit_bytes, "no longer near the limit"),
            Level::Warning => {
                tracing::warn!(resource, used_bytes, limit_bytes, "near the limit; see `raftsman status`")
            }
            Level::Full => {
                tracing::warn!(resource, used_bytes, limit_bytes, "refusing new Jobs; see `raftsman status`")
            }
        }
        self.level_changed.send_replace(());
    }

    /// The record shares the lease of the server's registration, so a server that is down refuses nothing.
    async fn publish(&self, key: &str, registration: &str) -> Result<(), StatusError> {
        let caches = &self.handles.caches;
        let Some(registered) = caches.side.get(&format!("{}{registration}", keys::SERVERS)) else { return Ok(()) };
        let own: Vec<Usage> = self.capacity.own.lock().values().filter(|it| it.is_server_warning()).cloned().collect();
        let stored = records::get::<Vec<Usage>>(caches, key)?.map(|record| record.value).unwrap_or_default();
        let outline = |usage: &Usage| (usage.resource, usage.level, usage.percent());
        if own.iter().map(outline).eq(stored.iter().map(outline)) {
            return Ok(());
        }
        let write = Transaction::default();
        let write = if own.is_empty() { write.delete(key) } else { write.put_leased(key, &own, registered.lease) };
        self.handles.records().commit(write).await.map(drop)
    }
}
