//! Whose a data directory is: a small file, written at the first start, that refuses a swapped directory.
//!
//! It is JSON, for people, with a checksum of its other fields: an id with a flipped digit would be another member's. A
//! later format keeps that checksum as it is.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::{Error, UnknownFormat};
use crate::keys::{FORMAT, FORMATS};

const FILE: &str = "member.json";
const CHECKSUM: &str = "crc32c";

/// The format of the first release, which needs a migration.
pub const FIRST_FORMAT: u32 = 1;

/// Accepts the formats of directories and snapshots that this release opens or migrates.
pub fn check_format(found: u32) -> Result<(), UnknownFormat> {
    let known = *FORMATS.end();
    if found > known {
        Err(UnknownFormat::Newer { found, known })
    } else if found == FIRST_FORMAT || FORMATS.contains(&found) {
        Ok(())
    } else {
        Err(UnknownFormat::Unreleased(found))
    }
}

/// The member that a directory belongs to. Another field needs another format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Marker {
    /// Layout of the whole directory.
    pub format: u32,
    /// Drawn at random, never used again; 0 until a group that has taken the member in has told it.
    pub member_id: u64,
    /// Name given at the first start.
    pub name: String,
    /// The group that the member is of, for good; 0 before it is of any.
    pub cluster_id: u64,
    /// Drawn for the directory: the group gives an id to one directory only.
    pub directory: u64,
    /// How often the member has been started on the directory.
    pub starts: u64,
}

impl Marker {
    /// The marker of a member that was never started.
    pub fn new(name: &str, member_id: u64, cluster_id: u64, directory: u64) -> Self {
        Self { format: FORMAT, member_id, name: name.to_owned(), cluster_id, directory, starts: 0 }
    }

    /// Writes the marker of `dir`, durably.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let mut fields: Map<_, _> = serde_json::from_value(serde_json::to_value(self)?)?;
        let checksum = checksum(&fields)?;
        fields.insert(CHECKSUM.to_owned(), checksum.into());
        write_atomic(&dir.join(FILE), serde_json::to_vec_pretty(&fields)?, DEFAULT_MODE, Durability::Synced)
    }
}

/// Of the fields in the order of their names, without spaces.
fn checksum(fields: &Map<String, Value>) -> Result<u32, serde_json::Error> {
    let sorted: BTreeMap<_, _> = fields.iter().collect();
    Ok(crc32c::crc32c(&serde_json::to_vec(&sorted)?))
}

fn format_of(fields: &Map<String, Value>) -> Option<u32> {
    fields.get("format").and_then(Value::as_u64).map(|format| u32::try_from(format).unwrap_or(u32::MAX))
}

/// The format that the marker of `dir` names, whether or not its checksum matches.
pub fn claimed_format(dir: &Path) -> Option<u32> {
    format_of(&serde_json::from_slice(&fs::read(dir.join(FILE)).ok()?).ok()?)
}

/// The marker of `dir`, if it has one. It may have [`FIRST_FORMAT`].
pub fn read(dir: &Path) -> Result<Option<Marker>, Error> {
    let path = dir.join(FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|source| Error::DataDir { path: dir.to_owned(), source })?,
    };
    let damaged = |reason| Error::Damaged { path: path.clone(), reason };
    let invalid = |error: serde_json::Error| damaged(error.to_string());
    let mut fields: Map<_, _> = serde_json::from_slice(&bytes).map_err(invalid)?;
    let format = format_of(&fields).unwrap_or_default();
    // In the first format the checksum and the later fields were optional.
    let intact = match fields.remove(CHECKSUM) {
        Some(sum) => sum == checksum(&fields).map_err(invalid)?,
        None => format == FIRST_FORMAT,
    };
    if !intact {
        return Err(damaged("its checksum does not match".to_owned()));
    }
    check_format(format).map_err(|source| Error::Format { path: dir.to_owned(), source })?;
    if format == FIRST_FORMAT {
        for later in ["cluster_id", "directory", "starts"] {
            fields.entry(later).or_insert(0.into());
        }
    }
    serde_json::from_value(Value::Object(fields)).map(Some).map_err(invalid)
}

/// Reads the marker of `dir`, or makes the directory with the marker that `fresh` gives.
pub fn claim(dir: &Path, name: &str, fresh: impl FnOnce() -> Marker) -> Result<Marker, Error> {
    let refuse = |source| Error::DataDir { path: dir.to_owned(), source };
    make_private(dir).map_err(refuse)?;
    let marker = match read(dir)? {
        Some(marker) if marker.format == FIRST_FORMAT => {
            return Err(Error::NotMigrated { path: dir.to_owned(), found: marker.format });
        }
        Some(marker) => marker,
        None if dir.join("log").exists() => {
            let reason = "it is missing, but the raft log exists".to_owned();
            return Err(Error::Damaged { path: dir.join(FILE), reason });
        }
        None => {
            let marker = fresh();
            marker.write(dir).map_err(refuse)?;
            marker
        }
    };
    if marker.name != name {
        return Err(Error::OtherMember { path: dir.to_owned(), found: marker.name, name: name.to_owned() });
    }
    Ok(marker)
}

/// Only its owner may read what a store holds.
pub fn make_private(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fresh() -> Marker {
        Marker::new("a", 7, 0, 9)
    }

    #[test]
    fn a_directory_keeps_its_member() {
        let dir = tempfile::tempdir().unwrap();
        let mut marker = claim(dir.path(), "a", fresh).unwrap();
        marker.starts += 1;
        marker.cluster_id = 3;
        marker.write(dir.path()).unwrap();
        assert_eq!(claim(dir.path(), "a", || Marker::new("a", 8, 0, 10)).unwrap(), marker);
        let refused = claim(dir.path(), "b", fresh).unwrap_err().to_string();
        assert!(refused.contains("belongs to member \"a\""), "{refused}");
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let dir = tempfile::tempdir().unwrap();
        claim(dir.path(), "a", fresh).unwrap();
        let path = dir.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        for (at, bit) in (0..whole.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << bit;
            fs::write(&path, flipped).unwrap();
            let refused = claim(dir.path(), "a", fresh).unwrap_err().to_string();
            assert!(refused.contains("member.json is damaged: "), "bit {bit} of byte {at}: {refused}");
        }
        for length in 0..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            let refused = claim(dir.path(), "a", fresh).unwrap_err().to_string();
            assert!(refused.contains("member.json is damaged: "), "cut to {length}: {refused}");
        }
    }

    #[test]
    fn a_marker_of_a_later_format_is_refused_as_such() {
        let dir = tempfile::tempdir().unwrap();
        let later = r#"{"crc32c": 1872805386, "members": ["a"], "format": 99}"#;
        fs::write(dir.path().join(FILE), later).unwrap();
        let refused = claim(dir.path(), "a", fresh).unwrap_err().to_string();
        assert!(refused.contains("has format 99") && refused.contains("use a newer release"), "{refused}");
    }

    #[test]
    fn a_marker_of_the_first_format_may_lack_the_later_fields() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), r#"{"format": 1, "member_id": 7, "name": "a"}"#).unwrap();
        assert_eq!(read(dir.path()).unwrap(), Some(Marker { format: 1, ..Marker::new("a", 7, 0, 0) }));
        assert!(matches!(claim(dir.path(), "a", fresh), Err(Error::NotMigrated { .. })));
    }

    #[test]
    fn a_log_without_its_marker_is_nobodys() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        let refused = claim(dir.path(), "a", fresh).unwrap_err().to_string();
        assert!(refused.contains("member.json is damaged: it is missing"), "{refused}");
    }
}
