//! After the last fault: undoes what users have paused, and waits until nothing is left to do.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::action::{Action, Target};
use super::user::{Failure, User};
use crate::checkers::queues::State;
use crate::checkers::{REPORTED_WITHIN, is_about, leftover, never_starts};
use crate::object::{Object, unix_time};
use crate::record::Event;

/// A timer can be late by the five minutes of clock skew that the controllers tolerate.
const STALL_TIMEOUT: Duration = Duration::from_secs(400);
/// Under an endless fault, if no clock has been wrong. It outlasts the other waits below.
const SHORT_STALL_TIMEOUT: Duration = Duration::from_secs(150);
const TIMEOUT: Duration = Duration::from_secs(1_200);
/// Listing Pods is expensive, so it waits until all Jobs have ended, or have been unchanged for this long.
const LIST_PODS_AFTER: Duration = Duration::from_secs(60);
/// A Job that can never start is left alone for this long, unless its alert has come.
const AWAIT_ALERTS: Duration = Duration::from_secs(REPORTED_WITHIN as u64 + 15);
/// After so many failures in a row, the back-off is 80 s or more.
const LONG_BACK_OFF: i64 = 4;

/// Returns whether all has come to rest. The checkers report what is left after a timeout.
pub fn settle(user: &User, has_webhook: bool, is_under_fault: bool) -> bool {
    let (started, mut progressed, mut before) = (Instant::now(), Instant::now(), None);
    let had_skew = user.journal.entries().iter().any(|entry| matches!(entry.event, Event::ClockOffset { .. }));
    let stall_timeout = if is_under_fault && !had_skew { SHORT_STALL_TIMEOUT } else { STALL_TIMEOUT };
    while started.elapsed() < TIMEOUT && progressed.elapsed() < stall_timeout {
        let pending =
            poll(user, progressed.elapsed() > LIST_PODS_AFTER, has_webhook && started.elapsed() < AWAIT_ALERTS).ok();
        if pending != before {
            (progressed, before) = (Instant::now(), pending);
        } else if pending.is_some_and(|pending| pending.is_empty()) && (!has_webhook || is_delivered(user)) {
            return true;
        }
        thread::sleep(Duration::from_secs(2) + progressed.elapsed() / 4);
    }
    false
}

/// Returns the versions of the objects that are not at rest.
fn poll(user: &User, is_stalled: bool, awaits_alerts: bool) -> Result<Vec<i64>, Failure> {
    let (mut objects, now) = (Vec::new(), unix_time(tests::sim::now()));
    for kind in ["Node", "Namespace", "ClusterQueue", "LocalQueue", "ResourceQuota", "CronJob", "Job"] {
        objects.extend(user.list(kind)?);
    }
    if is_stalled {
        user.list("Pod")?.iter().filter_map(|pod| remedy(pod, &[], now)).for_each(|action| user.perform(&action));
    }
    if objects.iter().all(|object| object["kind"] != "Job" || object.result().is_some()) {
        objects.extend(user.list("Pod")?);
    }
    cancel_infeasible(user, &objects)?;
    let all: Vec<&Value> = objects.iter().collect();
    let is_unreported = |object: &Value| object["kind"] == "Job" && never_starts(object) && !has_alert(user, object);
    let due = all.iter().filter(|object| !(awaits_alerts && is_unreported(object)));
    due.filter_map(|object| remedy(object, &all, now)).for_each(|action| user.perform(&action));
    let pending = all.iter().filter(|object| leftover(object, &all, now).is_some());
    Ok(pending.map(|object| object.number("metadata.resourceVersion")).collect())
}

