//! Each failed Job and each missed run gets its outbox entry in the same revision, and each entry is delivered. `deserved`
//! checks which events there should be, and which of them a known root cause makes redundant.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::replay::{Step, Write, may_have_expired, replay};
use crate::object::Object;
use crate::record::{Event, Findings, Record, Stored};

const WEBHOOK: &str = "/registry/raftsman.io/webhooks/alerts";
const OUTBOX: &str = "/raftsman.io/webhooks/outbox/";

pub fn check(record: &Record, findings: &mut Findings) {
    let mut completed = BTreeSet::new();
    for branch in &record.branches {
        replay(branch, |step| {
            let jobs = step.writes("Job").map(|job| job.new);
            completed.extend(jobs.filter(|job| job.result() == Some("Complete")).map(Object::uid));
            check_enqueued(step, &completed, findings);
        });
    }
    // A restore discards the events after its snapshot.
    let Some(branch) = record.branches.last() else { return };
    let written = branch.changes().filter_map(|(_, change)| Some((&change.key, change.after.as_ref()?)));
    let all = branch.initial.iter().chain(written);
    let events: Vec<_> = all.filter_map(|(key, stored)| Some((key, outbox_event(key, stored)?))).collect();
    check_order(record, findings);
    for (index, (key, event)) in events.iter().enumerate() {
        // After a restore, the order of the initial keys is unknown.
        let is_superseded = events.iter().enumerate().any(|(at, (other_key, other))| {
            let is_later = at > index
                || branch.initial.contains_key(*other_key)
                || other.time("data.scheduledTime") > event.time("data.scheduledTime");
            event["type"] == "recovered" && other["type"] == "failed" && subject(other) == subject(event) && is_later
        });
        let may_be_redundant = event["type"] == "failed" && event.has("data.rootCause") || event.has("data.wasBlocked");
        if findings.exempts(may_have_expired(record), "clock jump beyond the retention")
            || findings.exempts(may_be_redundant, "has a root cause")
            || findings.exempts(is_superseded, "superseded by a later failure")
        {
            continue;
        }
        let delivers =
            |it: &Event| matches!(it, Event::Delivery { body, accepted: true, .. } if body["id"] == event["id"]);
        let holds = record.journal.iter().any(|entry| delivers(&entry.event));
        findings.require(holds, branch.ended, key, || format!("never delivered: {event}"));
    }
}

/// The CronJob of an event, or else its Job with the retries.
pub fn subject(event: &Value) -> (&str, &str) {
    let names = ["data.cronJobUid", "data.retryOf", "data.job"].map(|path| event.text(path));
    (event.text("data.namespace"), names.into_iter().find(|name| !name.is_empty()).unwrap_or_default())
}

/// No webhook first accepts a recovery after a failure that was written later.
fn check_order(record: &Record, findings: &mut Findings) {
    let [branch] = &record.branches[..] else { return };
    // After the clock was set back, a recovery can be written again with the same id.
    let version = |event: &Value| ["id", "timestamp"].map(|path| event.text(path).to_owned());
    let mut written = BTreeMap::new();
    for (revision, change) in branch.changes() {
        if let Some(event) = change.after.as_ref().and_then(|stored| outbox_event(&change.key, stored)) {
            written.entry(version(&event)).or_insert(revision.number);
        }
    }
    let (mut failed, mut seen) = (BTreeMap::new(), BTreeSet::new());
    for entry in &record.journal {
        let Event::Delivery { webhook, body, accepted: true } = &entry.event else { continue };
        let Some(&revision) = written.get(&version(body)) else { continue };
        let latest = failed.entry((webhook, subject(body))).or_insert(0);
        if body["type"] == "failed" {
            *latest = revision.max(*latest);
        } else if body["type"] == "recovered" && seen.insert((webhook, body.text("id"))) {
            findings.require(*latest <= revision, entry.at, WEBHOOK, || format!("after a later failure: {body}"));
        }
    }
}

pub fn outbox_event(key: &str, stored: &Stored) -> Option<Value> {
    key.starts_with(OUTBOX).then(|| serde_json::from_slice::<Value>(&stored.bytes).expect("it is JSON")["event"].take())
}

/// The indexes of a Job fail without a Pod if they follow a failure handler that was not needed.
fn is_skipped(job: &Value, completed: &BTreeSet<&str>) -> bool {
    job.list("spec.dependsOn").iter().any(|on| on["condition"] == "IndexComplete")
        && job.number("status.failed") == 0
        && job.text("status.rootCause.verdict") == "Succeeded"
        && completed.contains(job.text("status.rootCause.uid"))
}

