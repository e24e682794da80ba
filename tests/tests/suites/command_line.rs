//! Our own command line: what it prints, where, and how it ends.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;
use tests::cluster::{Client, Cluster, Daemon, job};
use tests::members::{Members, Program, Setup};
use tests::objects::Selector;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary, example, free_port};

fn raftsman(args: &[&str]) -> Ran {
    Ran::run(Command::new(binary("raftsman")).args(args).env_remove("KUBECONFIG").env("HOME", "/nonexistent"))
}

/// `raftsman dev` in a folder of its own, expected to fail: its one line.
fn refused(folder: &Path, flags: &[&str]) -> String {
    let data = folder.display().to_string();
    let mut args = vec!["dev", "--data-dir", &data, "--listen-client", "127.0.0.1:0"];
    if !flags.contains(&"--listen-api") {
        args.extend(["--listen-api", "127.0.0.1:0"]);
    }
    args.extend(flags);
    let said = raftsman(&args).fails(1);
    let lines: Vec<&str> = said.lines().filter(|line| line.starts_with("raftsman: ")).collect();
    assert_eq!(lines.len(), 1, "{said}");
    lines[0].to_owned()
}

#[test]
fn a_job_is_submitted_watched_listed_and_read() {
    let client = Cluster::shared("cli");
    assert_eq!(client.raftsman(&["job", "submit", &example("pi.yaml")]).ok(), "job.batch/pi created\n");
    let watched = client.raftsman(&["job", "watch", "pi"]).ok();
    assert!(watched.lines().last().unwrap().starts_with("pi   Complete   1/1"), "{watched}");
    assert!(client.raftsman(&["job", "logs", "pi"]).ok().starts_with("3.14159"));
    let listed = client.raftsman(&["job", "list"]).ok();
    assert!(listed.starts_with("NAME   STATUS     COMPLETIONS   DURATION   AGE\npi     Complete   1/1 "), "{listed}");
    assert_eq!(client.raftsman(&["job", "list", "-o", "name"]).ok(), "job.batch/pi\n");
    let json: serde_json::Value = serde_json::from_str(&client.raftsman(&["job", "list", "-o", "json"]).ok()).unwrap();
    assert_eq!(json["items"][0]["kind"], "Job");
    assert!(client.raftsman(&["job", "list", "-o", "yaml"]).ok().contains("kind: Job"));
    assert!(client.raftsman(&["node", "list"]).ok().contains("Ready"));
    let again = client.raftsman(&["job", "submit", &example("pi.yaml")]).fails(1);
    assert!(again.contains("jobs.batch \"pi\" already exists"), "{again}");
    let missing = client.raftsman(&["job", "watch", "nothing"]).fails(1);
    assert!(missing.contains("jobs.batch \"nothing\" not found"), "{missing}");
}

