//! The control groups of containers: one for each start, named after it. The runtime makes it and moves the container in; it is read
//! and removed here. Both versions of the kernel's interface are known: one tree, or one for each kind of resource.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use shim::freezer::{self, Freezer};

use crate::types::StartId;

const TREES: &str = "/sys/fs/cgroup";
/// How long the kernel may take to see that the last process of a group has gone.
const EMPTY_WITHIN: Duration = Duration::from_secs(5);

/// The group's path below the root of each tree.
pub fn path(id: &StartId) -> String {
    format!("/raftsman/{}.{}.{}", id.pod_uid, id.container, id.number)
}

/// Whether all resources are in one tree.
pub fn is_unified() -> bool {
    static IS_UNIFIED: LazyLock<bool> = LazyLock::new(|| Path::new(TREES).join("cgroup.controllers").exists());
    *IS_UNIFIED
}

/// The file in which the kernel counts the processes that it killed in this group for want of memory.
pub fn memory_events(id: &StartId) -> PathBuf {
    match is_unified() {
        true => PathBuf::from(format!("{TREES}{}/memory.events", path(id))),
        false => PathBuf::from(format!("{TREES}/memory{}/memory.oom_control", path(id))),
    }
}

/// The file with the CPU time that this group has used.
pub fn cpu_usage(id: &StartId) -> PathBuf {
    match is_unified() {
        true => PathBuf::from(format!("{TREES}{}/cpu.stat", path(id))),
        false => PathBuf::from(format!("{TREES}/cpuacct{}/cpuacct.usage", path(id))),
    }
}

/// The file that freezes this group.
pub fn freezer(id: &StartId) -> PathBuf {
    match is_unified() {
        true => PathBuf::from(format!("{TREES}{}/{}", path(id), freezer::V2)),
        false => PathBuf::from(format!("{TREES}/freezer{}/{}", path(id), freezer::V1)),
    }
}

/// Gives all containers together as much weight as the node has processors, as a kubelet does: a busy node leaves them something, and
/// they leave something to the node. Where it can't be set, the kernel's default holds.
pub fn give_weight() {
    let processors = std::thread::available_parallelism().map_or(1, usize::from).min(100);
    let (file, weight) = match is_unified() {
        true => ("raftsman/cpu.weight", 100 * processors),
        false => ("cpu/raftsman/cpu.shares", 1024 * processors),
    };
    let path = Path::new(TREES).join(file);
    if is_unified() {
        // A group has no weight where the one above it does not share the processor out. Whether it does now, the next step tells.
        let _ = fs::write(Path::new(TREES).join("cgroup.subtree_control"), "+cpu");
    }
    let made = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, weight.to_string()));
    if let Err(error) = made {
        tracing::debug!(path = %path.display(), %error, "cannot set the CPU weight of the containers' cgroup");
    }
}

/// Whether there is swap, and cgroup v1 can limit it.
pub fn limits_swap() -> bool {
    has_swap() && !is_unified() && accounts_swap(Path::new(TREES))
}

/// Whether containers can exceed their memory limits by swapping.
pub fn has_unaccounted_swap() -> bool {
    has_swap() && !accounts_swap(Path::new(TREES))
}

fn has_swap() -> bool {
    fs::read_to_string("/proc/swaps").is_ok_and(|table| table.lines().count() > 1)
}

fn accounts_swap(trees: &Path) -> bool {
    if !trees.join("cgroup.controllers").exists() {
        return trees.join("memory/memory.memsw.limit_in_bytes").exists();
    }
    // The root has no limits, so any child with the memory controller has to tell. It may be removed meanwhile.
    let mut groups = fs::read_dir(trees).into_iter().flatten().flatten().map(|entry| entry.path());
    let shows = |group: PathBuf| match group.join("memory.swap.max").exists() {
        true => Some(true),
        false => group.join("memory.max").exists().then_some(false),
    };
    groups.find_map(shows).unwrap_or(true)
}

