use proto::batch_v1::Job;
use proto::raftsman_v1::{ContainerUsage, LogRun, Straggler, Task, TaskValue};
use serde_json::{Value, json};

use super::attempts::{self, PodRuns};
use super::columns::{self, Column, Filter};
use super::outputs::Outputs;
use super::pace;
use super::states::{State, States};
use crate::indexes::Indexes;
use crate::time::{Instant, to_time};

fn job(completions: i32, status: Value) -> Job {
    let spec = json!({"completions": completions, "completionMode": "Indexed"});
    let job = json!({"metadata": {"name": "train", "uid": "u"}, "spec": spec, "status": status});
    proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
}

fn at(seconds: i64) -> Instant {
    Instant::from_timestamp(1_000_000 + seconds, 0).unwrap()
}

/// A run of ten seconds, as a released agent archives it.
fn run(pod: &str, start: i64, exit_code: i32, reason: &str) -> LogRun {
    LogRun {
        job_uid: "u".into(),
        pod: pod.into(),
        container: "main".into(),
        pod_created_at: Some(to_time(at(start))),
        started_at: Some(to_time(at(start))),
        finished_at: Some(to_time(at(start + 10))),
        exit_code: Some(exit_code),
        reason: reason.into(),
        ..LogRun::default()
    }
}

fn task(state: State, runs: &[LogRun]) -> Task {
    let pods = Vec::from_iter(runs.iter().map(|run| PodRuns::new(vec![run.clone()], false)));
    attempts::task(&[job(1, json!({}))], 0, state, &Vec::from_iter(&pods), None, at(100))
}

#[test]
fn each_index_has_one_state() {
    let mut status = json!({"succeeded": 2, "completedIndexes": "0,1", "failedIndexes": "2", "skippedIndexes": "3"});
    let words = |status: &Value| {
        let states = States::of(&job(6, status.clone()), &Indexes::known("1,4", 6));
        Vec::from_iter((0..6).map(|index| states.get(index).word())).join(" ")
    };
    assert_eq!(words(&status), "succeeded succeeded failed skipped running waiting");
    status["conditions"] = json!([{"type": "Failed", "status": "True"}]);
    assert_eq!(words(&status), "succeeded succeeded failed skipped unfinished unfinished");
    status["succeeded"] = json!(3);
    assert_eq!(words(&status), "succeeded succeeded failed skipped unknown unknown");
    assert_eq!(States::of(&job(i32::MAX, json!({})), &Indexes::default()).select(&[]).len(), i64::from(i32::MAX));
}

#[test]
fn a_failure_that_the_job_has_not_counted_lacks_its_reason() {
    let tasks = [task(State::Running, &[run("a", 0, 1, "Error")])];
    assert_eq!(
        [0, 1].map(|failed| attempts::lack_reasons(&tasks, &[job(1, json!({"failed": failed}))])),
        [true, false]
    );
}

#[test]
fn an_attempt_that_was_interrupted_has_not_failed() {
    let ended = |reason: &str, run: LogRun| LogRun { end_reason: reason.into(), ..run };
    let runs = [
        ended("Continued", run("a", 0, 85, "Error")),
        ended("Preempted", run("b", 10, 143, "Error")),
        ended("Drained", run("c", 20, 0, "Completed")),
        run("d", 30, 255, "Unknown"),
        run("e", 40, 1, "Error"),
        // With podReplacementPolicy Failed, its exit code decides.
        ended("Drained", run("f", 50, 0, "Completed")),
    ];
    let attempts = task(State::Succeeded, &runs).attempts;
    let rows: Vec<String> = attempts.iter().map(|attempt| format!("{}: {}", attempt.state, attempt.cause)).collect();
    let expected = [
        "unfinished: continued from its checkpoint",
        "unfinished: preempted",
        "unfinished: evicted by a drain",
        "unfinished: node failure",
        "failed: exit 1",
        "succeeded: ",
    ];
    assert_eq!(rows, expected);
}

#[test]
fn a_released_archive_has_no_figures_instead_of_zeros() {
    let task = task(State::Succeeded, &[run("a", 0, 0, "Completed")]);
    let attempt = attempts::current(&task).unwrap();
    assert_eq!(attempt.duration_seconds, Some(10));
    assert_eq!([attempt.cpu_percent, attempt.peak_memory_bytes, attempt.memory_request_bytes], [None; 3]);
}

