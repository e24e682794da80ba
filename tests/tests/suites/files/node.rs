//! What a node does with a Pod's files: the volume, standard input, inputs, and the way from an exit to sealed results.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::os::unix::fs::{chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::{Client, Cluster, Daemon};
use tests::jobs::pods;
use tests::netns::mounts_below;
use tests::patience::{eventually, seconds, wait_for_text, wait_until};
use tests::process::{Ran, assert_has, binary, text};
use tests::turn::LIGHT;

/// `mv` would fall back to copying.
const RENAME: &str = "perl -e 'rename q(src), q(moved) or die $!'";

/// Uploads `src/a` and `stdin` with this content, and the symlink `src/link`. Returns the digest.
fn upload(client: &Client, content: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("src")).unwrap();
    ["src/a", "stdin"].iter().for_each(|name| fs::write(directory.path().join(name), content).unwrap());
    symlink("a", directory.path().join("src/link")).unwrap();
    upload_directory(client, directory.path())
}

fn upload_directory(client: &Client, directory: &Path) -> String {
    client.raftsman(&["files", "upload", &format!("{}:.", text(directory))]).ok().trim().to_owned()
}

fn container(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "any", "command": ["sh", "-ec", script], "workingDir": "/mnt",
           "terminationMessagePolicy": "FallbackToLogsOnError", "volumeMounts": [{"name": "work", "mountPath": "/mnt"}]})
}

/// `pod` has more fields of the Pod's spec.
fn job(name: &str, files: &Value, script: &str, pod: Value) -> Value {
    let mut spec = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
                          "volumes": [{"name": "work", "files": files}], "containers": [container("main", script)]});
    spec.as_object_mut().unwrap().extend(pod.as_object().unwrap().clone());
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
           "spec": {"backoffLimit": 0, "template": {"spec": spec}}})
}

/// Waits for the Job to end with this condition, and returns the status of a Pod.
#[track_caller]
fn ended(client: &Client, name: &str, condition: &str) -> Value {
    let has = |job: &Value, kind: &str| job["status"]["conditions"].to_string().contains(&format!("\"{kind}\""));
    let job = client.wait_for("job", name, seconds(90), |job| has(job, "Complete") || has(job, "Failed"));
    let status = pods(client, name).pop().unwrap_or_default()["status"].take();
    assert!(has(&job, condition), "{name}: {status}");
    status
}

fn download(client: &Client, name: &str) -> TempDir {
    ended(client, name, "Complete");
    let directory = tempfile::tempdir().unwrap();
    client.raftsman(&["job", "download", name, text(directory.path())]).ok();
    directory
}

fn read(directory: &TempDir, path: &str) -> String {
    fs::read_to_string(directory.path().join(path)).unwrap()
}

fn partial(client: &Client, name: &str, path: &str) -> String {
    eventually(seconds(90), || {
        let directory = tempfile::tempdir().unwrap();
        let ran = client.raftsman(&["job", "download", name, text(directory.path()), "--partial"]);
        fs::read_to_string(directory.path().join("partial").join(path)).map_err(|_| ran.to_string())
    })
}

fn wait_for_why(client: &Client, name: &str, parts: &[&str]) {
    wait_for_text(parts, || client.raftsman(&["job", "why", name]).stdout);
}

fn containers_share_a_private_volume(client: &Client, user: u32) {
    let files = json!({"uploads": [upload(client, "old\n"), upload(client, "new\n")], "collect": ["moved", "out/"]});
    let mut sidecar = container("sidecar", "until [ -e asked ]; do sleep 0.1; done; echo side > told; sleep 600");
    sidecar["restartPolicy"] = json!("Always");
    sidecar["volumeMounts"][0]["subPath"] = json!("out");
    let init = container("init", &format!("{RENAME}; chmod +x moved/a; touch -d 2020-01-01 stdin"));
    let pod = json!({"initContainers": [init, sidecar], "securityContext": {"runAsUser": user}});
    let script = "touch out/asked; until [ -s out/told ]; do sleep 0.1; done; cat out/told >> moved/link";
    // The second Job would see anything that the first has changed in the cache.
    for name in ["first", "second"] {
        client.create(&job(name, &files, script, pod.clone()));
        let results = download(client, name);
        assert_eq!([read(&results, "moved/link"), read(&results, "out/told")], ["new\nside\n", "side\n"]);
    }
}

