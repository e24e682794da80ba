//! `late` and `stuck`: none comes before its threshold, and a Job that can never start gets one.

use serde_json::Value;

use super::failures::reports;
use super::{Alert, Inbox};
use crate::checkers::night::{Night, Root, Run};
use crate::object::Object;
use crate::record::Findings;

/// Stored times are rounded down to seconds, and so are the true ones.
const ROUNDING: i64 = 2;
/// Seconds in which a healthy cluster elects a delivering server, and that reports a Job whose threshold has passed.
pub const REPORTED_WITHIN: i64 = 45;

pub fn check(night: &Night, inbox: &Inbox, healed: i64, findings: &mut Findings) {
    let limit = inbox.settings.number("startWithinSeconds");
    let alerts = || inbox.all("late").chain(inbox.all("stuck"));
    for run in night.runs.iter().filter(|run| never_starts(run.job)) {
        let since = healed.max(inbox.added.second).max(run.created.second + limit) + night.skew;
        let is_brief = run.ended.is_some_and(|ended| ended.second <= since + REPORTED_WITHIN);
        if inbox.watches(run, "stuck", findings) && !findings.exempts(is_brief, "ended before an alert was due") {
            let holds = alerts().any(|alert| alert.accepted.is_some() && is_about(alert.data(), run.job));
            inbox.require_sent(findings, holds, run.job, "an alert that it cannot start");
        }
    }
    for alert in alerts() {
        // Whatever it reports must have been the case since this time.
        let since = alert.written.second - limit + ROUNDING + night.skew;
        let problem = match night.run(alert.data().text("jobUid")) {
            Some(run) if !inbox.selects(run.job) => Some("the selector does not match"),
            Some(run) if alert.is("late") && !run.is_scheduled() => Some("it is no scheduled run"),
            Some(run) if alert.data().has("rootCause") => upstream_problem(night, inbox, alert, run, since),
            Some(run) => own_problem(night, alert, run, since, limit),
            None => (alert.data().time("scheduledTime") > Some(since)).then_some("its time had not passed"),
        };
        inbox.require_true(findings, problem.is_none(), alert, problem.unwrap_or_default());
    }
}

/// The workloads mark the Jobs that no node matches, or whose dependency is never created.
pub fn never_starts(job: &Value) -> bool {
    job.name().starts_with("never")
}

/// One alert covers the runs of a CronJob that wait together.
pub fn is_about(data: &Value, job: &Value) -> bool {
    data["jobUid"] == job.uid() || data["cronJobUid"] == job.owner()
}

fn own_problem(night: &Night, alert: &Alert, run: &Run, since: i64, limit: i64) -> Option<&'static str> {
    let slack = ROUNDING + night.skew;
    if alert.data()["reason"] == "StartedLate" {
        let delay = run.created.second - run.time()? / 1_000;
        return (delay + slack < limit).then_some("it was created in time");
    }
    let whole = run.job.list("spec.dependsOn").iter().filter(|on| on["condition"] != "IndexComplete");
    let met = |on: &Value| {
        let ends = night.attempts(on.text("name")).filter(|it| on["condition"] != "Complete" || it.job.meets(on));
        // A run that has no Job counts as finished.
        ends.filter_map(|it| it.ended).min().map_or(0, |ended| ended.second)
    };
    // Without a quorum, a Job is stored long after its submission, and that delays its start too.
    let submitted = run.job.time("metadata.creationTimestamp").unwrap_or(i64::MAX).min(run.created.second);
    // A run that no controller has looked at is late for that reason.
    let was_examined = run.examined.is_some_and(|at| at.second + ROUNDING < alert.written.second);
    let ready = whole.filter(|_| was_examined).map(met).fold(submitted, i64::max);
    if ready > since {
        return Some("it had not been able to start for that long");
    }
    let has_run = run.ran.is_some_and(|ran| ran.second + slack < ready + limit);
    (alert.is("late") && has_run).then_some("it started in time")
}

fn upstream_problem(night: &Night, inbox: &Inbox, alert: &Alert, run: &Run, since: i64) -> Option<&'static str> {
    let named = &alert.data()["rootCause"];
    let (name, verdict) = (named.text("job"), named.text("verdict"));
    if run.created.second > since {
        return Some("it had not waited for that long");
    }
    let Some(root) = night.run(named.text("jobUid")) else {
        let exists =
            |it: &Run| it.created.second < run.created.second && it.ended.is_none_or(|end| end > alert.written);
        return night.attempts(name).any(exists).then_some("the root cause is not missing");
    };
    let is_repeated = || {
        let mut earlier = inbox.alerts.iter().filter(|it| it.written < alert.written && it.is("failed"));
        earlier.any(|other| reports(other, Root::Job(root.job.uid())))
    };
    match verdict {
        "Running" => {
            let cron_job = night.cron_jobs.get(run.job.owner()).filter(|it| !it.was_rescheduled)?;
            let next = run.time()? / 1_000 + cron_job.period();
            (next > since).then_some("the root cause may run until the next scheduled time")
        }
        "Waiting" => (root.created.second > since).then_some("the root cause had not waited for that long"),
        _ if !root.may_be(&[verdict]) => Some("the root cause has another verdict"),
        _ => is_repeated().then_some("the root cause had been reported"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::check;
    use crate::checkers::night::fixtures::Script;
    use crate::checkers::replay::fixtures::object;

    #[test]
    fn the_wait_for_a_slow_upstream_job_is_not_lateness() {
        let examined = json!({"dependencies": [{"name": "slow", "state": "Waiting"}]});
        for (status, seconds, expected) in
            [(&examined, 1, &["had not been able to start"][..]), (&examined, 10, &[]), (&json!({}), 1, &[])]
        {
            let mut script = Script::new();
            let spec = json!({"dependsOn": [{"name": "slow", "condition": "Complete"}]});
            script.write(object("Job", "load", "", json!({"spec": spec, "status": status})));
            script.wait(20);
            script.run("slow", "", json!({}), "Complete");
            script.wait(seconds);
            script.send("stuck", &json!({"jobUid": "load"}));
            script.expect(check, expected);
        }
    }

    #[test]
    fn a_slow_commit_of_the_job_is_lateness() {
        let too_early = &["had not been able to start"][..];
        for (submitted, expected) in [("2029-12-31T23:59:52Z", &[][..]), ("2030-01-01T00:00:01Z", too_early)] {
            let mut script = Script::new();
            // The Job is stored at 00:00:01.
            script.wait(997);
            script.write(object("Job", "load", "", json!({"metadata": {"creationTimestamp": submitted}})));
            script.send("stuck", &json!({"jobUid": "load"}));
            script.expect(check, expected);
        }
    }

    #[test]
    fn a_job_that_can_never_start_has_an_alert() {
        let mut script = Script::new();
        script.write(object("Job", "never", "", json!({})));
        script.wait(60);
        script.write(("never".to_owned(), None));
        script.expect(check, &["missing an alert that it cannot start"]);
        script.send("stuck", &json!({"jobUid": "never"}));
        script.expect(check, &[]);
    }
}
