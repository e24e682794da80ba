//! Second repairs, cancelled reruns, corrected rows and accepted Jobs, with real containers.

use serde_json::Value;
use tests::jobs::ends;
use tests::patience::{wait_for_text, wait_until};
use tests::process::assert_has;

use super::user::User;

/// The runs of 29 February 2016, 2020 and 2024 at 02:00.
const NIGHTS: [&str; 3] = ["24278520", "26382360", "28486200"];
const ALL: &str = "--from 2016-02-01 --to 2024-03-01";
const LAST: &str = "--from 2024-02-01 --to 2024-03-01";
const BLOCK: &str = "trap exit TERM; sleep 600 & wait";

impl User {
    fn step(&self, name: &str, flags: &str, script: &str) -> String {
        let create = format!("r cron create {name} --replace --schedule '0 2 29 2 *' --image busybox --retries 0");
        self.says(&format!("{create} {flags} -- sh -c '{script}'"))
    }

    /// Runs the first advised command that starts with these words.
    fn follow(&self, text: &str, words: &str) {
        let rest = text.split_once(&format!("raftsman {words}")).unwrap_or_else(|| panic!("{text}")).1;
        let command = rest.split(['`', '\n']).next().unwrap();
        self.says(&format!("\"$EXE\" {words}{command}"));
    }

    fn backfill_ends(&self, state: &str) -> Value {
        let newest = || {
            let all: Value = serde_json::from_str(&self.sh("r cron backfills -o json").ok()).unwrap();
            let items = all["items"].as_array().unwrap();
            let rerun = items.iter().find(|item| item["name"].as_str().unwrap().contains("-rerun-"));
            rerun.unwrap_or(&items[0]).clone()
        };
        wait_for_text(&[state], || newest()["state"].to_string());
        newest()
    }

    fn starts(&self, job: &str) {
        wait_until("the Job runs", || self.client.get("job", job)["status"]["ready"] == 1);
    }
}

#[test]
fn a_rerun_is_replaced_cancelled_and_resumed_without_rolling_back_good_nights() {
    let user = User::new("repairs-rerun");
    let [first, second, third] = NIGHTS;
    user.step("extract", "--keep-successful 9", "true");
    user.step("load", "--after extract", "true");
    user.step("rollback", "--after load=Failed", "true");
    user.says(&format!("r cron backfill extract load rollback {ALL} --parallel 3"));
    user.backfill_ends("Succeeded");

    let rerun = format!("r cron backfill extract --rerun {ALL}");
    user.step("extract", "--keep-successful 9", BLOCK);
    assert_has(&user.says(&format!("{rerun} --dry-run")), &["current template", &format!("extract-{first}-r1 (new)")]);
    let started = user.says(&rerun);
    user.starts(&format!("extract-{first}-r1"));
    assert_has(&user.says("r cron pause extract"), &["does not stop the backfill"]);
    user.step("extract", "--keep-successful 9", &format!("case $CRONJOB_SCHEDULED_TIME in 2020*) {BLOCK};; esac"));
    assert_has(&user.says(&rerun), &["Resuming", &format!("extract-{third}-r2 created")]);
    user.says(&format!("r job cancel extract-{first}-r1"));
    ends(&user.client, &format!("rollback-{first}-r1"), "Failed");
    user.starts(&format!("extract-{second}-r2"));

    user.follow(&started, "cron cancel");
    assert_eq!(user.backfill_ends("Cancelled")["done"], 3);
    ends(&user.client, &format!("extract-{second}-r2"), "Failed");
    let grid = user.says("r cron history load -o wide");
    assert_has(&grid, &["Succeeded (later attempt cancelled", "Succeeded (not repeated", "attempt 1 of 3, old code"]);
    assert_eq!(grid.matches("Skipped").count(), 3, "no rollback has run: {grid}");

    user.client.wait_until_gone("job", &format!("load-{third}-r1"), std::time::Duration::from_secs(60));
    assert_has(&user.sh(&format!("r job retry load-{third}")).fails(1), &["it is Complete"]);
    user.says(&format!("r job watch load-{third}"));
    assert!(!user.says(&format!("r job why load-{third}-r1")).contains("its retry"));

    user.step("load", "--after extract", "echo second fix");
    user.step("extract", "--keep-successful 9", "true");
    user.says(&format!("{rerun} --skip-succeeded --parallel 3"));
    assert_eq!(user.backfill_ends("Succeeded")["done"], 9);
    let grid = user.says("r cron history load -o wide");
    assert!(!grid.contains("old code") && !grid.contains("outdated") && grid.matches("Skipped").count() == 3, "{grid}");
}