fn the_tools_image_copies_files(client: &Client, user: u32) {
    let tools = json!({"name": "main", "image": "raftsman.io/tools", "command": ["/raftsman-runtime", "hold"],
                       "volumeMounts": [{"name": "v", "mountPath": "/v"}], "securityContext": {"runAsUser": user}});
    let volume = json!({"name": "v", "files": {"uploads": [upload(client, "copied\n")]}});
    let spec = json!({"containers": [tools], "volumes": [volume]});
    client.create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "tools"}, "spec": spec}));
    client.wait_for_condition("pod", "tools", "Ready", seconds(60));
    let run = |args: &[&str], input: &str| {
        client.kubectl_with(&[&["exec", "-i", "tools", "--", "/raftsman-runtime"], args].concat(), input)
    };
    let tar = run(&["tar-create", "/v/src/a"], "").ok();
    run(&["tar-extract", "/v/missing"], &tar).fails(2);
    run(&["tar-extract", "/v"], &tar[..515]).fails(2);
    run(&["tar-extract", "/v"], &tar).ok();
    assert_has(&run(&["tar-extract", "/v"], &tar).fails(2), &["exists"]);
    run(&["tar-extract", "/v", "--force"], &tar).ok();
    assert_eq!(run(&["tar-create", "/v/a"], "").ok(), tar);
    client.delete("pod", "tools");
}

#[test]
fn a_root_node_serves_any_user() {
    let client = Cluster::shared("files-overlay");
    containers_share_a_private_volume(&client, 1234);
    the_tools_image_copies_files(&client, 1234);
}

