//! A tmpfs that a test fills, and data to fill a store with. Mounting needs root.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::statvfs::statvfs;
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::patience::{eventually, seconds};

/// Unmounted when it is dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts it at `path`, which is created, with tmpfs options such as `size=16m`.
    pub fn mount(path: &Path, options: &str) -> SmallDisk {
        crate::prerequisites::require_root();
        fs::create_dir_all(path).expect("a test's directory can be written");
        mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(options)).expect("root can mount a tmpfs");
        SmallDisk(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn resize(&self, kib: u64) {
        let size = format!("size={kib}k");
        mount(Some("tmpfs"), &self.0, Some("tmpfs"), MsFlags::MS_REMOUNT, Some(&*size)).expect("its files fit");
    }

    /// No file may be open for writing.
    pub fn set_read_only(&self, is_read_only: bool) {
        let flags = if is_read_only { MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY } else { MsFlags::MS_REMOUNT };
        let attempt = || mount(Some("tmpfs"), &self.0, Some("tmpfs"), flags, None::<&str>);
        eventually(seconds(30), || attempt().map_err(|error| error.to_string()));
    }

    /// Takes space until only `percent` of the disk is free.
    pub fn fill(&self, percent: u64) {
        let file = File::options().create(true).append(true).open(self.0.join("filler")).expect("the disk is mounted");
        // The allocation fails if another process has written since the disk was measured.
        eventually(seconds(30), || {
            let disk = statvfs(&self.0).expect("the disk is mounted");
            let more = disk.blocks_available().saturating_sub(disk.blocks() * percent / 100) * disk.fragment_size();
            if more == 0 {
                return Ok(());
            }
            let end = file.metadata().expect("the file is open").len();
            fallocate(&file, FallocateFlags::empty(), end as i64, more as i64).map_err(|error| error.to_string())
        });
    }

    /// Gives back what `fill` took.
    pub fn free(&self) {
        fs::remove_file(self.0.join("filler")).expect("the disk was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).ok();
    }
}

/// A Secret of 500 kB that does not compress.
pub fn large_secret(number: u64) -> Value {
    let mut random = Dice::seeded(number);
    let data = BASE64_STANDARD.encode((0..500_000).map(|_| random.roll(256) as u8).collect::<Vec<_>>());
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("large-{number}")}, "data": {"data": data}})
}
