//! Runs a script in the deterministic simulation, and injects faults from inside it. See docs/internals/simulation.md.

#[path = "../sim/kernel/src/fault.rs"]
mod fault;

use std::io::{Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use fault::Fault;
pub use fault::{Direction, Firewall, Rule};
use nix::mount::{MsFlags, mount};
use nix::time::{ClockId, clock_gettime};

use crate::process::{Ran, binary};

const DISK_BYTES: u64 = 8 << 30;

/// Whether this process runs in a simulation.
pub fn is_active() -> bool {
    std::env::var_os("RAFTSMAN_SIMULATED").is_some()
}

/// Runs `program` and all its children in a new simulation. The exit code is the program's, or 70 if the kernel has failed.
pub fn command(seed: u64, program: &Path) -> Command {
    let mut command = Command::new(binary("sim-kernel"));
    command.arg(seed.to_string()).arg(program);
    command
}

/// The line with which the kernel ends its stderr.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// A hash of every call to the kernel and of every byte on the network.
    pub trace: String,
    pub simulated: Duration,
}

impl Summary {
    pub fn parse(stderr: &str) -> Option<Summary> {
        let line = stderr.lines().rev().find_map(|line| line.strip_prefix("simulation: "))?;
        let field = |name| line.split(' ').find_map(|field| field.strip_prefix(name));
        let simulated = Duration::from_secs_f64(field("seconds=")?.parse().ok()?);
        Some(Summary { trace: field("trace=")?.to_owned(), simulated })
    }
}

/// Runs the calling test again in a simulation, where it executes `script`. The seed is `RAFTSMAN_SEED`, by default 1.
#[track_caller]
pub fn scenario(script: impl FnOnce()) {
    if is_active() {
        return run_script(script);
    }
    let seed = std::env::var("RAFTSMAN_SEED").map_or(1, |seed| {
        seed.parse().unwrap_or_else(|_| panic!("RAFTSMAN_SEED must be an unsigned integer, not {seed:?}"))
    });
    let Ran { stdout, stderr, .. } = run_current_test(seed);
    println!("{stdout}{stderr}");
}

/// Also fails if another thread has panicked, which libtest ignores unless the script joins it.
fn run_script(script: impl FnOnce()) {
    static FIRST_PANIC: OnceLock<String> = OnceLock::new();
    let (own, report) = (std::thread::current().id(), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().id() != own {
            FIRST_PANIC.get_or_init(|| panic.to_string());
        }
        report(panic);
    }));
    script();
    if let Some(panic) = FIRST_PANIC.get() {
        panic!("a thread or task of the script {panic}");
    }
}

/// Runs the calling test in a simulation, and panics unless it passes.
#[track_caller]
pub fn run_current_test(seed: u64) -> Ran {
    let (thread, program) = (std::thread::current(), std::env::current_exe().expect("a test knows its own path"));
    let test = thread.name().expect("libtest names a thread after its test");
    let ran = Ran::run(command(seed, &program).args(["--exact", test, "--include-ignored", "--nocapture"]));
    assert!(ran.code == Some(0) && ran.stdout.contains(" 1 passed;"), "{ran}");
    ran
}

/// True time: the monotonic clock, which is the same on all machines. It starts at 1,000 s.
pub fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).expect("the monotonic clock exists").into()
}

/// Ends all partitions, delays and firewalls. What they held back arrives.
pub fn heal_network() {
    Machine::script().inject(Fault::HealNetwork);
}

/// All processes with the same `--data-dir`, and that directory as their disk. Its faults outlast its processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine(PathBuf);

impl Machine {
    pub fn at(data_dir: impl Into<PathBuf>) -> Machine {
        Machine(data_dir.into())
    }

    /// The script itself, and commands without a data directory.
    pub fn script() -> Machine {
        Machine(PathBuf::new())
    }

    /// Holds back what it sends to `other`: a one-way partition. New connections hang in both directions.
    pub fn block_to(&self, other: &Machine) {
        self.inject(Fault::Block { to: other.0.clone() });
    }

    pub fn unblock_to(&self, other: &Machine) {
        self.inject(Fault::Unblock { to: other.0.clone() });
    }

