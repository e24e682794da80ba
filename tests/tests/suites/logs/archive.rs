//! `raftsman job logs` after the Pods or the Job have been deleted.

use client::{Config, Identity};
use proto::raftsman_v1::{ListLogRunsRequest, LogRunFilter, OutputRequest};
use serde_json::json;
use tests::cluster::{Client, Cluster};
use tests::patience::seconds;

use super::{Site, archived, assert_has, uid_of, until};

#[test]
fn every_option_reads_the_same_after_the_ttl() {
    let site = Site::new(Cluster::shared("archive-options"));
    let script = "echo one $JOB_COMPLETION_INDEX; echo two; printf three";
    let mut job = site.manifest("parts", script, r#""completionMode": "Indexed", "completions": 2"#, "Never");
    job["spec"]["template"]["spec"]["initContainers"] =
        json!([{"name": "fetch", "image": "any", "command": ["/bin/sh", "-c", "echo fetched"]}]);
    site.client.create(&job);
    site.wait("parts", "Complete");
    let stamped = site.job_logs(&["parts", "--index=1", "--timestamps"]).ok();
    let since = format!("--since-time={}", &stamped.lines().nth(1).unwrap()[..30]);
    let options: [&[&str]; 6] = [
        &["--timestamps"],
        &["--tail=2"],
        &["--index=1", &since],
        &["--all-containers"],
        &["--container=fetch"],
        &["--follow", "--index=0"],
    ];
    let read = || options.map(|options| site.job_logs(&[&["parts"], options].concat()).ok());
    let live = read();
    assert_eq!((live[2].as_str(), live[5].as_str()), ("two\nthree", "one 0\ntwo\nthree"));

    let uid = uid_of(&site.client.get("job", "parts"));
    site.client.patch("job", "parts", &json!({"spec": {"ttlSecondsAfterFinished": 0}}));
    site.wait_for_no_pods("parts");
    until(|| archived(site.client.data(), &uid).len(), |count| *count == 4);
    assert_eq!(read(), live);
    assert_has(&site.job_logs(&["parts", "--previous"]).fails(1), "no previous run of container main");
    assert_has(&site.job_logs(&["parts", "-c", "mian"]).fails(1), "choose one of: fetch, main");
    assert_has(&site.job_logs(&["other"]).fails(1), r#"jobs.batch "other" not found"#);

    let file = archived(site.client.data(), &uid).into_iter().find(|path| path.to_str().unwrap().contains("_main_"));
    std::fs::write(file.unwrap(), "damaged").unwrap();
    assert_has(&site.job_logs(&["parts"]).fails(1), "1 archived log(s) are damaged");
}

#[test]
fn pods_that_the_controller_or_a_user_deleted_keep_their_logs() {
    let site = Site::new(Cluster::shared("archive-deleted"));
    site.client.create(&site.manifest("looping", "echo try $try; [ $try = 1 ] || gate never; exit 1", "", "OnFailure"));
    site.submit("cancelled", "trap 'echo bye; exit 1' TERM; echo up; gate never", "");
    site.submit("brief", "echo at once", r#""ttlSecondsAfterFinished": 0"#);
    site.follow_job("cancelled").wait_for("up\n");
    site.delete("cancelled");
    assert_eq!(site.job_logs(&["cancelled"]).ok(), "up\nbye\n");

    site.follow_job("looping").wait_for("try 1\ntry 2\n");
    site.client.patch("job", "looping", &json!({"spec": {"activeDeadlineSeconds": 1}}));
    site.wait("looping", "Failed");
    site.wait_for_no_pods("looping");
    assert_eq!(site.job_logs(&["looping"]).ok(), "try 2\n");
    assert_eq!(site.job_logs(&["looping", "--previous"]).ok(), "try 1\n");
    assert_eq!(site.job_logs(&["looping", "--follow"]).ok(), "try 1\ntry 2\n");

    site.client.wait_until_gone("job", "brief", seconds(120));
    assert_eq!(site.job_logs(&["brief"]).ok(), "at once\n");
}

#[test]
fn each_attempt_keeps_its_own_logs() {
    let site = Site::new(Cluster::shared("archive-attempts"));
    let submit = || site.submit("load", "echo try $try; [ $try != 1 ]", r#""backoffLimit": 0"#);
    submit();
    site.wait("load", "Failed");
    let first = uid_of(&site.client.get("job", "load"));
    site.client.raftsman(&["job", "retry", "load"]).ok();
    site.wait("load-r1", "Complete");
    site.delete("load");
    site.delete("load-r1");
    assert_eq!(site.job_logs(&["load"]).ok(), "try 2\n");
    assert_eq!(site.job_logs(&["load", "--exact"]).ok(), "try 1\n");
    submit();
    site.wait("load", "Complete");
    assert_eq!(site.job_logs(&["load"]).ok(), "try 3\n");
    assert_eq!(site.job_logs(&["load", "--uid", &first]).ok(), "try 1\n");
    assert_eq!(site.job_logs(&["load-r1"]).ok(), "try 2\n");
    assert_has(&site.job_logs(&["load", "--uid=0"]).fails(1), "not found");
    assert_has(&site.job_logs(&["load", "load-r1", "--uid", &first]).fails(2), "exactly one Job name");
}

/// A client for a new ServiceAccount that may get these resources in the admin's namespace.
fn reader(admin: &Client, name: &str, resources: &str) -> client::Client {
    admin.kubectl(&["create", "serviceaccount", name]).ok();
    admin.kubectl(&["create", "role", name, "--verb=get", &format!("--resource={resources}")]).ok();
    let account = format!("--serviceaccount={}:{name}", admin.namespace);
    admin.kubectl(&["create", "rolebinding", name, "--role", name, &account]).ok();
    let identity = Identity::Token(admin.kubectl(&["create", "token", name]).ok().trim().to_owned());
    let config = Config::from_kubeconfig(admin.kubeconfig()).unwrap();
    client::Client::connect(&Config { identity, source: None, ..config }).unwrap()
}

#[test]
fn logs_need_their_permissions_and_end_with_their_namespace() {
    let site = Site::new(Cluster::shared("archive-tenants"));
    let (admin, namespace) = (&site.client, site.client.namespace.as_str());
    site.submit("secret", "echo $try; [ $try = 2 ]", r#""backoffLimit": 1, "ttlSecondsAfterFinished": 0"#);
    let namespace_uid = uid_of(&admin.get("namespace", namespace));
    until(|| archived(admin.data(), &namespace_uid).len(), |count| *count == 2);
    site.wait_for_no_pods("secret");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let [both, jobs, logs] = [("both", "jobs,pods/log"), ("jobs", "jobs"), ("logs", "pods/log")]
        .map(|(name, resources)| reader(admin, name, resources));
    let all = ListLogRunsRequest { namespace: namespace.into(), job: "secret".into(), ..Default::default() };
    let list = |client: &client::Client, request| runtime.block_on(client.list_log_runs(request));
    let first = list(&both, ListLogRunsRequest { limit: 1, ..all.clone() }).unwrap();
    let second = list(&both, ListLogRunsRequest { limit: 1, page: first.next_page.clone(), ..all.clone() }).unwrap();
    assert_eq!((first.runs[0].exit_code, second.runs[0].exit_code, second.next_page.as_str()), (Some(1), Some(0), ""));
    let filter = Some(LogRunFilter { failed: true, ..Default::default() });
    assert_eq!(list(&both, ListLogRunsRequest { filter, ..all.clone() }).unwrap().runs, first.runs);
    let run = &first.runs[0];
    let read = |client: &client::Client| runtime.block_on(client.read_log_run(run.clone(), OutputRequest::default()));
    assert_eq!(runtime.block_on(read(&both).unwrap().next()).unwrap().unwrap().data, b"1\n");
    for denied in [list(&jobs, all.clone()).err(), list(&logs, all.clone()).err(), read(&jobs).err()] {
        assert_eq!(denied.unwrap().reason(), "Forbidden");
    }

    admin.delete("namespace", namespace);
    admin.create_namespace();
    assert_eq!(read(&reader(admin, "next-team", "jobs,pods/log")).err().unwrap().reason(), "Gone");
    assert_has(&site.job_logs(&["secret", "--uid", &run.job_uid]).fails(1), "not found");
    until(|| archived(admin.data(), &namespace_uid), Vec::is_empty);
}
