//! The mounts of this process's namespace. Reading the table touches none of them, so it works while one hangs.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use super::error::Error;

/// File systems without a backing store, and the roots of other containers.
const VOLATILE: [&str; 10] =
    ["autofs", "cgroup", "cgroup2", "devpts", "devtmpfs", "nsfs", "overlay", "proc", "sysfs", "tmpfs"];

#[derive(Debug, PartialEq)]
pub struct Entry {
    pub path: PathBuf,
    file_system: String,
}

impl Entry {
    pub fn is_below(&self, directory: &Path) -> bool {
        self.path != directory && self.path.starts_with(directory)
    }

    pub fn stores_data(&self) -> bool {
        !VOLATILE.contains(&self.file_system.as_str())
    }
}

pub fn read() -> Result<Vec<Entry>, Error> {
    let table = Path::new("/proc/self/mounts");
    Ok(parse(&fs::read(table).map_err(Error::at(table))?))
}

fn parse(table: &[u8]) -> Vec<Entry> {
    let entry = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ').skip(1);
        let path = OsString::from_vec(unescape(fields.next()?)).into();
        Some(Entry { path, file_system: String::from_utf8_lossy(fields.next()?).into_owned() })
    };
    table.split(|byte| *byte == b'\n').filter_map(entry).collect()
}

/// The kernel writes white space and backslashes as three octal digits, such as `\040`.
fn unescape(mut field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    while let [first, rest @ ..] = field {
        let digits = rest.get(..3).filter(|_| *first == b'\\').and_then(|digits| str::from_utf8(digits).ok());
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(escaped.unwrap_or(*first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_unescaped() {
        let table = parse(b"nas:/a\\040b /mnt/x\\040y\\134z nfs4 rw 0 0\nproc /proc proc rw 0 0\n");
        let found: Vec<_> = table.iter().map(|entry| (entry.path.to_str().unwrap(), entry.stores_data())).collect();
        assert_eq!(found, [("/mnt/x y\\z", true), ("/proc", false)]);
        assert!(table[0].is_below(Path::new("/mnt")) && !table[0].is_below(Path::new("/mnt/x")));
        assert!(!table[1].is_below(Path::new("/proc")));
    }
}