#[test]
fn a_rerun_without_its_input_is_refused_and_a_renewal_runs_the_current_code() {
    let user = User::new("repairs-inputs");
    let night = NIGHTS[2];
    user.step("extract", "--collect data --keep-successful 0", "echo 1 > data");
    user.step("load", "--after extract", "echo old");
    user.says(&format!("r cron backfill extract load {LAST}"));
    user.backfill_ends("Succeeded");
    user.client.wait_until_gone("job", &format!("extract-{night}"), std::time::Duration::from_secs(60));

    user.step("load", "--after extract", "echo new");
    user.says(&format!("r cron backfill extract {LAST}"));
    wait_for_text(&["outdated"], || user.says("r cron history load"));
    user.follow(&user.says("r cron history load"), "job retry");
    ends(&user.client, &format!("load-{night}-r1"), "Complete");
    assert_eq!(user.sh(&format!("r job logs load-{night}")).ok().trim(), "new");

    let id = user.client.get("job", &format!("load-{night}-r1"))["status"]["dependencies"][0]["resultsId"].clone();
    user.says(&format!("r files delete {id}"));
    user.sh(&format!("r job retry load-{night} --rerun")).fails(1);
    let refusal = user.sh(&format!("r cron backfill load --rerun {LAST} --dry-run")).fails(1);
    assert_has(&refusal, &["nothing was created", &format!("needs the files of extract-{night}")]);
    user.follow(&refusal, "cron backfill");
    ends(&user.client, &format!("load-{night}-r2"), "Complete");
}

#[test]
fn a_hotfix_says_that_it_will_not_last_and_a_rerun_that_it_drops_it() {
    let user = User::new("repairs-hotfix");
    let run = format!("load-{}", NIGHTS[2]);
    user.says("echo 'exit 1' > load.sh");
    user.step("load", "--upload .", "sh load.sh");
    user.says(&format!("r cron backfill load {LAST}"));
    ends(&user.client, &run, "Failed");
    assert_has(
        &user.says(&format!("echo true > load.sh; r job retry {run} --upload .")),
        &["reruns of CronJob load do not"],
    );
    ends(&user.client, &format!("{run}-r1"), "Complete");
    let preview = format!("r cron backfill load --rerun {LAST} --dry-run");
    assert_has(&user.says(&preview), &["does not inherit these changes: upload="]);
    user.step("load", "--upload .", "sh load.sh");
    assert!(!user.says(&preview).contains("does not inherit"));
}

#[test]
fn a_waiting_job_gets_the_fix_of_its_upload() {
    let user = User::new("repairs-waiting");
    let submit = "r job run -d --image busybox --upload .";
    user.says(&format!(
        "echo 'echo old' > lib.sh; {submit} --name prepare -- sh lib.sh
        {submit} --name train --after prepare -- sh -c 'grep -q new lib.sh || {{ {BLOCK}; }}'
        {submit} --name publish --after train -- sh lib.sh"
    ));
    user.starts("train");
    let retry = "echo 'echo new' > lib.sh; r job retry prepare --rerun --upload .";
    let plan = user.says(&format!("{retry} --dry-run"));
    let row = plan.lines().find(|line| line.starts_with("publish-r1 ")).unwrap_or_else(|| panic!("{plan}"));
    assert_has(row, &["new files", "train-r1 (new)", " publish"]);
    user.says(retry);
    user.client.delete("job", "train");
    ends(&user.client, "publish-r1", "Complete");
    assert_eq!(user.sh("r job logs publish").ok().trim(), "new");
}

#[test]
fn chained_sweeps_never_pair_different_rows() {
    let user = User::new("repairs-pairs");
    let run = format!("load-{}", NIGHTS[2]);
    let deploy = |regions: &str, check: &str| {
        let warning = user.step("extract", &format!("--each REGION={regions} --collect data"), "echo $REGION > data");
        let script = format!("{check} && test $(cat /inputs/extract/*/data) = $REGION");
        user.step("load", &format!("--each REGION={regions} --after extract=IndexComplete"), &script);
        warning
    };
    deploy("eu,us", "false");
    user.says(&format!("r cron backfill extract load {LAST}"));
    user.backfill_ends("Failed");
    assert_has(&deploy("asia,eu,us", "true"), &["IndexComplete pairs tasks by index"]);
    let refusal = user.sh(&format!("r job retry {run} --latest")).fails(1);
    assert_has(&refusal, &["different rows"]);
    user.follow(&refusal, "cron backfill");
    ends(&user.client, &format!("{run}-r1"), "Complete");
    let swapped = "r job run -d --image busybox --each REGION=us,eu --after cronjob/extract=IndexComplete -- true";
    assert_has(&user.sh(swapped).fails(2), &["index 0 is REGION=us here and REGION=asia in extract"]);
}

