//! A bundle to be uploaded: its index, and where its chunks can be read again.

use std::fs::File;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bundle::chunk;
use file_tree::{Archive, END_BYTES};
use futures::{StreamExt, stream};
use proto::raftsman_v1::BundleIndex;

use crate::chunking::cut;
use crate::error::Error;
use crate::session::{PARALLEL, blocking};

#[derive(Clone)]
pub struct Source {
    content: Arc<Content>,
    ranges: Arc<[Range<u64>]>,
    pub(crate) index: Arc<BundleIndex>,
}

enum Content {
    Tar(File),
    Tree(Arc<Archive>),
}

impl Content {
    /// See [`Archive::read`].
    fn read(&self, range: Range<u64>) -> Result<(Vec<u8>, Option<PathBuf>), file_tree::Error> {
        match self {
            Content::Tree(archive) => archive.read(range),
            Content::Tar(file) => {
                let mut data = vec![0; (range.end - range.start) as usize];
                file.read_exact_at(&mut data, range.start).map_err(file_tree::Error::Archive)?;
                Ok((data, None))
            }
        }
    }
}

impl Source {
    /// Hashes a tar file, which must not change afterwards. It may be renamed or deleted.
    pub async fn from_tar(path: &Path) -> Result<Source, Error> {
        Source::from_open_tar(File::open(path).map_err(file_tree::Error::reading(path))?).await
    }

    pub async fn from_open_tar(file: File) -> Result<Source, Error> {
        let bytes = file.metadata().map_err(file_tree::Error::Archive)?.len();
        if bytes > chunk::BYTES_MAX {
            return Err(chunk::Error::TooLarge(bytes).into());
        }
        // An agent hashes the results of many Pods at once, so each gets one thread and one buffer.
        Source::hash(Content::Tar(file), cut([(&b""[..], bytes)]), 1, &|_| {}).await
    }

    /// Hashes files where they are. `on_read` gets the size of each finished chunk.
    pub async fn from_archive(archive: Arc<Archive>, on_read: &(dyn Fn(u64) + Sync)) -> Result<Source, Error> {
        let ranges = {
            let parts =
                archive.entries().iter().map(|entry| (entry.name.as_os_str().as_bytes(), entry.archived_bytes()));
            cut(parts.chain([(&b""[..], END_BYTES)]))
        };
        Source::hash(Content::Tree(archive), ranges, PARALLEL, on_read).await
    }

    async fn hash(
        content: Content,
        ranges: Vec<Range<u64>>,
        threads: usize,
        on_read: &(dyn Fn(u64) + Sync),
    ) -> Result<Source, Error> {
        let (content, mut index) = (Arc::new(content), BundleIndex::default());
        let describe = |range| {
            let content = content.clone();
            blocking(move || match content.read(range)? {
                (data, None) => Ok(chunk::describe(&data)),
                (_, Some(modified)) => Err(file_tree::Error::Changed(modified)),
            })
        };
        let mut chunks = stream::iter(ranges.clone()).map(describe).buffered(threads);
        while let Some(chunk) = chunks.next().await.transpose()? {
            on_read(chunk.size.into());
            index.chunks.push(chunk);
        }
        chunk::validate(&index)?;
        Ok(Source { content: content.clone(), ranges: ranges.into(), index: Arc::new(index) })
    }

    /// The size of the tar archive.
    pub fn bytes(&self) -> u64 {
        chunk::bytes(&self.index)
    }

    pub fn digest(&self) -> String {
        chunk::digest(&self.index)
    }

    /// A chunk as it is sent. A file that was only touched or appended to since it was hashed still has the right bytes.
    pub(crate) async fn compressed(&self, position: usize) -> Result<Vec<u8>, Error> {
        let Source { content, ranges, index } = self.clone();
        blocking(move || match content.read(ranges[position].clone())? {
            (data, Some(modified)) if chunk::describe(&data) != index.chunks[position] => {
                Err(file_tree::Error::Changed(modified).into())
            }
            (data, _) => Ok(chunk::compress(&data)),
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use file_tree::{Entry, Root};

    use super::*;

    #[tokio::test]
    async fn only_the_bytes_that_were_hashed_are_sent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "one").unwrap();
        let root = Arc::new(Root { source: file.path().into(), name: "log".into() });
        let mut archive = Archive::default();
        archive.push(Entry::new(&root, &root.name, &file.path().metadata().unwrap()).unwrap());
        let archive = Arc::new(archive);
        let source = Source::from_archive(archive.clone(), &|_| {}).await.unwrap();
        let is_changed = |error| matches!(error, Error::Tree(file_tree::Error::Changed(path)) if path == file.path());

        std::fs::write(&file, "one two").unwrap();
        assert!(chunk::decompress(&source.index.chunks[0], &source.compressed(0).await.unwrap()).is_ok());
        assert!(Source::from_archive(archive, &|_| {}).await.is_err_and(is_changed));
        std::fs::write(&file, "three").unwrap();
        assert!(source.compressed(0).await.is_err_and(is_changed));
    }
}