fn check_enqueued(step: &Step, completed: &BTreeSet<&str>, findings: &mut Findings) {
    let Some(webhook) = step.raw(WEBHOOK) else { return };
    let events: Vec<Value> = step.changes.iter().filter_map(|it| outbox_event(&it.key, it.after.as_ref()?)).collect();
    // A server that has seen an object's previous version has also seen what was written before that.
    let is_watched = |write: &Write| write.old_revision > webhook.revision;
    for job in step.writes("Job").filter(|job| job.finishes_job()) {
        if findings.exempts(!is_watched(&job), "webhook just added") {
            continue;
        }
        // Whether it was needed depends on the Jobs before it.
        if job.new.condition("Failed").is_some_and(|failed| failed["reason"] == "DependencyFailed") {
            findings.exempt("has a root cause");
            continue;
        }
        let has_failed = job.new.result() == Some("Failed") && !job.new.is_cancelled();
        let expected = usize::from(has_failed && !is_skipped(job.new, completed));
        let sent = events.iter().filter(|it| it["type"] == "failed" && it.text("data.jobUid") == job.new.uid()).count();
        findings.require(sent == expected, step.at, job.key, || format!("{sent} failed events instead of {expected}"));
    }
    for cron_job in step.writes("CronJob") {
        let lost = cron_job.increase("status.counts.missed") + cron_job.increase("status.counts.skipped");
        let old = cron_job.old;
        let settled = old.time("status.settledTime").or(old.time("status.lastScheduleTime"));
        let was_suspended = old.is_suspended() || old.time("status.resumedTime") > settled;
        if lost > 0
            && !findings.exempts(!is_watched(&cron_job), "webhook just added")
            && !findings.exempts(was_suspended, "missed while suspended")
        {
            let own = events.iter().filter(|it| it["type"] == "missed" && it.text("data.cronJobUid") == old.uid());
            let sent: i64 = own.map(|event| event.number("data.count")).sum();
            findings.require(sent == lost, step.at, cron_job.key, || format!("{sent} of {lost} missed runs reported"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::checkers::night::fixtures::Script;
    use crate::checkers::replay::fixtures::*;

    #[test]
    fn a_failed_job_must_have_an_event() {
        let webhook = (super::WEBHOOK.to_owned(), Some(super::Stored::default()));
        assert_last_violates(super::check, [webhook, job("j", "Admitted"), job("j", "Failed")], "0 failed events");
    }

    #[test]
    fn only_indexes_that_follow_an_unneeded_handler_fail_without_an_event() {
        let follower = |name, condition: &str, root: &str, verdict: &str, failed_pods: i32| {
            let spec = json!({"dependsOn": [{"name": "handler", "condition": condition}]});
            let conditions = json!([{"type": "Failed", "status": "True", "reason": "FailedIndexes"}]);
            let root = json!({"uid": root, "verdict": verdict});
            let status = json!({"conditions": conditions, "rootCause": root, "failed": failed_pods});
            object("Job", name, "", json!({"spec": spec, "status": status}))
        };
        for unreported in [
            follower("j", "IndexComplete", "running", "Succeeded", 0),
            follower("j", "IndexComplete", "done", "Failed", 0),
            follower("j", "IndexComplete", "done", "Succeeded", 1),
            follower("j", "Finished", "done", "Succeeded", 0),
        ] {
            let writes = [
                (super::WEBHOOK.to_owned(), Some(super::Stored::default())),
                job("done", "Complete"),
                job("running", "Admitted"),
                job("skipped", "Admitted"),
                follower("skipped", "IndexComplete", "done", "Succeeded", 0),
                job("j", "Admitted"),
                unreported,
            ];
            assert_last_violates(super::check, writes, "0 failed events");
        }
    }

    #[test]
    fn a_recovery_that_is_written_again_may_follow_the_failure_before_it() {
        let times = ["2030-01-01T00:00:01Z", "2030-01-01T00:00:02Z"];
        let recovery = |time| json!({"id": "r", "type": "recovered", "timestamp": time, "data": {"job": "j"}});
        for (delivered, expected) in [(times[0], &["after a later failure"][..]), (times[1], &[])] {
            let (mut script, key) = (Script::new(), format!("{}r", super::OUTBOX));
            script.raw(&key, &json!({"event": recovery(times[0])}));
            script.send("failed", &json!({"job": "j"}));
            script.raw(&key, &json!({"event": recovery(times[1])}));
            script.note(super::Event::Delivery {
                webhook: "all".to_owned(),
                body: recovery(delivered),
                accepted: true,
            });
            script.expect(super::check, expected);
        }
    }

    #[test]
    fn a_later_failure_of_its_own_job_lets_a_recovery_be_dropped_but_not_be_late() {
        let mut script = Script::new();
        script.send("failed", &json!({"job": "j"}));
        let body = json!({"id": "r", "type": "recovered", "data": {"job": "j"}});
        script.raw(&format!("{}r", super::OUTBOX), &json!({"event": body}));
        script.send("failed", &json!({"job": "other"}));
        script.expect(super::check, &["never delivered"]);
        script.send("failed", &json!({"job": "j"}));
        script.expect(super::check, &[]);
        script.note(super::Event::Delivery { webhook: "all".to_owned(), body, accepted: true });
        script.expect(super::check, &["after a later failure"]);
    }
}
