//! Jobs: NAME STATUS COMPLETIONS DURATION AGE.

use proto::batch_v1::Job;
use serde_json::{Value, json};

use super::state::{self, JobState};
use crate::columns::{self, AGE, Column, NAME, column, wide};
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{condition, cron_slot, dependency, text, why};

pub const COLUMNS: &[Column] = &[
    NAME,
    column("Status", "string", "Current state of the Job."),
    column("Completions", "string", "Number of succeeded Pods out of the required completions."),
    column("Duration", "string", "Time from start to completion, or elapsed time if the Job has not completed."),
    AGE,
    wide("Containers", "Names of the template's containers."),
    wide("Images", "Images of the template's containers."),
    wide("Selector", "The label selector of the Job's Pods."),
    wide("Depends On", "The Jobs that this Job depends on."),
    wide("Waits For", "Dependencies that are not met yet, with their required conditions."),
    wide("Why", "What the Job waits for, or why it failed."),
];

pub fn cells(job: &Job, now: Instant) -> Vec<Value> {
    let template = job.spec.as_ref().and_then(|s| s.template.as_ref()).and_then(|t| t.spec.as_ref());
    let (names, images) = template.map(|t| columns::containers(&t.containers)).unwrap_or_default();
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.clone());
    vec![
        columns::name(job.meta()),
        json!(state::status_word(job)),
        json!(state::completions(job)),
        json!(duration(job, now)),
        columns::age(job.meta(), now),
        json!(names),
        json!(images),
        json!(columns::selector(&selector)),
        json!(columns::or_none(&dependency::text(job))),
        json!(text::printable(waits_for(job))),
        json!(columns::or_none(&why::of(job, now).line)),
    ]
}

fn waits_for(job: &Job) -> &str {
    let conditions = job.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let waits = condition::find(conditions, dependency::CONDITION).filter(|_| JobState::of(job) == JobState::Waiting);
    let waits = waits.filter(|waits| waits.status == "False").or_else(|| cron_slot::request(job));
    let list = waits.and_then(|waits| waits.message.split(dependency::NOTE).next());
    list.and_then(|list| list.strip_prefix(dependency::WAITING_FOR)).unwrap_or(columns::NONE)
}

fn duration(job: &Job, now: Instant) -> String {
    let Some(status) = &job.status else { return String::new() };
    let Some(start) = time::opt(&status.start_time) else { return String::new() };
    let end = time::opt(&status.completion_time).unwrap_or(now);
    crate::duration::human(end - start)
}
