//! What an operator can configure.

use chrono::TimeDelta;

/// Which nodes are preferred by their allocation. The names are kube-scheduler's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Strategy {
    /// Spreads Pods.
    #[default]
    LeastAllocated,
    /// Packs Pods, and keeps them off nodes with extended resources that they do not request.
    MostAllocated,
}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub strategy: Strategy,
    /// How long a Pod or gang waits before it may reserve nodes. `None` turns reservations off.
    pub reserve_after: Option<TimeDelta>,
    /// How long a reservation lasts without progress, at first.
    pub reservation_timeout: TimeDelta,
}

impl Default for Settings {
    fn default() -> Self {
        let minute = TimeDelta::minutes(1);
        Self { strategy: Strategy::default(), reserve_after: Some(minute), reservation_timeout: minute }
    }
}
