//! Which Job a dependency refers to. It names a Job, but names are retried and reused.
//!
//! | The dependent Job's status has | The dependency refers to |
//! |---|---|
//! | A UID | That attempt, even if it is deleted or has been retried |
//! | No UID, and it still waits | The live Job that the Job controller judges: [`retry::latest`] |
//! | No UID, and it waits no more | The latest attempt, live or deleted, that existed when the dependent Job ended |

use proto::batch_v1::{Job, JobDependency, JobDependencyStatus};

use crate::job_state::ended_at;
use crate::meta::Object;
use crate::{dependency, retry};

/// What `dependent` has recorded of its dependency on `name`.
pub fn recorded<'a>(dependent: &'a Job, name: &str) -> Option<&'a JobDependencyStatus> {
    dependent.status.as_ref()?.dependencies.iter().find(|known| known.name == name)
}

/// The state in which a graph draws the dependency `on`, which refers to `parent`. A Job fails with its first failed dependency
/// and then records nothing more, so the others are judged here.
pub fn edge_state<'a>(dependent: &'a Job, on: &JobDependency, parent: Option<&Job>) -> &'a str {
    let known = recorded(dependent, &on.name);
    let is_abandoned = ended_at(dependent).is_some() && !known.is_some_and(dependency::is_settled);
    match dependency::judge(&on.condition, parent.filter(|_| is_abandoned)) {
        dependency::Verdict::Met => dependency::STATE_MET,
        dependency::Verdict::Failed => dependency::STATE_FAILED,
        dependency::Verdict::Waiting => known.map_or(dependency::STATE_WAITING, |known| &known.state),
    }
}

/// The UID of the attempt that has decided a dependency, in whole or for some indexes.
pub fn decided_by(known: Option<&JobDependencyStatus>) -> Option<&str> {
    known.map(|known| known.uid.as_str()).filter(|uid| !uid.is_empty())
}

/// Whether the dependency of `dependent` whose status is `known` can refer to `attempt`, which has the right name.
pub fn can_refer_to(dependent: &Job, known: Option<&JobDependencyStatus>, attempt: &Job) -> bool {
    match decided_by(known) {
        Some(uid) => uid == attempt.uid(),
        None => ended_at(dependent).is_none_or(|ended| attempt.created_at() <= Some(ended)),
    }
}

/// The Job that the dependency of `dependent` on `name` refers to. `live` and `deleted` are Jobs of its namespace.
pub fn resolve<'a>(
    dependent: &Job,
    name: &str,
    live: impl IntoIterator<Item = &'a Job>,
    deleted: impl IntoIterator<Item = &'a Job>,
) -> Option<&'a Job> {
    let known = recorded(dependent, name);
    let is_decided = decided_by(known).is_some() || known.is_some_and(dependency::is_settled);
    let asked = dependent.created_at().filter(|_| !is_decided);
    let among = |jobs: &mut dyn Iterator<Item = &'a Job>| {
        let attempts = jobs.filter(|job| retry::known_as(job) == name && can_refer_to(dependent, known, job));
        if decided_by(known).is_some() {
            return attempts.last();
        }
        let (originals, retries): (Vec<&Job>, Vec<&Job>) = attempts.partition(|job| job.name() == name);
        retry::latest(originals.into_iter().max_by_key(|job| job.created_at()), retries, asked)
    };
    let still_waits = !is_decided && ended_at(dependent).is_none();
    among(&mut live.into_iter()).or_else(|| if still_waits { None } else { among(&mut deleted.into_iter()) })
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobStatus;
    use proto::meta_v1::ObjectMeta;

    use super::*;
    use crate::condition;
    use crate::dependency::{STATE_FAILED, STATE_MET, STATE_PARTIAL, STATE_WAITING};
    use crate::time::{self, Instant};

    fn at(second: i64) -> Instant {
        Instant::from_timestamp(1_800_000_000 + second, 0).unwrap()
    }

    /// Its UID is `name@created`.
    fn job(name: &str, created: i64, ended: Option<i64>) -> Job {
        let metadata = ObjectMeta {
            name: name.to_owned(),
            uid: format!("{name}@{created}"),
            creation_timestamp: Some(time::to_time(at(created))),
            ..ObjectMeta::default()
        };
        let status = JobStatus {
            retry_of: name.split_once("-r").map_or("", |(first, _)| first).to_owned(),
            conditions: Vec::from_iter(ended.map(|ended| condition::job("Failed", true, "", "", at(ended)))),
            ..JobStatus::default()
        };
        Job { metadata: Some(metadata), status: Some(status), ..Job::default() }
    }

    /// For a Job that was created at second 10, and depends on `a`.
    fn resolved(state: &str, uid: &str, ended: Option<i64>, live: &[Job], deleted: &[Job]) -> Option<String> {
        let mut dependent = job("b", 10, ended);
        let known =
            JobDependencyStatus { name: "a".into(), state: state.into(), uid: uid.into(), ..Default::default() };
        dependent.status.as_mut().unwrap().dependencies.push(known);
        resolve(&dependent, "a", live, deleted).map(|job| job.uid().to_owned())
    }

    #[test]
    fn a_decided_dependency_stays_with_its_attempt_after_a_retry() {
        let live = [job("a", 0, Some(1)), job("a-r1", 2, Some(3)), job("a-r2", 20, None)];
        for state in [STATE_MET, STATE_FAILED, STATE_PARTIAL] {
            for uid in ["a@0", "a-r1@2"] {
                assert_eq!(resolved(state, uid, None, &live, &[]).as_deref(), Some(uid));
            }
        }
        assert_eq!(resolved(STATE_MET, "a-r1@2", None, &live[1..], &[]).as_deref(), Some("a-r1@2"));
        assert_eq!(resolved(STATE_WAITING, "", None, &live, &[]).as_deref(), Some("a-r2@20"));
    }

    #[test]
    fn a_decided_dependency_does_not_pass_to_a_new_job_of_the_same_name() {
        let (live, deleted) = ([job("a", 20, None)], [job("a", 0, Some(1))]);
        assert_eq!(resolved(STATE_MET, "a@0", None, &live, &[]), None);
        assert_eq!(resolved(STATE_MET, "a@0", None, &live, &deleted).as_deref(), Some("a@0"));
    }

    #[test]
    fn a_job_that_waits_does_not_wait_for_the_remains_of_an_earlier_run() {
        let (live, deleted) = ([job("a-r1", 2, Some(3)), job("other", 4, None)], [job("a", 0, Some(1))]);
        assert_eq!(resolved(STATE_WAITING, "", None, &live, &deleted), None);
        let recreated = [job("a-r1", 2, Some(3)), job("a", 20, None)];
        assert_eq!(resolved(STATE_WAITING, "", None, &recreated, &deleted).as_deref(), Some("a@20"));
    }

    #[test]
    fn without_a_uid_an_ended_job_refers_to_what_existed_then() {
        let (live, deleted) = ([job("a", 20, None)], [job("a", 5, Some(6)), job("a", 0, Some(1))]);
        for state in [STATE_WAITING, STATE_MET] {
            assert_eq!(resolved(state, "", Some(15), &live, &deleted).as_deref(), Some("a@5"));
        }
    }
}
