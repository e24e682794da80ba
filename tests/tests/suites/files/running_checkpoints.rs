//! Checkpoints are stored while their task runs.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::{Client, Cluster, Daemon};
use tests::jobs::{ends, is_running, pods};
use tests::members::{Members, Program, Setup};
use tests::patience::{until_ok, wait_for_text, wait_until};
use tests::prerequisites::require_root;
use tests::process::{Ran, assert_has, binary, text};
use tests::quotas::quota;
use tests::small_disk::SmallDisk;

use super::user::User;

/// One server, and a node with its own processes, mounts and boot ID.
struct Site {
    agent: Option<Daemon>,
    boots: u32,
    admin: Client,
    user: User,
    members: Members,
}

impl Site {
    fn without_node() -> Site {
        require_root();
        let members =
            Members::start_with(Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
        let admin = members.admin(0, "default").new_namespace("lab");
        Site { agent: None, boots: 0, user: User::add(&admin), admin, members }
    }

    fn start() -> Site {
        let mut site = Site::without_node();
        site.boot();
        site
    }

    fn boot(&mut self) {
        let folder = self.members.folder();
        self.boots += 1;
        let boot_id = folder.join(format!("boot-{}", self.boots));
        fs::write(&boot_id, format!("00000000-0000-4000-8000-{:012}\n", self.boots)).unwrap();
        let mut command = Command::new("unshare");
        command.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c"]);
        command.arg(r#"mount --bind "$0" /proc/sys/kernel/random/boot_id || exit; "$@" & wait"#).arg(boot_id);
        command.arg(binary("raftsman")).args(["agent", "--node-name", "n1", "--server", &self.members.api_url(0)]);
        command.args(["--checkpoint-interval", "1s", "--eviction-hard", "nodefs.available<1Mi"]);
        command.arg("--kubeconfig").arg(self.members.pki().join("node-n1.kubeconfig"));
        command.arg("--data-dir").arg(folder.join("n1"));
        let mut agent = Daemon::launch(folder, &format!("n1-{}", self.boots), command);
        agent.wait_ready();
        self.agent = Some(agent);
    }

    /// Returns when all of the node's processes are gone.
    fn crash(&mut self) {
        let Some(mut agent) = self.agent.take() else { return };
        let init = fs::read_to_string(format!("/proc/{0}/task/{0}/children", agent.pid())).unwrap_or_default();
        Ran::run(Command::new("kill").args(["-9", init.trim()]));
        wait_until("the node is off", || agent.ended().is_some());
    }

    /// Starts a Job whose script finds the test's directory in `$SITE`, and can wait there with `await FILE`.
    fn submit(&self, flags: &str, script: &str) {
        let site = text(self.members.folder()).to_owned();
        let script = format!("await() {{ until [ -e $SITE/$1 ]; do sleep 0.1; done; }}; {script}");
        self.user.run(&format!("job run -d --name job --checkpoint state/ --env SITE={site} {flags} -- {script}")).ok();
    }

    fn release(&self, name: &str) {
        fs::write(self.members.folder().join(name), "").unwrap();
    }

    fn restart_server(&mut self, flags: &[&str]) {
        self.members.stop(0);
        self.members.launch_as(0, "existing", flags, &[]);
        self.members.wait_ready(0);
    }

    /// Returns when the namespace has no room for any file.
    fn fill_quota(&self) {
        self.admin.create(&quota("full", json!({"raftsman.io/files": "100"})));
        self.user.write("probe", "");
        wait_until("the quota applies", || {
            self.user.write("probe", self.user.read("probe") + "x");
            self.user.run("files upload probe").code != Some(0)
        });
    }

    /// Finds a file in the volume of the node's only Pod.
    fn volume_file(&self, name: &str) -> PathBuf {
        let files = walkdir::WalkDir::new(self.members.folder().join("n1/agent/files/pods")).into_iter().flatten();
        files.map(walkdir::DirEntry::into_path).find(|path| path.ends_with(name)).unwrap()
    }

    fn journal(&self) -> String {
        fs::read_to_string(self.members.folder().join("journal")).unwrap_or_default()
    }

    fn wait_for_why(&self, parts: &[&str]) {
        wait_for_text(parts, || self.user.run("job why job").stdout);
    }

    /// Waits until a file of the current checkpoint has this content.
    fn wait_until_stored(&self, path: &str, content: &str) {
        wait_for_text(&[content], || {
            let _ = fs::remove_dir_all(self.user.path("job"));
            self.user.run("job download job --checkpoint");
            fs::read_to_string(self.user.path(&format!("job/checkpoint/{path}"))).unwrap_or_default()
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.crash();
    }
}

fn copies(admin: &Client) -> Vec<Value> {
    let running = pods(admin, "job").into_iter().filter(is_running);
    running.map(|mut pod| pod["status"]["checkpointCopy"].take()).collect()
}

#[test]
fn a_crash_costs_only_the_work_since_the_last_copy() {
    let mut site = Site::start();
    let script = "cat state/step >> $SITE/journal && exit
        echo best > /dev/termination-log; echo row > out/log; echo one > state/step
        await second; echo two > state/step; sleep 600";
    site.submit("--requeue --collect out/", script);
    site.wait_for_why(&["the stored checkpoint, of Pod job-"]);

    // The second copy is on the node only.
    site.fill_quota();
    site.release("second");
    site.wait_for_why(&["is not up to date", "leave a fifth free"]);
    site.wait_until_stored("state/step", "one");
    site.crash();
    fs::write(site.volume_file("step"), "torn").unwrap();
    site.admin.delete("resourcequota", "full");
    site.boot();

    ends(&site.admin, "job", "Complete");
    assert_eq!(site.journal(), "two\n");
    let download = site.user.run("job download job results");
    assert_eq!((download.stderr.as_str(), site.user.read("results/out/log").as_str()), ("", "row\n"));
    assert_has(&site.user.run("job tasks job").stdout, &["best"]);
}

#[test]
fn what_a_task_writes_after_a_save_continues_with_it() {
    let mut site = Site::start();
    let script = "[ -e state/step ] && exit
        exec 3> out/best; echo head >&3; echo one > state/step
        await evaluate; echo tail >&3
        await report; echo best > /dev/termination-log; sleep 600";
    site.submit("--requeue --collect out/", script);
    site.wait_until_stored("state/step", "one");
    let ledger = site.volume_file("checkpoint-copies");
    let stored_version = || serde_json::from_slice::<Value>(&fs::read(&ledger).unwrap()).unwrap()["output"].take();
    for step in ["evaluate", "report"] {
        let before = stored_version();
        site.release(step);
        wait_until("the output is stored", || stored_version() != before);
    }
    site.crash();
    site.boot();
    ends(&site.admin, "job", "Complete");
    let download = site.user.run("job download job results");
    assert_eq!((download.stderr.as_str(), site.user.read("results/out/best").as_str()), ("", "head\ntail\n"));
    assert_has(&site.user.run("job tasks job").stdout, &["best"]);
}

#[test]
fn output_that_could_not_be_stored_is_written_again() {
    let mut site = Site::start();
    let script = "step=$(cat state/step || echo none); echo $step >> $SITE/journal; [ $step != two ] || exit 0
        [ $step = one ] || { echo one > state/step; await second; }
        echo two > state/step; await evaluate; echo best > out/best; await end";
    site.submit("--requeue --collect out/", script);
    site.wait_until_stored("state/step", "one");
    site.release("second");
    site.wait_until_stored("state/step", "two");
    site.fill_quota();
    site.release("evaluate");
    site.wait_for_why(&["its latest collected files are not stored"]);
    site.crash();
    site.admin.delete("resourcequota", "full");
    site.release("end");
    site.boot();
    ends(&site.admin, "job", "Complete");
    assert_eq!(site.journal(), "none\none\n");
    let download = site.user.run("job download job results");
    assert_eq!((download.stderr.as_str(), site.user.read("results/out/best").as_str()), ("", "best\n"));
}

#[test]
fn only_a_message_from_before_the_save_survives_a_failure() {
    let site = Site::start();
    let script = "step=$(cat state/step || echo 0); echo $step:$(cat /dev/termination-log) >> $SITE/journal
        [ $step != 2 ] || exit 0
        [ $step = 1 ] || { echo best > /dev/termination-log; sleep 0.1; }
        echo $((step + 1)) > state/step
        [ $step = 0 ] || echo error > /dev/termination-log; exit 1";
    site.submit("--retries 2", script);
    ends(&site.admin, "job", "Complete");
    assert_eq!(site.journal(), "0:\n1:best\n2:best\n");
}

#[test]
fn a_copy_gives_way_to_its_tasks_exit_once_that_is_stored() {
    let mut site = Site::start();
    site.admin.create(&quota("small", json!({"raftsman.io/files": "2Mi"})));
    let script = "save() { head -c $1 /dev/urandom > state/model; echo $2 > state/step; }
        if [ ! -e state/step ]; then save 1200k one; await exit; save 1200k two; exit 85; fi
        cat state/step >> $SITE/journal";
    site.submit("--checkpoint-exit-code 85", script);
    site.wait_until_stored("state/step", "one");
    site.restart_server(&["--files-min-free=1Ei"]);
    site.release("exit");
    site.wait_for_why(&["is too full"]);
    site.wait_until_stored("state/step", "one");
    site.restart_server(&[]);
    ends(&site.admin, "job", "Complete");
    assert_eq!(site.journal(), "two\n");
    assert_has(&site.user.run("files list").stderr, &["evicted"]);
}

#[test]
fn a_copy_gives_way_to_its_tasks_results() {
    let site = Site::start();
    site.admin.create(&quota("small", json!({"raftsman.io/files": "2Mi"})));
    let script = "head -c 1200k /dev/urandom > state/model; echo one > state/step
        await end; head -c 1200k /dev/urandom > model";
    site.submit("--collect model", script);
    site.wait_until_stored("state/step", "one");
    site.release("end");
    ends(&site.admin, "job", "Complete");
}

#[test]
fn a_slice_that_always_fails_is_repeated_only_once() {
    let site = Site::start();
    let script = "step=$(cat state/step || echo 0); echo $step >> $SITE/journal
        [ $step != 2 ] || exit 1
        echo $((step + 1)) > state/step; exit 85";
    site.submit("--checkpoint-exit-code 85", script);
    ends(&site.admin, "job", "Failed");
    assert_eq!(site.journal(), "0\n1\n2\n1\n2\n");
}

#[test]
fn a_program_that_saves_every_step_is_copied_too() {
    let mut site = Site::start();
    let script = "step=$(cat state/step) && { echo $step > $SITE/journal; exit; }
        while sleep 0.05; do step=$((step + 1)); echo $step > state/new; mv state/new state/step; done";
    site.submit("--requeue", script);
    wait_until("a copy is stored", || copies(&site.admin).iter().any(|copy| copy["time"].is_string()));
    site.crash();
    site.boot();
    ends(&site.admin, "job", "Complete");
    assert!(site.journal().trim().parse::<u32>().unwrap() > 0);
}

#[test]
fn a_task_that_cannot_load_a_copy_goes_back_without_a_retry() {
    let mut site = Site::start();
    let script = "if [ -e state/model ]; then cat state/model >> $SITE/journal; grep -q good state/model; exit; fi
        echo good > state/model; await tear; exec 3> state/model; echo torn >&3; sleep 600";
    site.submit("--requeue", script);
    site.wait_until_stored("state/model", "good");
    site.release("tear");
    site.wait_until_stored("state/model", "torn");
    site.wait_for_why(&["while the program may have been writing"]);
    site.crash();
    site.boot();
    ends(&site.admin, "job", "Complete");
    assert_eq!(site.journal(), "torn\ngood\n");
    assert!(site.admin.get("job", "job")["status"]["failed"].is_null());
    site.wait_for_why(&["may have had a bad checkpoint", "tries the one before it"]);
}

#[test]
fn an_obstacle_is_shown_while_the_task_runs_on_and_its_last_copy_stays() {
    let mut site = Site::without_node();
    let _disk = SmallDisk::mount(&site.members.folder().join("n1/agent/files"), "size=30m");
    site.boot();
    let script = "echo good > state/model
        await huge; truncate -s 31G state/more
        await large; truncate -s 20M state/more
        await end";
    site.submit("--retries 0", script);
    site.wait_until_stored("state/model", "good");
    site.release("huge");
    site.wait_for_why(&["exceeds the limit of 30 GiB"]);
    site.release("large");
    site.wait_for_why(&["the node's disk has no room for a copy"]);
    site.wait_until_stored("state/model", "good");
    assert!(!site.user.path("job/checkpoint/state/more").exists());
    site.release("end");
    ends(&site.admin, "job", "Complete");
    site.crash();
}

#[test]
fn all_ranks_resume_from_the_copy_of_the_only_one_that_saves() {
    let mut site = Site::start();
    let script = "step=$(cat state/step || echo 0); echo $JOB_COMPLETION_INDEX:$step >> $SITE/journal
        [ $step != 2 ] || exit 0
        await save-$step; [ $JOB_COMPLETION_INDEX = 1 ] || echo $((step + 1)) > state/step; sleep 600";
    site.submit("--array 2 --gang --restart-all --requeue", script);
    for step in 0..2 {
        wait_for_text(&[&format!("0:{step}"), &format!("1:{step}")], || site.journal());
        site.release(&format!("save-{step}"));
        site.wait_until_stored("0/state/step", &(step + 1).to_string());
        assert!(!site.user.path("job/checkpoint/1/state/step").exists(), "the files of rank 0 are not its own");
        site.crash();
        site.boot();
    }
    ends(&site.admin, "job", "Complete");
    assert_has(&site.journal(), &["0:2", "1:2"]);
}

#[test]
fn ranks_that_all_save_resume_from_the_last_whole_set() {
    let mut site = Site::start();
    let script = "rank=$JOB_COMPLETION_INDEX; step=$(cat state/step) && { echo $step >> $SITE/journal; exit; }
        echo first-$rank > state/step; await ahead; [ $rank = 1 ] || echo second > state/step; sleep 600";
    site.submit("--array 2 --gang --restart-all --requeue", script);
    site.wait_until_stored("1/state/step", "first-1");
    site.release("ahead");
    site.wait_for_why(&["the gang's next checkpoint waits for Pod job-1"]);
    site.crash();
    site.boot();
    ends(&site.admin, "job", "Complete");
    assert_has(&site.journal(), &["first-0", "first-1"]);
}

#[test]
fn a_node_that_has_the_checkpoint_does_not_download_it() {
    let site = Site::start();
    let script = "cksum state/model >> $SITE/journal && exit
        trap 'head -c 3M /dev/urandom > state/model; cksum state/model >> $SITE/journal; exit' TERM
        echo up; sleep 600 & wait";
    site.submit("--retries 0", script);
    wait_for_text(&["up"], || site.user.run("job logs job").stdout);
    site.user.run("job suspend job").ok();
    until_ok(|| site.user.run("job download job --checkpoint"));
    let data = site.members.data_dir(0);
    let is_chunk = |object: &std::path::PathBuf| object.file_name().unwrap().len() == 64;
    let chunks: Vec<_> = super::objects(&data).into_iter().filter(is_chunk).collect();
    assert_eq!(chunks.len(), 2);
    chunks.iter().for_each(|chunk| fs::remove_file(data.join(chunk)).unwrap());
    site.user.run("job resume job").ok();
    ends(&site.admin, "job", "Complete");
    let journal = site.journal();
    assert!(matches!(journal.lines().collect::<Vec<_>>()[..], [saved, loaded] if saved == loaded), "{journal}");
}

#[test]
fn the_output_of_an_interrupted_attempt_continues_with_its_checkpoint() {
    let admin = Cluster::shared("checkpoint-output");
    let user = User::add(&admin);
    let script =
        "[ ! -e state/n ] || exit 0; echo best > /dev/termination-log; echo 1 > state/n; echo up; exec sleep 600";
    user.run(&format!("job run -d --name train --checkpoint state/ -- {script}")).ok();
    user.run("job run -d --name pick --after train -- echo got $OUTPUT_TRAIN").ok();
    wait_for_text(&["up"], || user.run("job logs train").stdout);
    user.run("job suspend train").ok();
    until_ok(|| user.run("job download train --checkpoint"));
    user.run("job resume train").ok();
    ends(&admin, "pick", "Complete");
    assert_eq!(user.run("job logs pick").stdout, "got best\n");
}
