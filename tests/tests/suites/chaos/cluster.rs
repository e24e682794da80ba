//! The cluster under test, and how each step of a script is applied to it. Each member has a small tmpfs as its disk.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use tests::cluster::Daemon;
use tests::members::Members;
use tests::patience::{eventually, seconds};
use tests::peers::peer;
use tests::process::{Ran, binary};
use tests::queue_audit::Audit;
use tests::simulated;
use tests::small_disk::SmallDisk;

use super::script::{MEMBERS, NODES, QUEUES, Step, URGENT};

pub struct Cluster {
    pub members: Members,
    /// `None`: the node is dead.
    pub nodes: Vec<Option<Daemon>>,
    /// Set once the cluster has started.
    pub audit: Option<Audit>,
    disks: Vec<SmallDisk>,
    /// Of each disk that is being kept full, how many percent are free.
    full: [Option<u64>; MEMBERS],
    dead: Option<usize>,
    /// A member that was added and may not vote yet.
    joining: Option<usize>,
    seed: u64,
    began: Instant,
}

impl Cluster {
    pub fn new(seed: u64) -> Cluster {
        let members = simulated::prepare(MEMBERS);
        Cluster {
            members,
            nodes: Vec::new(),
            audit: None,
            disks: Vec::new(),
            full: [None; MEMBERS],
            dead: None,
            joining: None,
            seed,
            began: Instant::now(),
        }
    }

    pub fn start(&mut self) {
        for member in 0..MEMBERS {
            self.disks.push(SmallDisk::mount(&self.members.data_dir(member), "size=256m,mode=700"));
            self.members.launch(member);
        }
        (0..MEMBERS).for_each(|member| self.members.wait_ready(member));
        self.nodes = (0..NODES).map(|node| Some(simulated::add_node(&self.members, &format!("n{node}")))).collect();
        let admin = self.members.admin(0, "default");
        admin.kubectl(&["create", "priorityclass", URGENT, "--value=100"]).ok();
        for (name, quota, _) in QUEUES {
            admin.raftsman(&["queue", "create", name, quota, "--preempt"]).ok();
        }
        self.audit = Some(Audit::start(&self.members, &QUEUES.map(|(name, _, limit)| (name, limit))));
    }

    pub fn note(&self, text: &str) {
        println!("seed {} at {:5.1} s: {text}", self.seed, self.began.elapsed().as_secs_f64());
    }

    pub fn apply(&mut self, step: &Step) {
        if matches!(step, Step::KillMember(_) | Step::FillDisk(..)) {
            // Only three voters survive the loss of one.
            self.wait_for_voters();
        }
        if !matches!(step, Step::Raftsman(_) | Step::Kubectl(_) | Step::Submit(..) | Step::Sleep(_)) {
            self.note(&format!("FAULT {step:?}"));
        }
        match *step {
            Step::Raftsman(ref line) => self.run("raftsman", line, ""),
            Step::Kubectl(ref line) => self.run("kubectl", line, ""),
            Step::Submit(ref namespace, ref manifest) => {
                self.run("raftsman", &format!("job submit - -n {namespace}"), &manifest.to_string());
            }
            Step::Sleep(time) => std::thread::sleep(time),
            Step::KillNode(node) => self.nodes[node].take().unwrap().kill(),
            Step::StartNode(node) => {
                self.nodes[node] = Some(simulated::launch_node(&self.members, &format!("n{node}")))
            }
            Step::KillMember(member) => {
                self.members.kill(member);
                self.dead = Some(member);
            }
            Step::StartMember(member) => {
                self.members.restart(member);
                self.dead = None;
            }
            Step::FillDisk(member, free) => self.full[member] = Some(free),
            Step::FreeDisk(member) => {
                self.full[member] = None;
                self.disks[member].free();
            }
            Step::Backup => self.operate(&["snapshot", "save", &self.snapshot()]),
            Step::Restore { paused } => self.restore(paused),
            Step::AddMember(member) => self.add_member(member),
        }
        // After each step, because a member frees space when its disk is full.
        for (disk, free) in self.disks.iter().zip(self.full) {
            if let Some(percent) = free {
                disk.fill(percent);
            }
        }
    }

    /// Runs a user's command. It may fail: its object may be gone, or a fault may be in its way.
    fn run(&self, program: &str, line: &str, input: &str) {
        let mut command = Command::new("timeout");
        command.arg("15").arg(if program == "kubectl" { peer(program) } else { binary(program) });
        command.args(line.split(' ')).env("KUBECONFIG", self.kubeconfig()).env("HOME", self.members.folder());
        if program == "kubectl" {
            // kubectl does not fail over.
            let is_well = |member: &usize| self.dead != Some(*member) && self.full[*member].is_none();
            command.args(["--server", &self.members.api_url((0..MEMBERS).find(is_well).unwrap())]);
        }
        let ran = Ran::with_input(&mut command, input.as_bytes());
        let said = format!("{}{}", ran.stdout, ran.stderr).trim().replace('\n', "; ");
        self.note(&format!("{program} {line} {input} => {:?} {said}", ran.code));
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.members.pki().join("admin.kubeconfig")
    }

    fn snapshot(&self) -> String {
        self.members.folder().join("backup.snap").display().to_string()
    }

    /// Runs an operator's command against the store until it succeeds.
    fn operate(&self, args: &[&str]) {
        let mut command = Command::new(binary("raftsman"));
        command.args(args).args(["--store-endpoints", &self.members.client_url(0), "--pki-dir"]);
        command.arg(self.members.pki().join("a"));
        eventually(seconds(60), || match Ran::run(&mut command) {
            ran if ran.code == Some(0) => Ok(()),
            ran => Err(ran.to_string()),
        });
    }

    /// Restores the backup on the first member, as docs/operations/backup.md says. The agents keep running.
    fn restore(&mut self, paused: bool) {
        for member in 0..MEMBERS {
            self.members.kill(member);
            fs::remove_dir_all(self.members.data_dir(member).join("store")).unwrap();
        }
        let mut command = Command::new(binary("raftsman"));
        command
            .args(["snapshot", "restore", &self.snapshot(), "--name", "a", "--data-dir"])
            .arg(self.members.data_dir(0));
        command.args(["--initial-cluster", &self.members.initial_cluster([0])]).args((!paused).then_some("--no-pause"));
        Ran::run(&mut command).ok();
        self.members.restart(0);
    }

    fn add_member(&mut self, member: usize) {
        self.wait_for_voters();
        self.operate(&["member", "add", self.members.name(member), "--peer-url", &self.members.peer_url(member)]);
        self.members.launch_as(member, "existing", &[], &[]);
        self.joining = Some(member);
    }

    /// Waits until the member that was added last has its vote. `member list` shows it as a voter from the start.
    pub fn wait_for_voters(&mut self) {
        if let Some(member) = self.joining.take() {
            self.members.wait_ready(member);
        }
    }

    /// The log files of all servers and agents.
    pub fn logs(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.members.folder()).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
    }

    /// Copies the logs to a directory that outlives the test.
    pub fn keep_logs(&self) -> PathBuf {
        let kept = tempfile::Builder::new().prefix(&format!("raftsman-chaos-{}-", self.seed)).tempdir().unwrap().keep();
        for log in self.logs() {
            fs::copy(&log, kept.join(log.file_name().unwrap())).unwrap();
        }
        kept
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter_mut().flatten().for_each(Daemon::kill);
        (0..MEMBERS).for_each(|member| self.members.kill(member));
        // Before `members` removes the directory that they are mounted in.
        self.disks.clear();
    }
}
