//! The Pods that Jobs have planned, and that a quota's status does not show yet.
//!
//! Many Jobs are reconciled against the same status. If each took all the room that it shows, the API server would reject most
//! of them. A reservation is only an estimate: it ends with the next status, or after a second.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::kind::Kind;
use api::meta::Object;
use api::proto::core_v1::{Pod, PodSpec, ResourceQuota};
use api::quota::Usage;
use api::resources::{Amounts, add_amounts, parse_amounts};
use parking_lot::Mutex;

use crate::runtime::plan::Plan;

/// The status does not change if the Pods were never created, or if as many have ended.
const LIFETIME: Duration = Duration::from_secs(1);

/// The reservations on one version of a quota.
struct Reserved {
    resource_version: String,
    since: Instant,
    /// By the key of the Job.
    amounts: HashMap<String, Amounts>,
}

impl Reserved {
    fn holds(&self, quota: &ResourceQuota, now: Instant) -> bool {
        self.resource_version == quota.resource_version() && now < self.since + LIFETIME
    }
}

/// Adds to the usage in a copy of the quota's status.
pub fn add_usage(quota: &mut Arc<ResourceQuota>, more: &Amounts) {
    let status = Arc::make_mut(quota).status.get_or_insert_default();
    let mut used = parse_amounts(&status.used);
    add_amounts(&mut used, more);
    status.used = used.into_iter().map(|(name, amount)| (name, amount.into())).collect();
}

/// By the key of the quota.
#[derive(Default)]
pub struct QuotaReservations(Mutex<HashMap<String, Reserved>>);

impl QuotaReservations {
    /// Adds what other Jobs have reserved to the usage of the quotas. The Job's own last Plan may have failed.
    pub fn added_to(&self, mut quotas: Vec<Arc<ResourceQuota>>, job: &str, now: Instant) -> Vec<Arc<ResourceQuota>> {
        for quota in &mut quotas {
            let all = self.0.lock();
            let Some(reserved) = all.get(&quota.key()).filter(|reserved| reserved.holds(quota, now)) else { continue };
            let mut of_others = Amounts::new();
            for (_, more) in reserved.amounts.iter().filter(|(other, _)| *other != job) {
                add_amounts(&mut of_others, more);
            }
            add_usage(quota, &of_others);
        }
        quotas
    }

    /// Reserves what the Pods that `plan` creates will use. `admitted` is their spec, and `None` in a namespace without limits.
    pub fn reserve(
        &self,
        quotas: &[Arc<ResourceQuota>],
        job: &str,
        admitted: Option<&PodSpec>,
        plan: &Plan,
        now: Instant,
    ) {
        let Some(admitted) = admitted else { return };
        let pods = plan.writes.iter().filter(|write| write.is_create() && write.kind() == Pod::INFO).count();
        if pods == 0 || quotas.is_empty() {
            return;
        }
        let (usage, mut all) = (Usage::of_pod(admitted, false), self.0.lock());
        all.retain(|_, reserved| now < reserved.since + LIFETIME);
        for quota in quotas {
            let each = quota.spec.iter().flat_map(|spec| usage.charged_to(spec));
            let amounts = each.map(|(name, amount)| (name, amount.times(pods as i64))).collect();
            let empty = || Reserved {
                resource_version: quota.resource_version().to_owned(),
                since: now,
                amounts: HashMap::new(),
            };
            let reserved = all.entry(quota.key()).or_insert_with(empty);
            if !reserved.holds(quota, now) {
                *reserved = empty();
            }
            reserved.amounts.insert(job.to_owned(), amounts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::plan::Write;

    #[test]
    fn planned_pods_count_for_other_jobs_until_the_next_status() {
        let quota = |version: &str| {
            let json = format!(
                r#"{{"metadata":{{"name":"q","resourceVersion":"{version}"}},"spec":{{"hard":{{"pods":"5"}}}}}}"#
            );
            vec![Arc::new(api::proto::json::decode::<ResourceQuota>(json.as_bytes()).unwrap().value)]
        };
        let (reservations, now) = (QuotaReservations::default(), Instant::now());
        let plan = Plan { writes: vec![Write::create(Pod::default()); 3], ..Plan::default() };
        reservations.reserve(&quota("1"), "a", Some(&PodSpec::default()), &plan, now);
        let free = |version, job, at| {
            api::quota::free(&reservations.added_to(quota(version), job, at)[0], "pods").unwrap().value()
        };
        assert_eq!(
            [free("1", "b", now), free("1", "a", now), free("2", "b", now), free("1", "b", now + LIFETIME)],
            [2, 5, 5, 5]
        );
    }
}
