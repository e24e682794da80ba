//! Repairs of sweeps: their inputs, rows and single tasks, and accepting a failure.

use super::*;

fn digest(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

/// A sweep of three tasks whose table has the digest of this digit.
fn sweep(name: &str, table: char, after: &Value, status: &Value) -> Job {
    let pod = json!({
        "containers": [{"name": "main", "envUpload": digest(table)}],
        "volumes": [{"name": "work", "files": {"uploads": [digest('0')], "collect": ["out"]}}],
    });
    let spec = json!({"completionMode": "Indexed", "completions": 3, "dependsOn": after, "template": {"spec": pod}});
    decode(&json!({"metadata": {"name": name, "uid": name, "namespace": "etl"}, "spec": spec, "status": status}))
}

fn ended(result: &str, completed: &str, dependencies: &Value) -> Value {
    json!({
        "conditions": [{"type": result, "status": "True"}], "startTime": "1970-01-01T00:00:00Z", "resultsId": "id",
        "completedIndexes": completed, "succeeded": Indexes::known(completed, 3).len(), "dependencies": dependencies,
    })
}

fn refusal(job: &Job, previous: &Job, parent: &Job, stored: &str) -> String {
    let draft = Draft {
        job,
        source: Source::Previous,
        previous: Some(previous),
        previous_changes: &[],
        replaces_success: false,
    };
    let upstream = BTreeMap::from([(retry::known_as(parent).to_owned(), parent.clone())]);
    let stored = |_: &str| Indexes::known(stored, 3);
    let facts =
        Facts { cron_jobs: &BTreeMap::new(), jobs: &[], upstream: &upstream, read: &HashMap::new(), stored: &stored };
    review(&[draft], &facts).err().map(|refusal| refusal.to_string()).unwrap_or_default()
}

#[test]
fn only_the_files_that_a_new_attempt_reads_must_exist() {
    let up = sweep("up", '1', &json!([]), &ended("Complete", "0-2", &json!([])));
    let down = |on: Value| sweep("down", '1', &json!([on]), &json!({"completedIndexes": "0"}));
    let whole = down(json!({"name": "up"}));
    assert_eq!(refusal(&whole, &whole, &up, "0-2"), "");
    assert!(refusal(&whole, &whole, &up, "1-2").contains("run `raftsman job retry up -n etl --rerun`"));
    let by_index = down(json!({"name": "up", "condition": "IndexComplete"}));
    assert_eq!(refusal(&by_index, &by_index, &up, "1-2"), "");
    assert!(refusal(&by_index, &by_index, &up, "0-1").contains("needs the files of up"));
    let without_files = down(json!({"name": "up", "files": false}));
    assert_eq!(refusal(&without_files, &without_files, &up, ""), "");
}

#[test]
fn chained_sweeps_keep_their_pairs_of_rows() {
    let up = sweep("up", '1', &json!([]), &ended("Complete", "0-2", &json!([])));
    let down = |table| sweep("down", table, &json!([{"name": "up", "condition": "IndexComplete"}]), &json!({}));
    let corrected = |table| {
        let mut job = down(table);
        let correction =
            TableCorrection { digest: digest('9'), previous_digest: digest(table), indexes: "1".to_owned() };
        rows::correct(&mut job, &correction).unwrap();
        job
    };
    assert_eq!(refusal(&down('2'), &down('2'), &up, "0-2"), "", "as they were paired before");
    assert_eq!(refusal(&corrected('2'), &down('2'), &up, "0-2"), "");
    assert!(refusal(&down('3'), &down('2'), &up, "0-2").contains("different rows"));
    assert!(refusal(&corrected('1'), &down('1'), &up, "0-2").contains("give both the same corrected table"));
}

#[test]
fn a_waiting_sweep_outside_the_repair_keeps_its_pairs_too() {
    let up = |table| sweep("up", table, &json!([]), &json!({}));
    let jobs = [sweep("down", '1', &json!([{"name": "up", "condition": "IndexComplete"}]), &json!({}))];
    let is_allowed = |job: Job| {
        let previous = up('1');
        let draft = Draft {
            job: &job,
            source: Source::Template,
            previous: Some(&previous),
            previous_changes: &[],
            replaces_success: false,
        };
        let stored = |_: &str| Indexes::default();
        let facts = Facts {
            cron_jobs: &BTreeMap::new(),
            jobs: &jobs,
            upstream: &BTreeMap::new(),
            read: &HashMap::new(),
            stored: &stored,
        };
        review(&[draft], &facts).is_ok()
    };
    assert_eq!([is_allowed(up('1')), is_allowed(up('2'))], [true, false]);
}

fn table(values: &str) -> Vec<Row> {
    values.split(' ').map(|value| vec![("REGION".to_owned(), value.to_owned())]).collect()
}

#[test]
fn a_table_can_be_corrected_but_not_rearranged() {
    let compare = |new| rows::compare(&table("eu uss asia"), &table(new)).map(|indexes| indexes.to_string());
    assert_eq!(compare("eu us asia"), Ok("1".to_owned()));
    assert_eq!(compare("eu asia"), Err(rows::Error::Size { old: 3, new: 2 }));
    assert_eq!(compare("eu asia us"), Err(rows::Error::Moved(1)));
    assert!(matches!(
        rows::compare(&table("eu"), &[vec![("ZONE".to_owned(), "eu".to_owned())]]),
        Err(rows::Error::Columns { .. })
    ));

    let pairs = |rows: [(&str, &str); 2]| {
        rows.map(|(sample, file)| vec![("S".to_owned(), sample.to_owned()), ("F".to_owned(), file.to_owned())])
    };
    let old = pairs([("b", "1"), ("c", "2")]);
    assert_eq!(rows::compare(&old, &pairs([("c", "3"), ("b", "4")])), Err(rows::Error::Moved(0)));
    assert_eq!(rows::compare(&old, &pairs([("b", "2"), ("c", "1")])), Ok(Indexes::between(0, 2)));

    let mismatch = |own| rows::first_mismatch(&table("eu us"), &table(own));
    assert_eq!([mismatch("eu us asia"), mismatch("eu.csv us.csv"), mismatch("asia eu us")], [None, None, Some(1)]);

    let mut attempt = sweep("up", '1', &json!([]), &json!({"completedIndexes": "0"}));
    let correction = TableCorrection { digest: digest('9'), previous_digest: digest('1'), indexes: "0-1".to_owned() };
    assert_eq!(rows::correct(&mut attempt, &correction), Err(rows::Error::Succeeded(0)));
}

#[test]
fn a_repeated_task_passes_along_index_complete_and_restarts_other_dependents() {
    let read = |name: &str| json!([{"name": name, "uid": name, "state": "Met", "indexes": "0-2", "version": name}]);
    let jobs = [
        sweep("up", '1', &json!([]), &ended("Complete", "0-2", &json!([]))),
        sweep(
            "each",
            '1',
            &json!([{"name": "up", "condition": "IndexComplete"}]),
            &ended("Complete", "0-2", &read("up")),
        ),
        sweep("merge", '1', &json!([{"name": "each"}]), &ended("Complete", "0-2", &read("each"))),
    ];
    let scope = Scope { indexes: Indexes::between(1, 2), ..Scope::default() };
    let retries = retry::plan_in(&jobs[0], &jobs, &scope).retries;
    assert_eq!(Vec::from_iter(retries.iter().map(|job| tasks::completed(job).to_string())), ["0,2", "0,2", ""]);
    assert!(retries.iter().all(crate::rerun::can_withdraw));
    let lineage = retries[1].status.as_ref().unwrap().lineage.as_ref().unwrap();
    assert_eq!((lineage.origin.as_str(), lineage.inputs.len()), ("", 0), "what it keeps is not outdated");
}

#[test]
fn a_job_that_has_not_started_gets_the_fix_of_its_upload() {
    let jobs = [
        sweep("first", '1', &json!([]), &ended("Complete", "0-2", &json!([]))),
        sweep("waits", '1', &json!([{"name": "first"}]), &json!({})),
    ];
    let names = |fix| {
        let retries = retry::plan_in(&jobs[0], &jobs, &Scope { rerun: true, fix, ..Scope::default() }).retries;
        Vec::from_iter(retries.iter().map(|job| job.name().to_owned()))
    };
    assert_eq!(names(Fix::default()), ["first-r1"]);
    assert_eq!(names(Fix::default().with_uploads(&jobs[0])), ["first-r1", "waits-r1"]);
}

#[test]
fn a_restarted_task_costs_no_other_task_its_checkpoint() {
    let attempt = sweep("up", '1', &json!([]), &json!({"completedIndexes": "0", "checkpoints": {"id": "series"}}));
    let keeps = |stored: &str| {
        let mut attempt = attempt.clone();
        let dropped = tasks::drop_checkpoints(&mut attempt, &Indexes::between(1, 2), &|_| Indexes::known(stored, 3));
        dropped.ok().map(|()| crate::checkpoint::id(&attempt).is_some())
    };
    assert_eq!([keeps("0,2"), keeps("0-1"), keeps("1-2")], [Some(true), Some(false), None]);
}

#[test]
fn skipping_needs_an_unfinished_task_and_leaves_one() {
    let skip = |completed: &str, skipped: &str| {
        let mut attempt = sweep("up", '1', &json!([]), &json!({"completedIndexes": completed}));
        tasks::skip(&mut attempt, &tasks::parse(skipped)?, &Indexes::default())
            .map(|()| tasks::given_up(&attempt).to_string())
    };
    assert_eq!(skip("0", "1-2"), Ok("1,2".to_owned()));
    assert_eq!(skip("0", "0"), Err(tasks::Error::Succeeded(0)));
    assert_eq!(skip("", "0-2"), Err(tasks::Error::NoneLeft));
    assert_eq!(skip("", "3"), Err(tasks::Error::OutOfRange("0-2".to_owned())));
    assert_eq!(skip("", "x"), Err(tasks::Error::Syntax));
}

#[test]
fn a_job_is_accepted_only_if_no_dependent_needs_its_missing_files() {
    let attempt = sweep("up", '1', &json!([]), &json!({"completedIndexes": "0", "succeeded": 1, "resultsId": "id"}));
    let is_allowed = |on: Value, stored: &str| {
        accept::check(&attempt, [&sweep("down", '1', &json!([on]), &json!({}))], &|_| Indexes::known(stored, 3)).is_ok()
    };
    assert!(!is_allowed(json!({"name": "up"}), "0"));
    assert!(!is_allowed(json!({"name": "up", "files": false}), "0-2"), "those of 1 and 2 are from an earlier attempt");
    let whole = sweep("up", '1', &json!([]), &json!({"completedIndexes": "0-2", "succeeded": 3, "resultsId": "id"}));
    let down = sweep("down", '1', &json!([{"name": "up"}]), &json!({}));
    assert_eq!(accept::check(&whole, [&down], &|_| Indexes::between(0, 3)), Ok(()));
    assert!(accept::check_upstream(&down, &BTreeMap::from([("up".to_owned(), whole)])).is_err());
    assert!(is_allowed(json!({"name": "up", "files": false}), "0"));
    assert!(is_allowed(json!({"name": "up", "condition": "Failed"}), "0"));
    assert_eq!(
        [" ", "a\nb", &"x".repeat(301), "by hand"].map(|text| accept::validate(text).is_ok()),
        [false, false, false, true]
    );
}

#[test]
fn a_dependent_that_a_rerun_has_not_reached_follows_only_its_own_upstream() {
    let up = sweep("up", '1', &json!([]), &ended("Complete", "0-2", &json!([])));
    let scope = Scope { rerun: true, ..Scope::default() };
    let mut stopped = retry::plan_in(&up, std::slice::from_ref(&up), &scope).retries.remove(0);
    stopped.metadata.as_mut().unwrap().uid = "up-r1".to_owned();
    stopped.status.as_mut().unwrap().conditions = vec![decode(&json!({"type": "Failed", "status": "True"}))];
    let reader = |name: &str, uid: &str| {
        let read = json!([{"name": "up", "uid": uid, "state": "Met"}]);
        sweep(name, '1', &json!([{"name": "up"}]), &ended("Complete", "0-2", &read))
    };
    let jobs = [stopped, up, reader("down", "up"), reader("older", "an earlier Job of that name")];
    let retries = retry::plan_in(&jobs[0], &jobs, &Scope::default()).retries;
    assert_eq!(Vec::from_iter(retries.iter().map(Object::name)), ["up-r2", "down-r1"]);
    assert!(tasks::completed(&retries[1]).is_empty());
}

#[test]
fn a_plan_follows_skipped_indexes_along_a_chain() {
    let mut up = sweep("up", '1', &json!([]), &ended("Complete", "0", &json!([])));
    up.status.as_mut().unwrap().skipped_indexes = "1,2".to_owned();
    let after = |name: &str| json!([{"name": name, "condition": "IndexComplete"}]);
    let jobs = [
        sweep("second", '1', &after("up"), &json!({})),
        sweep("third", '1', &after("second"), &json!({"completedIndexes": "2"})),
    ];
    let drafts = jobs.each_ref().map(|job| Draft {
        job,
        source: Source::Previous,
        previous: Some(job),
        previous_changes: &[],
        replaces_success: false,
    });
    let upstream = BTreeMap::from([("up".to_owned(), up)]);
    let stored = |_: &str| Indexes::between(0, 1);
    let facts =
        Facts { cron_jobs: &BTreeMap::new(), jobs: &[], upstream: &upstream, read: &HashMap::new(), stored: &stored };
    let runs = review(&drafts, &facts).unwrap().runs;
    assert_eq!([&runs[0].skipped_indexes, &runs[1].skipped_indexes], ["1,2", "1"]);
    assert_eq!(tasks::require_repeated(&runs[0], &Indexes::between(0, 2)), Err(tasks::Error::SkippedUpstream(1)));
    assert_eq!(tasks::require_repeated(&runs[0], &Indexes::between(0, 1)), Ok(()));
}

#[test]
fn a_repair_does_not_pair_tables_that_are_known_to_differ() {
    let up = sweep("up", '1', &json!([]), &ended("Complete", "0-2", &json!([])));
    let mut down = sweep("down", '2', &json!([{"name": "up", "condition": "IndexComplete"}]), &json!({}));
    down.metadata.as_mut().unwrap().annotations.insert(rows::CONFLICTING_TABLES.to_owned(), digest('1'));
    assert!(refusal(&down, &down, &up, "0-2").contains("different rows"));
}

#[test]
fn an_attempt_whose_pods_were_all_rejected_can_be_withdrawn() {
    let can_withdraw = |reason: &str, failed: i32| {
        let status = json!({"startTime": "1970-01-01T00:00:00Z", "waiting": {"reason": reason}, "failed": failed});
        let mut attempt = sweep("up", '1', &json!([]), &status);
        crate::rerun::mark(&mut attempt, "one");
        crate::rerun::can_withdraw(&attempt)
    };
    assert!(can_withdraw("FailedCreate", 0));
    let status = json!({"startTime": "1970-01-01T00:00:00Z", "waiting": {"reason": "FailedCreate"}, "succeeded": 2});
    let repeat = sweep("up", '1', &json!([]), &status);
    assert!(retry::is_idle(&repeat) && resume::is_waiting(&repeat), "a repair replaces it");
    assert!(!can_withdraw("FailedCreate", 1) && !can_withdraw("BackOff", 0));
}
