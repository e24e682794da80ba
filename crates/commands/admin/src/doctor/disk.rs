//! The disk of a data directory: writable, of a suitable type, with enough space, and fast enough for the store.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agent::node::shortage::{self, Amount, Signal, Threshold, shortages};
use indicatif::BinaryBytes;
use nix::errno::Errno;
use nix::sys::statfs::statfs;
use nix::unistd::{AccessFlags, access};
use server::needs::Needs;

use super::report::Check;
use super::scratch::nearest_existing;

const WRITABLE: &str = "disk-writable";
const TYPE: &str = "disk-type";
const SPACE: &str = "disk-space";
const SYNC: &str = "disk-sync";

/// A slower median is a warning, because every write to the cluster waits for an fsync.
const SYNC_MAX: Duration = Duration::from_millis(10);
const SYNC_ROUNDS: usize = 15;
/// No further round starts after this time.
const SYNC_BUDGET: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Medium {
    Local,
    Memory,
    Network,
    /// Usually a container's own layer.
    Overlay,
}

/// By the magic numbers of statfs(2).
const FILE_SYSTEMS: [(u32, &str, Medium); 15] = [
    (0xEF53, "ext4", Medium::Local),
    (0x5846_5342, "XFS", Medium::Local),
    (0x9123_683E, "Btrfs", Medium::Local),
    (0x2FC1_2FC1, "ZFS", Medium::Local),
    (0xF2F5_2010, "F2FS", Medium::Local),
    (0x0102_1994, "tmpfs", Medium::Memory),
    (0x8584_58F6, "ramfs", Medium::Memory),
    (0x794C_7630, "overlayfs", Medium::Overlay),
    (0x6969, "NFS", Medium::Network),
    (0xFF53_4D42, "CIFS", Medium::Network),
    (0xFE53_4D42, "SMB", Medium::Network),
    (0x00C3_6400, "CephFS", Medium::Network),
    (0x0BD0_0BD0, "Lustre", Medium::Network),
    (0x0102_1997, "9p", Medium::Network),
    (0x6573_5546, "FUSE", Medium::Network),
];

#[derive(Clone, Copy, Debug)]
struct Volume {
    magic: u32,
    bytes: Amount,
    /// `all` is 0 on file systems that allocate inodes on demand.
    inodes: Amount,
}

pub struct Facts {
    exists: bool,
    /// The median time of a write with fsync, or the path that cannot be written and why.
    written: Result<Duration, (PathBuf, io::Error)>,
    /// `None`: it cannot be reached, and so cannot be written either.
    volume: Option<Volume>,
}

pub fn gather(needs: &Needs, scratch: Result<&Path, &io::Error>) -> Facts {
    let existing = nearest_existing(&needs.data_dir);
    // What a run as another user has left.
    let foreign = ["lock", "store", "agent"]
        .map(|name| needs.data_dir.join(name))
        .into_iter()
        .find_map(|path| (path.exists() && access(&path, AccessFlags::W_OK) == Err(Errno::EACCES)).then_some(path));
    let rounds = if needs.store_quota.is_some() { SYNC_ROUNDS } else { 1 };
    let written = match (scratch, foreign) {
        (Err(error), _) => Err((existing.clone(), error.kind().into())),
        (Ok(_), Some(path)) => Err((path, io::ErrorKind::PermissionDenied.into())),
        (Ok(scratch), None) => time_sync(&scratch.join("fsync"), rounds).map_err(|error| (existing.clone(), error)),
    };
    Facts { exists: needs.data_dir.exists(), written, volume: volume(&existing) }
}

fn volume(path: &Path) -> Option<Volume> {
    let (bytes, inodes) = shortage::disk(path).ok()?;
    Some(Volume { magic: statfs(path).ok()?.filesystem_type().0 as u32, bytes, inodes })
}

