//! Runs one process at a time, serves its calls, and advances the time when all are idle.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Instant;

use socket2::{Socket, Type};

use crate::disk::{Disks, Version};
use crate::fault::{self, Fault};
use crate::logs::Logs;
use crate::network::Network;
use crate::os::{self, Epoll, context};
use crate::process::Process;
use crate::protocol::{Call, Host, MILLISECOND, NEVER, PROCESS_SOCKET, Response, SECOND};
use crate::world::{Links, MachineId, SCRIPT, START, World};

/// The wall clock at the start: 2030-01-01T00:00:00Z.
const EPOCH: u64 = 1_893_456_000 * SECOND;
/// The limit in real time. Daemons always have timers, so a script that waits forever is no deadlock.
const DEFAULT_MINUTES: u64 = 15;
const SYNC: u64 = MILLISECOND;
/// How often an fsync on a hung disk checks for the repair.
const HUNG_SYNC_POLL: u64 = 100 * MILLISECOND;
/// The epoll token of the socket for faults. The others are process IDs.
const FAULTS: u64 = 0;

pub struct Kernel {
    world: World,
    network: Network,
    disks: Disks,
    logs: Logs,
    processes: BTreeMap<i32, Process>,
    listener: Socket,
    faults: Socket,
    epoll: Epoll,
    outside: [[u64; 2]; 3],
}

impl Kernel {
    pub fn new(seed: u64) -> io::Result<Kernel> {
        let (faults, epoll) = (os::listen(Type::STREAM, fault::SOCKET.as_bytes())?, Epoll::new()?);
        epoll.add(&faults, FAULTS)?;
        Ok(Kernel {
            world: World::new(seed)?,
            network: Network::new()?,
            disks: Disks::default(),
            logs: Logs::new().map_err(context("RAFTSMAN_SIM_LOGS"))?,
            processes: BTreeMap::new(),
            listener: os::listen(Type::SEQPACKET, PROCESS_SOCKET)?,
            faults,
            epoll,
            outside: [0, 1, 2].map(|fd| {
                std::fs::metadata(format!("/proc/self/fd/{fd}")).map_or([0; 2], |file| [file.dev(), file.ino()])
            }),
        })
    }

    /// Runs until the process `script` has ended.
    pub fn run(&mut self, script: i32) -> io::Result<()> {
        self.spawned(script)?;
        let minutes = std::env::var("RAFTSMAN_SIM_MINUTES").map_or(Ok(DEFAULT_MINUTES), |text| text.parse());
        let (minutes, began) =
            (minutes.map_err(io::Error::other).map_err(context("RAFTSMAN_SIM_MINUTES"))?, Instant::now());
        while self.processes.contains_key(&script) {
            if began.elapsed().as_secs() / 60 >= minutes {
                return Err(io::Error::other(format!(
                    "still running after {minutes} real minutes (RAFTSMAN_SIM_MINUTES)"
                )));
            }
            self.poll()?;
            let active = self.processes.iter().filter(|(_, process)| !process.is_paused);
            let runnable: Vec<_> = active.clone().filter(|(_, process)| process.until <= self.world.now).collect();
            if runnable.is_empty() {
                let next = active.map(|(_, process)| process.until).chain(self.network.next_timer()).min();
                let deadlock = || io::Error::other("deadlock: all threads wait, and none has a timeout");
                self.world.now = next.filter(|next| *next != NEVER).ok_or_else(deadlock)?;
            } else {
                let pid = *runnable[self.world.rng.below(runnable.len() as u64) as usize].0;
                self.step(pid).map_err(|error| context(describe(pid))(error))?;
            }
        }
        match self.world.machines.iter().find(|machine| !machine.exists) {
            Some(unknown) => {
                Err(io::Error::other(format!("a fault named {:?}, which is not a data directory", unknown.directory)))
            }
            None => Ok(()),
        }
    }

    /// Ends the remaining processes, and returns the summary of the run.
    pub fn finish(self) -> io::Result<String> {
        self.processes.into_values().try_for_each(Process::kill)?;
        self.logs.save().map_err(context("RAFTSMAN_SIM_LOGS"))?;
        self.world.summary()
    }

    /// Finds the processes that have input.
    fn poll(&mut self) -> io::Result<()> {
        self.network.poll(&mut self.world)?;
        for (token, _) in self.epoll.events()? {
            if let Some(process) = self.processes.get_mut(&(token as i32)) {
                process.until = 0;
            }
            while token == FAULTS
                && let Ok((socket, _)) = self.faults.accept()
            {
                let mut line = String::new();
                BufReader::new(&socket).read_line(&mut line)?;
                self.world.record(&line, &[])?;
                let (directory, fault): (PathBuf, Fault) = serde_json::from_str(&line)?;
                let machine = self.world.machine(&directory);
                self.inject(machine, fault).map_err(context(line.trim()))?;
                socket.send(&[0])?;
                self.poll()?;
            }
        }
        Ok(())
    }

