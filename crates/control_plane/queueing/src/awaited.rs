//! What the work in a reservation's way may itself be waiting for.
//!
//! A driver waits for the executors that it creates with its ServiceAccount, so holding those back would stall it until its time
//! limit. The tasks of an array never wait for its further tasks, so yielding to those would gain nothing.

use std::collections::BTreeSet;

use api::names::{SERVICE_ACCOUNT_PREFIX, is_service_account};
use api::proto::core_v1::PodSpec;
use api::time::Instant;

use crate::amount::Name;
use crate::workload::Id;

/// The user who has created some work, if that is a ServiceAccount.
pub fn creator_account(creator: &str) -> Option<Name> {
    is_service_account(creator).then(|| creator.into())
}

/// The user as which such Pods create work. `None` if that user has created them, or else each would let its siblings pass.
pub fn driver_account(namespace: &str, spec: &PodSpec, creator: &str) -> Option<Name> {
    let name = if spec.service_account_name.is_empty() { "default" } else { &spec.service_account_name };
    let account = format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}");
    (account != creator).then(|| account.into())
}

/// A Pod or workload that uses reserved capacity, and has a time limit.
pub struct Running<'a> {
    pub serial: u64,
    pub end: Instant,
    /// May be unset for a workload that is not an array.
    pub workload: Option<&'a Id>,
    /// See [`driver_account`].
    pub account: Option<&'a Name>,
}

/// The work that a reservation with a known start waits for.
#[derive(Debug, Default, PartialEq)]
pub struct Awaited {
    /// When all of it has ended. Unlike the reservation's start, a yield does not move this.
    pub end: Option<Instant>,
    pub(crate) workloads: BTreeSet<Id>,
    pub(crate) accounts: BTreeSet<Name>,
}

impl Awaited {
    /// Whether the reservation lets the work of this creator pass, whatever its time limit.
    pub fn exempts(&self, creator: Option<&str>) -> bool {
        creator.is_some_and(|it| self.accounts.contains(it))
    }

    /// By when new Pods of this workload must end to use a reservation with this start.
    pub fn deadline(&self, workload: Option<&str>, start: Option<Instant>) -> Option<Instant> {
        if workload.is_some_and(|it| self.workloads.contains(it)) { self.end } else { start }
    }
}
