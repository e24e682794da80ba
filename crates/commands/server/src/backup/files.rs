//! The uploads and results that belong to a snapshot: which they are, and where a backup has them.
//!
//! ```text
//!  backup.snap                  backup.snap.files/
//!  raftsman-CLUSTER-TIME.snap   raftsman-CLUSTER.files/    shared by the cluster's scheduled snapshots
//! ```

use std::collections::BTreeMap;
use std::path::Path;

use apiserver::file_backup::{Catalog, Content, Contents};
use store::backup::BackupError;

use super::file_store::{self, FileStore};
use super::location::Location;

/// A value of `snapshot save --include` and `server --snapshot-include`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Include {
    Uploads,
    Results,
    Checkpoints,
    All,
}

impl Include {
    pub fn contents(values: &[Include]) -> Contents {
        let mut contents = Contents::new();
        for value in values {
            contents.extend(match value {
                Include::Uploads => vec![Content::Uploads],
                Include::Results => vec![Content::Results],
                Include::Checkpoints => vec![Content::Checkpoints],
                Include::All => vec![Content::Uploads, Content::Results, Content::Checkpoints],
            });
        }
        contents
    }
}

/// The files of a snapshot that was saved by hand.
pub fn own_pool(snapshot: &Location) -> Location {
    snapshot.parent().join(format!("{}.files", snapshot.file_name()))
}

/// The files of a cluster's scheduled snapshots. No other cluster uses or deletes them.
pub fn shared_pool(destination: &Location, cluster: u64) -> Location {
    destination.join(format!("raftsman-{cluster:016x}.files"))
}

/// What a snapshot says about files.
#[derive(Debug, Default)]
pub struct Listing {
    pub catalog: Catalog,
    /// By server name.
    pub stores: BTreeMap<String, FileStore>,
}

impl Listing {
    /// Unpacks the snapshot into `work`, which is removed before and afterwards. Blocking.
    pub fn read(snapshot: &Path, work: &Path) -> Result<Listing, BackupError> {
        let mut prefixes = Catalog::prefixes();
        prefixes.push(file_store::PREFIX.to_owned());
        let mut listing = Listing::default();
        store::backup::read(snapshot, work, &prefixes, &mut |key, value| listing.visit(key, value))?;
        Ok(listing)
    }

    fn visit(&mut self, key: &[u8], value: &[u8]) {
        let Ok(key) = str::from_utf8(key) else { return };
        match key.strip_prefix(file_store::PREFIX) {
            Some(server) => {
                let store = serde_json::from_slice::<FileStore>(value).ok();
                self.stores.extend(store.map(|store| (server.to_owned(), store)));
            }
            None => self.catalog.visit(key, value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_are_beside_their_snapshot() {
        let at = |text: &str| Location::parse(Path::new(text)).unwrap();
        for snapshot in ["backup.snap", "/a/b", "s3://bucket/backup.snap", "s3://bucket/a/100%.snap"] {
            assert_eq!(own_pool(&at(snapshot)).to_string(), format!("{snapshot}.files"));
        }
        assert_eq!(
            shared_pool(&at("s3://bucket/a"), 0xab).to_string(),
            "s3://bucket/a/raftsman-00000000000000ab.files"
        );
    }
}
