//! What all parts of the kernel share: the time, the random numbers, the trace and the machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use crate::disk;
use crate::fault::{Direction, Firewall, Rule};
use crate::os::context;
use crate::protocol::{MICROSECOND, Rng, SECOND};

/// Not 0, because code subtracts from `Instant::now()`.
pub const START: u64 = 1000 * SECOND;
const LATENCY: u64 = 250 * MICROSECOND;

pub type MachineId = usize;
/// The machine without a data directory.
pub const SCRIPT: MachineId = 0;

#[derive(Default)]
pub struct Machine {
    pub directory: PathBuf,
    /// Whether it has had a mounted disk or a process. Otherwise a script has named the wrong directory.
    pub exists: bool,
    pub boot_id: u64,
    pub is_off: bool,
    pub links: Links,
    pub clock_offset: i64,
    pub max_sync_delay: u64,
    pub has_hung_disk: bool,
    pub has_read_only_disk: bool,
    pub max_stall: u64,
    pub power_off_at_sync: Option<u32>,
}

/// The faults of a machine's outgoing links, and its firewall.
#[derive(Default)]
pub struct Links {
    pub is_isolated: bool,
    pub firewall: Option<Firewall>,
    pub blocked: BTreeSet<MachineId>,
    pub max_delay: BTreeMap<MachineId, u64>,
}

pub struct World {
    pub now: u64,
    pub rng: Rng,
    pub machines: Vec<Machine>,
    hash: DefaultHasher,
    trace_file: Option<BufWriter<File>>,
}

impl World {
    pub fn new(seed: u64) -> io::Result<World> {
        let trace_file = std::env::var_os("RAFTSMAN_SIM_TRACE").map(File::create).transpose();
        let trace_file = trace_file.map_err(context("RAFTSMAN_SIM_TRACE"))?.map(BufWriter::new);
        let (rng, machines) = (Rng(Rng(seed).next()), vec![Machine::default()]);
        Ok(World { now: START, rng, machines, hash: DefaultHasher::new(), trace_file })
    }

    /// The machine of a data directory.
    pub fn machine(&mut self, directory: &Path) -> MachineId {
        self.machines.iter().position(|machine| machine.directory == directory).unwrap_or_else(|| {
            self.machines.push(Machine {
                directory: directory.into(),
                exists: disk::is_mounted(directory),
                boot_id: self.rng.next(),
                ..Machine::default()
            });
            self.machines.len() - 1
        })
    }

    pub fn reaches(&self, from: MachineId, to: MachineId) -> bool {
        let (sender, receiver) = (&self.machines[from], &self.machines[to]);
        let is_isolated = (sender.links.is_isolated || receiver.links.is_isolated) && from != SCRIPT && to != SCRIPT;
        from == to || !(receiver.is_off || is_isolated || sender.links.blocked.contains(&to))
    }

    /// The firewall rule for what goes from one machine to another, on a connection to `port`.
    pub fn rule(&self, from: MachineId, to: MachineId, port: u16) -> Option<Rule> {
        let rule_of = |machine: MachineId, direction| {
            let firewall = self.machines[machine].links.firewall?;
            let applies =
                from != to && firewall.direction == direction && firewall.port.is_none_or(|only| only == port);
            applies.then_some(firewall.rule)
        };
        rule_of(from, Direction::Outbound).or_else(|| rule_of(to, Direction::Inbound))
    }

    /// When a packet arrives that is sent now.
    pub fn arrival(&mut self, from: MachineId, to: MachineId) -> u64 {
        self.now + self.rng.delay(LATENCY + self.machines[from].links.max_delay.get(&to).unwrap_or(&0))
    }

    /// Adds an event and its payload to the trace.
    pub fn record(&mut self, event: impl Hash + Debug, payload: &[u8]) -> io::Result<()> {
        (self.now, &event, payload).hash(&mut self.hash);
        let Some(file) = &mut self.trace_file else { return Ok(()) };
        writeln!(file, "{} {:016x} {event:?}", self.now / MICROSECOND, self.hash.finish())
    }

    pub fn summary(self) -> io::Result<String> {
        self.trace_file.map(|mut file| file.flush()).transpose()?;
        Ok(format!("trace={:016x} seconds={:.3}", self.hash.finish(), (self.now - START) as f64 / SECOND as f64))
    }
}
