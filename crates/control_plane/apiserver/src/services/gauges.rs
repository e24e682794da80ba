//! What is known anyway, read when somebody looks.

use std::fmt;
use std::sync::Weak;

use apiserver_core::metrics::watches::Of;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::registry::Registry;

/// Reads the registry's caches at each scrape; says nothing once the server has stopped.
pub(crate) struct Gauges(Weak<Registry>);

impl fmt::Debug for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gauges")
    }
}

impl Gauges {
    /// Of this registry, which is not kept alive.
    pub fn of(registry: Weak<Registry>) -> Self {
        Gauges(registry)
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(registry) = self.0.upgrade() else { return Ok(()) };
        let help = "Number of stored objects, by resource.";
        let mut family = encoder.encode_descriptor("apiserver_resource_objects", help, None, MetricType::Gauge)?;
        for resource in registry.resources() {
            let count = registry.caches.kind(resource).len() as i64;
            ConstGauge::new(count).encode(family.encode_family(&Of::new(resource))?)?;
        }
        let values = [
            (
                "apiserver_watch_cache_resource_version",
                "Store revision that the watch cache has reached.",
                registry.caches.revision(),
            ),
            (
                "raftsman_agent_streams",
                "Number of nodes whose agent is connected to this API server.",
                registry.agents.connected() as i64,
            ),
        ];
        for (name, help, value) in values {
            ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}
