//! When a node is short of something: thresholds such as `memory.available<100Mi`, in a kubelet's words.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::str::FromStr;

use api::quantity::Quantity;
use images::tree::Size;
use nix::sys::statvfs::statvfs;

use crate::types::{EVICTION_SIGNALS, meminfo_bytes};

/// What a node can be short of, in the order in which it gets help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    Memory,
    /// Of the disk with the Pods' files.
    Disk,
    Inodes,
    ImageDisk,
    ImageInodes,
    Pids,
}

/// In the order of [`EVICTION_SIGNALS`].
const SIGNALS: [Signal; EVICTION_SIGNALS.len()] =
    [Signal::Memory, Signal::Disk, Signal::Inodes, Signal::ImageDisk, Signal::ImageInodes, Signal::Pids];

impl Signal {
    /// As thresholds write it.
    pub fn name(self) -> &'static str {
        EVICTION_SIGNALS[self as usize]
    }

    /// What Pods use of it.
    pub fn resource(self) -> &'static str {
        match self {
            Signal::Memory => "memory",
            Signal::Disk | Signal::ImageDisk => "ephemeral-storage",
            Signal::Inodes | Signal::ImageInodes => "inodes",
            Signal::Pids => "pids",
        }
    }

    pub fn is_of_disk(self) -> bool {
        !matches!(self, Signal::Memory | Signal::Pids)
    }

    /// The part of a size that this signal counts.
    pub fn amount(self, size: Size) -> i64 {
        let amount = if matches!(self, Signal::Inodes | Signal::ImageInodes) { size.files } else { size.bytes };
        i64::try_from(amount).unwrap_or(i64::MAX)
    }

    /// The node's condition that tells it.
    pub fn condition(self) -> &'static str {
        match self {
            Signal::Memory => "MemoryPressure",
            Signal::Disk | Signal::Inodes | Signal::ImageDisk | Signal::ImageInodes => "DiskPressure",
            Signal::Pids => "PIDPressure",
        }
    }
}

/// How much of something there has to be.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Threshold {
    pub signal: Signal,
    least: Least,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Least {
    Amount(Quantity),
    Percent(f64),
}

impl FromStr for Threshold {
    type Err = String;

    fn from_str(text: &str) -> Result<Threshold, String> {
        let (name, least) = text.split_once('<').ok_or("expected SIGNAL<AMOUNT, such as memory.available<100Mi")?;
        let signal = SIGNALS.into_iter().find(|signal| signal.name() == name).ok_or_else(|| {
            format!("unknown eviction signal {name:?}; expected one of {}", EVICTION_SIGNALS.join(", "))
        })?;
        let least = match least.strip_suffix('%') {
            Some(percent) => Least::Percent(percent.parse().map_err(|_| format!("invalid percentage {percent:?}"))?),
            None => Least::Amount(Quantity::parse(least).map_err(|error| error.to_string())?),
        };
        match least {
            Least::Percent(percent) if !(0.0..=100.0).contains(&percent) => {
                Err("the percentage must be between 0% and 100%".to_owned())
            }
            Least::Amount(amount) if amount.signum() < 0 => Err("the amount must not be negative".to_owned()),
            least => Ok(Threshold { signal, least }),
        }
    }
}

impl Threshold {
    /// The least amount where there is so much in all. As with a kubelet, 100 % means none.
    pub fn of(&self, all: i64) -> Quantity {
        match self.least {
            Least::Amount(amount) => amount,
            Least::Percent(percent) if percent >= 100.0 => Quantity::ZERO,
            Least::Percent(percent) => Quantity::bytes((all as f64 * percent / 100.0) as i64),
        }
    }
}

/// The free bytes below which a disk of this size is under pressure. Images and Pods usually share one.
pub fn disk_floor(thresholds: &[Threshold], disk_bytes: u64) -> u64 {
    let of_disk = thresholds.iter().filter(|threshold| matches!(threshold.signal, Signal::Disk | Signal::ImageDisk));
    let floor = of_disk.map(|threshold| threshold.of(disk_bytes.try_into().unwrap_or(i64::MAX)).value()).max();
    floor.unwrap_or(0).cast_unsigned()
}

/// How much there is of something.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Amount {
    pub available: i64,
    pub all: i64,
}

/// There is less than there has to be.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shortage {
    pub signal: Signal,
    pub least: Quantity,
    pub available: Quantity,
}

impl Shortage {
    /// What would end it.
    pub fn missing(&self) -> i64 {
        self.least.value().saturating_sub(self.available.value())
    }

    /// A tenth of the threshold. Freeing less makes no lasting difference.
    pub fn margin(&self) -> i64 {
        self.least.value() / 10
    }
}

