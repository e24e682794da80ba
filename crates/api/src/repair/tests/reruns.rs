//! Backfills and reruns of a pipeline: replacing, cancelling and resuming them.

use super::*;

/// Three good nights of extract, load and rollback.
fn pipeline() -> Model {
    let mut model = Model::default();
    model.deploy("extract", "v1", &[]);
    model.deploy("load", "v1", &[("extract".to_owned(), COMPLETE)]);
    model.deploy("rollback", "v1", &[("load".to_owned(), FAILED)]);
    model.backfill(&request(&["extract", "load", "rollback"], 2, 4, false)).unwrap();
    model.settle();
    model
}

fn created(plan: &Plan) -> String {
    let runs = plan.steps.iter().flat_map(|step| &step.runs).filter(|run| run.action == Action::Create);
    Vec::from_iter(runs.map(|run| run.job.name())).join(" ")
}

/// Starts or ends these Jobs, in this order.
fn advance(model: &mut Model, names: &[&str]) {
    for name in names {
        let at = model.jobs.iter().position(|job| job.name() == *name).unwrap();
        assert!(model.advance(at), "{name}");
    }
}

#[test]
fn newer_code_replaces_what_has_not_started_and_runs_no_handler() {
    let mut model = pipeline();
    let rerun = request(&["extract"], 2, 3, true);
    model.deploy("extract", "v2", &[]);
    let first = model.backfill(&rerun).unwrap();
    advance(&mut model, &["extract-1440-r1"]);
    assert_eq!(created(&model.backfill(&rerun).unwrap()), "");
    model.deploy("extract", "v3", &[]);
    let second = model.backfill(&rerun).unwrap();
    assert_eq!((second.name.as_str(), second.is_resumed), (first.name.as_str(), true));
    assert_eq!(created(&second), "extract-1440-r2 extract-2880-r2");
    assert_eq!(model.stated["extract-1440-r2"].replaces, "");
    assert_eq!(model.stated["extract-2880-r2"].replaces, "extract-2880-r1");
    model.settle();
    assert_eq!(model.handled, []);
    assert_eq!(model.standing("load-2880").status.as_ref().unwrap().dependencies[0].uid, "extract-2880-r2");
}

#[test]
fn a_cancelled_rerun_is_resumed_and_a_successful_one_starts_again() {
    let mut model = pipeline();
    let rerun = request(&["load"], 2, 4, true);
    let name = model.backfill(&rerun).unwrap().name;
    advance(&mut model, &["load-1440-r1", "load-1440-r1", "rollback-1440-r1", "load-2880-r1"]);
    model.cancel_backfill(&name);
    model.settle();
    assert_eq!(
        model.handled,
        [("rollback-2880-r1".to_owned(), "load-2880-r1".to_owned())],
        "only the night that was killed"
    );
    assert_eq!([model.verdict("load-4320"), model.verdict("rollback-4320")], [Verdict::Succeeded, Verdict::Skipped]);
    let progress = model.attempts().backfills().remove(0);
    assert_eq!((progress.state.as_str(), progress.done, progress.cancelled), ("Cancelled", 3, 3));

    let resumed = model.backfill(&BackfillRequest { skip_succeeded: true, ..rerun.clone() }).unwrap();
    assert_eq!(created(&resumed), "load-2880-r2 load-4320-r2 rollback-2880-r2 rollback-4320-r2");
    model.settle();
    let again = model.backfill(&rerun).unwrap();
    assert_eq!((again.name.clone(), created(&again).split(' ').count()), (format!("{name}-2"), 6));
    assert_eq!(model.backfill(&BackfillRequest { restart: true, ..rerun }).unwrap().name, format!("{name}-3"));
}

#[test]
fn a_rerun_whose_creation_was_interrupted_is_resumed() {
    let mut model = pipeline();
    let rerun = request(&["load"], 2, 3, true);
    model.backfill(&rerun).unwrap();
    model.jobs.retain(|job| !job.name().ends_with("2880-r1"));
    model.settle();
    assert_eq!(created(&model.backfill(&rerun).unwrap()), "load-2880-r1 rollback-2880-r1");
}

