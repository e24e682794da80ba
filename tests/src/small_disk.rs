//! A tmpfs that a test fills. Mounting it needs root.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;

use crate::patience::{eventually, seconds};
use crate::process::Ran;

/// Unmounted when it is dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts it at `path`, which is created, with tmpfs options such as `size=16m`.
    pub fn mount(path: &Path, options: &str) -> SmallDisk {
        fs::create_dir_all(path).expect("a test's directory can be written");
        Ran::run(Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(path)).ok();
        SmallDisk(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn resize(&self, kib: u64) {
        Ran::run(Command::new("mount").args(["-o", &format!("remount,size={kib}k")]).arg(&self.0)).ok();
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
        Ran::run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}
