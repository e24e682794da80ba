//! What a log contains: whole lines, progress, rising timestamps, and a warning where a long log has lost its middle.

use tests::cluster::Cluster;
use tests::patience::{eventually, seconds};

use super::{Site, archived, assert_has, uid_of, until};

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

impl Site {
    /// Deletes a Job once the archive has its log.
    fn delete_archived(&self, job: &str) {
        let uid = uid_of(&self.client.get("job", job));
        until(|| archived(self.client.data(), &uid).len(), |count| *count == 1);
        self.delete(job);
    }
}

#[test]
fn two_million_short_lines_are_whole_on_the_node_and_in_the_archive() {
    let site = Site::new(Cluster::shared("logs-short-lines"));
    site.submit("long", "echo seed 42; seq 2000000", "");
    site.wait("long", "Complete");
    let numbers = (1..=2_000_000).map(|number| format!("{number}\n"));
    let printed: String = std::iter::once("seed 42\n".to_owned()).chain(numbers).collect();
    assert!(site.kubectl_logs(&["job/long"]).ok() == printed);
    site.delete_archived("long");
    assert!(site.job_logs(&["long"]).ok() == printed);
    assert_eq!(site.job_logs(&["long", "--tail=1"]).ok(), "2000000\n");
}

#[test]
fn a_log_beyond_its_limit_keeps_its_beginning_and_its_end_and_says_what_is_missing() {
    let site = Site::new(Cluster::shared("logs-rotated"));
    site.submit("chatty", "for n in $(seq 6700); do printf '%016000d\\n' $n; done", "");
    site.wait("chatty", "Complete");
    let beginning = site.kubectl_logs(&["job/chatty", "--limit-bytes=10600000"]).ok();
    let notice = beginning.split_once("[raftsman: ").unwrap().1.split_once("]\n").unwrap().0;
    let numbers: Vec<usize> = notice.split([' ', ',']).filter_map(|word| word.parse().ok()).collect();
    let [missing, after] = numbers[..] else { panic!("{notice}") };
    assert!(after >= 10 << 20 && missing < 11 << 20, "{notice}");
    let tail = site.job_logs(&["chatty", "--tail=2"]);
    assert_eq!((tail.stderr.as_str(), tail.code, tail.stdout.len()), ("", Some(0), 32_002));

    site.delete_archived("chatty");
    let all = site.job_logs(&["chatty"]);
    assert_eq!(all.code, Some(1));
    assert_has(&all.stderr, notice);
    let printed: String = (1..=6700).map(|number| format!("{}{number:04}\n", "0".repeat(15_996))).collect();
    assert!(all.stdout.starts_with(&printed[..after]) && all.stdout.ends_with(&printed[after + missing..]));
    // A line that the gap has cut gets a line break.
    assert!((all.stdout.len() + missing).abs_diff(printed.len()) <= 1);
}