/// What is short, the most urgent first.
pub fn shortages(thresholds: &[Threshold], observed: &BTreeMap<Signal, Amount>) -> Vec<Shortage> {
    let short = thresholds.iter().filter_map(|threshold| {
        let amount = observed.get(&threshold.signal)?;
        let (least, available) = (threshold.of(amount.all), Quantity::bytes(amount.available));
        (available < least).then_some(Shortage { signal: threshold.signal, least, available })
    });
    let mut short: Vec<Shortage> = short.collect();
    short.sort_by_key(|shortage| shortage.signal);
    short
}

/// How much this machine has now.
pub fn observe(data: &Path, images: &Path) -> io::Result<BTreeMap<Signal, Amount>> {
    let meminfo = std::fs::read_to_string("/proc/meminfo")?;
    let mut observed = BTreeMap::from([
        (
            Signal::Memory,
            Amount { available: meminfo_bytes(&meminfo, "MemAvailable")?, all: meminfo_bytes(&meminfo, "MemTotal")? },
        ),
        (Signal::Pids, pids()?),
    ]);
    for (folder, space, inodes) in
        [(data, Signal::Disk, Signal::Inodes), (images, Signal::ImageDisk, Signal::ImageInodes)]
    {
        let (bytes, files) = disk(folder)?;
        observed.extend([(space, bytes), (inodes, files)]);
    }
    Ok(observed)
}

/// The bytes and the inodes of the file system that has `path`.
pub fn disk(path: &Path) -> io::Result<(Amount, Amount)> {
    let disk = statvfs(path)?;
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let bytes = |blocks: u64| number(blocks.saturating_mul(disk.fragment_size()));
    Ok((
        Amount { available: bytes(disk.blocks_available()), all: bytes(disk.blocks()) },
        Amount { available: number(disk.files_available()), all: number(disk.files()) },
    ))
}

/// Each thread has a number, too.
fn pids() -> io::Result<Amount> {
    let read = |path: &str| {
        let text = std::fs::read_to_string(path)?;
        // `/proc/loadavg` tells the number of threads behind a slash.
        let word = text.split_whitespace().find_map(|word| word.rsplit_once('/')).map_or(text.trim(), |(_, all)| all);
        word.parse::<i64>().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{path}: {error}")))
    };
    let all = read("/proc/sys/kernel/pid_max")?.min(read("/proc/sys/kernel/threads-max")?);
    Ok(Amount { available: all - read("/proc/loadavg")?, all })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_read_as_a_kubelet_reads_them() {
        let observed = |available| BTreeMap::from([(Signal::Disk, Amount { available, all: 1000 << 20 })]);
        for (text, available, short) in [
            ("nodefs.available<10%", 99 << 20, Some("100Mi 99Mi")),
            ("nodefs.available<10%", 100 << 20, None),
            ("nodefs.available<1Gi", 500, Some("1Gi 500")),
            ("nodefs.available<0%", 0, None),
            ("nodefs.available<100%", 0, None),
            ("memory.available<1Gi", 0, None),
        ] {
            let found = shortages(&[text.parse().unwrap()], &observed(available));
            let found = found.first().map(|shortage| format!("{} {}", shortage.least, shortage.available));
            assert_eq!(found.as_deref(), short, "{text} of {available}");
        }
        for (text, why) in [
            ("memory.available", "expected SIGNAL<AMOUNT, such as memory.available<100Mi"),
            ("nodefs.available<101%", "the percentage must be between 0% and 100%"),
            ("nodefs.available<x%", "invalid percentage \"x\""),
            ("memory.available<-1Gi", "the amount must not be negative"),
        ] {
            assert_eq!(text.parse::<Threshold>().unwrap_err(), why);
        }
        assert!(
            "disk<1Gi"
                .parse::<Threshold>()
                .unwrap_err()
                .starts_with("unknown eviction signal \"disk\"; expected one of mem")
        );
    }

    #[test]
    fn memory_is_helped_first() {
        let all = ["pid.available<9", "nodefs.available<9", "memory.available<9"].map(|text| text.parse().unwrap());
        let observed = SIGNALS.map(|signal| (signal, Amount { available: 1, all: 10 })).into();
        let order: Vec<&str> = shortages(&all, &observed).iter().map(|shortage| shortage.signal.condition()).collect();
        assert_eq!(order, ["MemoryPressure", "DiskPressure", "PIDPressure"]);
    }

    #[test]
    fn this_machine_can_be_observed() {
        let observed = observe(Path::new("/"), Path::new("/")).unwrap();
        assert_eq!(observed.len(), SIGNALS.len());
        assert!(observed.values().all(|amount| amount.available <= amount.all), "{observed:?}");
        assert!(observed[&Signal::Memory].available > 1 << 20 && observed[&Signal::Pids].available > 0);
    }
}
