//! Global flags, and usage errors that need no cluster.

use tests::cluster::Cluster;
use tests::process::{Ran, example};

use super::{IDLE, assert_has, bash, create_job, sh};

#[test]
fn global_flags_work_in_every_position_and_the_last_one_wins() {
    let client = Cluster::shared("flags");
    create_job(&client, "a", "x", "true", IDLE);
    for line in [
        "raftsman --kubeconfig $K -n $NS job list -o name",
        "raftsman job --kubeconfig=$K -n$NS ls -oname",
        "raftsman -n job jobs --namespace list get job/a --kubeconfig $K -n=$NS --output=name",
        "raftsman --context '' -o name -l team=x job --kubeconfig $K list --namespace $NS",
        "RAFTSMAN_KUBECONFIG=/nonexistent raftsman --kubeconfig $K job list -n $NS -o name",
    ] {
        assert_eq!(sh(&client, &format!("K=$KUBECONFIG; unset KUBECONFIG; {line}")).ok(), "job.batch/a\n", "{line}");
    }
    assert_has(&sh(&client, "raftsman --context gone node list").fails(1), "no context \"gone\"");
    assert_has(&sh(&client, "r version -o yaml").ok(), "server:");
    assert!(!sh(&client, "r version --client").ok().contains("server"));
}

#[test]
fn usage_errors_say_what_is_wrong_before_anything_is_contacted() {
    for (line, problem) in [
        ("-n a token list", "--namespace does not apply to `raftsman token list`"),
        ("--context a agent", "--context does not apply to `raftsman agent`"),
        ("--kubeconfig k agent", "put it after `agent`"),
        ("-n a job lisst", "unrecognized subcommand 'lisst'"),
        ("get jobs", "`raftsman job get`"),
        ("cron next", "--schedule"),
        ("cron next --schedule '61 * * * *'", "--schedule: end of range"),
        ("cron next --schedule @daily --time-zone Mars", "--time-zone"),
        ("cron run a b --follow", "exactly one CronJob"),
        ("-n a job run --mem=4G", "use `--memory 4Gi`"),
        ("job cancel a -- --dry-run", "nothing was done"),
        ("cron delete -- a --dry-run", "nothing was done"),
        ("job retry a EPOCHS=5", "nothing was done"),
        ("job retry a --requeue=3", "pass --requeue to `job run`"),
        ("rm a", "use `raftsman job cancel NAME`"),
        ("job run -o jsn", "a similar value exists"),
        ("job -n", "a value is required"),
        ("job watch a --timeout soon", "expected a duration"),
        ("job logs a --since-time today", "expected an RFC 3339 time"),
        ("job logs a --since 1h --since-time 2026-01-01T00:00:00Z", "cannot be used with"),
        ("cron run a b --name c", "exactly one CronJob"),
        ("job cancel a -A", "cannot be combined with --all-namespaces"),
        ("job cancel --all -n ''", "--namespace is empty"),
        ("job cancel -l 'a in'", "invalid --selector"),
    ] {
        assert_has(&Ran::run(&mut bash(&format!("raftsman {line}"))).fails(2), problem);
    }
}

#[test]
fn an_unset_variable_never_selects_everything() {
    let _turn = tests::turn::LIGHT.take();
    let job = ["cancel", "suspend", "resume", "retry", "watch", "logs"].map(|verb| format!("job {verb}"));
    let cron = ["pause", "resume", "run", "delete", "backfill --from 2026-01-01"].map(|verb| format!("cron {verb}"));
    let node = ["cordon", "uncordon", "drain"].map(|verb| format!("node {verb}"));
    for verb in job.iter().chain(&cron).chain(&node) {
        for (args, problem) in [
            ("$UNSET -A", "specified; pass one or more names"),
            ("\"$UNSET\"", "the name is empty"),
            ("-l \" $UNSET\"", "--selector is empty"),
            ("a -l a=b", "cannot be combined with --selector"),
            ("--all -l \"$UNSET\"", "cannot be used with"),
        ] {
            assert_has(&Ran::run(&mut bash(&format!("raftsman {verb} {args}"))).fails(2), problem);
        }
    }
}

#[test]
fn submit_takes_the_examples_and_explains_a_script() {
    let submit = |path: &str| Ran::run(&mut bash(&format!("raftsman job submit --dry-run {}", example(path))));
    assert_has(&submit("").ok(), "job.batch/pi created");
    assert_has(&submit("../../scripts/demo.sh").fails(1), "for a script, use `raftsman job run");
}

#[test]
fn no_join_token_is_revoked_if_a_word_is_not_an_id() {
    let error = Ran::run(&mut bash("raftsman join-token revoke agent-00000000 -- --dry-run")).fails(1);
    assert_has(&error, "argument 2");
}