#[test]
fn cpu_is_a_share_of_the_request_and_sidecars_do_not_count() {
    let main = LogRun { cpu_milliseconds: Some(2500), peak_memory_bytes: Some(7), ..run("a", 0, 0, "Completed") };
    let sidecar =
        LogRun { container: "proxy".into(), init: true, peak_memory_bytes: Some(9), ..run("a", 0, 143, "Error") };
    for (request, percent) in [(None, 25), (Some(500), 50)] {
        let runs = vec![LogRun { cpu_request_millicores: request, ..main.clone() }, sidecar.clone()];
        let attempt = PodRuns::new(runs, false).attempt(at(100)).unwrap();
        assert_eq!(
            (&*attempt.state, attempt.cpu_percent, attempt.peak_memory_bytes),
            ("succeeded", Some(percent), Some(7))
        );
    }
}

#[test]
fn a_running_attempt_has_the_figures_of_its_sample() {
    let mut pod = PodRuns::new(vec![LogRun { exit_code: None, finished_at: None, ..run("a", 0, 0, "") }], true);
    assert_eq!(pod.attempt(at(100)).unwrap().silent_seconds, None);
    let container = "main".to_owned();
    pod.add_sample(&ContainerUsage {
        container,
        cpu_milliseconds: Some(1000),
        silent_seconds: Some(90),
        ..Default::default()
    });
    let attempt = pod.attempt(at(100)).unwrap();
    assert_eq!([attempt.duration_seconds, attempt.cpu_percent, attempt.silent_seconds], [100, 1, 90].map(Some));
}

#[test]
fn only_the_counted_attempt_is_a_success() {
    let runs = [run("c", 40, 0, "Completed"), run("a", 0, 137, "OOMKilled"), run("b", 20, 0, "Completed")];
    let states = |task: Task| Vec::from_iter(attempts::split(task).into_iter().map(|row| row.state)).join(" ");
    assert_eq!(states(task(State::Succeeded, &runs)), "failed unfinished succeeded");
    assert_eq!(states(task(State::Waiting, &runs)), "failed unfinished unfinished");
    assert_eq!(task(State::Failed, &runs[1..2]).cause, "out of memory (OOMKilled)");

    let without_its_success = task(State::Succeeded, &runs[1..2]);
    assert!(attempts::lacks_figures(&without_its_success));
    assert_eq!(states(without_its_success), "failed succeeded");
}

#[test]
fn of_two_attempts_in_one_second_the_larger_is_the_later() {
    let sized = |pod, bytes| LogRun { memory_request_bytes: Some(bytes), ..run(pod, 0, 137, "OOMKilled") };
    assert_eq!(task(State::Failed, &[sized("a", 200), sized("b", 100)]).attempts[1].pod, "a");
}

#[test]
fn a_cause_that_no_container_shows_comes_from_the_job() {
    let cause = |reason: &str, pod: &str, seconds: i64, run: LogRun| {
        let last_time = crate::time::rfc3339(at(seconds));
        let failure = json!({"reason": reason, "lastPod": pod, "lastIndex": 0, "lastTime": last_time});
        let jobs = [job(1, json!({"failures": [failure]}))];
        attempts::task(&jobs, 0, State::Failed, &[&PodRuns::new(vec![run], false)], None, at(100)).cause
    };
    let killed = || run("a", 20, 137, "OOMKilled");
    assert!(cause("CollectFailed", "a", 10, run("a", 0, 0, "Completed")).contains("could not store its results"));
    assert!(cause("CollectFailed", "later", 40, killed()).contains("could not store its results"));
    assert_eq!(cause("CollectFailed", "earlier", 10, killed()), "out of memory (OOMKilled)");
    assert_eq!(task(State::Failed, &[run("a", 0, 0, "Stalled")]).attempts[0].state, "failed");
}