/// Appends to a new file as the Raft log does, and returns the median time.
fn time_sync(path: &Path, rounds: usize) -> io::Result<Duration> {
    let (mut file, mut times) = (File::create_new(path)?, Vec::new());
    while times.len() < rounds && times.iter().sum::<Duration>() < SYNC_BUDGET {
        let begun = Instant::now();
        file.write_all(&[b'r'; 2048])?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}

pub fn judge(needs: &Needs, facts: &Facts) -> Vec<Check> {
    let mut checks = vec![judge_writable(&needs.data_dir, facts)];
    if let Some(volume) = facts.volume {
        checks.extend([judge_type(needs, volume.magic), judge_space(needs, volume)]);
    }
    if let (Ok(median), Some(_)) = (&facts.written, needs.store_quota) {
        checks.push(judge_sync(*median));
    }
    checks
}

fn judge_writable(data_dir: &Path, facts: &Facts) -> Check {
    let (path, error) = match &facts.written {
        Ok(_) if facts.exists => {
            return Check::ok(WRITABLE, format!("{} is writable", data_dir.display()));
        }
        Ok(_) => return Check::ok(WRITABLE, format!("{} can be created", data_dir.display())),
        Err(failed) => failed,
    };
    let fix = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "run as the daemon's user, make that user the owner of the data directory, check `lsattr -d`,"
        }
        io::ErrorKind::ReadOnlyFilesystem => "check `dmesg`, then repair or remount the file system,",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space,",
        io::ErrorKind::NotADirectory | io::ErrorKind::NotFound => "replace it with a directory,",
        _ => "check the disk,",
    };
    let message = format!("cannot write to {}: {error}", path.display());
    Check::failure(WRITABLE, message, format!("{fix} or choose another --data-dir"))
}

fn judge_type(needs: &Needs, magic: u32) -> Check {
    let shown = needs.data_dir.display();
    let Some((_, name, medium)) = FILE_SYSTEMS.iter().find(|(known, ..)| *known == magic) else {
        return Check::ok(TYPE, format!("{shown} is on a file system of type {magic:#x}"));
    };
    let risk = match medium {
        Medium::Local => return Check::ok(TYPE, format!("{shown} is on {name}")),
        Medium::Memory => "its data takes up memory and is lost at a reboot",
        Medium::Network => "locks and fsync may be slow or unreliable",
        Medium::Overlay => "in a container, its data is lost with the container",
    };
    let fix = "set --data-dir to a directory on a local disk with ext4, XFS or Btrfs";
    Check::warning(TYPE, format!("{shown} is on {name}: {risk}"), fix)
}

fn judge_space(needs: &Needs, volume: Volume) -> Check {
    let Volume { bytes, inodes, .. } = volume;
    let counted = if inodes.all > 0 { format!(" and {} inodes", inodes.available) } else { String::new() };
    let free =
        format!("{} has {} of {}{counted} free", needs.data_dir.display(), size(bytes.available), size(bytes.all));
    let fix = "free some space, or choose a --data-dir on a larger disk";
    let quota = needs.store_quota.map(|quota| store::effective_quota(quota).cast_signed());
    if let Some(quota) = quota {
        let (bytes_min, inodes_min) = store::space_needed(quota, bytes.all.unsigned_abs());
        let (bytes_min, inodes_min) = (bytes_min.cast_signed(), inodes_min.cast_signed());
        if bytes.available < bytes_min || (inodes.all > 0 && inodes.available < inodes_min) {
            let least = format!("{} and {inodes_min} inodes", size(bytes_min));
            return Check::failure(SPACE, format!("{free}; the store needs {least} to accept writes"), fix);
        }
    }
    if let Some(threshold) = needs.node.as_ref().and_then(|node| crossed(&node.thresholds, volume)) {
        let message = format!("{free}; below {threshold} the node rejects and evicts Pods");
        return Check::failure(SPACE, message, format!("{fix}, or lower --eviction-hard"));
    }
    match quota.filter(|quota| bytes.available < *quota) {
        Some(quota) => Check::warning(SPACE, format!("{free}; the store may grow to {}", size(quota)), fix),
        None => Check::ok(SPACE, free),
    }
}

/// The eviction threshold that the disk is below, in words.
fn crossed(thresholds: &[Threshold], Volume { bytes, inodes, .. }: Volume) -> Option<String> {
    let observed = BTreeMap::from([
        (Signal::Disk, bytes),
        (Signal::ImageDisk, bytes),
        (Signal::Inodes, inodes),
        (Signal::ImageInodes, inodes),
    ]);
    let short = shortages(thresholds, &observed);
    let is_space = |signal| matches!(signal, Signal::Disk | Signal::ImageDisk);
    // The highest one, so that freeing that much is enough.
    let shortage = short.iter().max_by_key(|shortage| (is_space(shortage.signal), shortage.least.value()))?;
    let least = shortage.least.value();
    let least = if is_space(shortage.signal) { size(least) } else { format!("{least} inodes") };
    Some(format!("{least} ({})", shortage.signal.name()))
}

fn judge_sync(median: Duration) -> Check {
    let message = format!("fsync takes {:.1} ms (median)", median.as_secs_f64() * 1000.0);
    if median <= SYNC_MAX {
        return Check::ok(SYNC, message);
    }
    let fix = format!("put --data-dir on a local SSD that syncs within {} ms", SYNC_MAX.as_millis());
    Check::warning(SYNC, format!("{message}, and every write to the cluster waits for it"), fix)
}

