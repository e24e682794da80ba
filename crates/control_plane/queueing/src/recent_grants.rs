//! The grants that the status of a ResourceQuota may not show yet.

use std::collections::BTreeMap;
use std::time::Duration;

use api::time::Instant;

use crate::workload::Id;

/// For this long after a grant, its Pods may be on nodes and yet be missing from the status of a ResourceQuota.
const STATUS_LAG: Duration = Duration::from_millis(500);

/// The grants of the last [`STATUS_LAG`] in namespaces with ResourceQuotas: their times, and the Pods held before each.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentGrants(BTreeMap<Id, Vec<(Instant, i32)>>);

impl RecentGrants {
    pub fn add(&mut self, id: &Id, held: i32, now: Instant) {
        self.0.entry(id.clone()).or_default().push((now, held));
    }

    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, grants| {
            grants.retain(|(at, _)| (*at..*at + STATUS_LAG).contains(&now));
            !grants.is_empty()
        });
    }

    /// A time by which all of them have expired, if there are any.
    pub fn expired_by(&self, now: Instant) -> Option<Instant> {
        (!self.0.is_empty()).then(|| now + STATUS_LAG)
    }

    /// How many of a workload's Pods on nodes the status shows at least. Replacements of ended Pods do not add up.
    pub fn reported(&self, id: &Id, placed: usize) -> usize {
        let before = self.0.get(id).into_iter().flatten().filter_map(|(_, held)| usize::try_from(*held).ok());
        before.fold(placed, usize::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_array_is_not_counted_twice() {
        let (mut grants, id, now) = (RecentGrants::default(), Id::from("array"), Instant::default());
        (0..50).for_each(|_| grants.add(&id, 99, now));
        assert_eq!(grants.reported(&id, 100), 99);
        grants.expire(grants.expired_by(now).unwrap());
        assert_eq!((grants.reported(&id, 100), grants.expired_by(now)), (100, None));
    }
}
