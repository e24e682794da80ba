//! The watch cache: what comes in from the store, and who watches.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::model::resource::Resource;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Of {
    group: &'static str,
    resource: &'static str,
}

impl Of {
    pub fn new(resource: &Resource) -> Self {
        Of { group: resource.info.group, resource: resource.info.resource }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LongRunning {
    verb: &'static str,
    group: &'static str,
    resource: &'static str,
}

#[derive(Clone, Debug, Default)]
pub struct Watches {
    received: Family<Of, Counter>,
    sent: Family<Of, Counter>,
    expired: Family<Of, Counter>,
    open: Family<LongRunning, Gauge>,
}

/// A watch that is open until this is dropped.
#[derive(Debug)]
pub struct Watch {
    open: Gauge,
    sent: Counter,
    expired: Counter,
}

impl Watch {
    /// Events, initial objects among them, were handed to the client's stream.
    pub fn sent(&self, events: usize) {
        self.sent.inc_by(events as u64);
    }

    /// The watch ends because the cache has forgotten what comes next.
    pub fn expired(&self) {
        self.expired.inc();
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.open.dec();
    }
}

impl Watches {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Events that the watch cache received from the store";
        registry.register("apiserver_watch_cache_events_received", help, self.received.clone());
        let help = "Events sent to REST and gRPC watches";
        registry.register("apiserver_watch_events", help, self.sent.clone());
        let help = "Watches closed because they fell behind or requested an expired resource version";
        registry.register("apiserver_terminated_watchers", help, self.expired.clone());
        let help = "Number of open REST and gRPC watches";
        registry.register("apiserver_longrunning_requests", help, self.open.clone());
    }

    /// The cache of this kind has taken changes in.
    pub fn received(&self, resource: &Resource, changes: usize) {
        self.received.get_or_create(&Of::new(resource)).inc_by(changes as u64);
    }

    /// A watch begins.
    pub fn begin(&self, resource: &Resource) -> Watch {
        let of = Of::new(resource);
        let labels = LongRunning { verb: "WATCH", group: of.group, resource: of.resource };
        let open = self.open.get_or_create_owned(&labels);
        open.inc();
        Watch { open, sent: self.sent.get_or_create_owned(&of), expired: self.expired.get_or_create_owned(&of) }
    }
}
