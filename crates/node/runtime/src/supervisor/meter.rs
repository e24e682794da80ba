//! Measures the container's peak memory and CPU time: from its cgroup, or on a rootless node from its processes.
//!
//! The shim does this, and not the agent, so that a restart of the agent leaves no gap. [`shim::peak`] explains the estimate.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use shim::peak::{Counters, Peak, Sample};
use shim::record::{OutputActivity, Progress, Usage};
use shim::spec::Spec;
use shim::{clock, disk};

use super::reaper::Ended;

/// Most short containers have exited before the first sample.
const FIRST_INTERVAL_NS: u64 = 100_000_000;
const BUSY_INTERVAL_NS: u64 = 1_000_000_000;
/// The interval doubles up to this while nothing changes.
const IDLE_INTERVAL_NS: u64 = 5_000_000_000;
/// Bounds a sample without a cgroup, so that a fork bomb cannot hold up the shim.
const THREADS_MAX: usize = 4096;

/// The names of the files and of the fields of `memory.stat` in one version of cgroups.
struct Names {
    peak: &'static str,
    anonymous: &'static str,
    /// Includes `shared`.
    file: &'static str,
    shared: &'static str,
    mapped: &'static str,
    faults: &'static str,
}

const V1: Names = Names {
    peak: "memory.max_usage_in_bytes",
    anonymous: "total_rss",
    file: "total_cache",
    shared: "total_shmem",
    mapped: "total_mapped_file",
    faults: "total_pgfault",
};

const V2: Names = Names {
    peak: "memory.peak",
    anonymous: "anon",
    file: "file",
    shared: "shmem",
    mapped: "file_mapped",
    faults: "pgfault",
};

pub struct Meter<'a> {
    dir: &'a Path,
    spec: &'a Spec,
    published: Progress,
    first_pid: i32,
    peak: Peak,
    /// Without a cgroup: the highest sum over the processes, which includes those that nobody waits for.
    sampled_cpu_ns: u64,
    interval_ns: u64,
    /// The time of the last output, or of the start, on the boot clock.
    silent_since_ns: u64,
    has_printed: bool,
    /// Since when the container is frozen, on the boot clock. That time does not count as silence.
    frozen_since_ns: Option<u64>,
    /// The time of the next sample, on the boot clock.
    pub due_ns: u64,
}

