//! Objects for the tests of events.

use api::condition;
use api::time::{self, Instant};
use proto::batch_v1::{CronJob, CronJobSpec, Job, JobStatus};
use proto::meta_v1::ObjectMeta;

/// So many seconds after a midnight.
pub fn at(seconds: i64) -> Instant {
    Instant::from_timestamp(20_000 * 86_400 + seconds, 0).expect("in range")
}

pub fn metadata(name: &str, created: i64) -> Option<ObjectMeta> {
    Some(ObjectMeta {
        name: name.to_owned(),
        namespace: "team".to_owned(),
        uid: format!("uid-{name}"),
        creation_timestamp: Some(time::to_time(at(created))),
        ..Default::default()
    })
}

/// A CronJob that was created at `at(0)`.
pub fn cron_job(schedule: &str) -> CronJob {
    let spec = CronJobSpec { schedule: schedule.to_owned(), ..Default::default() };
    CronJob { metadata: metadata("report", 0), spec: Some(spec), status: Some(Default::default()) }
}

pub fn finished(name: &str, result: &str, reason: &str, second: i64) -> Job {
    let status =
        JobStatus { conditions: vec![condition::job(result, true, reason, "", at(second))], ..Default::default() };
    Job { metadata: metadata(name, 0), spec: Some(Default::default()), status: Some(status) }
}
