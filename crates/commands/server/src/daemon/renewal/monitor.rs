//! Metrics and log warnings about the certificates of this process.

use std::collections::HashMap;

use chrono::{DateTime, TimeDelta, Utc};
use data_dir::inventory::AUTHORITIES;
use pki::Info;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// A warning is repeated after this time.
const REPEAT: TimeDelta = TimeDelta::hours(1);

pub struct Monitor {
    expiry: Family<[(&'static str, &'static str); 1], Gauge>,
    failures: Counter,
    /// When each message was last logged.
    logged: HashMap<String, DateTime<Utc>>,
}

impl Monitor {
    pub fn register(registry: &mut Registry) -> Monitor {
        let monitor = Monitor { expiry: Family::default(), failures: Counter::default(), logged: HashMap::new() };
        registry.register(
            "raftsman_certificate_expiration_timestamp_seconds",
            "When a certificate of this process expires, in Unix seconds",
            monitor.expiry.clone(),
        );
        registry.register(
            "raftsman_certificate_renewal_failures",
            "Attempts to renew a certificate of this process that failed",
            monitor.failures.clone(),
        );
        monitor
    }

    /// `advice` says what to do if the certificate is about to expire.
    pub fn observe(&mut self, name: &'static str, info: &Info, advice: &str, now: DateTime<Utc>) {
        self.expiry.get_or_create(&[("certificate", name)]).set(info.not_after.timestamp());
        if info.is_expiring(now) {
            let advice = if AUTHORITIES.contains(&name) { "run `raftsman certificate rotate-ca`" } else { advice };
            let verb = if info.validity().is_expired(now) { "expired" } else { "expires" };
            self.warn(
                format!("the {name} certificate {verb} at {}; {advice}", api::time::rfc3339(info.not_after)),
                now,
            );
        }
    }

    pub fn failed(&mut self, error: impl std::fmt::Display, now: DateTime<Utc>) {
        self.failures.inc();
        self.warn(format!("cannot renew a certificate: {error}"), now);
    }

    fn warn(&mut self, message: String, now: DateTime<Utc>) {
        self.logged.retain(|_, at| now - *at < REPEAT);
        self.logged.entry(message).or_insert_with_key(|message| {
            tracing::warn!("{message}");
            now
        });
    }
}