/// Cancels the Jobs that could not run even alone, but only when all others have finished, because they must block none.
/// The exceptions are an unqueued one, whose pending Pod uses its ResourceQuota as in Kubernetes, and one that keeps its place
/// until a lost node returns.
fn cancel_infeasible(user: &User, objects: &[Value]) -> Result<(), Failure> {
    let jobs = || objects.iter().filter(|it| it["kind"] == "Job" && it.result().is_none());
    let has_flavors = objects.iter().any(|it| it["kind"] == "Node" && it.has("metadata.labels.model"));
    if !has_flavors || jobs().any(|job| job.number("status.ready") > 0) {
        return Ok(());
    }
    let further = [user.list("ResourceFlavor")?, user.list("PersistentVolumeClaim")?].concat();
    let mut state = State::default();
    for kind in State::KINDS {
        state.set(kind, objects.iter().chain(&further).filter(|it| it["kind"] == kind));
    }
    let (feasible, infeasible): (Vec<_>, Vec<_>) = jobs().partition(|job| state.is_feasible(job));
    let may_block = |job: &Value, other: &Value| {
        let reports = other.list("status.conditions").iter().chain([other.at("status.waiting")]);
        let lacks_quota = reports.flat_map(|it| it.list("causes")).any(|cause| cause["type"] == "QuotaExceeded");
        lacks_quota && !job.has("status.queue") && job.namespace() == other.namespace()
    };
    for job in infeasible {
        let awaits_node = (job.is_gang() && job.has("status.queue.eviction"))
            || feasible.iter().any(|other| state.blocks(job, other));
        if awaits_node || feasible.iter().all(|other| may_block(job, other)) {
            user.perform(&Action::Cancel(Target::of(job)));
        }
    }
    Ok(())
}

fn has_alert(user: &User, job: &Value) -> bool {
    user.journal.entries().iter().any(|entry| match &entry.event {
        Event::Delivery { body, .. } => matches!(body.text("type"), "late" | "stuck") && is_about(&body["data"], job),
        _ => false,
    })
}

fn is_delivered(user: &User) -> bool {
    user.command("webhook list -o json").is_ok_and(|output| {
        let webhooks: Value = serde_json::from_str(&output).expect("the output is JSON");
        webhooks.list("items").iter().all(|webhook| webhook.number("backlog") == 0)
    })
}

/// What a user has to do before the object can come to rest.
fn remedy(object: &Value, all: &[&Value], now: i64) -> Option<Action> {
    let spec = match object.text("kind") {
        "Node" if object.at("spec.unschedulable") == true => json!({"unschedulable": false}),
        "ClusterQueue" if object.is_held() => json!({"stopPolicy": "None"}),
        "ResourceQuota" if object.name() == "no-jobs" => {
            return Some(Action::Delete(Target::of(object), "Background".to_owned()));
        }
        "CronJob" if !object.is_suspended() && has_caught_up(object, now) => json!({"suspend": true}),
        "Job" if object.result().is_some() || object.condition("FailureTarget").is_some() => return None,
        "Job" if object.is_suspended() => json!({"suspend": false}),
        "Job" if never_starts(object) || is_blocked(object, all) => return Some(Action::Cancel(Target::of(object))),
        // Only a Job limits restarts, and replaces the missing members of a gang.
        "Pod" if object.owner().is_empty() && (is_restarting(object) || lacks_members(object)) => {
            return Some(Action::Delete(Target::of(object), "Background".to_owned()));
        }
        _ => return None,
    };
    Some(Action::Patch(Target::of(object), spec))
}

fn is_restarting(pod: &Value) -> bool {
    pod.is_live() && pod.at("status.containerStatuses")[0].number("restartCount") > 0
}

fn lacks_members(pod: &Value) -> bool {
    pod.list("status.conditions")
        .iter()
        .any(|it| it.text("message").starts_with("Waiting for the other Pods of the gang"))
}

fn has_caught_up(cron_job: &Value, now: i64) -> bool {
    let next = cron_job.at("status.nextScheduleTimes")[0].time("");
    next.is_none_or(|next| next + cron_job.number("spec.jitterSeconds") >= now)
}

/// Whether the Job is right to wait forever, or for a long back-off.
fn is_blocked(job: &Value, all: &[&Value]) -> bool {
    let named = |kind: &str, name: &str| -> Vec<&Value> {
        let matches =
            |it: &&Value| it["kind"] == kind && it.namespace() == job.namespace() && it.original_name() == name;
        all.iter().copied().filter(matches).collect()
    };
    let is_hopeless = |dependency: &Value| {
        let attempts = named("Job", dependency.text("name"));
        // Without the original Job, a retry that ended before this Job was created does not count.
        let is_missing = attempts.iter().all(|it| it.has("status.retryOf") && it.result().is_some());
        let has_failed = attempts.last().is_some_and(|latest| latest.result().is_some() && !latest.meets(dependency));
        is_missing || (has_failed && dependency["whenFailed"] == "Wait")
    };
    job.list("spec.dependsOn").iter().any(|dependency| job.awaits(dependency) && is_hopeless(dependency))
        || (job.has("status.queue") && named("LocalQueue", job.text("status.queue.name")).is_empty())
        || job.number("status.backOff.failures") >= LONG_BACK_OFF
}