fn size(bytes: i64) -> String {
    BinaryBytes(bytes.max(0).unsigned_abs()).to_string()
}

#[cfg(test)]
mod tests {
    use super::super::report::Status;
    use super::*;
    use server::needs::NodeNeeds;

    const GIB: i64 = 1 << 30;

    fn store() -> Needs {
        Needs {
            data_dir: "/data".into(),
            listeners: Vec::new(),
            store_quota: Some(0),
            blob_directories: Vec::new(),
            node: None,
            join: None,
            lost_address: None,
        }
    }

    fn volume(free: i64, all: i64, free_inodes: i64, inodes: i64) -> Volume {
        let inodes = Amount { available: free_inodes, all: inodes };
        Volume { magic: 0, bytes: Amount { available: free, all }, inodes }
    }

    #[test]
    fn the_store_needs_a_twentieth_of_the_disk_and_should_have_its_quota() {
        let judged = |volume| judge_space(&store(), volume);
        judged(volume(6 * GIB, 100 * GIB, 0, 0)).assert(Status::Ok, &["6.00 GiB of 100.00 GiB free"]);
        judged(volume(4 * GIB, 100 * GIB, 0, 0)).assert(Status::Failure, &["the store needs 5.00 GiB"]);
        judged(volume(9 * GIB, 4000 * GIB, 0, 0)).assert(Status::Ok, &[]);
        judged(volume(8 << 20, 8 << 20, 0, 0)).assert(Status::Failure, &["16.00 MiB"]);
        judged(volume(GIB, 2 * GIB, 0, 0)).assert(Status::Warning, &["may grow to 2.00 GiB"]);
        judged(volume(50 * GIB, 100 * GIB, 63, 1000)).assert(Status::Failure, &["63 inodes free"]);
        let small = Needs { store_quota: Some(GIB / 2), ..store() };
        judge_space(&small, volume(3 * GIB, 100 * GIB, 0, 0)).assert(Status::Ok, &[]);
    }

    #[test]
    fn a_node_needs_to_be_above_its_eviction_thresholds() {
        let thresholds =
            ["nodefs.available<10%", "imagefs.available<15%", "nodefs.inodesFree<5%", "memory.available<1Ti"];
        let thresholds = thresholds.map(|text| text.parse().unwrap()).to_vec();
        let node = NodeNeeds {
            thresholds,
            mounts_overlays: true,
            pulls_images: true,
            has_registry_ca: false,
            pod_network: None,
            resolv_conf: Default::default(),
        };
        let needs = Needs { store_quota: None, node: Some(node), ..store() };
        let judged = |free, inodes| judge_space(&needs, volume(free * GIB, 100 * GIB, inodes, 1000));
        judged(15, 50).assert(Status::Ok, &[]);
        judged(9, 50).assert(Status::Failure, &["15.00 GiB (imagefs.available)", "--eviction-hard"]);
        judged(15, 49).assert(Status::Failure, &["50 inodes (nodefs.inodesFree)"]);
    }

    #[test]
    fn memory_and_network_file_systems_and_slow_disks_are_warnings() {
        judge_type(&store(), 0xEF53).assert(Status::Ok, &["ext4"]);
        judge_type(&store(), 0x1234).assert(Status::Ok, &["0x1234"]);
        judge_type(&store(), 0x0102_1994).assert(Status::Warning, &["tmpfs", "reboot"]);
        judge_type(&store(), 0x6969).assert(Status::Warning, &["NFS", "fsync"]);
        judge_sync(SYNC_MAX).assert(Status::Ok, &["10.0 ms"]);
        judge_sync(SYNC_MAX * 4).assert(Status::Warning, &["40.0 ms", "SSD"]);
    }

    #[test]
    fn each_cause_of_a_failed_write_has_its_fix() {
        for (kind, fix) in [
            (io::ErrorKind::PermissionDenied, "owner"),
            (io::ErrorKind::ReadOnlyFilesystem, "remount"),
            (io::ErrorKind::StorageFull, "free some space"),
            (io::ErrorKind::NotADirectory, "replace it"),
        ] {
            let facts = Facts { exists: true, written: Err(("/".into(), kind.into())), volume: None };
            let [check] = &judge(&store(), &facts)[..] else { panic!("nothing else can be judged") };
            check.assert(Status::Failure, &[fix, "--data-dir"]);
        }
    }
}
