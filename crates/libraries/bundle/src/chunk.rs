//! The chunks of a bundle, and its index. Digests cover the uncompressed bytes, so that a sender compresses only what it sends.

use proto::raftsman_v1::{BundleChunk, BundleIndex};
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

/// The uncompressed bytes of one chunk.
pub const CHUNK_BYTES_MAX: usize = 2 << 20;
/// The chunks of one bundle.
pub const CHUNKS_MAX: usize = 16_384;
/// The bytes of the tar archive of an upload or of results.
pub const BYTES_MAX: u64 = 5 << 30;
/// The same for a checkpoint, which is cut only into full chunks.
pub const CHECKPOINT_BYTES_MAX: u64 = 30 << 30;

/// Fast enough for a gigabit link.
const LEVEL: i32 = 1;

/// Why an index or a chunk is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("a bundle must have 1 to {CHUNKS_MAX} chunks")]
    Count,
    #[error("chunk {0} must have a SHA-256 of 32 bytes, and a size from 1 to {CHUNK_BYTES_MAX} bytes")]
    Entry(usize),
    #[error("the bundle has {bytes} bytes, and the limit is {} GiB", .limit >> 30)]
    TooLarge { bytes: u64, limit: u64 },
    #[error("the data of a chunk does not match its size and SHA-256")]
    Mismatch,
}

/// The index entry for at most [`CHUNK_BYTES_MAX`] bytes.
pub fn describe(data: &[u8]) -> BundleChunk {
    let sha256 = ring::digest::digest(&SHA256, data).as_ref().to_vec();
    BundleChunk { sha256, size: u32::try_from(data.len()).unwrap_or(u32::MAX) }
}

/// A chunk as it is sent and stored.
pub fn compress(data: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(data, LEVEL).expect("the buffer has room for the worst case")
}

/// The bytes of a chunk, verified against its index entry.
pub fn decompress(chunk: &BundleChunk, frame: &[u8]) -> Result<Vec<u8>, Error> {
    let size = (chunk.size as usize).min(CHUNK_BYTES_MAX);
    // Padding would take space that no quota counts.
    if frame.len() > zstd::zstd_safe::compress_bound(size) {
        return Err(Error::Mismatch);
    }
    zstd::bulk::decompress(frame, size).ok().filter(|data| describe(data) == *chunk).ok_or(Error::Mismatch)
}

/// The size of the bundle's tar archive.
pub fn bytes(index: &BundleIndex) -> u64 {
    index.chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// The bundle's digest, `sha256:HEX`.
pub fn digest(index: &BundleIndex) -> String {
    let mut hash = Context::new(&SHA256);
    for chunk in &index.chunks {
        hash.update(&chunk.sha256);
        hash.update(&chunk.size.to_be_bytes());
    }
    format!("sha256:{}", hex::encode(hash.finish()))
}

/// Checks the limits of an index.
pub fn validate(index: &BundleIndex, limit: u64) -> Result<(), Error> {
    if !(1..=CHUNKS_MAX).contains(&index.chunks.len()) {
        return Err(Error::Count);
    }
    let is_valid = |chunk: &BundleChunk| {
        chunk.sha256.len() == SHA256_OUTPUT_LEN && (1..=CHUNK_BYTES_MAX).contains(&(chunk.size as usize))
    };
    if let Some(position) = index.chunks.iter().position(|chunk| !is_valid(chunk)) {
        return Err(Error::Entry(position));
    }
    match bytes(index) {
        bytes if bytes > limit => Err(Error::TooLarge { bytes, limit }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_described_bytes_are_accepted() {
        let chunk = describe(b"hello");
        assert_eq!(decompress(&chunk, &compress(b"hello")).as_deref(), Ok(&b"hello"[..]));
        let skippable_frame = [&[0x50, 0x2a, 0x4d, 0x18, 200, 0, 0, 0][..], &[0; 200]].concat();
        let padded = [compress(b"hello"), skippable_frame].concat();
        for wrong in [compress(b"hullo"), compress(b"hello!"), compress(b"hell"), b"hello".to_vec(), padded] {
            assert_eq!(decompress(&chunk, &wrong), Err(Error::Mismatch));
        }
    }

    #[test]
    fn an_index_is_accepted_up_to_its_limits() {
        let index = |count, size| BundleIndex { chunks: vec![BundleChunk { size, ..describe(b"x") }; count] };
        assert_eq!(validate(&index(15_360, 2 << 20), CHECKPOINT_BYTES_MAX), Ok(()));
        let validate = |index: &BundleIndex| validate(index, BYTES_MAX);
        assert_eq!(validate(&index(2560, 2 << 20)), Ok(()));
        assert_eq!(validate(&index(2561, 2 << 20)), Err(Error::TooLarge { bytes: 2561 << 21, limit: BYTES_MAX }));
        assert_eq!(validate(&index(CHUNKS_MAX, 1)), Ok(()));
        assert_eq!(validate(&index(CHUNKS_MAX + 1, 1)), Err(Error::Count));
        assert_eq!(validate(&index(0, 1)), Err(Error::Count));
        assert_eq!(validate(&index(1, 0)), Err(Error::Entry(0)));
        assert_eq!(validate(&index(1, (2 << 20) + 1)), Err(Error::Entry(0)));
    }
}
