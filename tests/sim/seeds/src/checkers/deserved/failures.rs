//! `failed`, `missed` and `succeeded`: every failure is reported, and every root cause once.

use serde_json::Value;

use super::{Alert, Inbox};
use crate::checkers::night::{CronJob, FAILURES, Night, Root, Run};
use crate::object::Object;
use crate::record::Findings;

pub fn check(night: &Night, inbox: &Inbox, findings: &mut Findings) {
    for run in &night.runs {
        if run.may_be(&FAILURES)
            && inbox.watches(run, "failed", findings)
            && !findings.exempts(!run.must_be(&FAILURES), "a race decides the verdict")
        {
            let is_told = |root: &Root| inbox.alerts.iter().any(|it| it.accepted.is_some() && reports(it, *root));
            let holds = inbox.about("failed", run).is_some() || run.roots.iter().any(is_told);
            inbox.require_sent(findings, holds, run.job, &format!("an alert: {:?} by {:?}", run.verdicts, run.roots));
        }
        if is_current(night, run) && run.must_be(&["Succeeded"]) && inbox.watches(run, "succeeded", findings) {
            inbox.require_sent(findings, inbox.about("succeeded", run).is_some(), run.job, "its success");
        }
    }
    for (kind, verdicts) in [("failed", &FAILURES[..]), ("succeeded", &["Succeeded"])] {
        for alert in inbox.all(kind) {
            let (verdict, run) = (alert.data().text("verdict"), night.run(alert.data().text("jobUid")));
            let truth =
                run.filter(|run| verdicts.contains(&verdict) && run.may_be(&[verdict]) && inbox.selects(run.job));
            inbox.require_true(findings, truth.is_some(), alert, &format!("it is {:?}", run.map(|run| &run.verdicts)));
            let count = inbox.all(kind).filter(|other| other.data()["jobUid"] == alert.data()["jobUid"]).count();
            inbox.require_true(findings, count == 1, alert, "it was sent with two ids");
            if let Some(run) = truth.filter(|_| verdict == "Blocked") {
                check_blocked(inbox, run, alert, findings);
            }
        }
    }
    for alert in inbox.all("missed") {
        let was_started = |run: &Run| run.is_scheduled() && run.time().is_some_and(|time| covers(alert, time / 1_000));
        // After the clock was set back, a time can come twice.
        if findings.exempts(night.skew > 0, "missed time under clock skew") {
            continue;
        }
        let holds = !night.runs_of(alert.data().text("cronJobUid")).any(was_started);
        inbox.require_true(findings, holds, alert, "one of its times had a run");
    }
}

/// A backfill or a retry reports its success only if no later scheduled time had come when it was created.
fn is_current(night: &Night, run: &Run) -> bool {
    let Some(time) = run.time().filter(|_| !run.is_scheduled()) else { return true };
    let cron_job = night.cron_jobs.get(run.job.owner()).filter(|it| !it.was_rescheduled);
    // The time of a manual run has milliseconds, and the next scheduled time may follow at once.
    let period = cron_job.filter(|_| time % 1_000 == 0).map_or(1, CronJob::period);
    run.job.time("metadata.creationTimestamp") < Some(time / 1_000 + period)
}

fn check_blocked(inbox: &Inbox, run: &Run, alert: &Alert, findings: &mut Findings) {
    let root = run.roots.iter().find(|root| is_named(&alert.data()["rootCause"], **root));
    inbox.require_true(findings, root.is_some(), alert, &format!("the root cause is one of {:?}", run.roots));
    // A run that was only late may yet have succeeded, so its end is news.
    let mut others =
        inbox.all("failed").chain(inbox.all("missed")).filter(|other| other.body["id"] != alert.body["id"]);
    let repeated = others.find(|other| root.is_some_and(|root| reports(other, *root)));
    let problem = format!("its root cause was also reported by {:?}", repeated.map(|other| other.body.to_string()));
    inbox.require_true(findings, repeated.is_none(), alert, &problem);
}

fn is_named(reference: &Value, root: Root) -> bool {
    match root {
        Root::Job(uid) => reference["jobUid"] == uid,
        Root::Missing(name) => reference["job"] == name && !reference.has("jobUid"),
        Root::NotNeeded => false,
    }
}

