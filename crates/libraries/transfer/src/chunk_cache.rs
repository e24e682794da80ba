//! Verified chunks on disk, so that a node fetches only what has changed in an upload.
//!
//! Each download has a directory, with hard links to the chunks that it shares with earlier ones. Any directory can be deleted
//! at any time. Nothing is synced: a file ends with the CRC-32C of its name and data, and every failure is a cache miss.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use proto::raftsman_v1::BundleChunk;

/// Only this process may be able to write to the directories, because a CRC detects damage but not tampering.
pub struct ChunkCache {
    /// An existing directory, which receives all chunks of the download.
    pub directory: PathBuf,
    /// Those of earlier downloads.
    pub earlier: Vec<PathBuf>,
}

impl ChunkCache {
    pub(crate) fn get(&self, chunk: &BundleChunk) -> Option<Vec<u8>> {
        let name = hex::encode(&chunk.sha256);
        self.earlier.iter().map(|directory| directory.join(&name)).find_map(|path| {
            let mut data = fs::read(&path).ok().filter(|data| data.len() == chunk.size as usize + 4)?;
            if data.split_off(chunk.size as usize) != checksum(chunk, &data) {
                return None;
            }
            fs::hard_link(path, self.directory.join(&name)).ok();
            Some(data)
        })
    }

    pub(crate) fn put(&self, chunk: &BundleChunk, data: &[u8]) {
        if let Ok(mut file) = File::create_new(self.directory.join(hex::encode(&chunk.sha256))) {
            file.write_all(data).and_then(|()| file.write_all(&checksum(chunk, data))).ok();
        }
    }
}

fn checksum(chunk: &BundleChunk, data: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&chunk.sha256), data).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_outlives_its_first_download_and_damage_is_a_miss() {
        let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let paths = dirs.each_ref().map(|dir| dir.path().to_owned());
        let cache = |nth: usize| ChunkCache { directory: paths[nth].clone(), earlier: paths[..nth].to_vec() };
        let chunk = bundle::chunk::describe(b"data");
        assert_eq!(cache(1).get(&chunk), None);
        cache(0).put(&chunk, b"data");
        assert_eq!(cache(1).get(&chunk).unwrap(), b"data");
        fs::remove_dir_all(&paths[0]).unwrap();
        assert_eq!(cache(2).get(&chunk).unwrap(), b"data");
        for damaged in [&[0; 8][..], b"da"] {
            fs::write(paths[1].join(hex::encode(&chunk.sha256)), damaged).unwrap();
            assert_eq!(cache(2).get(&chunk), None);
        }
    }
}
