//! Commands give the same results after finished Pods and Jobs have been deleted or retired.

use std::fs;
use std::process::Command;

use tests::cluster::Daemon;
use tests::patience::{eventually, seconds};
use tests::process::binary;

use super::Site;
use super::log_spool::expect_entries;

impl Site {
    /// Starts `raftsman job WORDS SCRIPT`, and waits until it has printed something.
    fn background(&self, name: &str, words: &str, script: Option<&str>) -> Daemon {
        let mut command = Command::new(binary("raftsman"));
        command.arg("job").args(words.split(' ')).args(script).env("RAFTSMAN_KUBECONFIG", self.client.kubeconfig());
        let process = Daemon::launch(self.members.folder(), name, command);
        eventually(seconds(120), || if self.stdout(name).is_empty() { Err(process.log()) } else { Ok(()) });
        process
    }

    fn stdout(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.stdout"))).unwrap()
    }
}

#[test]
fn commands_lose_nothing_when_pods_and_jobs_vanish() {
    let mut site = Site::start();
    let mut agent = site.agent("n1", &[]);
    let dir = site.members.folder().display().to_string();
    let run = |name: &str, end: &str| {
        let script = format!(
            "i=$JOB_COMPLETION_INDEX; echo start $i; until [ -e /mnt/all.end ] || [ ! -e /mnt/n1 ]; do sleep 0.1; done
            mkdir -p out; echo $i > out/index; echo end $i; {end}"
        );
        let words =
            format!("run --name {name} --array 5 --parallel 1 --collect out -v {dir}:/mnt --image any -- sh -c");
        site.background(name, &words, Some(&script))
    };
    // The lowest failed index is neither the latest of its group of failures, nor in the largest group.
    let mut commands = [
        (run("good", "true"), 0),
        (run("bad", "exit $((i < 2 ? 7 : 9))"), 7),
        (site.background("watch", "watch good", None), 0),
    ];
    // Their watches end, so they see neither the other Pods nor the ends of the Jobs.
    commands.iter().for_each(|(process, _)| process.signal(libc::SIGSTOP));
    site.restart_server(&[]);
    site.release("all");
    site.client.wait_for_job("good", "Complete", seconds(120));
    site.client.wait_for_job("bad", "Failed", seconds(120));
    expect_entries(&site.path("n1/agent/log-spool"), 0);
    let job = |words: &str| site.client.raftsman(&[&["job"], &words.split(' ').collect::<Vec<_>>()[..]].concat());
    let results = || {
        let why: serde_json::Value = serde_json::from_str(&job("why bad -o json").ok()).unwrap();
        let others = [
            "logs good",
            "logs bad --index 3",
            "logs -f good --index 1",
            "watch good",
            "watch bad",
            "retry bad --dry-run",
        ];
        // Which of a group's matching logs is quoted depends on which read ends first.
        let groups = why["failures"].as_array().unwrap().iter();
        let groups: Vec<_> = groups.map(|group| format!("{} {}", group["summary"], group["logsRead"])).collect();
        (groups.join("; "), others.map(job).map(|ran| (ran.code, ran.stdout)))
    };
    let before = results();
    assert!(before.0.contains("exit 9, end *"), "{before:?}");
    assert_eq!(before.1.each_ref().map(|(code, _)| code.unwrap()), [0, 0, 0, 0, 1, 0]);

    agent.kill();
    site.client.kubectl(&["delete", "pods", "-l", "batch.kubernetes.io/job-completion-index in (0,3)"]).ok();
    agent = site.agent("n1", &[]);
    expect_entries(&site.path("n1/agent/pods"), 6);
    assert!(agent.log().contains("need no worker pods=10"), "{}", agent.log());
    assert_eq!(results(), before);
    for name in ["good", "bad"] {
        site.client.kubectl(&["annotate", "job", name, &format!("raftsman.io/generated-name={name}")]).ok();
    }
    job("run --image any -- true").ok();
    site.client.raftsman(&["retirement", "enable", "--jobs", "1", "--min-age", "0s"]).ok();
    for name in ["good", "bad"] {
        site.client.wait_until_gone("job", name, seconds(120));
    }
    expect_entries(&site.path("n1/agent/pods"), 1);
    assert_eq!(results(), before);
    job(&format!("download good {dir}/results")).ok();
    assert_eq!(fs::read_to_string(site.path("results/3/out/index")).unwrap(), "3\n");
    let next = job("run --name next --after good --image any -- true");
    assert!(!next.stderr.contains("does not exist"), "{}", next.stderr);
    next.ok();
    let graph = job("graph next").ok();
    assert!(graph.lines().nth(1).unwrap().split_whitespace().take(3).eq(["good", "Complete", "5/5"]), "{graph}");

    for (process, code) in &mut commands {
        process.signal(libc::SIGCONT);
        let status = eventually(seconds(120), || process.ended().ok_or_else(|| process.log()));
        assert_eq!(status.code(), Some(*code), "{}", process.log());
    }
    let expected: Vec<_> =
        ["end", "start"].iter().flat_map(|word| (0..5).map(move |index| format!("{word} {index}"))).collect();
    for printed in ["good", "bad"].map(|name| site.stdout(name)) {
        let mut lines: Vec<_> = printed.lines().map(|line| line.split_once("] ").unwrap().1).collect();
        lines.sort_unstable();
        assert_eq!(lines, expected);
    }
}

