//! One machine: its daemon, which is restarted whenever it ends, and the faults that are in effect on it.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use libc::{SIGABRT, SIGCONT, SIGKILL, SIGSTOP, SIGTERM};
use tests::cluster::Daemon;
use tests::node_faults::FaultFile;
use tests::patience::seconds;
use tests::process::binary;
use tests::sim::{self, Firewall, Machine};

use crate::record::{Event, Health, Journal};

/// Long enough for a write to time out and then commit.
pub const DISK_STALL: Duration = Duration::from_secs(20);
/// The largest clock offset of a healthy machine.
const HEALTHY_OFFSET_MILLIS: i64 = 5_000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Role {
    #[default]
    Spare,
    Joining,
    Server,
    Leaving,
    Retired,
    Node,
}

/// A fault that lasts until it is removed.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    Paused,
    SlowDisk(Duration),
    HungDisk,
    ReadOnlyDisk,
    Firewall(Firewall),
    FreeSpace(u64),
    Stalls(Duration),
    ClockOffset(i64),
    /// Toward the host with this name.
    Blocked(String),
    /// In both directions, from the machine of the users and the observer.
    CutFromUsers,
    Delayed(Machine, Duration),
    PowerLossAtSync(u32),
}

impl Condition {
    fn is_unhealthy(&self) -> bool {
        match self {
            Condition::Blocked(_) | Condition::PowerLossAtSync(_) => false,
            Condition::ClockOffset(millis) => millis.abs() > HEALTHY_OFFSET_MILLIS,
            _ => true,
        }
    }

    fn stalls_disk(&self) -> bool {
        [Condition::SlowDisk(DISK_STALL), Condition::HungDisk].contains(self)
    }
}

#[derive(Default)]
pub struct Host {
    pub name: String,
    pub address: String,
    pub data_dir: PathBuf,
    pub role: Role,
    pub args: Vec<String>,
    /// `FAILPOINTS` for the next start only.
    pub failpoint: Option<String>,
    pub loses_power_at_failpoint: bool,
    /// Whether its agent reads [`Host::faults`].
    pub reads_faults: bool,
    /// How often its daemon has ended.
    pub exits: usize,
    journal: Journal,
    conditions: Vec<Condition>,
    down_until: Duration,
    /// An fsync that began on a slow disk may last until then.
    slow_until: Duration,
    /// As last recorded.
    health: Health,
    process: Option<Process>,
}

struct Process {
    daemon: Daemon,
    log_start: usize,
    is_stopping: bool,
    had_full_disk: bool,
    had_stalled_disk: bool,
    had_read_only_disk: bool,
}

impl Host {
    pub fn new(root: &Path, name: String, address: String, journal: Journal) -> Host {
        Host { data_dir: root.join(&name), name, address, journal, ..Host::default() }
    }

    pub fn machine(&self) -> Machine {
        Machine::at(&self.data_dir)
    }

    pub fn faults(&self) -> FaultFile {
        FaultFile::of(&self.data_dir)
    }

    pub fn url(&self, port: u16) -> String {
        format!("https://{}:{port}", self.address)
    }

    pub fn log_path(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }

    pub fn log(&self) -> String {
        let has_started = self.exits > 0 || self.is_running();
        if has_started { fs::read_to_string(self.log_path()).expect("a daemon's log is text") } else { String::new() }
    }

