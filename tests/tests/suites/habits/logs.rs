//! `job logs` with `--since`, and with several Jobs.

use tests::cluster::Cluster;

use super::{assert_has, create_job, sh};

#[test]
fn since_selects_lines_and_several_jobs_get_prefixes() {
    let client = Cluster::shared("since");
    let script = "echo old; sleep 1; echo new; echo newest";
    create_job(&client, "a", "x", script, "");
    create_job(&client, "b", "x", "echo other", "");
    let followed = sh(&client, "r job logs -f -l team=x --since 1h30m | sed 's/-[a-z0-9]*]/]/' | sort").ok();
    assert_eq!(followed, "[a] new\n[a] newest\n[a] old\n[b] other\n");
    let ran = sh(&client, "r job logs job/b gone a --tail 1 | sed 's/-[a-z0-9]*]/]/'");
    assert_eq!(ran.stdout, "[b] other\n[a] newest\n");
    assert_has(&ran.fails(1), "\"gone\" not found");
    assert_has(&sh(&client, "r job logs -l team=none").fails(1), "no matching Jobs");

    let stamped = sh(&client, "r job logs a --timestamps").ok();
    let second = stamped.lines().nth(1).unwrap().split(' ').next().unwrap();
    for (flags, expected) in [
        (format!("--since-time {second}"), "new\nnewest\n"),
        (format!("--since-time {second} --follow"), "new\nnewest\n"),
        (format!("--since-time {second} --tail 1"), "newest\n"),
        (format!("--since-time {second} --tail 3 -f"), "new\nnewest\n"),
        ("--since 1ns".to_owned(), ""),
        ("--since 0s --tail -1".to_owned(), "old\nnew\nnewest\n"),
    ] {
        assert_eq!(sh(&client, &format!("r job logs a {flags}")).ok(), expected, "{flags}");
    }
}
