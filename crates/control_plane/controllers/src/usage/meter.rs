//! Integrates the requests of bound Pods over time. It is pure, and lasts for one epoch of the leader lock.
//!
//! | When | A Pod is timed by |
//! |---|---|
//! | The watch is current | The monotonic time of its events. Timestamps have only seconds, and clocks jump |
//! | The watch lags, or before this epoch | Its timestamps. Time that they do not prove is not charged |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::accounting::{self, RETENTION_DAYS};
use api::proto::raftsman_v1::{UsageRecord, UsageRow};
use api::time::Instant;

use crate::cache::pod_usage::PodUsage;
use crate::cache::pod_view::PodView;

const DAY: i64 = 86_400_000;
/// The watch counts as current for this long after it was confirmed.
const CURRENT_FOR: i64 = 3_000;
/// A bind that seems older when its event arrives is more likely a clock jump.
const BIND_LAG_MAX: i64 = 60_000;
/// A Pod that is unrecorded for longer has been through an outage or a restore, so its stored status may be outdated.
const GAP_MAX: i64 = 120_000;

/// One moment on two clocks, in milliseconds. All other times here are monotonic.
#[derive(Clone, Copy)]
pub struct Now {
    pub monotonic: i64,
    pub unix: i64,
}

impl Now {
    fn at(self, timestamp: u32) -> i64 {
        i64::from(timestamp) * 1000 - self.unix + self.monotonic
    }
}

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account {
    pub namespace: String,
    pub namespace_uid: String,
    pub queue: String,
    pub user: String,
}

/// A Pod that holds a node.
struct Open {
    pod: Arc<PodView>,
    usage: PodUsage,
    account: Arc<Account>,
    charged_until: i64,
}

/// Unrecorded usage, by Unix day.
type Totals = BTreeMap<(i64, Arc<Account>), UsageRow>;

impl Open {
    fn charge(&mut self, until: i64, now: Now, totals: &mut Totals) {
        let (offset, rate) = (now.unix - now.monotonic, &self.usage.rate);
        while self.charged_until < until {
            let day = (self.charged_until + offset).div_euclid(DAY);
            let end = until.min((day + 1) * DAY - offset);
            let seconds = (end - self.charged_until) as f64 / 1000.0;
            let total = totals.entry((day, self.account.clone())).or_default();
            total.pod_seconds += seconds;
            total.cpu_seconds += rate.cpus * seconds;
            total.memory_byte_seconds += rate.memory_bytes * seconds;
            total.gpu_seconds += rate.gpus * seconds;
            self.charged_until = end;
        }
    }

    /// After a restore, a node may run a Pod again that had ended long ago.
    fn skip_unproven(&mut self, is_reported: bool, now: Now) {
        if now.monotonic - self.charged_until > GAP_MAX {
            let since = if is_reported && self.usage.started > 0 { now.at(self.usage.started) } else { now.monotonic };
            self.charged_until = since.clamp(self.charged_until, now.monotonic);
        }
    }
}

#[derive(Default)]
pub struct Meter {
    /// By UID.
    open: BTreeMap<String, Open>,
    accounts: BTreeSet<Arc<Account>>,
    totals: Totals,
    /// Every change before this time has been observed.
    confirmed: Option<i64>,
    /// The informer may still deliver changes up to this revision, which the first list already had.
    listed: i64,
}

pub fn revision(resource_version: &str) -> i64 {
    resource_version.parse().unwrap_or_default()
}

impl Meter {
    /// Continues from the stored `watermark`, in Unix milliseconds. Pods that had ended by the revision `recorded` are not
    /// charged again, whatever the clocks say.
    pub fn resume(
        pods: &[Arc<PodView>],
        (watermark, recorded): (i64, i64),
        now: Now,
        account: impl Fn(&PodView) -> Account,
    ) -> Meter {
        let mut meter = Meter::default();
        let earliest = now.monotonic - (now.unix - watermark).min(RETENTION_DAYS * DAY);
        for pod in pods {
            meter.listed = meter.listed.max(revision(&pod.resource_version));
            if pod.accounting.is_some() && (pod.holds_resources() || revision(&pod.resource_version) > recorded) {
                meter.open(pod, account(pod), earliest, now);
            }
        }
        meter
    }

