//! Listing and changing several Jobs at once.

use tests::cluster::Cluster;

use super::{IDLE, assert_has, create_job, json_of, lines, sh};

fn jobs(names: &[&str], suffix: &str) -> String {
    lines("job.batch", names, suffix)
}

#[test]
fn several_names_continue_past_a_missing_one() {
    let client = Cluster::shared("several");
    for name in ["a", "b", "c"] {
        create_job(&client, name, name, "true", IDLE);
    }
    for (verb, suffix) in [("list -o name", ""), ("suspend", " suspended"), ("resume", " resumed")] {
        let ran = sh(&client, &format!("r job {verb} job/b gone a b"));
        assert_eq!(ran.stdout, jobs(&["b", "a"], suffix));
        assert_eq!(ran.fails(1), "raftsman: jobs.batch \"gone\" not found\n");
    }
    assert_eq!(json_of(&client, "r job get a -ojson")["metadata"]["name"], "a");
    assert!(!sh(&client, "r job get a b -o yaml").ok().contains("managedFields"));
    assert_eq!(json_of(&client, "r job list a -ojson")["kind"], "List");
    let table = sh(&client, "r job ls -l 'team in (b)' --no-headers --show-labels").ok();
    assert!(table.starts_with("b ") && table.ends_with("team=b\n") && table.lines().count() == 1, "{table}");

    assert_eq!(json_of(&client, "r job suspend a -o json")["spec"]["suspend"], true);
    assert_eq!(json_of(&client, "r job suspend a b -o json")["items"].as_array().unwrap().len(), 2);
    assert_has(&sh(&client, "r job resume a -o yaml").ok(), "suspend: false");
    assert_eq!(sh(&client, "r job suspend c --dry-run=client").ok(), jobs(&["c"], " suspended (dry run)"));
    assert_eq!(client.get("job", "c")["spec"]["suspend"], false);
    assert_eq!(sh(&client, "r job delete --all --dry-run -o name").ok(), jobs(&["a", "b", "c"], ""));

    // A reader that is gone does not stop the work.
    assert_has(&sh(&client, "r job suspend --all > /dev/full").fails(1), "writing to stdout failed");
    assert_eq!(client.get("job", "c")["spec"]["suspend"], true);

    let piped = sh(&client, "r job list -l team!=c -o name | xargs raftsman -n $NS job cancel").ok();
    assert_eq!(piped, jobs(&["a", "b"], " cancelled"));
    assert_eq!(sh(&client, "r job cancel -l team=none").fails(0), "No Jobs found.\n");
    assert_has(&sh(&client, "r job list -o name").ok(), "job.batch/c");
}

#[test]
fn dependents_are_cancelled_before_the_failure_of_their_dependency_starts_them() {
    for (namespace, selection) in [("cancel-order-all", "--all"), ("cancel-order-names", "a b c")] {
        let client = Cluster::shared(namespace);
        create_job(&client, "a", "x", "true", IDLE);
        for (name, on) in [("b", "a"), ("c", "b")] {
            let spec = format!(r#""dependsOn": [{{"name": "{on}", "condition": "Finished"}}]"#);
            create_job(&client, name, "x", "true", &spec);
        }
        assert_eq!(sh(&client, &format!("r job cancel {selection}")).ok(), jobs(&["c", "b", "a"], " cancelled"));
    }
}

#[test]
fn queued_runs_are_cancelled_before_the_one_that_holds_their_slot() {
    let client = Cluster::shared("cancel-queue");
    sh(&client, "r cron create one --schedule @yearly --concurrency forbid --image busybox -- sleep 600").ok();
    sh(&client, "r cron run one --name a").ok();
    client.wait_for("job", "a", tests::patience::seconds(60), |job| job["status"]["startTime"].is_string());
    sh(&client, "r cron run one --name b; r cron run one --name c").ok();
    assert_eq!(sh(&client, "r job cancel --all").ok(), jobs(&["b", "c", "a"], " cancelled"));
}

#[test]
fn all_namespaces_changes_each_job_in_its_own_namespace() {
    let [one, two] = ["span-a", "span-b"].map(Cluster::shared);
    for client in [&one, &two] {
        create_job(client, "spanning", "spanning", "true", IDLE);
    }
    create_job(&one, "other", "other", "true", IDLE);
    let said = [&one, &two].map(|client| format!("job.batch/spanning suspended in namespace {}\n", client.namespace));
    assert_eq!(sh(&one, "r job suspend -A -l team=spanning").ok(), said.concat());
    assert_eq!(two.get("job", "spanning")["spec"]["suspend"], true);
    assert_eq!(one.get("job", "other")["spec"]["suspend"], false);
    let table = sh(&one, "r job list -A spanning").ok();
    assert!(table.starts_with("NAMESPACE ") && table.lines().count() == 3, "{table}");
    assert_has(&sh(&one, "r job graph -A -l team=spanning").ok(), &format!("Namespace {}:\nJOB", two.namespace));
    let waited = sh(&one, "r job watch -A -l team=spanning --timeout 0").fails(124);
    assert_has(&waited, &format!("Job {}/spanning", one.namespace));
}

#[test]
fn a_selector_retries_a_failed_chain_once_and_then_means_the_retries() {
    let client = Cluster::shared("retry-all");
    // The dependent sorts first, and the server rejects a retry of it alone.
    create_job(&client, "root", "x", "uname -n | grep ^root-r1-", r#""backoffLimit": 0"#);
    create_job(&client, "leaf", "x", "true", r#""dependsOn": [{"name": "root"}]"#);
    create_job(&client, "fine", "x", "true", "");
    let failed = sh(&client, "r job watch --all --timeout 2m").fails(1);
    assert!(failed.contains("Job leaf failed") && failed.contains("Job root failed"), "{failed}");
    assert_eq!(sh(&client, "r job graph leaf -o name").ok(), jobs(&["leaf", "root"], ""));
    assert_eq!(sh(&client, "r job retry leaf root --dry-run -o name").ok(), jobs(&["root-r1", "leaf-r1"], ""));
    assert_has(&sh(&client, "r job retry root 3").fails(1), "No Job was retried");
    assert_eq!(sh(&client, "r job retry -l team=x").ok(), jobs(&["root-r1", "leaf-r1"], " created"));
    let finished = sh(&client, "r job wait -l team=x --timeout 2m -o name").ok();
    assert_eq!(finished, jobs(&["fine", "leaf-r1", "root-r1"], ""));
    assert_eq!(sh(&client, "r job retry --all").fails(0), "None of the selected Jobs has failed.\n");
    assert_eq!(sh(&client, "r job suspend --all").ok(), "");
    let cancelled = sh(&client, "r job list -o name | xargs raftsman -n $NS job cancel -o name").ok();
    assert_eq!(cancelled, jobs(&["fine", "leaf", "leaf-r1", "root", "root-r1"], ""));
}
