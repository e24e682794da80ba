//! What is known anyway, read when somebody looks.

use std::fmt;
use std::sync::Weak;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::services::{CLUSTER_VERSION, Context, ETCD_VERSION};

/// Reads a store's state at each scrape; says nothing once the store has stopped.
pub struct Gauges(Weak<Context>);

impl fmt::Debug for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gauges")
    }
}

impl Gauges {
    /// Of this store; the registry that holds it must not keep the store alive.
    pub fn of(context: Weak<Context>) -> Self {
        Self(context)
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(context) = self.0.upgrade() else { return Ok(()) };
        raft(&context, &mut encoder)?;
        state(&context, &mut encoder)?;
        watches(&context, &mut encoder)?;
        peers(&context, &mut encoder)?;
        let versions = [
            ("etcd_server_version", "server_version", ETCD_VERSION),
            ("etcd_cluster_version", "cluster_version", CLUSTER_VERSION),
        ];
        for (name, label, version) in versions {
            let help = "The etcd version that the store is compatible with; the value is always 1.";
            labelled(&mut encoder, name, help, (label, version))?;
        }
        Ok(())
    }
}

fn raft(context: &Context, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let status = context.node.status();
    let leader = context.node.working_leader();
    let leads = leader == Some(context.node.id());
    gauge(
        encoder,
        "etcd_server_has_leader",
        "1 if this member has a leader, otherwise 0.",
        i64::from(leader.is_some()),
    )?;
    gauge(encoder, "etcd_server_is_leader", "1 if this member is the leader, otherwise 0.", i64::from(leads))?;
    gauge(encoder, "etcd_server_is_learner", "1 if this member is a learner, otherwise 0.", i64::from(status.learner))?;
    // etcd has these two as gauges, whatever their names say.
    let help = "Index of the last entry in this member's Raft log.";
    gauge(encoder, "etcd_server_proposals_committed_total", help, whole(status.last_index))?;
    let help = "Index of the last Raft entry that this member has applied.";
    gauge(encoder, "etcd_server_proposals_applied_total", help, whole(status.applied_index))?;
    gauge(encoder, "raftsman_store_raft_term", "Current Raft term.", whole(status.leadership.term))?;
    let members = context.node.members().len() as i64;
    gauge(encoder, "raftsman_store_members", "Number of members, including learners.", members)?;
    let id = format!("{:x}", context.node.id());
    labelled(encoder, "etcd_server_id", "ID of this member in hexadecimal; the value is always 1.", ("server_id", &id))
}

fn state(context: &Context, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let shared = context.view.shared();
    let (total, in_use) = context.view.disk().sizes();
    let alarms = shared.group.read().alarms.len() as i64 + i64::from(context.quota.is_low());
    let version = i64::from(shared.group.read().cluster_version);
    let keys = shared.index.read().alive() as i64;
    let leases = shared.leases.read().iter().count() as i64;
    gauge(encoder, "etcd_mvcc_db_total_size_in_bytes", "Size of the state database on disk, in bytes.", total)?;
    let help = "Size of the live data in the state database, in bytes.";
    gauge(encoder, "etcd_mvcc_db_total_size_in_use_in_bytes", help, in_use)?;
    let help = "Size in bytes at which the store raises the NOSPACE alarm.";
    gauge(encoder, "etcd_server_quota_backend_bytes", help, context.quota.bytes())?;
    gauge(encoder, "etcd_debugging_mvcc_keys_total", "Number of keys.", keys)?;
    gauge(encoder, "etcd_debugging_mvcc_current_revision", "Current revision of the store.", shared.visible())?;
    let help = "Revision of the last compaction.";
    gauge(encoder, "etcd_debugging_mvcc_compact_revision", help, shared.compacted())?;
    gauge(encoder, "raftsman_store_leases", "Number of active etcd leases.", leases)?;
    gauge(encoder, "raftsman_store_cluster_version", "The cluster version in effect.", version)?;
    gauge(encoder, "raftsman_store_alarms", "Number of active alarms, including this member's own LOWDISK.", alarms)
}

fn peers(context: &Context, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let (own, reports) = (context.node.id(), context.peers.get());
    let mut peers = context.node.members();
    peers.retain(|peer| peer.id != own);
    if peers.is_empty() {
        return Ok(());
    }
    let help = "1 if the other member responded to the last probe, otherwise 0.";
    let mut family = encoder.encode_descriptor("etcd_network_active_peers", help, None, MetricType::Gauge)?;
    for peer in peers {
        let labels = [("Local", format!("{own:x}")), ("Remote", format!("{:x}", peer.id))];
        ConstGauge::new(i64::from(reports.contains_key(&peer.id))).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn watches(context: &Context, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let counts = context.hub.counts();
    gauge(encoder, "etcd_debugging_mvcc_watch_stream_total", "Number of open watch streams.", counts.streams)?;
    gauge(encoder, "etcd_debugging_mvcc_watcher_total", "Number of watchers.", counts.watchers)?;
    let help = "Number of watchers that are catching up from disk.";
    gauge(encoder, "etcd_debugging_mvcc_slow_watcher_total", help, counts.behind)?;
    let events = ConstCounter::new(counts.events);
    let help = "Events sent to watchers.";
    let metric = encoder.encode_descriptor("etcd_debugging_mvcc_events", help, None, events.metric_type())?;
    events.encode(metric)
}

fn gauge(encoder: &mut DescriptorEncoder, name: &str, help: &str, value: i64) -> fmt::Result {
    let gauge = ConstGauge::new(value);
    gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
}

/// A gauge of 1 whose label tells.
fn labelled(encoder: &mut DescriptorEncoder, name: &str, help: &str, label: (&str, &str)) -> fmt::Result {
    let gauge = ConstGauge::new(1_i64);
    let labels = [label];
    let mut metric = encoder.encode_descriptor(name, help, None, gauge.metric_type())?;
    gauge.encode(metric.encode_family(&labels)?)
}

/// Gauges are signed.
fn whole(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
