//! Where an archive is cut into chunks.
//!
//! A large file has chunks of its own. Whether a chunk ends after a small file depends only on that file's name and size,
//! so an edit, a new file or a deleted one leaves the other cuts in place. No content is needed, so chunks can be hashed in
//! parallel. Changing these rules changes digests, which costs each user one full upload.

use std::ops::Range;

const MAX: u64 = bundle::chunk::CHUNK_BYTES_MAX as u64;
/// The mean distance between cuts among small files, and the size from which a file is large.
const TARGET: u64 = MAX / 2;

/// `parts`: the name and archived size of each entry, in order.
pub(crate) fn cut<'a>(parts: impl IntoIterator<Item = (&'a [u8], u64)>) -> Vec<Range<u64>> {
    let (mut chunks, mut open) = (Vec::new(), 0..0);
    let mut close = |open: &mut Range<u64>| {
        chunks.extend(open.clone().step_by(MAX as usize).map(|start| start..open.end.min(start + MAX)));
        open.start = open.end;
    };
    for (name, size) in parts {
        if size >= TARGET || open.end - open.start + size > MAX {
            close(&mut open);
        }
        open.end += size;
        if hash(name) % TARGET < size {
            close(&mut open);
        }
    }
    close(&mut open);
    chunks
}

fn hash(name: &[u8]) -> u64 {
    bundle::chunk::describe(name).sha256.iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn chunks(files: &[(String, u64)]) -> Vec<Range<u64>> {
        cut(files.iter().map(|(name, size)| (name.as_bytes(), *size)))
    }

    #[test]
    fn a_change_moves_only_nearby_cuts() {
        let files: Vec<_> = (0..2000).map(|n| (format!("src/{n}.py"), 512 * (1 + n * 37 % 400))).collect();
        let before: BTreeSet<_> = chunks(&files).into_iter().map(|chunk| (chunk.start, chunk.end)).collect();
        assert!(before.len() > 150);
        for (at, added) in (0..2000).step_by(97).zip([512, 300 << 10, 3 << 20].into_iter().cycle()) {
            let (mut grown, mut extended) = (files.clone(), files.clone());
            grown[at].1 += added;
            extended.insert(at, ("new".into(), added));
            for mut new in [chunks(&grown), chunks(&extended)] {
                let was_at =
                    |chunk: &Range<u64>, shift| (chunk.start.wrapping_sub(shift), chunk.end.wrapping_sub(shift));
                new.retain(|chunk| !before.contains(&was_at(chunk, 0)) && !before.contains(&was_at(chunk, added)));
                assert!((1..=6).contains(&new.len()), "{at}: {new:?}");
            }
        }
    }

    #[test]
    fn the_largest_bundles_fit_the_index() {
        assert_eq!(file_tree::Limits::BUNDLE.bytes, bundle::chunk::BYTES_MAX);
        assert_eq!(file_tree::Limits::CHECKPOINT.bytes, bundle::chunk::CHECKPOINT_BYTES_MAX);
        assert!(cut([(&b""[..], bundle::chunk::CHECKPOINT_BYTES_MAX)]).len() <= bundle::chunk::CHUNKS_MAX);
        for size in [TARGET / 2, TARGET - 512, TARGET, MAX + 512, 4 << 30] {
            let pairs = bundle::chunk::BYTES_MAX / (size + 512);
            let files: Vec<_> = (0..pairs).flat_map(|n| [(format!("{n}"), 512), (format!("{n}/a"), size)]).collect();
            let chunks = chunks(&files);
            assert!(chunks.len() <= bundle::chunk::CHUNKS_MAX);
            let follows = |end, chunk: &Range<u64>| chunk.start == end && (1..=MAX).contains(&(chunk.end - end));
            let end = chunks.iter().try_fold(0, |end, chunk| follows(end, chunk).then_some(chunk.end));
            assert_eq!(end, Some(pairs * (size + 512)));
        }
    }
}
