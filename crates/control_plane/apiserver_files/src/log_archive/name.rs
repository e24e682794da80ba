//! The names of stored objects. Each run is one object, and a large log has one more for each part:
//!
//! ```text
//! CLUSTER/NAMESPACE_UID/JOB_UID/INDEX_CREATED_hash(POD)_POD_UID_CONTAINER_RUN_hash(NODE).ok|.failed|.DIGEST.part
//! ```
//!
//! The name follows from the run, so a repeated upload replaces its own object and a read needs no listing. It contains the
//! node, so no node can replace another's. Names sort as runs are listed, and answer every filter without a read.

use api::log_run::has_failed;
use api::names;
use container_log::parts;
use object_store::path::Path as Key;
use proto::raftsman_v1::{LogRun, LogRunFilter};
use sha2::{Digest, Sha256};

const FAILED: &str = "failed";
const OK: &str = "ok";
const PART: &str = ".part";
const HASH_BYTES: usize = 12;
const REASON_BYTES_MAX: usize = 128;
const END_REASON_BYTES_MAX: usize = 32;

/// Identifies a run within its Job, whether it has ended or not.
pub fn key(run: &LogRun) -> String {
    let created = run.pod_created_at.as_ref().and_then(|time| time.seconds).unwrap_or(0).max(0);
    let (index, pod, node) = (index(run.index), hash(&run.pod), hash(&run.node));
    format!("{index}_{created:011}_{pod}_{}_{}_{:010}_{node}", run.pod_uid, run.container, run.run)
}

pub fn object(run: &LogRun) -> String {
    candidates(run).into_iter().next().expect("there are two")
}

/// The names that the run may have, the likelier first. A reader may not know how it ended.
pub fn candidates(run: &LogRun) -> [String; 2] {
    let results = if has_failed(run) { [FAILED, OK] } else { [OK, FAILED] };
    results.map(|result| format!("{}.{result}", key(run)))
}

/// The object with one part of the run's log.
pub(super) fn part(run: &LogRun, digest: &str) -> String {
    format!("{}.{digest}{PART}", key(run))
}

/// `None` unless the object is a part.
pub(super) fn digest_in(object: &str) -> Option<&str> {
    let (_, digest) = object.strip_suffix(PART)?.split_once('.')?;
    parts::is_digest(digest).then_some(digest)
}

/// The key of the run to which an object belongs.
pub(super) fn key_in(object: &str) -> &str {
    object.split_once('.').map_or(object, |(key, _)| key)
}

/// The object's own name.
pub(super) fn last(location: &Key) -> &str {
    location.filename().unwrap_or_default()
}

/// NAMESPACE_UID/JOB_UID/NAME, by which servers name an object to each other.
pub(super) fn in_cluster(location: &Key) -> &str {
    location.as_ref().split_once('/').map_or("", |(_, rest)| rest)
}

/// The UIDs of the namespace and the Job in such a name.
pub(super) fn owners(in_cluster: &str) -> (&str, &str) {
    let mut uids = in_cluster.split('/');
    (uids.next().unwrap_or_default(), uids.next().unwrap_or_default())
}

/// The key in the name of a run's own object, if the filter selects it.
pub fn select<'a>(object: &'a str, filter: &LogRunFilter) -> Option<&'a str> {
    let (key, result) = object.rsplit_once('.')?;
    let [own_index, _, pod, _, container, _, _] = key.split('_').collect::<Vec<_>>()[..] else { return None };
    let is_selected = (result == FAILED || (result == OK && !filter.failed))
        && (filter.index.is_none() || own_index == index(filter.index))
        && (filter.container.is_empty() || container == filter.container)
        && (filter.pod.is_empty() || pod == hash(&filter.pod));
    is_selected.then_some(key)
}

/// The name of the object, if a server has stored it there. Other objects are never read, counted or deleted.
pub fn of_log(location: &Key) -> Option<&str> {
    let [_, namespace, job, object] = location.as_ref().split('/').collect::<Vec<_>>()[..] else { return None };
    let key = if digest_in(object).is_some() { key_in(object) } else { select(object, &LogRunFilter::default())? };
    let (_, node) = key.rsplit_once('_')?;
    let is_hash = hex::decode(node).is_ok_and(|hash| hash.len() == HASH_BYTES);
    (is_hash && [namespace, job].iter().all(|uid| uuid::Uuid::try_parse(uid).is_ok())).then_some(object)
}

/// The completion index in a key.
pub(super) fn index_in(key: &str) -> Option<u32> {
    key.split_once('_')?.0.parse().ok()
}

pub(super) fn index(index: Option<u32>) -> String {
    index.map_or_else(|| "x".to_owned(), |index| format!("{index:010}"))
}

fn hash(name: &str) -> String {
    hex::encode(&Sha256::digest(name)[..HASH_BYTES])
}

pub fn is_uid(text: &str) -> bool {
    names::dns_label(text).is_empty()
}

