//! What a log contains: whole lines, progress, rising timestamps, and a warning where rotation has dropped something.

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};

use super::{Site, assert_has};

#[test]
fn a_long_line_is_not_mixed_with_the_other_stream() {
    let site = Site::new(Cluster::shared("logs-mixed"));
    site.submit("mixed", "printf %020000d 0; sleep 1; echo note >&2; gate end; echo", "");
    eventually(seconds(120), || match site.kubectl_logs(&["job/mixed"]) {
        ran if ran.stdout.contains("note") => Ok(()),
        ran => Err(ran.to_string()),
    });
    site.open("end");
    site.wait("mixed", "Complete");
    let long = "0".repeat(20_000) + "\n";
    for ran in [site.kubectl_logs(&["job/mixed"]), site.job_logs(&["-f", "mixed"])] {
        assert_eq!(ran.ok(), format!("note\n{long}"));
    }
    assert_eq!(site.kubectl_logs(&["job/mixed", "--tail=1"]).ok(), long);
}

#[test]
fn progress_appears_while_the_container_runs() {
    let site = Site::new(Cluster::shared("logs-progress"));
    site.submit("meter", r"printf '\r1 of 2'; gate next; printf '\r2 of 2'; gate end; printf ' done'", "");
    let pod = site.pod("meter", r#""phase":"Running""#);
    let followers = [site.follow_raw(&pod), site.follow_job("meter")];
    followers.iter().for_each(|follower| follower.wait_for("\r1 of 2"));
    site.open("next");
    eventually(seconds(60), || match site.kubectl_logs(&[&pod]).ok() {
        text if text == "\r1 of 2\r2 of 2" => Ok(()),
        text => Err(text),
    });
    site.open("end");
    for follower in followers {
        assert_eq!(follower.end().ok(), "\r1 of 2\r2 of 2 done");
    }
}

#[test]
fn timestamps_rise_strictly_and_select_lines() {
    let site = Site::new(Cluster::shared("logs-times"));
    site.submit("burst", "seq 500; seq 500 >&2", "");
    site.wait("burst", "Complete");
    let text = site.kubectl_logs(&["job/burst", "--timestamps", "--since=1h"]).ok();
    let times: Vec<&str> = text.lines().map(|line| line.split_once(' ').unwrap().0).collect();
    assert!(times.len() == 1000 && times.is_sorted_by(|a, b| a < b), "{text}");
    assert_eq!(site.kubectl_logs(&["job/burst", "--since-time=2200-01-01T00:00:00Z"]).ok(), "");
}

#[test]
fn all_retained_files_are_read_and_a_dropped_beginning_is_announced() {
    let site = Site::new(Cluster::shared("logs-rotated"));
    site.submit("chatty", "for n in $(seq 3500); do printf '%016000d\\n' $n; done", "");
    site.wait("chatty", "Complete");
    let dropped = "is incomplete: earlier output was dropped by log rotation";
    let all = site.kubectl_logs(&["job/chatty"]);
    assert_has(&all.stderr, dropped);
    let numbers: Vec<u32> = all.ok().lines().map(|line| line.trim_start_matches('0').parse().unwrap()).collect();
    assert!(numbers.len() > 2600 && numbers.iter().copied().eq(numbers[0]..=3500), "{numbers:?}");
    let tail = site.job_logs(&["chatty", "--tail=2"]);
    assert_eq!((tail.stderr.as_str(), tail.code, tail.stdout.len()), ("", Some(0), 32_002));
    assert_has(&site.job_logs(&["chatty"]).fails(1), dropped);
    assert_has(&site.grpc(json!({"pod": site.pod("chatty", ""), "limit_bytes": 1})).ok(), dropped);
}