#[test]
fn a_run_between_the_updates_of_two_chained_sweeps_fails_instead_of_pairing_them() {
    let user = User::new("repairs-half-updated");
    let deploy_load = |regions: &str| {
        let flags = format!("--each REGION={regions} --after extract=IndexComplete");
        user.step("load", &flags, "test $(cat /inputs/extract/*/data) = $REGION")
    };
    user.step("extract", "--each REGION=eu,us --collect data", "echo $REGION > data");
    user.says(&format!("r cron backfill extract {LAST}"));
    user.backfill_ends("Succeeded");
    assert_has(&deploy_load("us,eu"), &["the runs of the later step fail"]);
    assert_has(&user.sh(&format!("r cron backfill load {LAST}")).fails(1), &["different rows"]);
    let run = |name: &str| {
        user.says(&format!("r cron run load --name {name}"));
        ends(&user.client, name, "Failed");
        assert_has(&user.says(&format!("r job why {name}")), &["has different rows", "--latest"]);
    };
    run("one-updated");
    // Its last run still has the old rows.
    user.step("extract", "--each REGION=us,eu --collect data", "echo $REGION > data");
    assert!(!deploy_load("us,eu").contains("Warning"));
    run("both-updated");
    user.follow(&user.sh("r job retry both-updated --latest").fails(1), "cron backfill");
    ends(&user.client, &format!("load-{}", NIGHTS[2]), "Complete");
}

#[test]
fn rows_of_a_sweep_are_corrected_skipped_and_repeated() {
    let user = User::new("repairs-rows");
    let sweep = "r job run -d --image busybox --retries 0 --each-row samples.csv --collect out";
    user.says(&format!(
        "printf 'file\\na.txt\\nb.txx\\nc.txx\\n' > samples.csv
        {sweep} --name align -- sh -c 'echo $file | grep txt && echo $file $FIX > out'
        {sweep} --name count --after align=IndexComplete -- sh -c 'grep $file /inputs/align/*/out > out'
        r job run -d --name merge --image busybox --after count -- sh -c 'cat /inputs/count/*/out | xargs'"
    ));
    for job in ["align", "count", "merge"] {
        ends(&user.client, job, "Failed");
    }
    assert_has(&user.says("r job why align"), &["--skip-index"]);
    let edited =
        |edit: &str| user.sh(&format!("sed '{edit}' samples.csv > new.csv; r job retry align --each-row new.csv"));
    assert_has(&edited("/b.txx/d").fails(1), &["index never changes", "--skip-index"]);
    assert_has(&edited("s/a.txt/z.txt/").fails(1), &["index 0 differs, but that task has succeeded"]);

    user.says("sed -i s/b.txx/b.txt/ samples.csv; r job retry align --each-row samples.csv --skip-index 2");
    ends(&user.client, "merge-r1", "Complete");
    assert_eq!(user.sh("r job logs merge").ok().trim(), "a.txt b.txt");
    assert_has(&user.says("r job why count-r1"), &["without the skipped indexes 2"]);

    assert_has(&user.sh("r job retry count --index 2").fails(1), &["is skipped by the sweep that it follows"]);
    assert_has(&user.says("r job retry align --index 1 -e FIX=fixed --dry-run"), &["1 task, skips index 2"]);
    user.says("r job retry align --index 1 -e FIX=fixed");
    ends(&user.client, "merge-r2", "Complete");
    assert_eq!(user.sh("r job logs merge").ok().trim(), "a.txt b.txt fixed");
    assert!(!user.says("r job why merge-r2").contains("Outdated"));
    assert_eq!(
        user.sh("r job download count result > /dev/null; cat result/*/out | xargs").ok().trim(),
        "a.txt b.txt fixed"
    );
}

#[test]
fn an_accepted_step_lets_its_dependents_run_unless_they_need_its_files() {
    let user = User::new("repairs-accept");
    let night = NIGHTS[2];
    user.step("load", "", "false");
    user.step("export", "--collect data", "false");
    user.step("report", "--after load", "true");
    user.step("mail", "--after export", "true");
    user.says(&format!("r cron backfill load export report mail {LAST}"));
    user.backfill_ends("Failed");

    let refusal = user.sh(&format!("r job retry export-{night} --accept 'not needed'")).fails(1);
    assert_has(&refusal, &[&format!("mail-{night} needs the files")]);
    assert_has(&user.sh(&format!("r job retry load-{night} --accept x --memory 1Gi")).fails(1), &["runs nothing"]);
    user.says(&format!("r job retry load-{night} --accept 'loaded by hand'"));
    ends(&user.client, &format!("report-{night}-r1"), "Complete");
    assert_has(&user.says("r cron history load"), &["Succeeded (accepted)", "accepted by ", ": loaded by hand"]);
    assert_has(&user.says("r job history --cron load"), &["loaded by hand"]);
}

