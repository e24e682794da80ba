//! Reads a bundle in order, a few chunks ahead. The digest vouches for the index, and the index for each chunk.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Cursor, Read, Write};
use std::path::Path;
use std::sync::Arc;

use bundle::chunk;
use file_tree::{Options, Summary};
use futures::future::BoxFuture;
use proto::raftsman_v1::{BundleIndex, BundleRef, ListResultsRequest, ListResultsResponse, ReadChunkRequest};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::chunk_cache::ChunkCache;
use crate::error::Error;
use crate::session::{PARALLEL, Session, Transfer, blocking, unwind};

impl Transfer {
    /// `digest` is an upload's ID, or a result's `digest`.
    pub fn download<'a>(&'a self, bundle: BundleRef, digest: &'a str) -> BoxFuture<'a, Result<Download, Error>> {
        Box::pin(async move {
            let session = self.start();
            let index = session.retry(|| self.files.index(bundle.clone())).await?;
            if chunk::validate(&index, chunk::CHECKPOINT_BYTES_MAX).is_err() || chunk::digest(&index) != digest {
                return Err(Error::Corrupt(bundle.id));
            }
            session.set_remaining(chunk::bytes(&index));
            Ok(Download {
                remote: Arc::new(Remote { session, bundle, index }),
                cache: None,
                position: 0,
                ahead: VecDeque::new(),
            })
        })
    }

    /// The first page's response, with the results of all pages. They belong to one `resultsId`, even if a rerun starts.
    pub fn results(&self, request: ListResultsRequest) -> BoxFuture<'_, Result<ListResultsResponse, Error>> {
        Box::pin(async move {
            let session = self.start();
            let mut all = session.retry(|| self.client.list_results(request.clone())).await?;
            let results_id = all.results_id.clone();
            let mut request = ListResultsRequest { job: String::new(), uid: String::new(), results_id, ..request };
            while !all.next_page.is_empty() {
                request.page = all.next_page;
                let page = session.retry(|| self.client.list_results(request.clone())).await?;
                all.results.extend(page.results);
                all.next_page = page.next_page;
            }
            Ok(all)
        })
    }
}

struct Remote {
    session: Session,
    bundle: BundleRef,
    index: BundleIndex,
}

impl Remote {
    async fn load(self: Arc<Self>, position: usize, cache: Option<Arc<ChunkCache>>) -> Result<Vec<u8>, Error> {
        let Some(cache) = cache else { return self.fetch(position).await };
        let (reader, chunk) = (cache.clone(), self.index.chunks[position].clone());
        if let Some(data) = blocking(move || reader.get(&chunk)).await {
            return Ok(data);
        }
        let data = self.fetch(position).await?;
        blocking(move || {
            cache.put(&self.index.chunks[position], &data);
            Ok(data)
        })
        .await
    }

    /// A damaged chunk is requested from the other servers.
    async fn fetch(&self, position: usize) -> Result<Vec<u8>, Error> {
        let Transfer { client, files, in_flight, .. } = &self.session.transfer;
        let read = || async {
            let _permit = in_flight.acquire().await;
            let request = ReadChunkRequest { bundle: Some(self.bundle.clone()), chunk: position as u32, raw: false };
            let (frame, expected) = (files.read(request).await?.data, self.index.chunks[position].clone());
            Ok::<_, Error>(blocking(move || chunk::decompress(&expected, &frame)).await)
        };
        for _ in 0..client.each_server().len() {
            match self.session.retry(read).await? {
                Ok(data) => return Ok(data),
                Err(_) => files.fail_over()?,
            }
        }
        Err(Error::Corrupt(self.bundle.id.clone()))
    }
}

pub struct Download {
    remote: Arc<Remote>,
    cache: Option<Arc<ChunkCache>>,
    /// The chunk that `next` returns.
    position: usize,
    ahead: VecDeque<AbortOnDropHandle<Result<Vec<u8>, Error>>>,
}

impl Download {
    pub fn with_cache(self, cache: Option<Arc<ChunkCache>>) -> Download {
        Download { cache, ..self }
    }

    /// The size of the tar archive.
    pub fn bytes(&self) -> u64 {
        chunk::bytes(&self.remote.index)
    }

