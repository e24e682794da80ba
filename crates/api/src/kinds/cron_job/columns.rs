//! CronJobs: NAME SCHEDULE TIMEZONE SUSPEND ACTIVE LAST SCHEDULE AGE; with `-o wide` also when they fire next, and what was missed.

use proto::batch_v1::CronJob;
use serde_json::{Value, json};

use crate::columns::{self, AGE, Column, NAME, column, wide};
use crate::meta::Object;
use crate::time::{self, Instant};

pub const COLUMNS: &[Column] = &[
    NAME,
    column("Schedule", "string", "The schedule, in cron format."),
    column("Timezone", "string", "The time zone of the schedule."),
    column("Suspend", "boolean", "Whether scheduling of new Jobs is suspended."),
    column("Active", "integer", "Number of active Jobs."),
    column("Last Schedule", "string", "Time since a Job was last scheduled."),
    AGE,
    wide("Containers", "Names of the template's containers."),
    wide("Images", "Images of the template's containers."),
    wide("Selector", "The label selector of the Jobs' Pods."),
    wide("Next Schedule", "The next scheduled time."),
    wide("Runs", "Number of scheduled runs that were started, missed and skipped."),
];

pub fn cells(cron_job: &CronJob, now: Instant) -> Vec<Value> {
    let spec = cron_job.spec.clone().unwrap_or_default();
    let job = spec.job_template.and_then(|template| template.spec).unwrap_or_default();
    let pod = job.template.and_then(|template| template.spec).unwrap_or_default();
    let (names, images) = columns::containers(&pod.containers);
    let status = cron_job.status.as_ref();
    let suspend = match spec.suspend {
        None => "<unset>",
        Some(true) => "True",
        Some(false) => "False",
    };
    let last = status
        .and_then(|status| time::opt(&status.last_schedule_time))
        .map_or_else(|| columns::NONE.to_string(), |at| crate::duration::human(now - at));
    let next = status.and_then(|status| status.next_schedule_times.first()).and_then(time::from_time);
    let counts = status.and_then(|status| status.counts).unwrap_or_default();
    vec![
        columns::name(cron_job.meta()),
        json!(spec.schedule),
        json!(spec.time_zone.as_deref().unwrap_or(columns::NONE)),
        json!(suspend),
        json!(status.map_or(0, |status| status.active.len())),
        json!(last),
        columns::age(cron_job.meta(), now),
        json!(names),
        json!(images),
        json!(columns::selector(&job.selector)),
        json!(next.map_or_else(|| columns::NONE.to_string(), time::rfc3339)),
        json!(format!("{} started, {} missed, {} skipped", counts.started, counts.missed, counts.skipped)),
    ]
}
