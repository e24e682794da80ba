//! `job exec`, and how all three commands find their task.

use tests::cluster::Cluster;
use tests::process::assert_has;

use super::Tenant;

#[test]
fn bytes_the_end_of_input_and_exit_codes_pass_unchanged() {
    let admin = Cluster::shared("exec-pipe");
    let tenant = Tenant::add(&admin);
    tenant.run("raftsman job run -d --name dev --image busybox -- sleep 600").ok();
    let copy =
        "head -c 3000000 /dev/urandom > in; raftsman job exec dev -i -- sh -c 'cat; printf no >&2; exit 7' < in > out";
    let ran = tenant.run(copy);
    assert!(ran.code == Some(7) && ran.stderr.ends_with("no"), "{ran}");
    tenant.run("cmp in out").ok();
    assert_eq!(tenant.run("raftsman job exec dev -- printf '[%s]' '' 'a &=%+' -n é").ok(), "[][a &=%+][-n][é]");
    assert_eq!(tenant.run("echo kept | { raftsman job exec dev -- cat; cat; }").ok(), "kept\n");
    assert_eq!(tenant.run("{ raftsman job exec dev -- yes; echo $? > code; } | head -n 1; cat code").ok(), "y\n141\n");
    for code in [0, 3] {
        let ran = tenant.run(&format!("raftsman job exec dev -- sh -c 'sleep 600 & exit {code}'"));
        assert!(ran.code == Some(code) && ran.stderr.contains("a background process still holds"), "{ran}");
    }
    admin.kubectl(&["exec", "job/dev", "--", "sh", "-c", "sleep 600 &"]).ok();
    tenant.run("raftsman job exec dev -- no-such-command").fails(127);
    // A directory cannot be read, which must not look like an empty input.
    assert_has(&tenant.run("raftsman job exec dev -i -- cat < .").fails(1), &["cannot read stdin"]);

    let longest = format!("raftsman job exec dev -- true {}", format!("'{}' ", "%".repeat(16)).repeat(999));
    tenant.run(&longest).ok();
    assert_has(&tenant.run(&format!("{longest} x")).fails(2), &["1001 words", "at most 1000"]);
    assert_has(&tenant.run("raftsman job exec dev -it -- sh").fails(2), &["needs a terminal"]);
    assert_has(&tenant.run("raftsman job exec dev -c x -- sh").fails(1), &["no container \"x\""]);
    assert_has(&tenant.run("raftsman job attach dev").fails(1), &["no terminal", "job exec dev"]);

    let mut shell = tenant.start_on_terminal("job exec dev -it -- sh");
    shell.press("until [ \"$(stty size)\" = '33 150' ]; do sleep 0.1; done; exit 9\n");
    shell.assert_exit(9, "");
    tenant.run("raftsman job cancel dev").ok();
}

#[test]
fn a_command_waits_for_its_task_in_the_latest_retry() {
    let admin = Cluster::shared("exec-tasks");
    let tenant = Tenant::add(&admin);
    let task = "test $JOB_COMPLETION_INDEX = 0 || { test -n \"$FIXED\" && exec sleep 600; }";
    tenant
        .run(&format!("raftsman job run -d --name train --array 3 --after first --image busybox -- sh -c '{task}'"))
        .ok();
    assert_has(&tenant.run("raftsman job exec train -- true").fails(2), &["3 unfinished tasks", "--index"]);
    assert_has(&tenant.run("raftsman job exec train --index 3 -- true").fails(2), &["from 0 to 2"]);
    let mut waiting = tenant.start("job forward train 0:80 --index 1");
    waiting.expect("waits for first");
    tenant.run("raftsman job run --name first --image busybox -- true").ok();
    waiting.assert_exit(1, "task 1 of Job train has failed");
    tenant.run("raftsman job watch train").fails(1);

    tenant.run("raftsman job retry train --env FIXED=1").ok();
    let ran = tenant.run("raftsman job exec train --index 2 -- printenv JOB_COMPLETION_INDEX");
    assert_has(&ran.stderr, &["train-r1"]);
    assert_eq!(ran.ok(), "2\n");
    assert_has(&tenant.run("raftsman job exec train --index 0 -- true").fails(125), &["task 0", "has succeeded"]);
    tenant.run("raftsman job cancel train").ok();
}

#[test]
fn a_command_that_exceeds_the_memory_limit_says_that_the_task_was_killed() {
    let admin = Cluster::shared("exec-memory");
    let tenant = Tenant::add(&admin);
    tenant.run("raftsman job run -d --name dev --memory 32Mi --image busybox -- sleep 600").ok();
    let error = tenant.run("raftsman job exec dev -- /usr/bin/python3 -c 'b\"x\" * (1 << 30)'").fails(137);
    assert_has(&error, &["Job dev ran out of memory", "whole container was killed"]);
}
