//! The file `lease` in an agent's data folder: the last renewal of the node's Lease that the control plane has committed. It
//! tells the shims that the node is not cut off. One line, which is overwritten in place:
//!
//! ```text
//! SENT BOOT TENURE SENT TENURE
//! ```
//!
//! The numbers stand in it twice, so that a shim that reads a half-written line knows.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};

use crate::disk::read_text;
use crate::process::boot_id;

/// A renewal; times in nanoseconds of the boot clock.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Renewal {
    /// When the agent sent the request.
    pub sent_ns: u64,
    /// The unbroken row of renewals that it belongs to, named by when its first one was sent.
    pub tenure: u64,
}

impl Renewal {
    /// Tells the shims. In place, so that a full disk ends no container of a healthy node; not synced, for the clock does not
    /// survive a reboot either.
    pub fn write(self, lease: &Path) -> io::Result<()> {
        let line = self.line(&boot_id()?);
        match OpenOptions::new().write(true).open(lease) {
            Ok(file) if file.metadata()?.len() == line.len() as u64 => file.write_all_at(line.as_bytes(), 0),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            // The first since the boot, or one of an older agent. The fsync allocates its disk block.
            _ => write_atomic(lease, &line, DEFAULT_MODE, Durability::Synced),
        }
    }

    /// `None`: nothing that can be understood.
    pub fn read(lease: &Path) -> Option<Renewal> {
        Renewal::parse(&read_text(lease).ok()?)
    }

    /// Of the same length always.
    fn line(self, boot: &str) -> String {
        let Renewal { sent_ns, tenure } = self;
        format!("{sent_ns:020} {boot:36} {tenure:020} {sent_ns:020} {tenure:020}\n")
    }

    fn parse(line: &str) -> Option<Renewal> {
        let mut fields = line.split_ascii_whitespace();
        let sent_ns = fields.next()?.parse().ok()?;
        let renewal = Renewal { sent_ns, tenure: fields.nth(1).and_then(|tenure| tenure.parse().ok()).unwrap_or(0) };
        // An agent of before writes them once, and never in place.
        let Some(sent_again) = fields.next() else { return Some(renewal) };
        let again = Renewal { sent_ns: sent_again.parse().ok()?, tenure: fields.next()?.parse().ok()? };
        (renewal == again).then_some(renewal)
    }
}

/// Whether the file exists, but holds no renewal of this boot.
pub fn is_stale(lease: &Path) -> io::Result<bool> {
    match read_text(lease) {
        Ok(line) => Ok(line.split_ascii_whitespace().nth(1) != Some(boot_id()?.as_str())),
        Err(error) => Ok(error.kind() != io::ErrorKind::NotFound),
    }
}

/// Removes a renewal of an earlier boot: its clock has nothing to do with this one's.
pub fn drop_stale(lease: &Path) -> io::Result<()> {
    if is_stale(lease)? { fs::remove_file(lease) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn folder(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("raftsman-renewal-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[test]
    fn a_line_that_is_half_written_says_nothing() {
        let renewal = Renewal { sent_ns: 105, tenure: 7 };
        assert_eq!(Renewal::parse(&renewal.line("boot")), Some(renewal));
        assert_eq!(Renewal::parse("105 boot 7\n"), Some(renewal));
        assert_eq!(Renewal::parse("105\n"), Some(Renewal { sent_ns: 105, tenure: 0 }));
        for rubbish in ["", "soon\n", "-5 boot 7\n", "900 boot 7 105 7\n", "900 boot 7 9"] {
            assert_eq!(Renewal::parse(rubbish), None, "{rubbish:?}");
        }
    }

    #[test]
    fn a_renewal_needs_no_room_on_the_disk() {
        let dir = folder("room");
        let lease = dir.join("lease");
        Renewal { sent_ns: 7, tenure: 7 }.write(&lease).unwrap();
        // As on a full disk: nothing can be begun beside it.
        fs::create_dir(dir.join("lease.new")).unwrap();
        let longest = Renewal { sent_ns: u64::MAX, tenure: 7 };
        longest.write(&lease).unwrap();
        assert_eq!(Renewal::read(&lease), Some(longest));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_renewal_of_another_boot_is_dropped() {
        let dir = folder("stale");
        let lease = dir.join("lease");
        drop_stale(&lease).unwrap();
        Renewal { sent_ns: 7, tenure: 7 }.write(&lease).unwrap();
        drop_stale(&lease).unwrap();
        assert!(lease.exists());
        fs::write(&lease, "1 another-boot 1\n").unwrap();
        drop_stale(&lease).unwrap();
        assert!(!lease.exists());
        fs::remove_dir_all(&dir).unwrap();
    }
}
