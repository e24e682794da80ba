//! macOS's default file system ignores case and Unicode normalization, so writing `a.txt` would silently replace `A.txt`.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::entry::children;
use crate::error::Error;

/// The names that directories list. Comparing with them needs no copy of the file system's rules.
#[derive(Default)]
pub struct Spellings(HashMap<PathBuf, HashSet<OsString>>);

impl Spellings {
    /// Fails if the existing file that `path` finds has another name.
    pub fn check(&mut self, path: &Path) -> Result<(), Error> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        let names = self.0.entry(parent.to_owned()).or_default();
        if !names.contains(name) {
            *names = children(parent)?.into_iter().collect();
        }
        if names.contains(name) { Ok(()) } else { Err(Error::Collision(path.to_owned())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_only_under_its_own_name() {
        let (directory, mut spellings) = (tempfile::tempdir().unwrap(), Spellings::default());
        for names in [["A.txt", "a.txt"], ["\u{e9}", "e\u{301}"]] {
            let [stored, other] = names.map(|name| directory.path().join(name));
            std::fs::write(&stored, "").unwrap();
            spellings.check(&stored).unwrap();
            assert!(matches!(spellings.check(&other), Err(Error::Collision(_))));
        }
    }
}
