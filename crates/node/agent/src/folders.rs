//! `pods` and `volumes` in the data directory. Each has a folder for every Pod.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

/// Makes one of them, and has its file system spread the Pods' folders over the disk.
///
/// ext4 puts new files near their neighbours. There it steps over every file that was removed in the last minutes. Where dozens of Pods
/// begin in a second, that takes a tenth of the processor.
pub fn make(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let opened = File::open(folder)?;
    // Other file systems don't have this flag, and don't need it.
    let _ = ioctl_getflags(&opened).and_then(|flags| ioctl_setflags(&opened, flags | IFlags::TOPDIR));
    Ok(())
}
