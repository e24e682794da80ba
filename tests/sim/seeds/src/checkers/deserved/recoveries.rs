//! `recovered`: a reported failure that has ended gets one, and nothing else does.

use super::{Alert, Inbox};
use crate::checkers::alerts::subject;
use crate::checkers::night::{FAILURES, Night, Run};
use crate::object::Object;
use crate::record::Findings;

const SUCCESSES: [&str; 2] = ["Succeeded", "Skipped"];

pub fn check(night: &Night, inbox: &Inbox, findings: &mut Findings) {
    for failure in night.runs.iter().filter(|run| run.must_be(&FAILURES)) {
        let Some(alert) = inbox.about("failed", failure).filter(|_| has_recovered(night, failure)) else { continue };
        let is_about = |recovery: &Alert| match failure.job.owner() {
            "" => recovery.data()["retryOf"] == failure.job.original_name(),
            cron_job => recovery.data()["cronJobUid"] == cron_job,
        };
        let holds = inbox.all("recovered").any(|recovery| is_about(recovery) && recovery.accepted > alert.accepted);
        let mut others = inbox.all("failed").filter(|other| subject(other.body) == subject(alert.body));
        let has_later = others.any(|other| other.written > alert.written);
        // The failure of a backfill or a rerun can supersede the recovery, and need not get one itself.
        if findings.exempts(!holds && has_later, "superseded by a later failure") {
            continue;
        }
        inbox.require_sent(findings, holds, failure.job, "the recovery after its failure");
    }
    for alert in inbox.all("recovered") {
        let problem = match alert.data().text("cronJobUid") {
            "" => retry_problem(night, inbox, alert),
            uid => cron_job_problem(night, inbox, alert, uid),
        };
        inbox.require_true(findings, problem.is_none(), alert, problem.unwrap_or_default());
    }
}

/// Whether a failure was the latest word on its Job or CronJob, and is not any more at the end.
fn has_recovered(night: &Night, failure: &Run) -> bool {
    let cron_job = failure.job.owner();
    if cron_job.is_empty() {
        let later = night.attempts(failure.job.original_name()).filter(|run| run.created > failure.created);
        let (retries, namesakes): (Vec<&Run>, Vec<&Run>) = later.partition(|run| run.job.has("status.retryOf"));
        // Once a newer Job has taken the name, a recovery would be about that Job.
        let keeps_name = |retry: &Run| namesakes.iter().all(|namesake| retry.has_ended_by(namesake.created.revision));
        // A retry that began before the failure may continue an older Job of that name, if there was one.
        let firsts = night.attempts(failure.job.original_name()).filter(|run| !run.job.has("status.retryOf"));
        let is_first_of_name = firsts.filter(|run| run.created <= failure.created).count() <= 1;
        let mut retries =
            retries.into_iter().filter(|retry| is_first_of_name || failure.has_ended_by(retry.created.revision));
        return retries.any(|retry| retry.must_be(&["Succeeded"]) && keeps_name(retry));
    }
    let is_earlier_success =
        |run: &Run| run.may_be(&SUCCESSES) && run.time() >= failure.time() && run.ended <= failure.ended;
    night.cron_jobs.get(cron_job).is_some_and(|it| it.exists)
        && night.is_failing(cron_job, i64::MAX) == Some(false)
        && !night.runs_of(cron_job).any(is_earlier_success)
}

/// A webhook that has heard nothing of a blocked Job gets no recovery for it.
fn is_known(inbox: &Inbox, failure: &Run) -> bool {
    failure.may_be(&["Failed", "Replaced"])
        || failure.last_open < inbox.added.revision
        || (failure.may_be(&["Blocked"])
            && inbox.all("failed").any(|alert| alert.data()["jobUid"] == failure.job.uid()))
}

fn retry_problem(night: &Night, inbox: &Inbox, alert: &Alert) -> Option<&'static str> {
    let Some(retry) = night.run(alert.data().text("jobUid")).filter(|run| run.may_be(&SUCCESSES)) else {
        return Some("it has not succeeded");
    };
    let earlier: Vec<&Run> =
        night.attempts(retry.job.original_name()).filter(|run| run.created < retry.created).collect();
    let mut series = earlier.iter().rev().take_while(|run| !run.must_be(&SUCCESSES));
    (!series.any(|run| is_known(inbox, run))).then_some("it follows no failure that the webhook knows")
}

