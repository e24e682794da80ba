//! The agent's data directory as a whole: the version of its layout, and its id.
//!
//! | file | content |
//! |---|---|
//! | `format` | the layout's version; missing in directories from before 0.2.0, which have version 1 |
//! | `id` | random; tells this directory from an empty one at the same path |
//! | `lease` | the last renewal of the node's Lease; see `shim::renewal` |
//! | `network-problem` | for `raftsman doctor`; see `node::network_problem` |
//! | `network-view` | the last network view; may be missing; see `cluster_view::journal` |
//! | `probes-enforced` | empty; without it, failed network probes only warn |
//! | `servers` | the API servers that the agent has learned of; may be missing |
//! | `simulated/` | recorded runs of simulated containers; see `runtime::simulated` |

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use shim::disk::{read_text, write_durably};

/// The layout that this release reads and writes. Raise it for any change that an earlier release would misread.
const FORMAT: u32 = 1;
const FORMAT_FILE: &str = "format";
const ID_FILE: &str = "id";
pub(crate) const RENEWAL_FILE: &str = "lease";
pub(crate) const SERVERS_FILE: &str = "servers";

/// The URLs of the API servers that the agent with this directory has learned of.
pub fn learned_servers(directory: &Path) -> Vec<String> {
    client::server_cache::read(&directory.join(SERVERS_FILE))
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "{path} has format {found}, and this release supports up to format {FORMAT}; run the newer release that wrote it, \
         or use another --data-dir",
        path = path.display()
    )]
    Newer { path: PathBuf, found: u32 },
    #[error("{path} is damaged: expected a format number; restore the file, or use another --data-dir", path = path.display())]
    Damaged { path: PathBuf },
    #[error("{path}: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
}

fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |source| Error::Io { path: path.to_owned(), source }
}

fn read(path: &Path) -> Result<Option<String>, Error> {
    match read_text(path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path)(error)),
    }
}

/// Refuses a directory that a newer release has written. Changes nothing; a missing directory passes.
pub fn check_format(directory: &Path) -> Result<(), Error> {
    let path = directory.join(FORMAT_FILE);
    match read(&path)?.map(|text| text.parse::<u32>()) {
        None | Some(Ok(..=FORMAT)) => Ok(()),
        Some(Ok(found)) => Err(Error::Newer { path: directory.to_owned(), found }),
        Some(Err(_)) => Err(Error::Damaged { path }),
    }
}

/// Creates what is missing and returns the directory's id. The id is empty if the disk has no room for it: the agent has to
/// start all the same, because it is the one that reclaims space.
pub(crate) fn open(directory: &Path) -> Result<String, Error> {
    check_format(directory)?;
    // What Pods have printed and written is nobody else's business.
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(at(directory))?;
    let ensure = |name: &str, new: &str| {
        if let Some(stored) = read(&directory.join(name))? {
            return Ok(stored);
        }
        match write_durably(directory, name, &format!("{new}\n")) {
            Ok(()) => Ok(new.to_owned()),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(String::new()),
            Err(error) => Err(at(&directory.join(name))(error)),
        }
    };
    ensure(FORMAT_FILE, &FORMAT.to_string())?;
    ensure(ID_FILE, &uuid::Uuid::new_v4().to_string())
}

/// Removes the id and the last noted renewal, so that the next start does not claim the Lease of the agent that replaced this one.
pub(crate) fn disown(directory: &Path) {
    for name in [ID_FILE, RENEWAL_FILE] {
        if let Err(error) = fs::remove_file(directory.join(name)) {
            tracing::warn!(%error, file = name, "cannot remove a file of the data directory");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_lasts_until_it_is_discarded() {
        let directory = tempfile::tempdir().unwrap();
        let id = open(directory.path()).unwrap();
        assert_eq!((id.len(), open(directory.path()).unwrap()), (36, id.clone()));
        disown(directory.path());
        assert_ne!(open(directory.path()).unwrap(), id);
    }

    #[test]
    fn a_newer_or_damaged_format_is_refused_and_left_alone() {
        for (text, error) in [("2\n", "has format 2"), ("", "is damaged"), ("-1", "is damaged")] {
            let directory = tempfile::tempdir().unwrap();
            fs::write(directory.path().join(FORMAT_FILE), text).unwrap();
            assert!(open(directory.path()).unwrap_err().to_string().contains(error), "{text:?}");
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        }
    }
}