#[test]
fn output_of_several_pods_is_told_apart_and_followed() {
    let client = Cluster::shared("follow");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("job.json");
    std::fs::write(&path, job("many", "echo begin; sleep 1; echo end", r#""completions": 3, "parallelism": 3"#))
        .unwrap();
    client.raftsman(&["job", "submit", &path.display().to_string()]).ok();
    let text = client.raftsman(&["job", "logs", "--follow", "many"]).ok();
    assert_eq!(text.lines().count(), 6, "{text}");
    assert!(text.lines().all(|line| line.starts_with("[many-")), "{text}");
}

#[test]
fn a_drained_node_has_no_pods_and_its_jobs_go_on_when_it_is_back() {
    let cluster = Cluster::start(&["--node-name", "n1"]);
    let client = cluster.client();
    client.create_from(&job("long", "sleep 3600", r#""backoffLimit": 3"#));
    let running = || {
        client.wait_for_all("pods", Selector::Fields("status.phase=Running"), seconds(60), |pods| {
            pods.first().map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).ok_or("no Pod runs".to_owned())
        })
    };
    let first = running();
    let said = client.raftsman(&["node", "drain", "n1"]).ok();
    assert!(said.starts_with("node/n1 cordoned\n") && said.ends_with("node/n1 drained\n"), "{said}");
    assert!(said.contains(&format!("pod/default/{first}")), "{said}");
    assert_eq!(client.list("pods", Selector::Fields("spec.nodeName=n1,status.phase=Running")).first(), None);
    client.kubectl_anywhere(&["uncordon", "n1"]).ok();
    assert_ne!(running(), first);

    client.create_from(&job("plain", "sleep 3600", r#""backoffLimit": 0"#));
    client.wait_for("job", "plain", seconds(60), |job| job["status"]["ready"] == 1);
    let refusal = client.raftsman(&["node", "drain", "n1", "--timeout=1s", "--ignore-daemonsets"]).fails(1);
    tests::process::assert_has(&refusal, &["Job default/plain has too few retries left", "--force"]);
    assert!(!refusal.contains("default/long"), "{refusal}");
    assert_eq!(client.list("pods", "job-name=plain")[0]["metadata"]["deletionTimestamp"], json!(null));
    client.raftsman(&["node", "drain", "n1", "--force"]).ok();
    client.wait_for_job("plain", "Failed", seconds(60));
    client.raftsman(&["node", "drain", "nowhere"]).fails(1);
    let version = client.raftsman(&["version"]).ok();
    let server = format!("at {}\n", cluster.daemon.ready.field("api"));
    assert!(version.starts_with("raftsman ") && version.ends_with(&server), "{version}");
}

#[test]
fn a_terminal_gets_a_progress_bar() {
    let client = Cluster::shared("bar");
    client.create_from(&job("b", "sleep 2", r#""completions": 2, "parallelism": 2"#));
    // script(1) gives the command a terminal.
    let line = format!("{} job watch b --namespace {}", binary("raftsman").display(), client.namespace);
    let mut command = Command::new("script");
    command
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .env("RAFTSMAN_KUBECONFIG", client.kubeconfig());
    let drawn = Ran::run(command.env("TERM", "xterm")).ok();
    assert!(drawn.contains('█') && drawn.contains("2/2") && drawn.contains("succeeded 2, failed 0"), "{drawn}");
}

#[test]
fn exit_codes_tell_what_kind_of_failure() {
    raftsman(&["job", "lisst"]).fails(2);
    raftsman(&["dev", "--nodes", "3"]).fails(2);
    let unknown = raftsman(&["job", "list"]).fails(3);
    assert!(unknown.contains("start `raftsman dev`"), "{unknown}");

    let client = Cluster::shared("codes");
    let kubeconfig = std::fs::read_to_string(client.kubeconfig()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("kubeconfig");
    let shown = path.display().to_string();
    let without: Vec<&str> = kubeconfig.lines().filter(|line| !line.contains("client-")).collect();
    std::fs::write(&path, without.join("\n").replace("  user:\n", "  user: {token: wrong}\n") + "\n").unwrap();
    raftsman(&["job", "list", "--kubeconfig", &shown]).fails(4);
    let address = format!("127.0.0.1:{}", free_port());
    let server = kubeconfig.lines().find(|line| line.contains("server: ")).unwrap();
    std::fs::write(&path, kubeconfig.replace(server, &format!("    server: https://{address}"))).unwrap();
    let away = raftsman(&["job", "list", "--kubeconfig", &shown]).fails(3);
    assert!(away.contains(&address), "{away}");
}

#[test]
fn a_start_that_cannot_be_is_told_in_one_line() {
    let folder = tempfile::tempdir().unwrap();
    let held = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = held.local_addr().unwrap().to_string();
    let line = refused(&folder.path().join("a"), &["--listen-api", &port]);
    assert!(line.contains(&port) && line.contains("--listen-api"), "{line}");

    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    let line = refused(&file.join("data"), &[]);
    assert!(line.contains("--data-dir"), "{line}");

    let config = folder.path().join("config.toml");
    std::fs::write(&config, "[dev]\nlisten-apii = \"127.0.0.1:0\"\n").unwrap();
    let line = refused(&folder.path().join("b"), &["--config", &config.display().to_string()]);
    assert!(line.contains("listen-apii") && line.contains("config.toml"), "{line}");
}

/// As `timeout` sends it: to the process and to its group.
#[test]
fn one_signal_that_comes_twice_is_one() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let args = ["store", "--insecure", "--listen-client", "127.0.0.1:0", "--data-dir", &data];
    let mut store = Daemon::start(folder.path(), "store", &args);
    let begun = Instant::now();
    store.signal(libc::SIGTERM);
    std::thread::sleep(Duration::from_millis(5));
    store.signal(libc::SIGTERM);
    let passed = begun.elapsed();
    let ended = eventually(seconds(60), || store.ended().ok_or_else(|| "it runs".to_owned()));
    // On a machine that busy the second one aborts.
    assert!(ended.code() == Some(0) || passed >= Duration::from_millis(500), "{ended}: {}", store.log());
}

/// As on a disk that is full.
#[test]
fn a_log_that_can_not_be_written_ends_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "exec \"$0\" \"$@\" 2> /dev/full"]).arg(binary("raftsman")).env("RUST_LOG", "debug");
    command.args(["store", "--insecure", "--listen-client", "127.0.0.1:0", "--data-dir", &data]);
    let mut store = Daemon::launch(folder.path(), "store", command);
    store.wait_ready();
    assert_eq!(store.stop(), Some(0));
}

#[test]
fn a_directory_is_held_by_one_process_and_a_strange_or_damaged_one_refused() {
    let mut cluster = Cluster::start(&[]);
    let line = refused(&cluster.data(), &[]);
    assert!(line.contains("in use"), "{line}");
    assert_eq!(cluster.daemon.stop(), Some(0));

    let data = cluster.data().display().to_string();
    let pki = cluster.data().join("pki").display().to_string();
    let store = ["store", "--name", "other", "--data-dir", &data, "--pki-dir", &pki, "--listen-client", "127.0.0.1:0"];
    let line = raftsman(&store).fails(1);
    assert!(line.contains("belongs to member \"dev\", not to \"other\""), "{line}");

    let log = std::fs::read_dir(cluster.data().join("store/log")).unwrap().map(|entry| entry.unwrap().path());
    let written = log.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap();
    let mut bytes = std::fs::read(&written).unwrap();
    let middle = bytes.len() / 3;
    bytes[middle..middle + 20].iter_mut().for_each(|byte| *byte ^= 0xff);
    std::fs::write(&written, bytes).unwrap();
    let line = refused(&cluster.data(), &[]);
    assert!(line.contains("store/log is damaged"), "{line}");
}

#[test]
fn settings_come_from_file_environment_and_flags() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("config.toml");
    let data = folder.path().join("data");
    std::fs::write(
        &config,
        format!("data-dir = {data:?}\nlog-format = \"json\"\n[dev]\nlisten-api = \"127.0.0.1:0\"\n"),
    )
    .unwrap();
    let mut command = Command::new(binary("raftsman"));
    command.args(["dev", "--config"]).arg(&config).env("RAFTSMAN_LISTEN_CLIENT", "127.0.0.1:0");
    let out = std::fs::File::create(folder.path().join("out")).unwrap();
    let err = std::fs::File::create(folder.path().join("err")).unwrap();
    let mut child = command.stdout(out).stderr(err).spawn().unwrap();
    let line = eventually(seconds(60), || {
        let text = std::fs::read_to_string(folder.path().join("out")).unwrap();
        if text.ends_with('\n') { Ok(text) } else { Err(std::fs::read_to_string(folder.path().join("err")).unwrap()) }
    });
    assert!(line.starts_with("ready api=https://127.0.0.1:") && line.lines().count() == 1, "{line}");
    assert!(data.join("admin.kubeconfig").is_file());
    // SAFETY: kill(2) takes plain numbers; the child is ours and not yet waited for.
    unsafe { libc::kill(child.id() as i32, libc::SIGINT) };
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let log = std::fs::read_to_string(folder.path().join("err")).unwrap();
    assert!(log.lines().all(|line| line.starts_with('{')), "{log}");
}

#[test]
fn tokens_are_made_listed_and_revoked_without_a_restart() {
    let client = Cluster::shared("tokens");
    let pki = client.data().join("pki").display().to_string();
    let made = raftsman(&["token", "create", "--pki-dir", &pki, "--user", "mallory", "--group", "system:masters"]).ok();
    let token = made.trim();
    let whoami = || client.kubectl_as(token, &["auth", "whoami"]);
    eventually(seconds(30), || {
        let who = whoami();
        if who.code == Some(0) && who.stdout.contains("mallory") { Ok(()) } else { Err(who.to_string()) }
    });
    let listed = raftsman(&["token", "list", "--pki-dir", &pki]).ok();
    let id = listed.lines().find(|line| line.contains("mallory")).unwrap().split(' ').next().unwrap().to_owned();
    raftsman(&["token", "revoke", "--pki-dir", &pki, &id]).ok();
    eventually(seconds(30), || if whoami().code == Some(0) { Err("still valid".into()) } else { Ok(()) });
}

fn cron_job(name: &str, script: &str) -> serde_json::Value {
    let job: serde_json::Value = serde_json::from_str(&job(name, script, "")).unwrap();
    let spec = json!({"schedule": "0 0 1 1 *", "jobTemplate": {"spec": job["spec"]}});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

#[test]
fn commands_accept_the_names_that_they_print_and_a_finished_job_cannot_be_suspended() {
    let client = Cluster::shared("names");
    client.create(&cron_job("yearly", "echo hello; sleep 1"));
    let cron_job = client.raftsman(&["cron", "list", "-o", "name"]).ok();
    for verb in ["next", "pause", "resume"] {
        client.raftsman(&["cron", verb, cron_job.trim()]).ok();
    }
    let started = client.raftsman(&["cron", "run", "cronjob/yearly"]).ok();
    let backfilled =
        client.raftsman(&["cron", "backfill", "cj/yearly", "--from", "2025-01-01", "--to", "2025-02-01"]).ok();
    let [name, other] = [&started, &backfilled].map(|line| line.strip_suffix(" created\n").unwrap());
    for verb in ["watch", "list", "graph"] {
        client.raftsman(&["job", verb, name]).ok();
    }
    assert_eq!(client.raftsman(&["job", "logs", &name.replace(".batch", "")]).ok(), "hello\n");
    for (verb, code) in [("suspend", 1), ("resume", 0)] {
        let said = client.raftsman(&["job", verb, name]).fails(code);
        assert!(said.contains("it has finished (Complete)"), "{said}");
    }
    assert_eq!(client.get("job", &name["job.batch/".len()..])["spec"]["suspend"], false);
    let error = client.raftsman(&["job", "cancel", "cronjob.batch/yearly"]).fails(2);
    assert!(error.contains("expected NAME or job.batch/NAME"), "{error}");

    // The controller writes its events in order, so any warning is there when this later event is.
    client.raftsman(&["job", "watch", other]).ok();
    client.patch("cronjob", "yearly", &json!({"spec": {"successfulJobsHistoryLimit": 0}}));
    let events = client.wait_for_event_of("CronJob", "yearly", "SuccessfulDelete");
    assert!(!events.contains("UnexpectedJob"), "{events}");
}

#[test]
fn the_pause_of_a_restore_keeps_pods_and_ends_by_one_command() {
    const PAUSED: &str = "raftsman.io/paused-by-restore";
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let (client, other) = (cluster.client(), Client::at(&cluster.data(), "kube-system"));
    let pause = json!({"metadata": {"annotations": {PAUSED: "true"}}, "spec": {"suspend": true}});
    let wait_for_active = |name: &str, count: i64| {
        client.wait_for("job", name, seconds(60), |job| job["status"]["active"].as_i64().unwrap_or(0) == count);
    };
    for name in ["kept", "suspended", "by-kubectl"] {
        client.create(&tests::simulated::job(name, "run=1h", json!({"completions": 2})));
        wait_for_active(name, 1);
        client.patch("job", name, &pause);
        client.wait_for_job(name, "Suspended", seconds(60));
    }
    for (client, name) in [(&other, "restored"), (&client, "paused")] {
        client.create(&cron_job(name, "true"));
        client.patch("cronjob", name, &pause);
    }
    let pods = client.list("pods", "job-name=kept");
    assert!(pods.len() == 1 && pods[0]["metadata"]["deletionTimestamp"].is_null(), "{pods:?}");

    assert_eq!(client.raftsman(&["job", "suspend", "suspended"]).ok(), "job.batch/suspended suspended\n");
    wait_for_active("suspended", 0);
    client.raftsman(&["cron", "pause", "paused"]).ok();
    client.kubectl(&["patch", "job", "by-kubectl", "-p", r#"{"spec":{"suspend":false}}"#]).ok();
    assert!(client.get("job", "by-kubectl")["metadata"]["annotations"][PAUSED].is_null());

    assert_eq!(other.raftsman(&["job", "resume", "--restored"]).ok(), "", "--namespace limits it");
    assert_eq!(client.raftsman(&["job", "resume", "--restored"]).ok(), "job.batch/kept resumed in namespace default\n");
    let mut everywhere = Command::new(binary("raftsman"));
    everywhere.args(["cron", "resume", "--restored", "--kubeconfig", &client.kubeconfig()]);
    let resumed = Ran::run(&mut everywhere).ok();
    assert_eq!(resumed, "cronjob.batch/restored resumed in namespace kube-system\n");
    assert_eq!(other.get("cronjob", "restored")["spec"]["suspend"], false);
    assert_eq!(client.raftsman(&["job", "resume", "--restored"]).ok(), "");
    assert_eq!(client.list("pods", "job-name=kept")[0]["metadata"]["uid"], pods[0]["metadata"]["uid"]);
    client.raftsman(&["job", "resume"]).fails(2);
    client.raftsman(&["job", "resume", "kept", "--restored"]).fails(2);
}

#[test]
fn root_changes_the_tokens_of_a_server_that_runs_as_another_user() {
    const NOBODY: u32 = 65534;
    let folder = tempfile::tempdir().unwrap();
    chown(folder.path(), Some(NOBODY), Some(NOBODY)).expect("this test needs root");
    let (data, program) = (folder.path().join("data"), folder.path().join("raftsman"));
    // The build directory may be closed to other users. A descriptor that root has opened is not.
    std::os::unix::fs::symlink("/proc/self/fd/9", &program).unwrap();
    let pki = data.join("a");
    let [data_text, pki_text] = [&data, &pki].map(|path| path.display().to_string());
    std::fs::create_dir(&data).unwrap();
    chown(&data, Some(NOBODY), Some(NOBODY)).unwrap();
    raftsman(&["pki", "create", "--out", &data_text, "--server", "a=127.0.0.1"]).ok();
    let file = pki.join("tokens.json");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
    let create = ["token", "create", "--pki-dir", &pki_text, "--user", "kim", "--group", "system:masters"];
    let [first, second] = [(); 2].map(|()| raftsman(&create).ok().trim().to_owned());

    let mut command = Command::new("/bin/sh");
    command.args(["-c", "exec setpriv --reuid 65534 --regid 65534 --clear-groups \"$@\" 9< \"$0\""]);
    command.arg(binary("raftsman")).arg(&program).args(["server", "--name", "a", "--pki-dir", &pki_text]);
    command
        .args(["--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0", "--data-dir"])
        .arg(folder.path().join("a"));
    let mut server = Daemon::launch(folder.path(), "server", command);
    server.wait_ready();
    let wait_until = |token: &str, is_valid: bool| {
        let (api, ca) = (server.ready.field("api"), format!("{data_text}/ca.crt"));
        let args = ["--server", &api, "--certificate-authority", &ca, "--token", token, "auth", "whoami"];
        eventually(seconds(30), || {
            let ran = Ran::run(Client::at(&data, "default").kubectl_command(&args).env("KUBECONFIG", "/dev/null"));
            let answered = if is_valid { ran.stdout.contains("kim") } else { ran.stderr.contains("Unauthorized") };
            if answered { Ok(()) } else { Err(ran.to_string()) }
        });
    };
    wait_until(&first, true);
    raftsman(&["token", "revoke", "--pki-dir", &pki_text, &first[3..9]]).ok();
    wait_until(&first, false);
    wait_until(&second, true);
    let kept = std::fs::metadata(&file).unwrap();
    assert_eq!((kept.uid(), kept.gid(), kept.mode() & 0o777), (NOBODY, NOBODY, 0o640));

    // An editor that runs as root may still replace the file with one that the server cannot read.
    chown(&file, Some(0), Some(0)).unwrap();
    wait_until(&second, false);
    assert!(
        server.log().lines().any(|line| line.contains("ERROR") && line.contains("tokens.json")),
        "{}",
        server.log()
    );
    chown(&file, Some(NOBODY), Some(NOBODY)).unwrap();
    wait_until(&second, true);
}

#[test]
fn a_certificate_error_says_what_is_wrong() {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let other = cluster.folder.path().join("other");
    raftsman(&["pki", "create", "--out", &other.display().to_string(), "--server", "a=127.0.0.1"]).ok();
    let own = std::fs::read_to_string(cluster.client().kubeconfig()).unwrap();
    let foreign = std::fs::read_to_string(other.join("admin.kubeconfig")).unwrap();
    let with_foreign = |fields: &[&str]| {
        let line = |text: &str, field: &str| text.lines().find(|line| line.contains(field)).unwrap().to_owned();
        fields.iter().fold(own.clone(), |text, field| text.replace(&line(&own, field), &line(&foreign, field)))
    };
    let cases = [
        (with_foreign(&["certificate-authority-data"]), "the server's certificate is not signed by the CA"),
        (with_foreign(&["client-certificate-data", "client-key-data"]), "the client certificate is not signed by"),
        (
            own.replace("    server: ", "    tls-server-name: other.example\n    server: "),
            "does not include this address",
        ),
    ];
    let path = cluster.folder.path().join("kubeconfig");
    for (kubeconfig, problem) in cases {
        std::fs::write(&path, kubeconfig).unwrap();
        let error = raftsman(&["job", "list", "--kubeconfig", &path.display().to_string()]).fails(3);
        assert!(error.contains(problem) && !error.contains("running?"), "{error}");
    }
    let (store, pki) = (cluster.daemon.ready.field("client"), other.join("a").display().to_string());
    let error = raftsman(&["member", "list", "--store-endpoints", &store, "--pki-dir", &pki]).fails(3);
    assert!(error.contains("not signed by the CA") && !error.contains("running?"), "{error}");
}

#[test]
fn following_logs_continues_at_another_server_and_fails_without_any() {
    let mut members = Members::start_with(Setup { nodes: vec!["n1".into()], ..Setup::of(Program::Server) });
    let _agent = members.agent("n1");
    let client = members.admin(2, "default");
    let (directory, pki) = (members.folder().to_owned(), members.pki());
    let gates = directory.join("gates");
    std::fs::create_dir(&gates).unwrap();
    // Each batch of lines shares a timestamp. The Pod ends by itself if the test does not get that far.
    let script =
        "for n in 1 2 3 4; do seq ${n}00 ${n}99; for _ in $(seq 900); do [ -e /mnt/$n ] || sleep 0.1; done; done";
    let mut counter: serde_json::Value = serde_json::from_str(&job("counter", script, "")).unwrap();
    let pod = &mut counter["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "gates", "hostPath": {"path": gates}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "gates", "mountPath": "/mnt"}]);
    client.create(&counter);
    let follow = |name: &str, kubeconfig: &Path| {
        let mut command = Command::new(binary("raftsman"));
        // Without a cache directory, the CLI keeps to the servers of its kubeconfig.
        command.env_remove("HOME").env_remove("XDG_CACHE_HOME");
        command.envs((name == "learned").then_some(("XDG_CACHE_HOME", &directory)));
        command.args(["job", "logs", "-f", "counter", "--kubeconfig"]).arg(kubeconfig);
        Daemon::launch(&directory, name, command)
    };
    let mut everywhere = follow("everywhere", &pki.join("admin.kubeconfig"));
    let mut only_a = follow("only-a", Path::new(&members.admin(0, "default").kubeconfig()));
    let _learned = follow("learned", Path::new(&members.admin(0, "default").kubeconfig()));
    let wait_for_lines = |name: &str, last: u32| {
        let expected: String = (100..=last).map(|line| format!("{line}\n")).collect();
        eventually(seconds(90), || match std::fs::read_to_string(directory.join(format!("{name}.stdout"))).unwrap() {
            text if text == expected => Ok(()),
            text => Err(text),
        });
    };
    let open = |gate: &str| std::fs::write(gates.join(gate), "").unwrap();
    ["everywhere", "only-a", "learned"].into_iter().for_each(|name| wait_for_lines(name, 199));
    members.kill(0);
    open("1");
    ["everywhere", "learned"].into_iter().for_each(|name| wait_for_lines(name, 299));
    let ended = eventually(seconds(90), || only_a.ended().ok_or_else(|| "it runs".to_owned()));
    assert!(ended.code() == Some(3) && only_a.log().contains(members.host(0)), "{ended}: {}", only_a.log());
    members.restart(0);
    members.stop(1);
    ["2", "3", "4"].into_iter().for_each(open);
    let ended = eventually(seconds(90), || everywhere.ended().ok_or_else(|| "it runs".to_owned()));
    assert_eq!((ended.code(), everywhere.log().as_str()), (Some(0), ""));
    wait_for_lines("everywhere", 499);
}

#[test]
fn a_context_other_than_the_current_one_can_be_named() {
    let client = Cluster::shared("context");
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = dir.path().join("kubeconfig");
    let text = std::fs::read_to_string(client.kubeconfig()).unwrap();
    let (before, after) = text.split_once("current-context:").unwrap();
    let (context, rest) = after.split_once('\n').unwrap();
    std::fs::write(&kubeconfig, format!("{before}current-context: gone\n{rest}")).unwrap();
    let list = |flags: &[&str]| {
        Ran::run(Command::new(binary("raftsman")).args(["job", "list", "--kubeconfig"]).arg(&kubeconfig).args(flags))
    };
    assert!(list(&[]).fails(1).contains("no context \"gone\""));
    list(&["--context", context.trim()]).ok();
}

#[test]
fn a_connection_error_names_every_server_that_was_tried() {
    let directory = tempfile::tempdir().unwrap();
    let (path, servers) =
        (directory.path().join("kubeconfig"), [(); 3].map(|()| format!("http://127.0.0.1:{}", free_port())));
    let cluster = json!({"name": "c", "cluster": {"server": servers.join(",")}});
    let context = json!({"name": "c", "context": {"cluster": "c"}});
    std::fs::write(&path, json!({"current-context": "c", "clusters": [cluster], "contexts": [context]}).to_string())
        .unwrap();
    for command in [&["job", "list"][..], &["job", "watch", "a"], &["version"]] {
        let ran = raftsman(&[command, &["--kubeconfig", path.to_str().unwrap()]].concat());
        assert!(servers.iter().all(|server| ran.stderr.contains(server)), "{ran}");
    }
}
