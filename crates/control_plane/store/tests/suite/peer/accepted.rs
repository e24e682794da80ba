//! The differences from etcd 3.6 that are meant to be there, each with its reason. What is not listed here is a fault.
//!
//! Some are not played. A transaction that deletes everything from a key on, and then puts such a key with `ignore_value`
//! or `ignore_lease`, ends etcd's process; here the key is not found. And it would take luck to meet a candidate whose
//! lease ends while it waits: it is told so, while etcd calls it the leader. Nor is JSON that only a careless client would
//! write: base64 with one `=` of two is read here, and an enum's number with a decimal point is not.

use proto::etcdserverpb::RangeRequest;
use tonic::Code;

use crate::peer::step::{Step, refused};

/// A difference between two answers to one request.
pub struct Difference {
    /// Why we answer otherwise.
    pub reason: &'static str,
    /// Whether two answers to a step differ in this way.
    pub is: fn(&Step, etcd: &str, ours: &str) -> bool,
}

/// All of them.
pub const ACCEPTED: &[Difference] = &[
    Difference {
        reason: "Users and roles are not kept: access is by client certificate, and a user whose permissions nobody \
                 checks would be a false promise.",
        is: |step, _, ours| {
            let refused = ours == "FailedPrecondition: etcdserver: authentication is not enabled";
            matches!(step, Step::UserAdd(_)) && refused || matches!(step, Step::UserList) && ours.contains("users: []")
        },
    },
    Difference {
        reason: "There is no older version of Raftsman whose data this one could write, so a downgrade is refused in \
                 words.",
        is: |step, _, ours| matches!(step, Step::Downgrade(_)) && refused(ours, Code::Unimplemented),
    },
    Difference {
        reason: "Pairs that are equal in what a range is sorted by stay in the order of their keys. etcd leaves them as its \
                 sort happens to.",
        is: |step, etcd, ours| match step {
            Step::Range(request) => equal_but_for_ties(request, etcd, ours),
            Step::Txn(request) => {
                let request = format!("{request:?}");
                let sorts = ["Version", "Create", "Mod", "Value"].map(|target| format!("sort_target: {target}"));
                sorts.iter().any(|sorts| request.contains(sorts)) && parts(etcd) == parts(ours)
            }
            _ => false,
        },
    },
    Difference {
        reason: "Of two mistakes in one request, or of a mistake and an alarm, either may be told.",
        is: |step, etcd, ours| {
            matches!(step, Step::Grant(_))
                && ours == "OutOfRange: etcdserver: too large lease TTL"
                && (refused(etcd, Code::ResourceExhausted) || refused(etcd, Code::DataLoss))
        },
    },
    Difference {
        reason: "Transactions are nested no deeper than 30 levels: the protobuf library takes no message of more than \
                 100 levels, which keeps a request from overflowing the stack.",
        is: |step, etcd, ours| {
            let deep = refused(ours, Code::Internal) && ours.contains("recursion limit reached");
            matches!(step, Step::Txn(_)) && deep && refused(etcd, Code::InvalidArgument)
        },
    },
    Difference {
        reason: "The hash of a revision is of what is there now. etcd, asked for the revision of one of its last \
                 compactions, answers what it noted down then, even where the revision is compacted meanwhile; after a \
                 compaction at 0 also where 0 means the newest.",
        is: |step, etcd, ours| {
            let Step::HashKv(request) = step else { return false };
            let compacted = format!("compact_revision: {0}, hash_revision: {0}", request.revision);
            let gone = ours == "OutOfRange: etcdserver: mvcc: required revision has been compacted";
            let zero = request.revision == 0 && etcd.ends_with("compact_revision: -1, hash_revision: 0 }");
            zero || etcd.starts_with("HashKvResponse") && (gone || ours.contains(&compacted))
        },
    },
    Difference {
        reason: "A member that is accused of damage (alarm CORRUPT) serves no reads either.",
        is: |step, _, ours| matches!(step, Step::Range(_)) && ours == "DataLoss: etcdserver: corrupt cluster",
    },
];

/// Whether both answers have the same values of what the request sorts by, in the same order.
fn equal_but_for_ties(request: &RangeRequest, etcd: &str, ours: &str) -> bool {
    let field = match request.sort_target {
        1 => "version: ",
        2 => "create_revision: ",
        3 => "mod_revision: ",
        4 => "value: ",
        _ => return false,
    };
    let told = |answer: &str| -> Vec<String> {
        let values = answer.split(field).skip(1).map(|rest| rest.split(", ").next().unwrap_or_default().to_owned());
        values.chain(answer.rsplit("], more: ").next().map(str::to_owned)).collect()
    };
    told(etcd) == told(ours)
}

/// The parts of an answer, in no order.
fn parts(answer: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = answer.split(['{', '}']).collect();
    parts.sort_unstable();
    parts
}