#[test]
fn a_withdrawn_attempt_withdraws_only_its_own_rerun() {
    let mut model = pipeline();
    model.backfill(&request(&["extract"], 2, 2, true)).unwrap();
    model.backfill(&request(&["load"], 2, 3, true)).unwrap();
    model.backfill(&request(&["extract"], 4, 4, true)).unwrap();
    model.cancel("extract-1440-r1");
    model.cancel("extract-4320-r1");
    model.settle();
    assert_eq!([model.standing("load-1440").name(), model.standing("load-4320").name()], ["load-1440-r2", "load-4320"]);
    assert_eq!(model.handled, []);
}

#[test]
fn the_handler_of_a_stopped_job_runs_although_its_other_dependency_is_withdrawn() {
    let mut model = pipeline();
    model.deploy("cleanup", "v1", &["extract", "load"].map(|step| (step.to_owned(), "Finished")));
    let rerun = model.backfill(&request(&["extract"], 2, 3, true)).unwrap();
    advance(&mut model, &["extract-1440-r1"]);
    model.cancel_backfill(&rerun.name);
    model.settle();
    assert_eq!(
        [model.verdict("cleanup-1440"), model.verdict("cleanup-2880")],
        [Verdict::Succeeded, Verdict::Cancelled]
    );
}

#[test]
fn a_second_rerun_takes_over_the_waiting_attempts_of_the_first() {
    let mut model = pipeline();
    model.backfill(&request(&["extract"], 2, 2, true)).unwrap();
    let second = model.backfill(&request(&["extract"], 2, 3, true)).unwrap();
    model.cancel_backfill(&second.name);
    model.settle();
    assert_eq!(model.standing("load-1440").name(), "load-1440");
}

#[test]
fn cancelling_a_rerun_does_not_lose_the_waiting_run_that_it_has_replaced() {
    let mut model = pipeline();
    model.backfill(&request(&["extract", "load", "rollback"], 5, 5, false)).unwrap();
    model.deploy("load", "v2", &[("extract".to_owned(), COMPLETE)]);
    let rerun = model.backfill(&request(&["load"], 4, 5, true)).unwrap();
    model.cancel_backfill(&rerun.name);
    model.settle();
    assert_eq!((model.verdict("load-5760"), model.standing("load-5760").name()), (Verdict::Succeeded, "load-5760-r1"));
    assert_eq!(model.handled, []);
}

#[test]
fn a_rerun_that_has_skipped_successes_is_not_taken_for_an_interrupted_one() {
    let mut model = pipeline();
    let runs = [3, 4].map(|night| json!({"name": run_name("extract", night), "result": "Complete"}));
    model.cron_jobs.get_mut("extract").unwrap().status = Some(decode(&json!({"runs": runs})));
    let rerun = request(&["extract"], 2, 4, true);
    model.backfill(&BackfillRequest { skip_succeeded: true, ..rerun.clone() }).unwrap();
    model.settle();
    assert!(!model.backfill(&rerun).unwrap().is_resumed);
}

#[test]
fn cancelling_a_first_attempt_or_a_plain_retry_still_runs_the_handler() {
    let mut model = pipeline();
    model.backfill(&request(&["extract", "load", "rollback"], 5, 5, false)).unwrap();
    model.cancel(&run_name("load", 5));
    model.settle();
    model.retry(&run_name("load", 5), false, false).unwrap();
    model.cancel("load-5760-r1");
    model.settle();
    assert_eq!(model.handled.len(), 2);
}