#[test]
fn a_rootless_node_does_the_same() {
    let (_turn, directory) = (LIGHT.take(), tempfile::tempdir().unwrap());
    chown(directory.path(), Some(65_534), Some(65_534)).unwrap();
    let (mut command, data) = (Command::new("setpriv"), directory.path().join("data"));
    command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
    // The executable may be in a directory that only root can read.
    command.args(["--inh-caps=-all,+dac_read_search", "--ambient-caps=-all,+dac_read_search"]).arg(binary("raftsman"));
    command.args(["dev", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", "--data-dir", text(&data)]);
    let mut daemon = Daemon::launch(directory.path(), "rootless", command);
    daemon.wait_ready();
    let client = Client::at(&data, "default");
    containers_share_a_private_volume(&client, 0);
    the_tools_image_copies_files(&client, 0);
    let cache = json!({"volumes": [{"name": "work", "nodeCache": {}}]});
    for (name, script) in [("cold", "mkdir cached"), ("warm", "rmdir cached")] {
        client.create(&job(name, &Value::Null, script, cache.clone()));
        ended(&client, name, "Complete");
    }
    crate::job_run::flags::expect_unenforced_limits(&client);
}

#[test]
fn stdin_is_a_private_regular_file() {
    let client = Cluster::shared("files-stdin");
    let run = |name: &str, digest: &str| {
        let mut main = container("main", "cat > out; echo changed > /dev/stdin");
        main["stdinUpload"] = json!(digest);
        client.create(&job(name, &json!({"collect": ["out"]}), "", json!({"containers": [main]})));
    };
    let digest = upload(&client, "input\n");
    for name in ["first", "second"] {
        run(name, &digest);
        assert_eq!(read(&download(&client, name), "out"), "input\n");
    }
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("stdin")).unwrap();
    fs::write(directory.path().join("stdin/a"), "").unwrap();
    run("directory", &upload_directory(&client, directory.path()));
    assert_eq!(ended(&client, "directory", "Failed")["reason"], "FilesUnavailable");
    wait_for_why(&client, "directory", &["could not get its files", "no regular file", "Upload the files again"]);
}

#[test]
fn inputs_are_read_only_and_never_silently_missing() {
    let client = Cluster::shared("files-inputs");
    let mut array = job("array", &json!({"collect": ["out"]}), "echo task $JOB_COMPLETION_INDEX > out", json!({}));
    (array["spec"]["completionMode"], array["spec"]["completions"]) = (json!("Indexed"), json!(2));
    client.create(&array);
    ended(&client, "array", "Complete");
    let id = client.get("job", "array")["status"]["resultsId"].take();
    for (name, indexes) in [("all", "0-1"), ("one", "1"), ("more", "1-2")] {
        let files = json!({"resultsOf": id, "indexes": indexes});
        client.create(&job(name, &files, "cat */out; ! touch 1/out 2>/dev/null", json!({})));
    }
    for (name, output) in [("all", "task 0\ntask 1\n"), ("one", "task 1\n")] {
        ended(&client, name, "Complete");
        assert_eq!(client.kubectl(&["logs", &format!("job/{name}")]).ok(), output);
    }
    ended(&client, "more", "Failed");
    wait_for_why(&client, "more", &["FilesUnavailable", "index 2", "Run the Job that it depends on again"]);
}

#[test]
fn a_pod_without_all_its_results_fails_and_leaves_partial_ones() {
    let client = Cluster::shared("files-collect");
    let cases = [
        ("missing", "true", "\"model\" does not exist"),
        ("outside", "ln -s /tmp model", "leaves the volume"),
        ("large", "truncate -s 6G model", "5 GiB"),
        ("crashed", "exit 3", "exit 3"),
    ];
    let files = json!({"collect": ["out/", "model"]});
    for (name, script, _) in cases {
        client.create(&job(name, &files, &format!("echo {name} > out/log; {script}"), json!({})));
    }
    client.create(&job("warned", &files, "mkfifo out/pipe; echo best > epoch-3; ln -s epoch-3 model", json!({})));
    for (name, _, why) in cases {
        assert_eq!(ended(&client, name, "Failed")["reason"] == "CollectFailed", name != "crashed");
        wait_for_why(&client, name, &[why]);
        assert_eq!(client.raftsman(&["job", "why", name]).stdout.contains("--rescue"), name != "crashed");
    }
    for (name, ..) in cases {
        assert_eq!(partial(&client, name, "out/log").trim(), name);
    }
    assert_eq!(read(&download(&client, "warned"), "model"), "best\n");
    assert_has(&ended(&client, "warned", "Complete").to_string(), &["has no files", "out/pipe"]);

    let files = json!({"uploads": [upload(&client, "old")], "collect": ["src/"]});
    client.create(&job(
        "linked",
        &files,
        "echo best > epoch-9; ln -s ../epoch-9 src/best; ln -s /tmp/epoch-9 src/absolute",
        json!({}),
    ));
    let results = download(&client, "linked");
    assert_eq!((read(&results, "src/best"), results.path().join("src/link").is_symlink()), ("best\n".to_owned(), true));
    assert_has(
        &ended(&client, "linked", "Complete").to_string(),
        &["src/absolute", "without its target", "may have old files"],
    );
}

/// Waits until the Job's Pod has exited and cannot store its results. Returns its name, and its volume's directory.
fn wait_until_storing(client: &Client, name: &str) -> (String, PathBuf) {
    wait_for_why(client, name, &["waits for its results to be stored: retrying", "raftsman files list"]);
    let pod = pods(client, name).remove(0);
    assert_eq!(pod["status"]["phase"], "Running");
    let [name, uid] = ["name", "uid"].map(|field| pod["metadata"][field].as_str().unwrap());
    (name.to_owned(), client.data().join("agent/files/pods").join(uid).join("work"))
}

#[test]
fn success_waits_for_the_seal_across_restarts() {
    let mut cluster = Cluster::start(&[]);
    let (client, on_node) = (cluster.client(), cluster.data().join("agent/files"));
    let files = json!({"uploads": [upload(&client, "kept\n")], "collect": ["moved"]});
    super::fill_quota(&client, json!({}));
    let names = ["restarted", "rebooted", "unsynced", "deleted", "late"];
    names.iter().for_each(|name| client.create(&job(name, &files, RENAME, json!({}))));
    let [_, (_, rebooted), (_, unsynced), (deleted, _), (late, _)] =
        names.map(|name| wait_until_storing(&client, name));
    assert_eq!(fs::read_dir(on_node.join("cache")).unwrap().count(), 1);
    client.start_delete("pod", &deleted);
    client.patch("pod", &late, &json!({"spec": {"activeDeadlineSeconds": 1}}));
    ended(&client, "deleted", "Failed");
    assert_eq!(ended(&client, "late", "Failed")["reason"], "DeadlineExceeded");

    cluster.daemon.kill();
    Ran::run(Command::new("umount").args([&rebooted, &unsynced].map(|volume| volume.join("root.d")))).ok();
    fs::write(unsynced.join("complete"), "an earlier boot").unwrap();
    cluster.kill_and_restart(&[]);
    assert_has(
        &ended(&client, "unsynced", "Failed").to_string(),
        &["CollectFailed", "rebooted before they were synced"],
    );
    wait_until_storing(&client, "restarted");
    client.delete("resourcequota", "full");
    for name in ["restarted", "rebooted"] {
        assert_eq!(read(&download(&client, name), "moved/a"), "kept\n");
    }
    for name in ["deleted", "late"] {
        assert_eq!(partial(&client, name, "moved/a"), "kept\n");
    }
    let count = |name: &str| fs::read_dir(on_node.join(name)).unwrap().count();
    wait_until("only the cache and two rescues are left", || {
        ["pods", "spool", "drafts", "trash"].map(count) == [0, 2, 0, 0]
    });
    assert_eq!(mounts_below(&on_node), mounts_below(&on_node.join("spool")));
    for name in ["deleted", "late"] {
        let directory = tempfile::tempdir().unwrap();
        client.raftsman(&["job", "download", name, text(directory.path()), "--rescue"]).ok();
        assert_eq!(read(&directory, "rescue/stdin"), "kept\n");
    }
}
