//! How much memory this process uses, and how much it may use.

use std::path::Path;
use std::sync::Arc;

use apiserver::capacity::{Memory, MemoryProbe};

use super::process;

#[derive(Debug)]
struct Probe {
    limit: Option<u64>,
    allocated: Option<fn() -> Option<u64>>,
}

/// `limit` overrides the detected one. `None` without the process's statistics in /proc, as in the simulation.
pub fn probe(limit: Option<u64>, allocated: Option<fn() -> Option<u64>>) -> Option<Arc<dyn MemoryProbe>> {
    std::fs::File::open("/proc/self/stat").ok()?;
    Some(Arc::new(Probe { limit, allocated }))
}

impl MemoryProbe for Probe {
    fn measure(&self) -> Option<Memory> {
        let read = |path: &Path| std::fs::read_to_string(path).ok();
        // A cgroup's limit can change while the process runs.
        let limit = self.limit.or_else(|| detect_limit(read))?;
        let resident = bytes(&read("/proc/self/status".as_ref())?, "RssAnon:")?;
        Some(Memory { used: used(self.allocated.and_then(|allocated| allocated()), resident, limit), limit })
    }
}

/// Deleted objects leave gaps in pages that stay resident, and new objects fill those gaps. So they count as free, but only up
/// to a quarter of the limit, because objects of other sizes cannot use them.
fn used(allocated: Option<u64>, resident: u64, limit: u64) -> u64 {
    allocated.unwrap_or(resident).clamp(resident.saturating_sub(limit / 4), resident)
}

fn bytes(text: &str, name: &str) -> Option<u64> {
    u64::try_from(process::number(text, name)? * 1024).ok()
}

/// The lowest limit among the process's cgroup, its ancestors and the machine.
fn detect_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::from_iter(read("/proc/meminfo".as_ref()).and_then(|text| bytes(&text, "MemTotal:")));
    let cgroups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    for (controllers, path) in cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        let (mount, files) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => continue,
        };
        // The last ancestor is the mount itself, which in a container is the container's cgroup.
        for directory in Path::new(path).ancestors().map(|cgroup| Path::new(mount).join(cgroup)) {
            limits.extend(files.iter().filter_map(|file| read(&directory.join(file))?.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        for (cgroups, file, value, expected) in [
            ("0::/a/b", "a/b/memory.max", "max\n", 4096),
            ("0::/a/b", "a/memory.max", "100\n", 100),
            ("0::/a/b", "a/b/memory.high", "100\n", 100),
            ("0::/a/b", "a/c/memory.max", "100\n", 4096),
            ("0::/", "memory.max", "100\n", 100),
            ("4:memory:/a\n0::/", "memory/a/memory.limit_in_bytes", "9223372036854771712\n", 4096),
            ("5:cpu:/\n4:memory:/docker/id", "memory/memory.limit_in_bytes", "100\n", 100),
        ] {
            let file = format!("/sys/fs/cgroup/{file}");
            let files = [("/proc/meminfo", "MemTotal:  4 kB\n"), ("/proc/self/cgroup", cgroups), (&file, value)];
            let read = |path: &Path| files.iter().find(|it| path == Path::new(it.0)).map(|it| it.1.to_owned());
            assert_eq!(detect_limit(read), Some(expected), "{file}");
        }
    }

    #[test]
    fn memory_that_the_allocator_retains_is_free_up_to_a_quarter_of_the_limit() {
        assert_eq!([Some(60), Some(10), Some(80), None].map(|allocated| used(allocated, 70, 100)), [60, 45, 70, 70]);
    }
}
