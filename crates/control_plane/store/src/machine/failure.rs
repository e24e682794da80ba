//! Why the machine refuses a request. etcd's clients tell refusals apart by their texts, so these are etcd's to the letter.

use proto::etcd;

/// A request that was not applied, or not answered; the store is as before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// ignore_value together with a value.
    #[error("etcdserver: value is provided")]
    ValueProvided,
    /// ignore_lease together with a lease.
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    /// ignore_value or ignore_lease of a key that does not exist.
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("{}", etcd::TOO_MANY_OPS)]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSort,
    #[error("{}", etcd::COMPACTED)]
    Compacted,
    #[error("{}", etcd::FUTURE_REVISION)]
    FutureRevision,
    #[error("{}", etcd::LEASE_NOT_FOUND)]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    /// The space quota is used up: only deletions and compactions are taken.
    #[error("{}", etcd::NO_SPACE)]
    NoSpace,
    /// Members disagree about their content.
    #[error("{}", etcd::CORRUPT)]
    Corrupt,
    /// The command belongs to a later cluster version.
    #[error("raftsman: this request needs a newer cluster version; upgrade every member first")]
    NotEnabled,
    /// A member's id is used from another data directory than the one that it was given to.
    #[error(
        "this member's ID belongs to another data directory; start the member with that directory, or remove it \
         (raftsman member remove), add it again and start it with an empty directory"
    )]
    OtherDirectory,
    /// A member's data directory has been started more often than it knows.
    #[error(
        "this data directory is an older copy of the member's data; use the newest copy, or remove the member \
         (raftsman member remove), add it again and start it with an empty directory"
    )]
    OlderDirectory,
    /// A record that the index names is not on disk: the database is damaged.
    #[error("raftsman: a record is missing from the state database")]
    RecordMissing,
}