fn covers(missed: &Alert, second: i64) -> bool {
    (missed.data().time("scheduledTime")..=missed.data().time("lastScheduledTime")).contains(&Some(second))
}

/// Whether the alert tells that the root cause has failed, or does not run.
pub fn reports(alert: &Alert, root: Root) -> bool {
    match root {
        Root::Missing(name) if alert.is("missed") => name.rsplit_once('-').is_some_and(|(cron_job, number)| {
            // The name of a run counts seconds or minutes.
            let is_covered = |number: i64| covers(alert, number) || covers(alert, number * 60);
            alert.data()["cronJob"] == cron_job && number.parse().is_ok_and(is_covered)
        }),
        _ if alert.data().has("rootCause") => is_named(&alert.data()["rootCause"], root),
        _ => alert.is("failed") && is_named(alert.data(), root),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::check;
    use crate::checkers::night::fixtures::Script;
    use crate::checkers::replay::fixtures::object;

    #[test]
    fn a_failure_has_one_alert_and_an_unneeded_handler_has_none() {
        let mut script = Script::new();
        script.run("extract", "", json!({}), "BackoffLimitExceeded");
        script.follow("load", "extract", "Complete");
        script.expect(check, &["missing an alert", "missing an alert"]);
        script.send("failed", &json!({"jobUid": "extract", "verdict": "Failed"}));
        script.run("good", "", json!({}), "Complete");
        script.follow("handler", "good", "Failed");
        script.follow("cleanup", "handler", "Complete");
        script.expect(check, &[]);
        script.send("failed", &json!({"jobUid": "load", "verdict": "Blocked", "rootCause": {"jobUid": "extract"}}));
        script.send("failed", &json!({"jobUid": "cleanup", "verdict": "Failed"}));
        script.expect(check, &["also reported", "it is Some({\"Skipped\"})"]);
    }

    #[test]
    fn a_cancelled_root_cause_is_reported_by_one_of_the_jobs_that_it_blocks() {
        for (root, expected) in [("extract", &[][..]), ("clean", &["missing an alert", "the root cause is one of"])] {
            let mut script = Script::new();
            script.run("extract", "", json!({}), "Cancelled");
            script.expect(check, &[]);
            script.follow("clean", "extract", "Complete");
            script.expect(check, &["missing an alert"]);
            script.follow("load", "clean", "Complete");
            script.send("failed", &json!({"jobUid": "load", "verdict": "Blocked", "rootCause": {"jobUid": root}}));
            script.expect(check, expected);
        }
    }

    #[test]
    fn a_backfill_must_report_its_success_until_the_next_time_has_come() {
        for (created, expected) in [(29, &["missing its success"][..]), (30, &[])] {
            let mut script = Script::new();
            script.raw(
                "/registry/raftsman.io/webhooks/ping",
                &json!({"name": "ping", "settings": {"events": ["succeeded"]}}),
            );
            let annotations = json!({
                "batch.kubernetes.io/cronjob-scheduled-timestamp": "2029-12-01T00:00:00Z",
                "cronjob.kubernetes.io/instantiate": "manual",
            });
            let metadata =
                json!({"annotations": annotations, "creationTimestamp": format!("2029-12-01T00:00:{created}Z")});
            script.run("cron-1", "cron", json!({"metadata": metadata}), "Complete");
            script.expect(check, expected);
        }
    }

    #[test]
    fn a_handler_may_be_skipped_after_an_unknown_run_but_not_after_a_missed_one() {
        for (run, expected) in [("cron-30", &["missing an alert"][..]), ("cron-60", &[])] {
            let mut script = Script::new();
            let gap = json!({"firstTime": "1970-01-01T00:00:30Z", "lastTime": "1970-01-01T00:00:30Z"});
            script.write(object(
                "CronJob",
                "cron",
                "",
                json!({"spec": {"schedule": "@every 30s"}, "status": {"gaps": [gap]}}),
            ));
            let spec = json!({"dependsOn": [{"name": run, "cronJob": "cron", "condition": "Failed"}]});
            let status = json!({"dependencies": [{"name": run, "state": "Failed"}]});
            script.run("handler", "", json!({"spec": spec, "status": status}), "DependencyFailed");
            script.expect(check, expected);
        }
    }
}
