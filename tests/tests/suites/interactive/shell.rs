//! `job attach`, `job run -it` and `job run -dit`, on one server.

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster};
use tests::connection::Request;
use tests::patience::seconds;
use tests::process::assert_has;

use super::{DETACH, Tenant};

fn evict(admin: &Client, job: &str) {
    let pod = admin.list("pods", &format!("job-name={job}")).remove(0);
    let name = tests::fields::name(&pod);
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
    let path = format!("/api/v1/namespaces/{}/pods/{name}/eviction", admin.namespace);
    Request::write("POST", &path, &eviction).call(admin.kubeconfig().as_ref()).unwrap();
}

/// Creates the Job of `job run -dit --name dev -- sh -c SCRIPT`, after `change`.
fn create_shell(admin: &Client, tenant: &Tenant, script: &str, change: impl Fn(&mut Value)) {
    let line = format!("raftsman job run -dit --name dev --dry-run -o json --image busybox -- sh -c '{script}'");
    let mut job: Value = serde_json::from_str(&tenant.run(&line).ok()).unwrap();
    change(&mut job["spec"]);
    admin.create(&job);
}

#[test]
fn a_shell_outlives_detaching_and_a_closed_terminal_and_shows_only_its_last_lines() {
    let admin = Cluster::shared("shell-return");
    let tenant = Tenant::add(&admin);
    let mut first = tenant.start_on_terminal("job run -it --name dev --env PS1=ready: --image busybox -- sh");
    first.expect("ready:");
    first.press(&format!("seq 1000 1100; KEPT=42\n{DETACH}"));
    first.assert_exit(0, "job attach dev");

    let mut second = tenant.start_on_terminal("job attach dev");
    second.expect("1100");
    second.expect("ready:");
    second.press("stty cols 1 rows 1\n");
    second.assert_echo("$KEPT", "42");
    second.kill();

    let mut third = tenant.start_on_terminal("job attach dev");
    third.expect("<42>");
    third.expect("ready:");
    assert!(!third.output().contains("1000\r"), "{}", third.output());
    third.press("until [ \"$(stty size)\" = '33 150' ]; do sleep 0.1; done; exit $KEPT\n");
    third.assert_exit(42, "exited with code 42");
}

#[test]
fn a_detached_shell_warns_unless_it_or_its_queue_has_a_time_limit() {
    let admin = Cluster::shared("shell-limit");
    let tenant = Tenant::add(&admin);
    let warns = |flags: &str| {
        let ran = tenant.run(&format!("raftsman job run -dit {flags} --image busybox -- true"));
        let warns = ran.stderr.contains("has no time limit");
        ran.ok();
        warns
    };
    let queue = &admin.namespace;
    admin.raftsman(&["queue", "create", queue, "--cpu", "1"]).ok();
    admin.raftsman(&["queue", "create", &format!("{queue}-short"), "--cpu", "1", "--max-run-time", "1h"]).ok();
    let flags = ["", "--timeout 1h", &format!("--queue {queue}"), &format!("--queue {queue}-short")];
    assert_eq!(flags.map(warns), [true, false, true, false]);
}

#[test]
fn attach_exits_with_the_cause_when_the_pod_is_replaced() {
    let admin = Cluster::shared("shell-replaced");
    let tenant = Tenant::add(&admin);
    // Its exit code 0 must not pass for success.
    let script = "trap \"exit 0\" TERM; echo ready; sleep 600 & wait";
    create_shell(&admin, &tenant, script, |spec| spec["requeueLimit"] = json!(3));
    let mut shell = tenant.start_on_terminal("job attach dev");
    shell.expect("ready");
    evict(&admin, "dev");
    shell.assert_exit(120, "was stopped (");
    // The Pod gives the cause, or the Job if the Pod is already gone.
    let cause = shell.expect("); a replacement");
    assert!(cause.starts_with("EvictionByEvictionAPI") || cause.starts_with("evicted: node "), "{cause}");
    tenant.run("raftsman job cancel dev").ok();

    let mut shell = tenant.start_on_terminal(&format!("job run -it --name own --image busybox -- sh -c '{script}'"));
    shell.expect("ready");
    tenant.run("raftsman job suspend own").ok();
    shell.assert_exit(120, "the Job was suspended");
}

#[test]
fn with_stdin_once_a_disconnect_hangs_up_the_terminal_after_its_output() {
    let admin = Cluster::shared("shell-once");
    let tenant = Tenant::add(&admin);
    let script = "trap \"exit 33\" HUP; echo ready; read word; echo last-$word; sleep 600 & wait";
    create_shell(&admin, &tenant, script, |spec| spec["template"]["spec"]["containers"][0]["stdinOnce"] = json!(true));
    let mut shell = tenant.start_on_terminal("job attach dev");
    shell.expect("has stdinOnce");
    shell.expect("ready");
    shell.press(&format!("words\n{DETACH}"));
    let job = admin.wait_for_job("dev", "Failed", seconds(60));
    assert_eq!(job["status"]["failures"][0]["exitCode"], 33, "{job}");
    assert_has(&tenant.run("raftsman job logs dev").ok(), &["last-words"]);
}

#[test]
fn a_terminal_without_stdin_is_not_hung_up() {
    let admin = Cluster::shared("shell-no-stdin");
    let tenant = Tenant::add(&admin);
    // The silence is longer than that before a hang-up.
    create_shell(&admin, &tenant, "sleep 1; tty", |spec| {
        spec["template"]["spec"]["containers"][0]["stdin"] = json!(false)
    });
    assert_has(&tenant.run("raftsman job logs -f dev").ok(), &["/dev/pts/"]);
}