    /// Delays what it sends to `other` by between half of `max` and `max`. Zero ends the fault.
    pub fn delay_to(&self, other: &Machine, max: Duration) {
        self.inject(Fault::Delay { to: other.0.clone(), max });
    }

    /// Partitions it from all machines except the script's.
    pub fn isolate(&self) {
        self.inject(Fault::Isolate);
    }

    /// Filters its traffic with all other machines, including the script's. `None` ends the fault.
    pub fn set_firewall(&self, firewall: Option<Firewall>) {
        self.inject(Fault::Firewall(firewall));
    }

    /// Closes its connections to other machines, and drops what is in flight.
    pub fn reset_connections(&self) {
        self.inject(Fault::ResetConnections);
    }

    /// Steps its wall clock to this distance from the true time.
    pub fn set_clock_offset(&self, millis: i64) {
        self.inject(Fault::ClockOffset { millis });
    }

    /// Makes each fsync take between half of `max` and `max` longer. Zero ends the fault.
    pub fn slow_disk(&self, max: Duration) {
        self.inject(Fault::SlowDisk { max });
    }

    /// Blocks every fsync, including those in progress, until [`Machine::repair_disk`]. Reads and buffered writes still work.
    pub fn hang_disk(&self) {
        self.inject(Fault::HangDisk);
    }

    /// Ends [`Machine::hang_disk`]. The blocked fsyncs succeed within 100 ms.
    pub fn repair_disk(&self) {
        self.inject(Fault::RepairDisk);
    }

    /// Makes creating, writing and syncing a file fail with `EROFS`. Renaming and deleting still work.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.inject(Fault::ReadOnlyDisk(is_read_only));
    }

    /// Delays one in 16 wake-ups of its threads by up to `max`, as an overloaded CPU does. Zero ends the fault.
    pub fn stall_threads(&self, max: Duration) {
        self.inject(Fault::StallThreads { max });
    }

    /// Kills its processes, drops a random part of what they have not synced, and closes no connection. It is unreachable
    /// until a process starts on it.
    pub fn power_off(&self) {
        self.inject(Fault::PowerOff);
    }

    /// Powers it off during its `nth` fsync from now, counted from 0. `None` cancels that.
    pub fn power_off_at_sync(&self, nth: Option<u32>) {
        self.inject(Fault::PowerOffAtSync { nth });
    }

    /// Makes all its files durable, such as those that the script has written.
    pub fn sync_disk(&self) {
        self.inject(Fault::SyncDisk);
    }

    /// Creates the data directory as a file system of its own, which [`Machine::set_free_space`] needs.
    pub fn mount_disk(&self) {
        std::fs::create_dir_all(&self.0).expect("the data directory can be created");
        self.mount(MsFlags::empty(), DISK_BYTES);
    }

    /// Shrinks its disk so that `bytes` are free. `None` restores the size.
    pub fn set_free_space(&self, bytes: Option<u64>) {
        let disk = nix::sys::statvfs::statvfs(&self.0).expect("the data directory exists");
        let used = (disk.blocks() - disk.blocks_free()) * disk.fragment_size();
        // A size of 0 means unlimited.
        self.mount(MsFlags::MS_REMOUNT, bytes.map_or(DISK_BYTES, |free| (used + free).max(1)));
    }

    fn mount(&self, flags: MsFlags, bytes: u64) {
        assert!(is_active(), "faults need a simulation");
        let options = format!("size={bytes},nr_inodes=1m,mode=700");
        mount(Some("tmpfs"), &self.0, Some("tmpfs"), flags, Some(&*options)).expect("the disk can be mounted");
    }

    fn inject(&self, fault: Fault) {
        assert!(is_active(), "faults need a simulation");
        let send = || {
            let mut kernel = UnixStream::connect_addr(&SocketAddr::from_abstract_name(fault::SOCKET)?)?;
            kernel.write_all(format!("{}\n", serde_json::to_string(&(&self.0, &fault))?).as_bytes())?;
            kernel.read_exact(&mut [0])
        };
        send().unwrap_or_else(|error| panic!("{fault:?}: {error}"));
    }
}
