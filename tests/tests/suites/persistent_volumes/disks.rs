//! File systems that fail on purpose.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tests::process::Ran;

/// ext4 without a journal in an image file. The image holds what a power loss would leave.
pub struct LoopDisk {
    image: PathBuf,
    path: PathBuf,
}

impl LoopDisk {
    /// The image is sparse, so the disk fails to write when the file system below is full.
    pub fn mount(image: &Path, path: &Path) -> LoopDisk {
        File::create(image).unwrap().set_len(64 << 20).unwrap();
        fs::create_dir_all(path).unwrap();
        Ran::run(Command::new("/sbin/mkfs.ext4").args(["-q", "-N", "128", "-O", "^has_journal"]).arg(image)).ok();
        Ran::run(Command::new("mount").args(["-o", "loop"]).arg(image).arg(path)).ok();
        LoopDisk { image: image.to_owned(), path: path.to_owned() }
    }

    /// Reads a file from the image, bypassing the page cache of the mount.
    pub fn read_durable(&self, file: &Path) -> String {
        let request = format!("cat /{}", file.strip_prefix(&self.path).unwrap().display());
        Ran::run(Command::new("/sbin/debugfs").args(["-c", "-R", &request]).arg(&self.image)).ok()
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = umount2(&self.path, MntFlags::MNT_DETACH);
    }
}

/// A FUSE mount whose server accepts requests and never replies. Not even SIGKILL ends a process that waits for it.
pub struct HungMount(PathBuf);

impl HungMount {
    pub fn over(path: &Path) -> HungMount {
        let mut device = File::options().read(true).write(true).open("/dev/fuse").expect("this test needs FUSE");
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
        mount(Some("hung"), path, Some("fuse"), MsFlags::empty(), Some(options.as_str())).unwrap();
        let hung = HungMount(path.to_owned());
        let mut request = vec![0; 1 << 20];
        assert!(device.read(&mut request).unwrap() >= 40, "the first request is FUSE_INIT");
        // fuse_out_header with the request's id, then fuse_init_out for protocol 7.31.
        let mut reply = [0; 80];
        reply[..4].copy_from_slice(&80_u32.to_ne_bytes());
        reply[8..16].copy_from_slice(&request[8..16]);
        reply[16..20].copy_from_slice(&7_u32.to_ne_bytes());
        reply[20..24].copy_from_slice(&31_u32.to_ne_bytes());
        device.write_all(&reply).unwrap();
        std::thread::spawn(move || while device.read(&mut request).is_ok() {});
        hung
    }
}

impl Drop for HungMount {
    fn drop(&mut self) {
        // MNT_FORCE aborts the connection, which fails all pending requests and ends the thread.
        let _ = umount2(&self.0, MntFlags::MNT_FORCE | MntFlags::MNT_DETACH);
    }
}