impl<'a> Meter<'a> {
    pub fn new(dir: &'a Path, spec: &'a Spec, first_pid: i32) -> Meter<'a> {
        let now_ns = clock::boot_ns();
        Meter {
            dir,
            spec,
            published: Progress::default(),
            first_pid,
            peak: Peak::default(),
            sampled_cpu_ns: 0,
            interval_ns: FIRST_INTERVAL_NS,
            silent_since_ns: now_ns,
            has_printed: false,
            frozen_since_ns: None,
            due_ns: now_ns + FIRST_INTERVAL_NS,
        }
    }

    pub fn note_output(&mut self, now_ns: u64) {
        self.silent_since_ns = self.frozen_since_ns.unwrap_or(now_ns);
        self.has_printed = true;
    }

    pub fn set_frozen(&mut self, is_frozen: bool, now_ns: u64) {
        if is_frozen {
            self.frozen_since_ns.get_or_insert(now_ns);
        } else if let Some(since_ns) = self.frozen_since_ns.take() {
            self.silent_since_ns += now_ns.saturating_sub(since_ns);
        }
    }

    /// Takes a sample if one is due. The first process must not have been reaped.
    pub fn tick(&mut self, now_ns: u64) {
        if now_ns < self.due_ns {
            return;
        }
        let sample = self.sample_cgroup().unwrap_or_else(|| self.sample_processes());
        self.interval_ns = match self.peak.add(sample) {
            true => (self.interval_ns + self.interval_ns / 4).min(BUSY_INTERVAL_NS),
            false => (self.interval_ns * 2).min(IDLE_INTERVAL_NS),
        };
        self.due_ns = now_ns + self.interval_ns;
        let cpu_ns = self.spec.cpu_usage.as_deref().and_then(cgroup_cpu_ns).unwrap_or(self.sampled_cpu_ns);
        let silent_ns = self.frozen_since_ns.unwrap_or(now_ns).saturating_sub(self.silent_since_ns);
        let progress = Progress {
            memory_bytes: sample.used,
            peak_memory_bytes: self.peak.bytes(0).unwrap_or(0),
            cpu_milliseconds: cpu_ns.div_ceil(1_000_000),
            output: Some(OutputActivity {
                silent_for: Duration::from_secs(silent_ns / 1_000_000_000),
                has_printed: self.has_printed,
            }),
        };
        // A write that fails is repeated after the next sample.
        if progress != self.published && progress.write(self.dir).is_ok() {
            self.published = progress;
        }
    }

    /// The cgroup still exists: the agent removes it only after the exit is recorded.
    pub fn finish(mut self, ended: &Ended) -> Usage {
        if let Some(sample) = self.sample_cgroup() {
            self.peak.add(sample);
        }
        let cpu_ns = self.spec.cpu_usage.as_deref().and_then(cgroup_cpu_ns);
        let cpu_ns = cpu_ns.unwrap_or(self.sampled_cpu_ns.max(ended.cpu_ns));
        Usage {
            peak_memory_bytes: self.peak.bytes(ended.resident_bytes),
            cpu_milliseconds: Some(cpu_ns.div_ceil(1_000_000)).filter(|milliseconds| *milliseconds > 0),
            is_peak_uncertain: self.peak.is_uncertain(ended.resident_bytes),
        }
    }

    fn sample_cgroup(&self) -> Option<Sample> {
        let events = self.spec.memory_events.as_deref()?;
        let names = if events.ends_with("memory.events") { &V2 } else { &V1 };
        let read = |name: &str| disk::read_text(&events.with_file_name(name)).ok();
        let number = |name: &str| read(name)?.trim().parse().ok();
        // In this order, so that cache which is added during the reads is not taken for a spike.
        let peak = number(names.peak);
        let stat = read("memory.stat")?;
        let amount = |name: &str| field(&stat, name).unwrap_or(0);
        let kernel = field(&stat, "kernel").or_else(|| number("memory.kmem.usage_in_bytes")).unwrap_or(0);
        // Not the total less what is used: that is too high while the kernel frees the memory of a process.
        let cache = amount(names.file).saturating_sub(amount(names.shared)) + kernel + amount("sock");
        let faulted = amount(names.faults).saturating_mul(page_bytes());
        Some(Sample {
            used: field(&stat, names.anonymous)? + amount(names.shared),
            mapped: amount(names.mapped),
            cgroup: peak.map(|peak| Counters { cache, peak, faulted }),
        })
    }

    /// Walks down from the first process, which adopts every orphan of its PID namespace.
    fn sample_processes(&mut self) -> Sample {
        let (mut sample, mut ticks, mut threads_left) = (Sample::default(), 0, THREADS_MAX);
        let mut processes = vec![PathBuf::from(format!("/proc/{}", self.first_pid))];
        while let Some(process) = processes.pop() {
            // A process that has just exited counts as nothing.
            let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
            let statm = read(process.join("statm"));
            let (resident, mapped) = (sum(&statm, 1, 1), sum(&statm, 2, 1));
            sample.used += resident.saturating_sub(mapped) * page_bytes();
            sample.mapped = sample.mapped.max(mapped * page_bytes());
            // After the command's name: utime, stime, cutime and cstime.
            ticks += read(process.join("stat")).rsplit_once(')').map_or(0, |(_, fields)| sum(fields, 11, 4));
            for thread in fs::read_dir(process.join("task")).into_iter().flatten().flatten().take(threads_left) {
                threads_left -= 1;
                let children = read(thread.path().join("children"));
                processes
                    .extend(children.split_whitespace().take(threads_left).map(|pid| Path::new("/proc").join(pid)));
            }
            processes.truncate(threads_left);
        }
        self.sampled_cpu_ns = self.sampled_cpu_ns.max(ticks * (1_000_000_000 / sysconf(libc::_SC_CLK_TCK)));
        sample
    }
}

/// From `cpu.stat` (cgroup v2) or `cpuacct.usage` (v1).
fn cgroup_cpu_ns(file: &Path) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    field(&text, "usage_usec").map(|microseconds| microseconds * 1000).or_else(|| text.trim().parse().ok())
}

/// The number in the line `NAME NUMBER`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// The sum of `count` numbers of a line, after the first `skip` words.
fn sum(line: &str, skip: usize, count: usize) -> u64 {
    line.split_whitespace().skip(skip).take(count).filter_map(|word| word.parse::<u64>().ok()).sum()
}

fn page_bytes() -> u64 {
    sysconf(libc::_SC_PAGESIZE)
}

fn sysconf(name: libc::c_int) -> u64 {
    // SAFETY: no pointers.
    unsafe { libc::sysconf(name) }.unsigned_abs().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_cgroup_v2_are_read() {
        let dir = std::env::temp_dir().join(format!("raftsman-meter-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let files = [
            (
                "memory.stat",
                "anon 0\nfile 1900000\nkernel 100000\nkernel_stack 9\nshmem 500\nfile_mapped 7\nanon_thp 0\npgfault 100\n",
            ),
            ("memory.peak", "2020000\n"),
            ("cpu.stat", "usage_usec 1500\nuser_usec 1000\n"),
        ];
        files.iter().for_each(|(name, text)| fs::write(dir.join(name), text).unwrap());
        let (memory_events, cpu_usage) = (Some(dir.join("memory.events")), Some(dir.join("cpu.stat")));
        let spec = Spec { memory_events, cpu_usage, ..Spec::default() };
        let ended = Ended { code: 0, signal: 0, cpu_ns: 1, resident_bytes: 9007 };
        let usage = || Meter::new(&dir, &spec, 0).finish(&ended);
        assert_eq!(usage(), Usage { peak_memory_bytes: Some(20_500), cpu_milliseconds: Some(2), ..Usage::default() });
        fs::remove_file(dir.join("memory.peak")).unwrap();
        assert_eq!(usage().peak_memory_bytes, Some(9000), "before Linux 5.19");
        fs::remove_dir_all(&dir).unwrap();
    }
}