    pub fn observe(
        &mut self,
        old: Option<&PodView>,
        new: Option<&Arc<PodView>>,
        now: Now,
        account: impl Fn(&PodView) -> Account,
    ) {
        if let Some(gone) = old.filter(|old| new.is_none_or(|new| new.uid != old.uid)) {
            self.close(&gone.uid, true, now);
        }
        let Some(pod) = new.filter(|pod| revision(&pod.resource_version) > self.listed) else { return };
        let Some(usage) = &pod.accounting else { return };
        if let Some(open) = self.open.get_mut(&pod.uid) {
            (open.pod, open.usage) = (pod.clone(), usage.clone());
            if open.account.namespace_uid.is_empty() {
                open.account = Arc::new(account(pod));
            }
            if !pod.holds_resources() {
                self.close(&pod.uid, true, now);
            }
        } else if old.is_none_or(|old| old.uid != pod.uid || old.accounting.is_none()) {
            let earliest = self.confirmed.unwrap_or(i64::MIN).max(now.monotonic - BIND_LAG_MAX);
            self.open(pod, account(pod), earliest, now);
        }
    }

    fn open(&mut self, pod: &Arc<PodView>, account: Account, earliest: i64, now: Now) {
        let Some(usage) = pod.accounting.clone() else { return };
        let account = self.accounts.get(&account).cloned().unwrap_or_else(|| Arc::new(account));
        self.accounts.insert(account.clone());
        let charged_until = now.at(usage.bound).max(earliest).min(now.monotonic);
        self.open.insert(pod.uid.clone(), Open { pod: pod.clone(), usage, account, charged_until });
        if !pod.holds_resources() {
            self.close(&pod.uid, false, now);
        }
    }

    /// `is_event`: the end itself was observed, and not found in a list.
    fn close(&mut self, uid: &str, is_event: bool, now: Now) {
        let Some(mut open) = self.open.remove(uid) else { return };
        if self.confirmed.is_none() {
            open.skip_unproven(true, now);
        }
        let alive = open.charged_until.max(self.confirmed.unwrap_or(i64::MIN));
        let end = match now.at(open.usage.finished) {
            _ if is_event && now.monotonic - alive <= CURRENT_FOR => now.monotonic,
            finished if finished <= now.monotonic + CURRENT_FOR => finished.max(alive).min(now.monotonic),
            _ => alive,
        };
        open.charge(end, now, &mut self.totals);
    }

    /// Whether nodes need time to report before the first [`Meter::confirm`].
    pub fn has_gap(&self, now: Now) -> bool {
        self.open.values().any(|open| now.monotonic - open.charged_until > GAP_MAX)
    }

    /// Every change before `then` has been observed.
    pub fn confirm(&mut self, then: Now, is_node_ready: impl Fn(&str) -> bool) {
        if self.confirmed.replace(then.monotonic).is_none() {
            self.open.values_mut().for_each(|open| open.skip_unproven(is_node_ready(&open.pod.node), then));
        }
    }

    pub fn has_open_pods(&self) -> bool {
        !self.open.is_empty()
    }

    pub fn has_ended_pods(&self) -> bool {
        !self.totals.is_empty()
    }

    /// Returns all usage that is certain and was not taken before.
    pub fn take(&mut self, now: Now) -> Vec<UsageRecord> {
        let until = self.confirmed.unwrap_or(i64::MIN);
        self.open.values_mut().for_each(|open| open.charge(until, now, &mut self.totals));
        let mut records = BTreeMap::new();
        for ((day, account), row) in std::mem::take(&mut self.totals) {
            let key = (day, account.namespace.clone(), account.namespace_uid.clone());
            let row = UsageRow { queue: account.queue.clone(), user: account.user.clone(), ..row };
            accounting::merge(records.entry(key).or_default(), row);
        }
        self.accounts.retain(|account| Arc::strong_count(account) > 1);
        let named = records.into_iter().map(|((day, namespace, namespace_uid), record)| {
            let day = Instant::from_timestamp_millis(day * DAY).unwrap_or_default().date_naive().to_string();
            UsageRecord { day, namespace, namespace_uid, ..record }
        });
        named.collect()
    }
}

#[cfg(test)]
#[path = "meter_tests.rs"]
mod tests;
