//! etcd's protocol identifies errors and alarms by their text, so these texts are etcd's to the letter.

use tonic::Status;

/// How each of etcd's own errors begins. That of a broken connection does not.
pub const PREFIX: &str = "etcdserver: ";

pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
pub const FUTURE_REVISION: &str = "etcdserver: mvcc: required revision is a future revision";
pub const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";
pub const TOO_MANY_OPS: &str = "etcdserver: too many operations in txn request";
pub const REQUEST_TOO_LARGE: &str = "etcdserver: request is too large";
pub const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
pub const CORRUPT: &str = "etcdserver: corrupt cluster";
pub const NO_LEADER: &str = "etcdserver: no leader";
pub const NOT_LEADER: &str = "etcdserver: not leader";
pub const LEARNER: &str = "etcdserver: rpc not supported for learner";
pub const UNHEALTHY: &str = "etcdserver: unhealthy cluster";
pub const NOT_ENOUGH_STARTED: &str = "etcdserver: re-configuration failed due to not enough started members";

/// An error that a member of the store has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    Compacted,
    FutureRevision,
    LeaseNotFound,
    TooManyOps,
    RequestTooLarge,
    NoSpace,
    Corrupt,
    NoLeader,
    NotLeader,
    /// A member without a vote does not serve this call.
    Learner,
    /// Too few members are running for this membership change.
    WouldLoseQuorum,
    Other,
}

impl Error {
    /// `None`: it is not one of etcd's errors.
    pub fn of(status: &Status) -> Option<Error> {
        Some(match status.message() {
            COMPACTED => Error::Compacted,
            FUTURE_REVISION => Error::FutureRevision,
            LEASE_NOT_FOUND => Error::LeaseNotFound,
            TOO_MANY_OPS => Error::TooManyOps,
            REQUEST_TOO_LARGE => Error::RequestTooLarge,
            NO_SPACE => Error::NoSpace,
            CORRUPT => Error::Corrupt,
            NO_LEADER => Error::NoLeader,
            NOT_LEADER => Error::NotLeader,
            LEARNER => Error::Learner,
            UNHEALTHY | NOT_ENOUGH_STARTED => Error::WouldLoseQuorum,
            text if text.starts_with(PREFIX) => Error::Other,
            _ => return None,
        })
    }
}

/// An entry of `StatusResponse.errors` that is an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alarm<'a> {
    pub member: u64,
    pub name: &'a str,
}

impl Alarm<'_> {
    pub fn parse(entry: &str) -> Option<Alarm<'_>> {
        let (member, name) = entry.split_once("alarm:")?;
        // etcd omits an ID of 0.
        let member = member.trim().strip_prefix("memberID:").map_or(Some(0), |id| id.parse().ok())?;
        Some(Alarm { member, name: name.trim() })
    }
}

impl std::fmt::Display for Alarm<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "memberID:{} alarm:{} ", self.member, self.name)
    }
}