#[test]
fn a_pod_says_when_the_archive_cannot_take_its_whole_log() {
    let site = Site::start();
    let mut agent = site.agent("n1", &[]);
    let pods = ["urandom", "zero"].map(|source| {
        site.submit(source, &format!("head -c 12000000 /dev/{source} | base64 -w 8000"), "", "Never");
        site.client.wait_for_job(source, "Complete", seconds(120));
        site.client.list("pods", &format!("job-name={source}")).remove(0)
    });
    assert!(pods.iter().all(|pod| !pod.to_string().contains("LogExceedsArchive")));

    // As if it had finished under an agent with far higher limits.
    expect_entries(&site.path("n1/agent/log-spool"), 0);
    agent.kill();
    let name = pods[0]["metadata"]["name"].as_str().unwrap();
    let run = site.path("n1/agent/pods").join(pods[0]["metadata"]["uid"].as_str().unwrap()).join("main/0");
    fs::File::create(run.join("output.9")).unwrap().set_len(1 << 30).unwrap();
    let _agent = site.agent("n1", &[]);
    let flagged = site.client.wait_for_condition("pod", name, "LogExceedsArchive", seconds(120));
    assert_eq!(flagged["status"]["containerStatuses"], pods[0]["status"]["containerStatuses"]);

    site.client.raftsman(&["job", "run", "--image", "any", "--", "true"]).ok();
    site.client.raftsman(&["retirement", "enable", "--pods", "1", "--min-age", "0s"]).ok();
    site.client.wait_for_pods("zero", seconds(120), <[serde_json::Value]>::is_empty);
    site.client.raftsman(&["job", "prune"]).ok();
    assert!(site.client.find("pod", name).is_some());
    assert_eq!(["urandom", "zero"].map(|job| site.client.find("job", job).is_some()), [true, false]);

    site.client.kubectl(&["delete", "pods", "--all"]).ok();
    let uids = pods.each_ref().map(|pod| pod["metadata"]["uid"].as_str().unwrap());
    eventually(seconds(120), || {
        let mut paths =
            walkdir::WalkDir::new(site.path("n1")).into_iter().flatten().map(|it| it.path().display().to_string());
        paths.find(|path| uids.iter().any(|uid| path.contains(uid))).map_or(Ok(()), Err)
    });
    for job in ["urandom", "zero"] {
        assert_eq!(site.client.raftsman(&["job", "logs", job]).ok().len(), 16_002_000, "{job}");
    }
}