    /// The next verified part of the tar archive. After an error or a cancellation, it tries the same part again.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let mut ahead = std::mem::take(&mut self.ahead);
        for position in self.position + ahead.len()..self.remote.index.chunks.len().min(self.position + PARALLEL) {
            ahead.push_back(self.spawn(position));
        }
        let Some(first) = ahead.pop_front() else {
            return Ok(None);
        };
        let data = match first.await {
            Ok(fetched) => fetched?,
            Err(error) => unwind(error).await,
        };
        (self.position, self.ahead) = (self.position + 1, ahead);
        self.remote.session.advance(data.len() as u64);
        Ok(Some(data))
    }

    fn spawn(&self, position: usize) -> AbortOnDropHandle<Result<Vec<u8>, Error>> {
        AbortOnDropHandle::new(threads::spawn(self.remote.clone().load(position, self.cache.clone())))
    }

    /// Extracts the archive as it arrives.
    pub async fn extract(self, directory: &Path, options: Options) -> Result<Summary, Error> {
        self.extract_from(None, directory, options).await
    }

    /// Also keeps the archive in the file `spool`, and takes from it what an interrupted call has left there.
    pub async fn extract_resumably(self, spool: &Path, directory: &Path, options: Options) -> Result<Summary, Error> {
        let file = File::options().read(true).append(true).create(true).open(spool);
        self.extract_from(Some(file.map_err(file_tree::Error::writing(spool))?), directory, options).await
    }

    async fn extract_from(mut self, spool: Option<File>, directory: &Path, options: Options) -> Result<Summary, Error> {
        let (sender, receiver) = mpsc::channel(1);
        let (remote, directory) = (self.remote.clone(), directory.to_owned());
        let opened = blocking(move || Incoming::new(receiver, spool, &remote.index)).await;
        let (incoming, kept) = opened.map_err(file_tree::Error::Archive)?;
        (self.position, self.ahead) = (kept, VecDeque::new());
        self.remote.session.advance(incoming.spool.as_ref().map_or(0, io::Take::limit));
        let feed = async move {
            while let Some(data) = self.next().await? {
                if sender.send(data).await.is_err() {
                    break;
                }
            }
            Ok::<(), Error>(())
        };
        let (fed, extracted) = tokio::join!(feed, blocking(move || file_tree::extract(incoming, &directory, options)));
        fed?;
        Ok(extracted?)
    }
}

impl bundle::lines::Chunks for Download {
    type Error = Error;

    fn index(&self) -> &BundleIndex {
        &self.remote.index
    }

    async fn read(&self, position: usize) -> Result<Vec<u8>, Error> {
        self.remote.fetch(position).await
    }
}

/// The archive as the extractor reads it: the verified part of the spool, then the chunks from the network.
struct Incoming {
    spool: Option<io::Take<File>>,
    receiver: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Incoming {
    /// Also returns how many chunks the spool has. It is cut before the first incomplete or damaged one.
    fn new(
        receiver: mpsc::Receiver<Vec<u8>>,
        spool: Option<File>,
        index: &BundleIndex,
    ) -> io::Result<(Incoming, usize)> {
        let (mut kept, mut bytes) = (0, 0);
        if let Some(mut file) = spool.as_ref() {
            for expected in &index.chunks {
                let mut data = vec![0; expected.size as usize];
                if file.read_exact(&mut data).is_err() || chunk::describe(&data) != *expected {
                    break;
                }
                (kept, bytes) = (kept + 1, bytes + u64::from(expected.size));
            }
            file.set_len(bytes)?;
            io::Seek::rewind(&mut file)?;
        }
        Ok((Incoming { spool: spool.map(|file| file.take(bytes)), receiver, current: Cursor::default() }, kept))
    }
}

impl Read for Incoming {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(spool) = self.spool.as_mut().filter(|spool| spool.limit() > 0) {
            return spool.read(buffer);
        }
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.receiver.blocking_recv().unwrap_or_default());
            if let Some(spool) = &mut self.spool {
                spool.get_mut().write_all(self.current.get_ref())?;
            }
        }
        self.current.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spool_is_used_up_to_its_first_bad_chunk() {
        let parts = ["one", "two", "three"];
        let index = BundleIndex { chunks: parts.map(|part| chunk::describe(part.as_bytes())).into() };
        for (left, expected) in [("", 0), ("onetw", 1), ("oneTWOthree", 1), ("onetwo", 2), ("onetwothree!", 3)] {
            let path = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&path, left).unwrap();
            let spool = File::options().read(true).append(true).open(&path).unwrap();
            let (sender, receiver) = mpsc::channel(3);
            let (incoming, kept) = Incoming::new(receiver, Some(spool), &index).unwrap();
            assert_eq!(kept, expected);
            parts[kept..].iter().for_each(move |part| sender.try_send(part.as_bytes().to_vec()).unwrap());
            assert_eq!(io::read_to_string(incoming).unwrap(), "onetwothree");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), "onetwothree");
        }
    }
}
