//! The keys of the history. They are outside `/registry/`, so the watch cache never sees them.
//!
//! ```text
//!  /raftsman.io/history/NAMESPACE_UID/jobs/JOB_UID      a raftsman.v1.JobRecord
//!  /raftsman.io/history/NAMESPACE_UID/templates/HASH    a Job with only a spec, large metadata and long lists of its status
//! ```

pub const ROOT: &str = "/raftsman.io/history/";

/// A parsed key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Key<'a> {
    Record { namespace: &'a str, uid: &'a str },
    Template { namespace: &'a str, hash: &'a str },
}

pub fn record(namespace_uid: &str, job_uid: &str) -> String {
    format!("{ROOT}{namespace_uid}/jobs/{job_uid}")
}

pub fn template(namespace_uid: &str, hash: &str) -> String {
    format!("{ROOT}{namespace_uid}/templates/{hash}")
}

/// `None` for a key that this release does not write.
pub(super) fn parse(key: &[u8]) -> Option<Key<'_>> {
    let (namespace, rest) = str::from_utf8(key).ok()?.strip_prefix(ROOT)?.split_once('/')?;
    match rest.split_once('/')? {
        ("jobs", uid) => Some(Key::Record { namespace, uid }),
        ("templates", hash) => Some(Key::Template { namespace, hash }),
        _ => None,
    }
}