fn cron_job_problem(night: &Night, inbox: &Inbox, alert: &Alert, uid: &str) -> Option<&'static str> {
    let (written, second) = (alert.written.revision, |run: &Run| run.time().map(|time| time / 1_000));
    let ended: Vec<&Run> = night.runs_of(uid).filter(|run| run.has_ended_by(written)).collect();
    let successes = || ended.iter().filter(|run| run.may_be(&SUCCESSES));
    let Some(success) = successes().rfind(|run| second(run) == alert.data().time("scheduledTime")) else {
        return Some("that time has not succeeded");
    };
    // The controller may not have seen the latest ends.
    let mut seen = ended.iter().filter_map(|run| run.ended).filter(|at| Some(*at) >= success.ended);
    if seen.all(|at| night.is_failing(uid, at.revision) == Some(true)) {
        return Some("a later time is failing");
    }
    let is_open = |failure: &Run| {
        let was_outdated =
            successes().any(|run| run.time() > failure.time() && run.has_ended_by(failure.created.revision));
        let was_closed = inbox.all("recovered").any(|other| {
            other.data()["cronJobUid"] == uid
                && other.written < alert.written
                && failure.has_ended_by(other.written.revision)
                && other.data().time("scheduledTime") >= second(failure)
        });
        // Manual runs can have the same time.
        (failure.time(), failure.ended) < (success.time(), success.ended) && !was_outdated && !was_closed
    };
    let is_repaired = |failure: &Run| failure.job.original_name() == success.job.original_name();
    let has_cause = ended.iter().any(|run| is_known(inbox, run) && (is_repaired(run) || is_open(run)));
    (!has_cause).then_some("it ends no failure that the webhook knows")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::check;
    use crate::checkers::night::fixtures::Script;
    use crate::checkers::replay::fixtures::object;

    #[test]
    fn only_a_later_failure_of_the_same_cron_job_excuses_a_missing_recovery() {
        let failure = |job| json!({"jobUid": job, "cronJobUid": "cron", "verdict": "Failed"});
        let mut script = Script::new();
        script.day(20, "BackoffLimitExceeded");
        script.send("failed", &failure("cron-20"));
        script.day(22, "Complete");
        script.run("other", "", json!({}), "BackoffLimitExceeded");
        script.send("failed", &json!({"jobUid": "other", "job": "other", "verdict": "Failed"}));
        script.expect(check, &["missing the recovery"]);
        script.day(10, "BackoffLimitExceeded");
        script.send("failed", &failure("cron-10"));
        script.expect(check, &[]);
    }

    #[test]
    fn a_retry_needs_no_recovery_only_if_a_newer_job_has_taken_the_name_before_its_end() {
        for (is_taken_first, expected) in [(true, &[][..]), (false, &["missing the recovery"])] {
            let mut script = Script::new();
            script.run("job", "", json!({}), "BackoffLimitExceeded");
            script.send("failed", &json!({"jobUid": "job", "job": "job", "verdict": "Failed"}));
            let (key, mut namesake) = object("Job", "job", "", json!({}));
            let mut fields = json!({"kind": "Job", "metadata": {"name": "job", "uid": "newer"}});
            fields["metadata"]["ownerReferences"] = json!([{"uid": ""}]);
            namesake.as_mut().unwrap().json = fields.into();
            let retry =
                |script: &mut Script| script.run("job-r1", "", json!({"status": {"retryOf": "job"}}), "Complete");
            if !is_taken_first {
                retry(&mut script);
            }
            script.write((key.clone(), None));
            script.write((key, namesake));
            if is_taken_first {
                retry(&mut script);
            }
            script.expect(check, expected);
        }
    }

    #[test]
    fn an_early_retry_needs_no_recovery_only_if_the_name_had_an_older_job() {
        let missing = &["missing the recovery"][..];
        for (has_namesake, is_retried_first, expected) in
            [(true, true, &[][..]), (true, false, missing), (false, true, missing)]
        {
            let mut script = Script::new();
            if has_namesake {
                let (key, mut older) = object("Job", "job", "", json!({}));
                let metadata = json!({"name": "job", "uid": "older", "ownerReferences": [{"uid": ""}]});
                older.as_mut().unwrap().json = json!({"kind": "Job", "metadata": metadata}).into();
                script.write((key.clone(), older));
                script.write((key, None));
            }
            let retry =
                |script: &mut Script| script.run("job-r1", "", json!({"status": {"retryOf": "job"}}), "Complete");
            script.write(object("Job", "job", "", json!({})));
            if is_retried_first {
                retry(&mut script);
            }
            script.run("job", "", json!({}), "BackoffLimitExceeded");
            script.send("failed", &json!({"jobUid": "job", "job": "job", "verdict": "Failed"}));
            if !is_retried_first {
                retry(&mut script);
            }
            script.expect(check, expected);
        }
    }

    #[test]
    fn a_run_of_the_same_time_recovers_only_from_a_failure() {
        let time = "2029-12-20T00:00:00Z";
        let job = json!({"metadata": {"annotations": {"batch.kubernetes.io/cronjob-scheduled-timestamp": time}}});
        for (end, expected) in [("BackoffLimitExceeded", &[][..]), ("Complete", &["ends no failure"])] {
            let mut script = Script::new();
            script.run("first", "cron", job.clone(), end);
            if end != "Complete" {
                script.send("failed", &json!({"jobUid": "first", "verdict": "Failed"}));
            }
            script.run("second", "cron", job.clone(), "Complete");
            script.send("recovered", &json!({"cronJobUid": "cron", "scheduledTime": time}));
            script.expect(check, expected);
        }
    }

    #[test]
    fn only_a_later_time_recovers_and_only_once() {
        let recovery = |day| json!({"cronJobUid": "cron", "scheduledTime": format!("2029-12-{day}T00:00:00Z")});
        let mut script = Script::new();
        script.day(20, "BackoffLimitExceeded");
        script.send("failed", &json!({"jobUid": "cron-20", "verdict": "Failed"}));
        script.day(10, "Complete");
        script.day(21, "Cancelled");
        script.expect(check, &[]);
        script.day(22, "Complete");
        script.expect(check, &["missing the recovery"]);
        script.send("recovered", &recovery(22));
        script.expect(check, &[]);
        script.day(23, "Complete");
        script.send("recovered", &recovery(23));
        script.expect(check, &["ends no failure"]);

        let mut script = Script::new();
        script.day(20, "BackoffLimitExceeded");
        script.send("failed", &json!({"jobUid": "cron-20", "verdict": "Failed"}));
        script.day(10, "Complete");
        script.send("recovered", &recovery(10));
        script.expect(check, &["a later time is failing"]);
    }
}
