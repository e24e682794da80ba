//! A tmpfs that a test fills.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::statvfs::statvfs;
use tests::process::Ran;

/// Unmounted when it is dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts it at `path`, which is created. It is large enough for the store to keep a ballast file.
    pub fn mount(path: &Path) -> SmallDisk {
        fs::create_dir_all(path).unwrap();
        Ran::run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=400m", "tmpfs"]).arg(path)).ok();
        SmallDisk(path.to_owned())
    }

    /// Takes space until only `percent` of the disk is free.
    pub fn fill(&self, percent: u64) {
        let disk = statvfs(&self.0).unwrap();
        let blocks = disk.blocks_available().saturating_sub(disk.blocks() * percent / 100);
        let mut file = File::options().create(true).append(true).open(self.0.join("filler")).unwrap();
        let block = vec![1; disk.fragment_size() as usize];
        // The store writes too, so the disk may be full a little earlier.
        let _full = (0..blocks).try_for_each(|_| file.write_all(&block));
    }

    /// Gives back what `fill` took.
    pub fn free(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Ran::run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}
