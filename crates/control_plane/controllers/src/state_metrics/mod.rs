//! Series about single Jobs and CronJobs, with the names, labels and meanings of kube-state-metrics.
//!
//! Every process exports them, leader or not, and queries aggregate over `instance`. If only the leader did, each change of
//! leader would change that label, so alerts would resolve and fire again, and joins would meet the series of both leaders.

mod cron_jobs;
mod family;
mod jobs;
mod quota;

use std::fmt;
use std::sync::{Arc, Weak};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::cache::informers::Informers;

/// Reads the informers at each scrape, and does not keep them alive.
#[derive(Debug)]
pub struct StateMetrics(Weak<Informers>);

impl StateMetrics {
    pub fn new(informers: &Arc<Informers>) -> StateMetrics {
        StateMetrics(Arc::downgrade(informers))
    }
}

impl Collector for StateMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(informers) = self.0.upgrade() else { return Ok(()) };
        let (all_jobs, all_cron_jobs) = (informers.jobs.list(), informers.cron_jobs.list());
        let (jobs, cron_jobs) = (jobs::select(&all_jobs), cron_jobs::select(&all_cron_jobs));
        let decoded: Vec<_> = jobs.objects.iter().map(|view| view.read()).collect();
        family::encode(&mut encoder, jobs::FAMILIES, "job_name", &Vec::from_iter(decoded.iter().map(|job| &**job)))?;
        let decoded: Vec<_> = cron_jobs.objects.iter().map(|packed| packed.read()).collect();
        family::encode(&mut encoder, cron_jobs::FAMILIES, "cronjob", &Vec::from_iter(&decoded))?;
        let help = "Jobs and CronJobs that have no series because their class is over its limit.";
        let mut omitted = encoder.encode_descriptor("raftsman_state_metrics_omitted", help, None, MetricType::Gauge)?;
        for (class, count) in jobs.omitted.into_iter().chain(cron_jobs.omitted) {
            ConstGauge::new(count as i64).encode(omitted.encode_family(&[("class", class)])?)?;
        }
        Ok(())
    }
}
