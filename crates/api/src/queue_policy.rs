//! The annotations of a ClusterQueue that limit time and tune fair sharing.

use proto::meta_v1::ObjectMeta;

use crate::own_limit::OwnLimit;

/// Pods that have not started after this time return their quota. `never` turns that off.
pub const REQUEUE_AFTER: &str = "raftsman.io/requeue-after";
/// The time limit of a workload that does not ask for another. See [`QueuePolicy::run_seconds`].
pub const DEFAULT_RUN_TIME: &str = "raftsman.io/default-run-time";
/// The longest time limit.
pub const MAX_RUN_TIME: &str = "raftsman.io/max-run-time";
/// The longest grace period that the queue's workloads get when they are evicted.
pub const MAX_GRACE_PERIOD: &str = "raftsman.io/max-grace-period";
/// After this time, past usage counts half. A cohort uses that of its Cohort object, or else the longest among its queues.
pub const USAGE_HALF_LIFE: &str = "raftsman.io/usage-half-life";
/// `true`: among workloads of equal priority, the user with the least usage goes first.
pub const FAIR_USERS: &str = "raftsman.io/fair-users";
/// `true`: the queue's workloads may preempt those of queues that borrow more than their share.
pub const FAIR_PREEMPTION: &str = "raftsman.io/fair-preemption";
/// Fair sharing preempts no Pod that has run for less than this. The longer of the two queues' times applies.
pub const MIN_RUN_TIME: &str = "raftsman.io/min-run-time";

/// All of them.
pub const KEYS: [&str; 8] = [
    REQUEUE_AFTER,
    DEFAULT_RUN_TIME,
    MAX_RUN_TIME,
    MAX_GRACE_PERIOD,
    USAGE_HALF_LIFE,
    FAIR_USERS,
    FAIR_PREEMPTION,
    MIN_RUN_TIME,
];
/// What their names start with. The rest is the flag of `raftsman queue`.
pub const PREFIX: &str = "raftsman.io/";

/// The default of [`REQUEUE_AFTER`].
pub const REQUEUE_AFTER_SECONDS: i64 = 300;
/// The default of [`USAGE_HALF_LIFE`].
pub const HALF_LIFE_SECONDS: i64 = 600;
/// The default of [`MIN_RUN_TIME`].
pub const MIN_RUN_SECONDS: i64 = 600;

/// The parsed annotations. Times are in seconds, and `None` if they are unset or invalid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueuePolicy {
    /// 0 means never.
    pub requeue_after: Option<i64>,
    pub default_run_time: Option<i64>,
    pub max_run_time: Option<i64>,
    pub max_grace_period: Option<i64>,
    pub half_life: Option<i64>,
    pub min_run_time: Option<i64>,
    pub fair_users: bool,
    pub fair_preemption: bool,
}

impl QueuePolicy {
    /// Reads the annotations of a ClusterQueue or Cohort.
    pub fn of(meta: &ObjectMeta) -> QueuePolicy {
        let text = |key: &str| meta.annotations.get(key).map(String::as_str);
        let time = |key: &str| seconds(text(key)?);
        QueuePolicy {
            requeue_after: if text(REQUEUE_AFTER) == Some("never") { Some(0) } else { time(REQUEUE_AFTER) },
            default_run_time: time(DEFAULT_RUN_TIME),
            max_run_time: time(MAX_RUN_TIME),
            max_grace_period: time(MAX_GRACE_PERIOD),
            half_life: time(USAGE_HALF_LIFE),
            min_run_time: time(MIN_RUN_TIME),
            fair_users: text(FAIR_USERS) == Some("true"),
            fair_preemption: text(FAIR_PREEMPTION) == Some("true"),
        }
    }

    /// The limit that the queue sets. The maximum also binds a workload with its own limit, which its user could raise later.
    pub fn run_seconds(&self, has_own_limit: bool) -> Option<i64> {
        self.default_run_time.filter(|_| !has_own_limit).into_iter().chain(self.max_run_time).min()
    }

    /// The limit for a workload. The default applies unless a deadline replaces it, or the attempts may need that long.
    pub fn run_seconds_for(&self, own: OwnLimit) -> Option<i64> {
        self.run_seconds(match own {
            OwnLimit::Unlimited => false,
            OwnLimit::Attempts(seconds) => Some(seconds) >= self.default_run_time,
            OwnLimit::Deadline => true,
        })
    }
}

/// A duration such as `90s` or `1h30m`, from 1 second to 3650 days.
pub fn seconds(text: &str) -> Option<i64> {
    let seconds = i32::try_from(pacing::duration::parse(text).ok()?.as_secs()).ok()?;
    (seconds > 0).then_some(seconds.into())
}

/// What is wrong with `text` as the value of one of the [`KEYS`].
pub fn problem(key: &str, text: &str) -> Option<&'static str> {
    let (is_valid, problem) = match key {
        FAIR_USERS | FAIR_PREEMPTION => (["true", "false"].contains(&text), "must be true or false"),
        REQUEUE_AFTER => (text == "never" || seconds(text).is_some(), "must be never, or a duration from 1s to 3650d"),
        _ => (seconds(text).is_some(), "must be a duration from 1s to 3650d, such as 90s, 1h30m or 7d"),
    };
    (!is_valid).then_some(problem)
}
