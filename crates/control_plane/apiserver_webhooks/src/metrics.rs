//! Delivery metrics. Only the server that delivers changes them, so queries sum over all servers.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::queue::DropReason;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WebhookLabel {
    webhook: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabels {
    webhook: String,
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DropLabels {
    webhook: String,
    reason: &'static str,
}

#[derive(Clone, Debug, Default)]
pub struct Metrics {
    deliveries: Family<ResultLabels, Counter>,
    backlog: Family<WebhookLabel, Gauge>,
    stopped: Family<WebhookLabel, Gauge>,
    dropped: Family<DropLabels, Counter>,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let metrics = Metrics::default();
        let help = "Attempts to deliver an event to a webhook, by result";
        registry.register("raftsman_webhook_deliveries", help, metrics.deliveries.clone());
        let help = "Events that wait for delivery to a webhook. Only the delivering server reports them";
        registry.register("raftsman_webhook_backlog", help, metrics.backlog.clone());
        let help = "1 while a webhook gets no events because its receiver responded with 410 Gone. Only the delivering server reports it";
        registry.register("raftsman_webhook_stopped", help, metrics.stopped.clone());
        let help = "Events that a webhook will never receive, because its backlog overflowed, they expired, or it rejected them";
        registry.register("raftsman_webhook_dropped", help, metrics.dropped.clone());
        // Series without a webhook, which stay zero, let sums return 0 instead of no data.
        metrics.add("");
        metrics
    }

    /// Creates a webhook's series, so that `increase` sees the first drop.
    pub(super) fn add(&self, webhook: &str) {
        [true, false].into_iter().for_each(|ok| _ = self.deliveries.get_or_create(&result(webhook, ok)).get());
        DropReason::ALL.into_iter().for_each(|reason| _ = self.dropped.get_or_create(&dropped(webhook, reason)).get());
        self.reset_gauges(webhook);
    }

    pub(super) fn reset_gauges(&self, webhook: &str) {
        self.set_backlog(webhook, 0);
        self.set_stopped(webhook, false);
    }

    pub(super) fn remove(&self, webhook: &str) {
        [true, false].into_iter().for_each(|ok| _ = self.deliveries.remove(&result(webhook, ok)));
        DropReason::ALL.into_iter().for_each(|reason| _ = self.dropped.remove(&dropped(webhook, reason)));
        self.backlog.remove(&WebhookLabel { webhook: webhook.to_owned() });
        self.stopped.remove(&WebhookLabel { webhook: webhook.to_owned() });
    }

    pub(super) fn attempted(&self, webhook: &str, ok: bool) {
        self.deliveries.get_or_create(&result(webhook, ok)).inc();
    }

    pub(super) fn dropped(&self, webhook: &str, reason: DropReason) {
        self.dropped.get_or_create(&dropped(webhook, reason)).inc();
    }

    pub(super) fn set_backlog(&self, webhook: &str, events: i64) {
        self.backlog.get_or_create(&WebhookLabel { webhook: webhook.to_owned() }).set(events);
    }

    pub(super) fn set_stopped(&self, webhook: &str, is_stopped: bool) {
        self.stopped.get_or_create(&WebhookLabel { webhook: webhook.to_owned() }).set(is_stopped.into());
    }
}

fn result(webhook: &str, ok: bool) -> ResultLabels {
    ResultLabels { webhook: webhook.to_owned(), result: if ok { "success" } else { "failure" } }
}

fn dropped(webhook: &str, reason: DropReason) -> DropLabels {
    DropLabels { webhook: webhook.to_owned(), reason: reason.as_str() }
}