#[test]
fn a_failed_or_requeued_pod_that_is_not_among_the_attempts_is_reported() {
    let group = |reason: &str, pod: &str, index: Option<u32>| json!({"reason": reason, "pods": 3, "lastPod": pod, "lastIndex": index});
    let failures = [
        group("Error", "listed", Some(0)),
        group("Evicted", "evicted", Some(0)),
        group("Stopped", "pending", Some(0)),
        group("OOMKilled", "of-another-task", Some(1)),
        group("Other", "of-an-unknown-task", None),
    ];
    let jobs =
        [job(2, json!({"failures": failures})), job(2, json!({"incidents": [group("NodeFailure", "lost", Some(0))]}))];
    let task = task(State::Succeeded, &[run("listed", 0, 1, "Error"), run("last", 20, 0, "Completed")]);
    let unlisted = Vec::from_iter(attempts::unlisted_failures(&jobs, &task));
    assert_eq!(Vec::from_iter(unlisted.iter().map(|failure| &failure.last_pod)), ["evicted", "lost"]);
    let warning = attempts::unlisted_warning(0, unlisted[0]);
    assert!(warning.ends_with("(evicted); 2 other Pod(s) ended in the same way, and may be missing too"), "{warning}");
}

#[test]
fn a_clean_exit_of_a_single_pod_is_no_success_if_its_job_has_failed() {
    let failure = json!({"reason": "CollectFailed", "lastPod": "a"});
    let mut single = job(1, json!({"failures": [failure]}));
    single.spec.as_mut().unwrap().completion_mode = None;
    let pod = PodRuns::new(vec![run("a", 0, 0, "Completed")], false);
    let task = attempts::task(&[single], 0, State::Failed, &[&pod], None, at(100));
    assert_eq!(task.attempts[0].state, "unfinished");
    assert!(task.cause.contains("could not store its results"), "{}", task.cause);
}

#[test]
fn a_record_that_has_lost_outputs_is_reported() {
    let warning = |count: u32| {
        let outputs = Vec::from_iter((0..count).map(|index| json!({"index": index, "text": "x".repeat(100)})));
        let (record, _) = crate::job_record::split(&job(100, json!({"outputs": outputs})), at(0), 0);
        super::states::cut_record_warning(&record.cut)
    };
    assert!(warning(100).unwrap().ends_with("only a part of status.outputs"));
    assert_eq!(warning(10), None);
}