#[test]
fn a_backfill_is_resumed_with_the_current_code() {
    let mut model = pipeline();
    let backfill = request(&["extract", "load"], 5, 7, false);
    let name = model.backfill(&backfill).unwrap().name;
    advance(&mut model, &["extract-5760", "extract-5760"]);
    model.cancel("extract-7200");
    model.deploy("extract", "v2", &[]);
    let resumed = model.backfill(&backfill).unwrap();
    assert_eq!((created(&resumed).as_str(), resumed.name), ("extract-7200-r1 extract-8640-r1", name));
}

#[test]
fn skipping_successes_still_repeats_a_failed_later_step() {
    let mut model = pipeline();
    model.deploy("load", "bug", &[("extract".to_owned(), COMPLETE)]);
    model.retry("load-2880", true, true).unwrap();
    model.settle();
    let runs = [2, 3, 4].map(|night| json!({"name": run_name("extract", night), "result": "Complete"}));
    model.cron_jobs.get_mut("extract").unwrap().status = Some(decode(&json!({"runs": runs})));
    let plan = model.backfill(&BackfillRequest { skip_succeeded: true, ..request(&["extract"], 2, 4, true) }).unwrap();
    assert_eq!(created(&plan), "load-2880-r2 rollback-2880-r2");
}

#[test]
fn retrying_a_stopped_attempt_of_a_rerun_repeats_the_steps_that_were_withdrawn() {
    let mut model = pipeline();
    let rerun = model.backfill(&request(&["extract"], 2, 2, true)).unwrap();
    advance(&mut model, &["extract-1440-r1"]);
    model.cancel_backfill(&rerun.name);
    model.settle();
    model.retry("extract-1440", false, false).unwrap();
    model.cancel("load-1440-r2");
    model.cancel("extract-1440-r2");
    model.settle();
    assert_eq!(model.handled, [], "it can be withdrawn like the rerun");
    model.retry("extract-1440", false, false).unwrap();
    model.settle();
    assert_eq!(model.standing("load-1440").status.as_ref().unwrap().dependencies[0].uid, "extract-1440-r3");
}

#[test]
fn a_kept_job_that_starts_before_its_input_is_renewed_has_an_attempt_on_standby() {
    let mut model = pipeline();
    model.backfill(&request(&["extract", "load"], 5, 5, false)).unwrap();
    advance(&mut model, &["extract-5760", "extract-5760"]);
    let mut early = Model::default();
    early.jobs.clone_from(&model.jobs);
    advance(&mut early, &["load-5760"]);

    let plan = model.backfill(&request(&["extract"], 5, 5, true)).unwrap();
    let kept = &plan.steps[1].runs[0];
    let standby = kept.standby.as_ref().unwrap();
    assert_eq!((kept.job.name(), standby.name()), ("load-5760", "load-5760-r1"));
    assert!(crate::rerun::can_withdraw(standby));
    let created = HashMap::from([("extract-5760".to_owned(), "extract-5760-r1".to_owned())]);
    assert!(resume::has_read_old_input(early.job("load-5760"), &created));
    assert!(!resume::has_read_old_input(model.job("load-5760"), &created));
    model.settle();
    assert!(!resume::has_read_old_input(model.job("load-5760"), &created));
}

#[test]
fn ranges_with_the_same_scheduled_times_mean_the_same_backfill() {
    let model = pipeline();
    let name = |from: &str, to: &str| {
        let request = BackfillRequest { from: from.to_owned(), to: to.to_owned(), ..request(&["load"], 1, 1, true) };
        progress::first_name(&request, model.cron_jobs.values())
    };
    let plain = name("1970-01-02", "1970-01-03");
    assert!(plain.starts_with("load-rerun-19700102-"), "{plain}");
    assert_eq!(name("1970-01-01T09:30", "1970-01-03T17:45:10Z"), plain);
    for (from, to) in [("1970-01-01", "1970-01-03"), ("1970-01-02", "1970-01-04"), ("1970-01-02", "")] {
        assert_ne!(name(from, to), plain);
    }
}