/// Removes the group of a container that has ended. Blocking.
pub fn remove(id: &StartId) -> io::Result<()> {
    let mut trees = vec![PathBuf::from(TREES)];
    if !is_unified() {
        // Some are links to others.
        let is_own = |entry: &fs::DirEntry| entry.file_type().is_ok_and(|kind| kind.is_dir());
        trees = fs::read_dir(TREES)?.flatten().filter(is_own).map(|entry| entry.path()).collect();
    }
    let groups = trees.iter().map(|tree| PathBuf::from(format!("{}{}", tree.display(), path(id))));
    // Nearly always the groups are empty, and this removes them.
    let is_left = |group: &PathBuf| fs::remove_dir(group).is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
    let left: Vec<PathBuf> = groups.filter(is_left).collect();
    for group in &left {
        // What was left behind may make no more processes: it could do so faster than we end them. Only one tree has this file.
        let _ = fs::write(group.join("pids.max"), "0");
    }
    if !left.is_empty() {
        // Its shim may have been killed while it was frozen.
        Freezer(&freezer(id)).kill();
    }
    left.iter().try_for_each(|group| remove_group(group))
}

/// A privileged container may have made groups in its own. One that shares its processes with others may have left some behind.
fn remove_group(group: &Path) -> io::Result<()> {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type()?.is_dir() {
            remove_group(&entry.path())?;
        }
    }
    let begun = Instant::now();
    loop {
        match fs::remove_dir(group) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && begun.elapsed() < EMPTY_WITHIN => {
                kill_all(group);
                std::thread::sleep(Duration::from_millis(2));
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => return Ok(()),
        }
    }
}

fn kill_all(group: &Path) {
    let processes = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    // One that can't be seen from here stands there as 0, which to `kill` is this process's own group.
    for pid in processes.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 1) {
        // It may have ended meanwhile.
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

/// What a running container uses.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    pub id: StartId,
    /// CPU time since its start.
    pub cpu_ns: u64,
    /// Without copies of files that the kernel can do without.
    pub memory_bytes: u64,
    pub processes: u64,
}

/// Of all containers on this machine. Blocking.
pub fn usage() -> Vec<Usage> {
    let is_unified = is_unified();
    let tree = |kind: &str| if is_unified { TREES.to_owned() } else { format!("{TREES}/{kind}") };
    let groups = fs::read_dir(format!("{}/raftsman", tree("memory"))).into_iter().flatten().flatten();
    let of_group = |name: &str| {
        let id = start_id(name)?;
        let read = |kind: &str, file: &str| fs::read_to_string(format!("{}{}/{file}", tree(kind), path(&id))).ok();
        let number = |kind: &str, file: &str| read(kind, file)?.trim().parse::<u64>().ok();
        let (memory, idle_files, cpu_ns) = match is_unified {
            true => {
                let cpu_us = field(&read("cpu", "cpu.stat")?, "usage_usec")?;
                (number("memory", "memory.current")?, "inactive_file", cpu_us * 1000)
            }
            false => {
                let cpu_ns = number("cpuacct", "cpuacct.usage")?;
                (number("memory", "memory.usage_in_bytes")?, "total_inactive_file", cpu_ns)
            }
        };
        let idle = field(&read("memory", "memory.stat")?, idle_files)?;
        let (memory_bytes, processes) = (memory.saturating_sub(idle), number("pids", "pids.current")?);
        Some(Usage { id, cpu_ns, memory_bytes, processes })
    };
    // One that has just ended has no files any more.
    groups.filter_map(|group| of_group(group.file_name().to_str()?)).collect()
}

/// Whose group has this name.
fn start_id(name: &str) -> Option<StartId> {
    let mut parts = name.split('.').map(str::to_owned);
    let (pod_uid, container, number) = (parts.next()?, parts.next()?, parts.next()?.parse().ok()?);
    Some(StartId { pod_uid, container, number })
}

/// A line `NAME NUMBER`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swap_accounting_is_found_in_both_versions() {
        for (files, expected) in [
            ("memory/memory.limit_in_bytes", false),
            ("memory/memory.memsw.limit_in_bytes", true),
            ("cgroup.controllers a/memory.max", false),
            ("cgroup.controllers a/memory.max a/memory.swap.max", true),
        ] {
            let trees = tempfile::tempdir().unwrap();
            files.split(' ').for_each(|file| fs::create_dir_all(trees.path().join(file)).unwrap());
            assert_eq!(accounts_swap(trees.path()), expected, "{files}");
        }
    }
}
