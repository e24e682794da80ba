//! Suggested commands act in the namespace and the cluster in which the user asked.

use std::process::Command;

use tests::cluster::{Client, Cluster};
use tests::jobs::{ends, names};
use tests::process::{Ran, binary};

/// Runs a line as a user would paste it. Without flags, it would reach a cluster that does not exist.
fn paste(client: &Client, line: &str) -> Ran {
    let script = format!("raftsman() {{ '{}' \"$@\"; }}; {line}", binary("raftsman").display());
    Ran::run(Command::new("sh").args(["-c", &script]).env("KUBECONFIG", client.data().join("absent")))
}

fn suggested(text: &str) -> Vec<&str> {
    text.split('`').filter(|part| part.starts_with("raftsman ")).collect()
}

#[test]
fn pasted_advice_leaves_a_namesake_in_the_contexts_namespace_alone() {
    let (staging, production) = (Cluster::shared("advice-staging"), Cluster::shared("advice-production"));
    let (namespace, other) = (&staging.namespace, &production.namespace);
    let directory = tempfile::tempdir().unwrap();
    let kubeconfig = directory.path().join("my config");
    let text = std::fs::read_to_string(staging.kubeconfig()).unwrap();
    let text = text.replace("current-context: raftsman", "current-context: elsewhere");
    std::fs::write(&kubeconfig, text.replace("  context:\n", &format!("  context:\n    namespace: {other}\n")))
        .unwrap();
    let cluster = format!("--context raftsman --kubeconfig '{}'", kubeconfig.display());
    let ask = |words: &str| paste(&staging, &format!("raftsman {words} -n {namespace} {cluster}"));

    let cron = |client: &Client, command: &str| {
        let flags = "--replace --suspend --image x --schedule @daily --retries 0";
        let namespace = &client.namespace;
        paste(client, &format!("raftsman cron create load -n {namespace} {cluster} {flags} -- {command}")).ok();
    };
    let run = "load-29018880";
    for (client, command) in [(&production, "sleep 600"), (&staging, "false")] {
        cron(client, command);
        client.raftsman(&["cron", "backfill", "load", "--from=2025-03-05", "--to=2025-03-05T12:00"]).ok();
    }
    ends(&staging, run, "Failed");
    let uid = || production.kubectl(&["get", "job", run, "-o=jsonpath={.metadata.uid}"]).ok();
    let before = uid();

    // In an explanation, below a table, in an error and in a notice.
    let why = ask(&format!("job why {run}")).ok();
    paste(&staging, suggested(&why)[0]).ok();
    let history = ask("cron history load").ok();
    let explained = paste(&staging, history.lines().last().unwrap()).ok();
    assert!(explained.contains(&format!("{namespace}/load")), "{explained}");
    let error = ask("job why load").fails(1);
    assert!(paste(&staging, suggested(&error)[0]).ok().contains("Failed"), "{error}");
    let notice = ask("cron next load").stderr;
    assert_eq!(suggested(&notice), [format!("raftsman cron resume load -n {namespace} {cluster}")]);

    let data = staging.data().display();
    let error = paste(&staging, &format!("raftsman queue show none -n {namespace} --data-dir {data}")).fails(1);
    paste(&staging, suggested(&error)[0]).ok();

    cron(&staging, "true");
    let warning = ask(&format!("job retry {run}")).stderr;
    let [latest] = suggested(&warning)[..] else { panic!("{warning}") };
    ends(&staging, &format!("{run}-r1"), "Failed");
    paste(&staging, latest).ok();
    ends(&staging, &format!("{run}-r2"), "Complete");
    assert_eq!((uid(), names(&production, "jobs")), (before, vec![run.to_owned()]));
    production.raftsman(&["job", "cancel", run]).ok();
}