    pub fn is_in_use(&self) -> bool {
        !matches!(self.role, Role::Spare | Role::Retired)
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn has_sound_disk(&self) -> bool {
        !self.conditions.iter().any(|fault| matches!(fault, Condition::FreeSpace(_) | Condition::PowerLossAtSync(_)))
    }

    pub fn is_ready(&self) -> bool {
        let stdout = || fs::read_to_string(self.data_dir.with_extension("stdout")).unwrap_or_default();
        self.process.as_ref().is_some_and(|process| !process.is_stopping)
            && stdout().lines().any(|line| line.starts_with("ready"))
    }

    pub fn health(&self) -> &Health {
        &self.health
    }

    fn record_health(&mut self) {
        let blocked = self.conditions.iter().filter_map(|condition| match condition {
            Condition::Blocked(to) => Some(to.clone()),
            _ => None,
        });
        let health = Health {
            is_member: matches!(self.role, Role::Joining | Role::Server | Role::Leaving),
            is_healthy: matches!(self.role, Role::Server | Role::Node)
                && self.process.as_ref().is_some_and(|process| !process.is_stopping)
                && !self.conditions.iter().any(Condition::is_unhealthy)
                && sim::now() >= self.slow_until,
            blocked: blocked.collect(),
        };
        if health != self.health {
            self.health = health.clone();
            self.journal.add(Event::Health { machine: self.name.clone(), health });
        }
    }

    /// Notices the daemon's end, and starts it if it should run.
    pub fn supervise(&mut self, env: &[(&str, String)]) {
        self.reap();
        self.record_health();
        let is_held = sim::now() < self.down_until || self.conditions.contains(&Condition::Paused);
        if self.is_running() || is_held || !self.is_in_use() {
            return;
        }
        let mut command = Command::new(binary("raftsman"));
        command.args(&self.args).arg("--data-dir").arg(&self.data_dir).envs(env.iter().cloned());
        command.envs(self.failpoint.take().map(|failpoint| ("FAILPOINTS", failpoint)));
        command.envs(self.reads_faults.then(|| self.faults().env()));
        let log_start = fs::metadata(self.log_path()).map_or(0, |log| log.len() as usize);
        let daemon = Daemon::launch(self.data_dir.parent().expect("it is in the root"), &self.name, command);
        let had_full_disk = self.conditions.iter().any(|condition| matches!(condition, Condition::FreeSpace(_)));
        let had_stalled_disk = self.conditions.iter().any(Condition::stalls_disk);
        let had_read_only_disk = self.conditions.contains(&Condition::ReadOnlyDisk);
        self.process = Some(Process {
            daemon,
            log_start,
            is_stopping: false,
            had_full_disk,
            had_stalled_disk,
            had_read_only_disk,
        });
        self.record_health();
    }

    fn reap(&mut self) {
        let Some(status) = self.process.as_mut().and_then(|process| process.daemon.ended()) else { return };
        let process = self.take_process().expect("it has just ended");
        self.explain(status, &process);
    }

    fn take_process(&mut self) -> Option<Process> {
        let process = self.process.take()?;
        self.exits += 1;
        self.journal.add(Event::Exited { machine: self.name.clone() });
        self.record_health();
        Some(process)
    }

    /// Records the fault that has ended the process, or that none has.
    fn explain(&mut self, status: ExitStatus, process: &Process) {
        let log = self.log().split_off(process.log_start);
        let failpoint = log.lines().find_map(|line| line.strip_prefix("failpoint ")?.split(':').next());
        let error = log.lines().rfind(|line| line.starts_with("raftsman:")).unwrap_or_default();
        let is_armed = self.conditions.iter().any(|condition| matches!(condition, Condition::PowerLossAtSync(_)));
        let record = |kind, detail| self.journal.add(Event::Fault { kind, detail: format!("{} {detail}", self.name) });
        match (status.code(), status.signal(), failpoint) {
            (_, Some(SIGABRT), Some(point)) if self.loses_power_at_failpoint => {
                self.machine().power_off();
                record("power loss at a failpoint", point);
            }
            (_, Some(SIGABRT), Some(point)) => record("crash at a failpoint", point),
            (_, Some(SIGKILL), _) if is_armed => {
                record("power loss at an fsync", "");
                self.journal.add(Event::PoweredOff { machine: self.name.clone() });
            }
            (Some(0), ..) | (_, Some(SIGTERM), _) if process.is_stopping => {}
            (Some(1), ..) if process.had_full_disk && error.contains("No space left") => self.keep_down(seconds(2)),
            (Some(1), ..) if process.had_read_only_disk && error.contains("Read-only") => self.keep_down(seconds(5)),
            (Some(1), ..)
                if process.is_stopping && process.had_stalled_disk && error.contains("store did not stop") => {}
            (Some(1), ..) if self.role == Role::Leaving && error.contains("was removed") => self.role = Role::Retired,
            _ => {
                self.report(format!("ended with {status}: {}", log.lines().last().unwrap_or_default()));
                self.keep_down(seconds(10));
            }
        }
    }

    pub fn report(&self, problem: String) {
        self.journal.add(Event::Broken { machine: self.name.clone(), problem });
    }

    /// Delays its next start.
    pub fn keep_down(&mut self, time: Duration) {
        self.down_until = self.down_until.max(sim::now() + time);
    }

    pub fn kill(&mut self) {
        self.reap();
        if let Some(process) = &mut self.process {
            process.daemon.kill();
        }
        self.take_process();
    }

    pub fn power_off(&mut self) {
        self.reap();
        self.machine().power_off();
        self.journal.add(Event::PoweredOff { machine: self.name.clone() });
        if let Some(mut process) = self.take_process() {
            process.daemon.kill();
        }
    }

    /// Sends SIGTERM, but only once, because a second signal aborts the shutdown.
    pub fn stop(&mut self) {
        if let Some(process) = self.process.as_mut().filter(|process| !process.is_stopping) {
            process.is_stopping = true;
            process.daemon.signal(SIGTERM);
        }
        self.record_health();
    }

    pub fn add(&mut self, condition: &Condition) {
        self.conditions.push(condition.clone());
        self.process.iter_mut().for_each(|process| process.had_stalled_disk |= condition.stalls_disk());
        self.apply(condition, true);
        self.record_health();
    }

    /// If faults of one kind overlap, the newest that remains takes effect again.
    pub fn remove(&mut self, condition: &Condition) {
        let index = self.conditions.iter().position(|other| other == condition).expect("it was added");
        let overlaps = |other: &Condition| match (condition, other) {
            (Condition::Blocked(a), Condition::Blocked(b)) => a == b,
            (Condition::Delayed(a, _), Condition::Delayed(b, _)) => a == b,
            _ => std::mem::discriminant(condition) == std::mem::discriminant(other),
        };
        match (0..self.conditions.len()).rfind(|other| *other != index && overlaps(&self.conditions[*other])) {
            Some(other) => self.apply(&self.conditions[other].clone(), true),
            None => self.apply(condition, false),
        }
        self.reap();
        if let Condition::SlowDisk(max) = self.conditions.remove(index) {
            self.slow_until = self.slow_until.max(sim::now() + max);
        }
    }

    fn apply(&mut self, condition: &Condition, is_on: bool) {
        let (sim, machine, factor) = (self.machine(), self.name.clone(), u32::from(is_on));
        let set_link = if is_on { Machine::block_to } else { Machine::unblock_to };
        match *condition {
            Condition::Paused => {
                self.process.iter().for_each(|process| process.daemon.signal(if is_on { SIGSTOP } else { SIGCONT }));
                self.journal.add(if is_on { Event::Paused { machine } } else { Event::Resumed { machine } });
            }
            Condition::SlowDisk(max) => sim.slow_disk(max * factor),
            Condition::HungDisk if is_on => sim.hang_disk(),
            Condition::HungDisk => sim.repair_disk(),
            Condition::ReadOnlyDisk => {
                self.process.iter_mut().for_each(|process| process.had_read_only_disk = true);
                sim.set_read_only(is_on);
            }
            Condition::Firewall(firewall) => sim.set_firewall(is_on.then_some(firewall)),
            Condition::FreeSpace(bytes) => {
                self.process.iter_mut().for_each(|process| process.had_full_disk = true);
                sim.set_free_space(is_on.then_some(bytes));
            }
            Condition::Stalls(max) => sim.stall_threads(max * factor),
            Condition::ClockOffset(millis) => {
                let millis = millis * i64::from(factor);
                self.journal.add(Event::ClockOffset { machine, millis });
                sim.set_clock_offset(millis);
            }
            Condition::Blocked(ref to) => set_link(&sim, &Machine::at(self.data_dir.with_file_name(to))),
            Condition::CutFromUsers => {
                set_link(&sim, &Machine::script());
                set_link(&Machine::script(), &sim);
            }
            Condition::Delayed(ref to, max) => sim.delay_to(to, max * factor),
            Condition::PowerLossAtSync(nth) => sim.power_off_at_sync(is_on.then_some(nth)),
        }
    }
}