#[test]
fn the_earlier_files_of_a_repeated_task_are_not_its_result() {
    let user = User::new("repairs-repeat");
    let script = "test -z \"$FAIL\" && echo $X > out";
    user.says(&format!(
        "r job run --name sweep --image busybox --retries 0 --each X=a,b --collect out -- sh -c '{script}'"
    ));
    user.says("r job retry sweep --index 1 -e FAIL=1");
    ends(&user.client, "sweep-r1", "Failed");
    assert_has(&user.sh("r job download sweep failed").fails(1), &["no complete result for index 1"]);
    assert_has(&user.sh("r job retry sweep --accept fine").fails(1), &["index 1 of sweep was repeated"]);
    user.says("r job retry sweep --skip-index 1");
    ends(&user.client, "sweep-r2", "Complete");
    assert_eq!(user.sh("r job download sweep result > /dev/null; cat result/*/out").ok().trim(), "a");
    assert_has(&user.sh("r job download sweep skipped --index 1").fails(1), &["without the skipped indexes 1"]);
}

#[test]
fn withdrawing_the_rerun_of_a_deleted_job_fails_no_dependent() {
    let user = User::new("repairs-deleted");
    let submit = "r job run --image busybox";
    user.says(&format!("{submit} --name up -- true; {submit} -d --name down --after up --after gate -- true"));
    let state = || user.client.get("job", "down")["status"]["dependencies"][0]["state"].to_string();
    wait_for_text(&["Met"], state);
    user.client.delete("job", "up");
    user.says("r queue create $NS --jobs 1; r queue hold $NS; r job retry up --rerun --queue $NS");
    wait_for_text(&["Waiting"], state);
    assert!(!user.says("r job cancel up-r1").contains("will be deleted"));
    user.says(&format!("{submit} --name gate -- true"));
    wait_for_text(&["The dependency up was deleted"], || user.says("r job why down"));
    user.follow(&user.says("r job why down"), "job retry");
    ends(&user.client, "down", "Complete");
}

#[test]
fn a_backfill_that_is_longer_than_its_queue_is_resumed_in_portions() {
    let user = User::new("repairs-portions");
    user.says("r queue create $NS --jobs 1 --max-length 1");
    user.step("load", "--queue $NS --keep-successful 0", "true");
    let backfill = || user.sh("exec 2>&1; r cron backfill load --from 2000-02-01 --to 2024-03-01 || true").ok();
    user.says("r queue hold $NS");
    assert_has(&backfill(), &["load-15863160 created", "is full"]);
    user.says("r queue resume $NS");
    user.backfill_ends("Interrupted");
    user.client.wait_until_gone("job", "load-15863160", std::time::Duration::from_secs(60));
    assert_has(&backfill(), &["is resumed only for", "load-15863160 has already succeeded"]);
}

#[test]
fn a_withdrawn_attempt_is_never_reported_as_a_success() {
    let user = User::new("repairs-withdrawn");
    user.says("r queue create $NS --jobs 1; r job run --name up --queue $NS --image busybox -- true");
    user.sh("r job run --name down --after up --image busybox --retries 0 -- sh -c 'echo broken; false'").fails(1);
    user.client.delete("job", "down");
    user.says("r queue hold $NS; r job retry up --rerun; r job cancel up");
    ends(&user.client, "down-r1", "Failed");
    user.says("r job watch up");
    assert_has(&user.sh("r job watch down-r1").fails(1), &["cancelled before it started"]);
    assert_has(&user.sh("r job watch down").fails(1), &["not found"]);
    assert_has(&user.says("r job logs down"), &["broken"]);
}

#[test]
fn a_backfill_does_not_take_the_name_from_a_retry_that_it_has_not_seen() {
    let user = User::new("repairs-race");
    let run = format!("load-{}", NIGHTS[2]);
    user.step("load", "--keep-successful 0", "true");
    user.says(&format!("r cron backfill load {LAST}"));
    user.backfill_ends("Succeeded");
    user.client.wait_until_gone("job", &run, std::time::Duration::from_secs(60));
    user.says(&format!("r cron backfill load {LAST} --dry-run -o json > planned.json"));
    user.step("load", "--keep-successful 0", BLOCK);
    user.says(&format!("r job retry {run} --rerun --latest"));
    assert_has(&user.sh("r job submit -f planned.json").fails(1), &[&format!("\"{run}-r1\" already exists")]);
}
