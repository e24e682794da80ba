//! What a node has to give, and what of it the node keeps for itself.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::str::FromStr;

use api::quantity;
use nix::sys::statvfs::statvfs;
use proto::resource::Quantity;

use super::shortage::{Signal, Threshold};
pub use crate::types::Capacity;
use crate::types::meminfo_bytes;

impl Capacity {
    /// This machine, as it is; storage is that of the data directory's file system.
    pub fn of_this_machine(data: &Path, pods: u32) -> io::Result<Capacity> {
        let meminfo = fs::read_to_string("/proc/meminfo")?;
        let cpus = std::thread::available_parallelism()?.get();
        let disk = statvfs(data)?;
        Ok(Capacity {
            cpu_millis: i64::try_from(cpus).unwrap_or(1) * 1000,
            memory_bytes: meminfo_bytes(&meminfo, "MemTotal")?,
            storage_bytes: i64::try_from(disk.blocks().saturating_mul(disk.fragment_size())).unwrap_or(i64::MAX),
            pods,
        })
    }

    /// Of a simulated node: roomy, so that Pods per node are the only limit.
    pub fn simulated(pods: u32) -> Capacity {
        Capacity { cpu_millis: 64_000, memory_bytes: 256 << 30, storage_bytes: 1 << 40, pods }
    }

    /// What is left for Pods. Below a threshold they have to go, so they are not promised what lies there either.
    #[must_use]
    pub fn for_pods(self, reserved: &[Capacity], thresholds: &[Threshold]) -> Capacity {
        let kept = thresholds.iter().map(|threshold| match threshold.signal {
            Signal::Memory => Capacity { memory_bytes: threshold.of(self.memory_bytes).value(), ..Capacity::default() },
            Signal::Disk => Capacity { storage_bytes: threshold.of(self.storage_bytes).value(), ..Capacity::default() },
            _ => Capacity::default(),
        });
        kept.chain(reserved.iter().copied()).fold(self, |left, kept| Capacity {
            cpu_millis: left.cpu_millis.saturating_sub(kept.cpu_millis).max(0),
            memory_bytes: left.memory_bytes.saturating_sub(kept.memory_bytes).max(0),
            storage_bytes: left.storage_bytes.saturating_sub(kept.storage_bytes).max(0),
            pods: left.pods,
        })
    }

    /// As a node's status lists it.
    pub fn quantities(&self) -> BTreeMap<String, Quantity> {
        let cpu = if self.cpu_millis % 1000 == 0 {
            (self.cpu_millis / 1000).to_string()
        } else {
            format!("{}m", self.cpu_millis)
        };
        [
            ("cpu", cpu),
            ("memory", format!("{}Ki", self.memory_bytes >> 10)),
            ("ephemeral-storage", format!("{}Ki", self.storage_bytes >> 10)),
            ("pods", self.pods.to_string()),
        ]
        .map(|(name, text)| (name.to_owned(), Quantity { string: text }))
        .into()
    }
}

/// One amount, such as `cpu=500m`.
impl FromStr for Capacity {
    type Err = String;

    fn from_str(text: &str) -> Result<Capacity, String> {
        let (name, amount) = text.split_once('=').ok_or("expected RESOURCE=AMOUNT, such as memory=1Gi")?;
        let amount = quantity::Quantity::parse(amount).map_err(|error| error.to_string())?;
        if amount.signum() < 0 {
            return Err("the amount must not be negative".to_owned());
        }
        match name {
            "cpu" => Ok(Capacity { cpu_millis: amount.millis(), ..Capacity::default() }),
            "memory" => Ok(Capacity { memory_bytes: amount.value(), ..Capacity::default() }),
            "ephemeral-storage" => Ok(Capacity { storage_bytes: amount.value(), ..Capacity::default() }),
            _ => Err(format!("{name:?} cannot be reserved; expected cpu, memory or ephemeral-storage")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_something_to_give() {
        let capacity = Capacity::of_this_machine(Path::new("/"), 110).unwrap();
        assert!(capacity.cpu_millis >= 1000 && capacity.memory_bytes > 64 << 20 && capacity.storage_bytes > 0);
        assert_eq!(meminfo_bytes("MemFree: 1 kB\nMemTotal:       24105 kB\n", "MemTotal").unwrap(), 24105 << 10);
        assert_eq!(capacity.quantities()["pods"].string, "110");
    }

    #[test]
    fn what_the_node_keeps_is_not_for_pods() {
        let all = Capacity { cpu_millis: 4000, memory_bytes: 8 << 30, storage_bytes: 1000, pods: 110 };
        let reserved = ["cpu=500m", "memory=1Gi", "memory=1Gi"].map(|text| text.parse().unwrap());
        let thresholds =
            ["memory.available<1Gi", "nodefs.available<10%", "imagefs.available<50%"].map(|text| text.parse().unwrap());
        let expected = Capacity { cpu_millis: 3500, memory_bytes: 5 << 30, storage_bytes: 900, pods: 110 };
        assert_eq!(all.for_pods(&reserved, &thresholds), expected);
        assert_eq!(all.for_pods(&["cpu=9".parse().unwrap()], &[]).cpu_millis, 0);
        for (text, why) in [
            ("cpu", "expected RESOURCE=AMOUNT, such as memory=1Gi"),
            ("pods=3", "\"pods\" cannot be reserved; expected cpu, memory or ephemeral-storage"),
            ("cpu=-1", "the amount must not be negative"),
        ] {
            assert_eq!(text.parse::<Capacity>().unwrap_err(), why);
        }
    }
}