#[test]
fn flat_json_outputs_become_columns_and_others_stay_text() {
    let texts = [
        r#"{"loss": 1e-3, "note": "a \" NaN", "none": null}"#,
        r#"{"ok": true, "loss": NaN}"#,
        "done",
        r#"{"a": [1]}"#,
    ];
    let outputs = Vec::from_iter(texts.iter().enumerate().map(|(index, text)| json!({"index": index, "text": text})));
    let outputs = Outputs::of(&job(9, json!({"outputs": outputs, "outputsLeftOut": 5})));
    let row =
        |index| Vec::from_iter(outputs.get(index).iter().map(|cell| format!("{}={}", cell.name, cell.value))).join("|");
    assert_eq!(outputs.names(), ["loss", "note", "ok", "output"]);
    assert_eq!(
        [0, 1, 2, 3, 4].map(row),
        ["loss=1e-3|note=a \" NaN", "ok=true|loss=NaN", "output=done", r#"output={"a": [1]}"#, ""]
    );
    assert_eq!(Vec::from_iter(outputs.get(0).iter().map(|cell| cell.is_literal)), [true, false]);
    let [not_json, left_out] = outputs.warnings() else { panic!("{:?}", outputs.warnings()) };
    assert!(not_json.starts_with("the output of 2 task(s), such as index 2, is not a flat JSON object"), "{not_json}");
    assert!(left_out.starts_with("5 task(s) lack their output"), "{left_out}");
}

fn with_loss(values: &[&str]) -> Vec<Task> {
    let task = |(index, value): (u32, &&str)| {
        let outputs = vec![TaskValue { name: "loss".into(), value: (*value).into(), is_literal: true }];
        Task { index, outputs, ..Task::default() }
    };
    (0..).zip(values).map(task).collect()
}

#[test]
fn numbers_sort_numerically_and_missing_values_come_last_in_both_directions() {
    let tasks = with_loss(&["NaN", "10", "", "9", "text", "-1e-3"]);
    let order = |is_descending| {
        let sorted = columns::sort(tasks.clone(), &Column::Output("loss".into()), is_descending);
        Vec::from_iter(sorted.iter().map(|task| task.index))
    };
    assert_eq!([order(false), order(true)], [[5, 3, 1, 4, 0, 2], [1, 3, 5, 4, 0, 2]]);
}

#[test]
fn a_name_that_two_columns_have_can_be_qualified() {
    let names = ["memory".to_owned(), "CPU".to_owned()];
    let find = |name| Column::find(name, &names, &names[..1]);
    assert_eq!(find("memory").unwrap(), Column::Memory);
    assert_eq!(find("output.memory").unwrap(), Column::Output("memory".into()));
    assert_eq!([find("CPU").unwrap(), find("NODE").unwrap()], [Column::Parameter("CPU".into()), Column::Node]);
    assert!(
        find("los").unwrap_err().to_string().starts_with("there is no column \"los\"; choose one of: index, state")
    );
}

#[test]
fn a_filter_with_a_name_matches_the_whole_value() {
    let tasks = with_loss(&["0.1", "0.15", "1e-1"]);
    let matching = |word: &str| {
        let filter = Filter::new(&[word.to_owned()]);
        Vec::from_iter(tasks.iter().filter(|task| filter.matches(task)).map(|task| task.index))
    };
    assert_eq!([matching("LOSS=0.1"), matching("0.1"), matching("lr=0.1")], [vec![0, 2], vec![0, 1], vec![]]);
}

fn running(index: u32, run_seconds: i64, silent_seconds: i64) -> Straggler {
    Straggler { index: Some(index), pod: String::new(), run_seconds, silent_seconds: Some(silent_seconds) }
}

fn five_of(completions: i32) -> Job {
    job(completions, json!({"succeeded": 5, "completedIndexes": "0-4", "startTime": "2027-01-01T00:00:00Z"}))
}

#[test]
fn stragglers_are_slow_or_silent() {
    let named = |job: &Job, successes: &[i64], tasks: &[Straggler]| {
        let pace = pace::of(job, successes.to_vec(), tasks, tasks.len());
        Vec::from_iter(pace.stragglers.iter().map(Straggler::index))
    };
    let mut job = five_of(9);
    assert_eq!(named(&job, &[1], &[running(5, 60, 0), running(6, 61, 0)]), [6]);
    assert_eq!(named(&job, &[100], &[running(5, 500, 0), running(6, 501, 0)]), [6]);
    let ranks = [running(5, 9000, 3599), running(6, 9000, 3600)];
    assert_eq!(named(&job, &[], &ranks), [6]);

    let gang = json!({"spec": {"scheduling": {"schedulingPolicy": {"gang": {"minCount": 2}}}}}).to_string();
    let gang = proto::json::decode::<Job>(gang.as_bytes()).unwrap().value;
    job.spec.as_mut().unwrap().scheduling = gang.spec.unwrap().scheduling;
    assert_eq!([named(&job, &[1], &ranks), named(&job, &[1], &ranks[1..])], [vec![], vec![6]]);
}

#[test]
fn at_most_five_stragglers_are_named() {
    let tasks = Vec::from_iter((2..9).map(|index| running(index, 11_102 - i64::from(index), 10_860)));
    let pace = pace::of(&five_of(20), vec![242, 250], &tasks, tasks.len());
    let notes = pace::notes(&pace, &[Some(vec![("LR".into(), "1".into())])]);
    assert_eq!(notes[0], "index 2 (LR=1) has run for 3h5m, and printed nothing for 3h1m. The median task took 4m6s.");
    assert_eq!(notes[5..], ["2 more task(s) are as slow or silent."]);
}

#[test]
fn the_time_left_needs_five_successes_and_a_task_that_is_not_a_straggler() {
    let left = |job: &Job, successes, tasks: &[Straggler]| {
        pace::of(job, vec![100; successes], tasks, tasks.len()).seconds_left
    };
    let tasks = [running(5, 9000, 0), running(6, 70, 0), running(7, 10, 0)];
    assert_eq!([8, 9, 10, 11].map(|all| left(&five_of(all), 5, &tasks)), [90, 130, 190, 230].map(Some));
    assert_eq!([left(&five_of(9), 4, &tasks), left(&five_of(9), 5, &tasks[..1]), left(&five_of(9), 5, &[])], [None; 3]);
    let mut suspended = five_of(9);
    suspended.spec.as_mut().unwrap().suspend = Some(true);
    suspended.status = job(9, json!({"conditions": [{"type": "Suspended", "status": "True"}]})).status;
    assert_eq!(left(&suspended, 5, &tasks), None);
}