#[test]
fn withdrawing_a_second_fix_keeps_the_handler_of_the_attempt_that_is_running() {
    for is_new_rerun in [false, true] {
        for cancels_all in [false, true] {
            let mut model = pipeline();
            let rerun = request(&["load"], 2, 2, true);
            model.deploy("load", "bug", &[("extract".to_owned(), COMPLETE)]);
            model.backfill(&rerun).unwrap();
            advance(&mut model, &["load-1440-r1"]);
            model.deploy("load", "v3", &[("extract".to_owned(), COMPLETE)]);
            let second = model.backfill(&BackfillRequest { restart: is_new_rerun, ..rerun }).unwrap();
            if cancels_all {
                model.cancel_backfill(&second.name);
            } else {
                model.cancel("load-1440-r2");
            }
            model.settle();
            let handled = Vec::from_iter(model.handled.iter().map(|(_, job)| job.as_str()));
            assert_eq!(handled, ["load-1440-r1"], "{is_new_rerun} {cancels_all}");
        }
    }
}

#[test]
fn a_cancelled_rerun_still_cleans_up_after_a_step_that_has_succeeded() {
    let mut model = pipeline();
    model.deploy("cleanup", "v1", &[("load".to_owned(), "Finished")]);
    let rerun = model.backfill(&request(&["load"], 2, 3, true)).unwrap();
    advance(&mut model, &["load-1440-r1", "load-1440-r1"]);
    model.cancel_backfill(&rerun.name);
    model.settle();
    assert_eq!(
        [model.verdict("cleanup-1440"), model.verdict("cleanup-2880")],
        [Verdict::Succeeded, Verdict::Cancelled]
    );
}

#[test]
fn a_rerun_that_only_replaces_waiting_jobs_has_the_name_of_their_backfill() {
    let mut model = pipeline();
    let backfill = model.backfill(&request(&["rollback"], 5, 5, false)).unwrap();
    model.deploy("rollback", "v2", &[]);
    assert_eq!(model.backfill(&request(&["rollback"], 5, 5, true)).unwrap().name, backfill.name);
}

#[test]
fn a_template_that_was_copied_from_a_retry_skips_no_tasks() {
    let mut cron_job = pipeline().cron_jobs.remove("load").unwrap();
    let template = cron_job.spec.as_mut().unwrap().job_template.as_mut().unwrap();
    template.metadata = Some(decode(&json!({"annotations": {tasks::SKIP_ANNOTATION: "0", "team": "etl"}})));
    let mut renewed = Job::default();
    retry::template::renew(&mut renewed, &cron_job);
    for run in [renewed, crate::cron_run::unnamed(&cron_job)] {
        assert_eq!([run.annotation(tasks::SKIP_ANNOTATION), run.annotation("team")], [None, Some("etl")]);
    }
}

#[test]
fn resuming_a_rerun_lets_the_retry_of_its_attempt_end() {
    let mut model = pipeline();
    let rerun = request(&["extract"], 2, 2, true);
    model.deploy("extract", "bug", &[]);
    model.backfill(&rerun).unwrap();
    model.settle();
    model.retry("extract-1440", false, false).unwrap();
    advance(&mut model, &["extract-1440-r2"]);
    assert_eq!(created(&model.backfill(&rerun).unwrap()), "");
}

#[test]
fn a_handler_that_replaces_a_waiting_one_still_handles_its_failure() {
    let mut model = pipeline();
    let rerun = request(&["load"], 2, 2, true);
    model.deploy("load", "bug", &[("extract".to_owned(), COMPLETE)]);
    let name = model.backfill(&rerun).unwrap().name;
    advance(&mut model, &["load-1440-r1", "load-1440-r1"]);
    model.deploy("rollback", "v2", &[("load".to_owned(), FAILED)]);
    model.backfill(&rerun).unwrap();
    model.cancel_backfill(&name);
    model.settle();
    assert_eq!(model.handled, [("rollback-1440-r2".to_owned(), "load-1440-r1".to_owned())]);
}