    /// Runs a process until it is idle or has ended.
    fn step(&mut self, pid: i32) -> io::Result<()> {
        let mut value = self.processes.get_mut(&pid).and_then(|process| process.inbox.pop_front()).unwrap_or(0);
        while let Some(process) = self.processes.get_mut(&pid) {
            let (id, machine) = (process.machine, &self.world.machines[process.machine]);
            let wall_offset = (EPOCH - START).saturating_add_signed(machine.clock_offset);
            let host = Host {
                wall_offset,
                max_stall: machine.max_stall,
                boot_id: machine.boot_id,
                outside: self.outside,
                has_read_only_disk: machine.has_read_only_disk,
            };
            let Some(request) = process.resume(&Response { value, now: self.world.now, host })? else {
                self.processes.remove(&pid);
                // It has not reported how long it ran.
                self.world.now += 2 * MILLISECOND;
                return self.accept(pid).map(drop);
            };
            self.world.now = request.now;
            self.world.record((pid, request.call), &[])?;
            value = 0;
            match request.call {
                Call::Start { .. } => return Err(io::Error::other("it has started twice")),
                Call::Idle { until } => {
                    process.until = if process.inbox.is_empty() { until } else { 0 };
                    break;
                }
                Call::Spawned { pid } => self.spawned(pid)?,
                Call::Kill { pid, signal } => self.signal(pid, signal)?,
                Call::Port => value = self.network.next_port().into(),
                Call::Bound { address } => self.network.bound(address, id),
                Call::Connect { from, to } => value = self.network.connect(id, from, to, &self.world)? as u64,
                Call::BeginSync { thread, fd } => {
                    process.syncs.insert(thread, self.disks.version(format!("/proc/{pid}/fd/{fd}").as_ref())?);
                    value = self.world.rng.delay(SYNC + self.world.machines[id].max_sync_delay);
                }
                Call::EndSync { .. } if self.world.machines[id].has_hung_disk => value = HUNG_SYNC_POLL,
                Call::EndSync { thread } => {
                    let version = process.syncs.remove(&thread).ok_or(io::Error::other("no fsync is in progress"))?;
                    self.end_sync(id, version)?;
                }
            }
        }
        Ok(())
    }

    fn end_sync(&mut self, machine: MachineId, version: Version) -> io::Result<()> {
        match &mut self.world.machines[machine].power_off_at_sync {
            Some(0) => return self.power_off(machine),
            Some(left) => *left -= 1,
            None => {}
        }
        self.disks.synced(version);
        Ok(())
    }

    fn spawned(&mut self, pid: i32) -> io::Result<()> {
        let foreign = || io::Error::other("a new process is not simulated: it is static, or has lost LD_PRELOAD");
        self.accept(pid)?.then_some(()).ok_or_else(foreign)
    }

    /// Returns false if the process has ended.
    fn accept(&mut self, pid: i32) -> io::Result<bool> {
        let Some(process) = Process::accept(&self.listener, pid, &mut self.world)? else { return Ok(false) };
        self.epoll.add(&process.epoll, pid as u64)?;
        self.logs.add(pid)?;
        let machine = &mut self.world.machines[process.machine];
        machine.exists = true;
        let (was_off, directory) = (std::mem::take(&mut machine.is_off), machine.directory.clone());
        self.world.record((pid, "runs on", process.machine, directory), &[])?;
        if was_off {
            self.network.retransmit(&mut self.world);
        }
        self.processes.insert(pid, process);
        Ok(true)
    }

    fn signal(&mut self, pid: i32, signal: i32) -> io::Result<()> {
        let Some(process) = self.processes.get_mut(&pid) else { return Ok(()) };
        match signal {
            libc::SIGKILL => return self.processes.remove(&pid).map_or(Ok(()), Process::kill),
            libc::SIGSTOP | libc::SIGCONT => process.is_paused = signal == libc::SIGSTOP,
            _ => {
                process.inbox.push_back(signal as u64);
                process.until = 0;
            }
        }
        Ok(())
    }

    fn inject(&mut self, id: MachineId, fault: Fault) -> io::Result<()> {
        let world = &mut self.world;
        match fault {
            Fault::Block { to } => {
                let to = world.machine(&to);
                world.machines[id].links.blocked.insert(to);
            }
            Fault::Unblock { to } => {
                let to = world.machine(&to);
                world.machines[id].links.blocked.remove(&to);
                self.network.retransmit(world);
            }
            Fault::Delay { to, max } => {
                let to = world.machine(&to);
                world.machines[id].links.max_delay.insert(to, max.as_nanos() as u64);
            }
            Fault::Isolate if id == SCRIPT => return Err(io::Error::other("the script cannot be isolated")),
            Fault::Isolate => world.machines[id].links.is_isolated = true,
            Fault::Firewall(firewall) => {
                world.machines[id].links.firewall = firewall;
                self.network.retransmit(world);
            }
            Fault::ResetConnections => self.network.reset(id),
            Fault::HealNetwork => {
                world.machines.iter_mut().for_each(|machine| machine.links = Links::default());
                self.network.retransmit(world);
            }
            Fault::ClockOffset { millis } => world.machines[id].clock_offset = millis * MILLISECOND as i64,
            Fault::SlowDisk { max } => world.machines[id].max_sync_delay = max.as_nanos() as u64,
            Fault::HangDisk => world.machines[id].has_hung_disk = true,
            Fault::RepairDisk => world.machines[id].has_hung_disk = false,
            Fault::ReadOnlyDisk(is_on) => world.machines[id].has_read_only_disk = is_on,
            Fault::StallThreads { max } => world.machines[id].max_stall = max.as_nanos() as u64,
            Fault::PowerOffAtSync { nth } => world.machines[id].power_off_at_sync = nth,
            Fault::PowerOff => self.power_off(id)?,
            Fault::SyncDisk => self.disks.sync_all(&world.machines[id].directory)?,
        }
        Ok(())
    }

    fn power_off(&mut self, id: MachineId) -> io::Result<()> {
        self.network.poll(&mut self.world)?;
        self.network.lose_power(id, &self.world);
        self.processes
            .extract_if(.., |_, process| process.machine == id)
            .try_for_each(|(_, process)| process.kill())?;
        let machine = &mut self.world.machines[id];
        (machine.is_off, machine.power_off_at_sync, machine.boot_id) = (true, None, self.world.rng.next());
        self.disks.lose_power(&machine.directory, &mut self.world.rng)
    }
}

fn describe(pid: i32) -> String {
    let command_line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    format!("process {pid} ({})", command_line.replace('\0', " ").trim())
}
