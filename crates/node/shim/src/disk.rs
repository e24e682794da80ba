//! Files that are written whole or not at all, and files that are read although a stranger may have made them.

use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};

/// No file that is read whole is longer: neither a record nor the list of an image's users.
const BYTES_MAX: u64 = 1 << 20;

/// Writes a record atomically, so that it survives a power loss.
pub fn write_durably(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    write_atomic(&dir.join(name), text, DEFAULT_MODE, Durability::Synced)
}

/// Brings a file's bytes to the disk, if there are any. If a container blocks the file (`F_SETLEASE`), this fails at once.
pub fn sync(path: &Path) -> io::Result<()> {
    if !fs::metadata(path).is_ok_and(|about| about.len() > 0) {
        return Ok(());
    }
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?.sync_data()
}

/// As [`read`], for a file that the kernel or Raftsman writes.
pub fn read_text(path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read(path)?).into_owned())
}

/// Reads a file that a container may have made: a FIFO would let the reader wait for ever, a device give bytes without end.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a regular file"));
    }
    // Most files then take one read.
    let mut bytes = Vec::with_capacity(1024);
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("the file is larger than {BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::ffi::CString;
    use std::os::unix::ffi::OsStrExt;

    use super::*;

    #[test]
    fn only_short_regular_files_are_read() {
        let dir = std::env::temp_dir().join(format!("raftsman-disk-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        write_durably(&dir, "text", "whole").unwrap();
        assert_eq!(read_text(&dir.join("text")).unwrap(), "whole");
        let fifo = CString::new(dir.join("fifo").as_os_str().as_bytes()).unwrap();
        // SAFETY: the path is a C string.
        assert_eq!(unsafe { libc::mkfifo(fifo.as_ptr(), 0o600) }, 0);
        fs::write(dir.join("long"), vec![b'x'; BYTES_MAX as usize + 1]).unwrap();
        for (path, error) in [
            (dir.join("fifo"), "not a regular file"),
            ("/dev/zero".into(), "not a regular file"),
            (dir.clone(), "not a regular file"),
            (dir.join("long"), "larger than 1048576 bytes"),
        ] {
            assert!(read_text(&path).unwrap_err().to_string().contains(error), "{path:?}");
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}