/// A field of a run that cannot be part of a name.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("invalid run: {0} is missing or malformed")]
pub struct Invalid(&'static str);

pub fn validate(run: &LogRun) -> Result<(), Invalid> {
    let is_name = |text| names::dns_subdomain(text).is_empty();
    let checks = [
        ("namespace", names::dns_label(&run.namespace).is_empty()),
        ("job", is_name(&run.job)),
        ("job_uid", is_uid(&run.job_uid)),
        ("pod", is_name(&run.pod)),
        ("pod_uid", is_uid(&run.pod_uid)),
        ("node", is_name(&run.node)),
        ("container", names::dns_label(&run.container).is_empty()),
        ("reason", run.reason.len() <= REASON_BYTES_MAX && !run.reason.contains(char::is_control)),
        (
            "end_reason",
            run.end_reason.len() <= END_REASON_BYTES_MAX
                && run.end_reason.bytes().all(|byte| byte.is_ascii_alphabetic()),
        ),
    ];
    checks.into_iter().find(|(_, is_valid)| !is_valid).map_or(Ok(()), |(field, _)| Err(Invalid(field)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_valid_run_fits_the_header_that_released_servers_read() {
        let label = "a".repeat(63);
        let name = [&*label, &label, &label, &label[..61]].join(".");
        let time = Some(api::time::to_time(api::time::later(Default::default(), i64::MAX)));
        let largest = LogRun {
            namespace: label.clone(),
            job_uid: label.clone(),
            pod: name.clone(),
            pod_uid: label.clone(),
            index: Some(u32::MAX),
            node: name.clone(),
            container: label,
            init: true,
            default_container: true,
            run: u32::MAX,
            pod_created_at: time,
            started_at: time,
            finished_at: time,
            exit_code: Some(-1),
            reason: "a".repeat(REASON_BYTES_MAX),
            end_reason: "a".repeat(END_REASON_BYTES_MAX),
            pod_exists: true,
            archived: true,
            job: name,
            peak_memory_bytes: Some(-1),
            cpu_milliseconds: Some(-1),
            cpu_request_millicores: Some(-1),
            memory_request_bytes: Some(-1),
        };
        assert_eq!(validate(&largest), Ok(()));
        assert!(prost::Message::encode_length_delimited_to_vec(&largest).len() <= 2048);
    }

    fn run() -> LogRun {
        let (namespace, job, job_uid, pod, pod_uid) = ("ns".into(), "j".into(), "1".into(), "j-a".into(), "2".into());
        let (node, container) = ("n1".into(), "main".into());
        LogRun { namespace, job, job_uid, pod, pod_uid, node, container, index: Some(9), ..LogRun::default() }
    }

    #[test]
    fn a_name_answers_the_filters() {
        let (running, failed) = (run(), LogRun { exit_code: Some(1), ..run() });
        let all = LogRunFilter { pod: "j-a".into(), index: Some(9), container: "main".into(), failed: true };
        assert_eq!(select(&object(&failed), &all), Some(key(&running).as_str()));
        assert_eq!(select(&object(&running), &all), None);
        for other in [
            LogRunFilter { pod: "j-b".into(), ..all.clone() },
            LogRunFilter { index: Some(0), ..all.clone() },
            LogRunFilter { container: "mai".into(), ..all.clone() },
        ] {
            assert_eq!(select(&object(&failed), &other), None, "{other:?}");
        }
        assert_eq!(select("notes.txt", &LogRunFilter::default()), None);
        assert!(key(&run()) < key(&LogRun { index: Some(10), ..run() }));
        assert_ne!(key(&run()), key(&LogRun { node: "n2".into(), ..run() }));
    }

    #[test]
    fn copies_and_other_files_are_not_logs() {
        let is_log = |key: &str| {
            let key = key.replace("UID", &uuid::Uuid::nil().to_string()).replace("LOG", &object(&run()));
            of_log(&key.into()).is_some()
        };
        let part = part(&run(), "0123456789abcdef");
        assert!(is_log("c/UID/UID/LOG") && is_log(&format!("c/UID/UID/{part}")) && !is_log("c/UID/UID/LOG.part"));
        assert_eq!((key_in(&part), select(&part, &LogRunFilter::default())), (key(&run()).as_str(), None));
        for key in ["c/saved/UID/LOG", "c/UID/UID/old/LOG", "c/UID/UID/LOG.gz", "c/UID/UID/a_b_c_d_e_f_0a.ok"] {
            assert!(!is_log(key), "{key}");
        }
    }

    #[test]
    fn no_field_can_leave_its_directory() {
        assert_eq!(validate(&run()), Ok(()));
        for text in ["", "..", "a/b", "a_b"] {
            assert_eq!(validate(&LogRun { job_uid: text.into(), ..run() }), Err(Invalid("job_uid")));
            assert_eq!(validate(&LogRun { pod_uid: text.into(), ..run() }), Err(Invalid("pod_uid")));
            assert_eq!(validate(&LogRun { container: text.into(), ..run() }), Err(Invalid("container")));
        }
    }
}
