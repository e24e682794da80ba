//! Begin, Put and Seal. The server says which chunks it lacks, so resuming, failing over and deduplicating are the same.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{TryStreamExt, stream};
use proto::raftsman_v1::{BeginBundleRequest, BundleIndex, BundleRef, PutChunkRequest};
use tokio::time::Instant;

use crate::error::Error;
use crate::session::{BACKOFF, PARALLEL, Session, Transfer};
use crate::source::{Chunk, Source};
use crate::stream::Cursor;

/// How often the servers may ask for a new start before the stall timeout applies.
const RESTARTS_MAX: u32 = 10;
/// The least time that the servers get to replicate a bundle, during which they report no progress.
const SEAL_TIMEOUT: Duration = Duration::from_secs(1800);
const SEAL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub struct Uploaded {
    pub id: String,
    /// The uncompressed size of the chunks that had to be sent.
    pub sent: u64,
}

impl Transfer {
    /// Returns when the bundle is durable. Fills in `request.index`.
    pub fn upload<'a>(
        &'a self,
        source: &'a Source,
        request: BeginBundleRequest,
    ) -> BoxFuture<'a, Result<Uploaded, Error>> {
        Box::pin(async move {
            let request = BeginBundleRequest { index: Some(BundleIndex::clone(&source.index)), ..request };
            let session = self.start();
            let mut restarts = 0;
            let mut first_restart = None;
            loop {
                match store(&session, source, &request).await {
                    Err(Error::Api(error)) if error.is_conflict() => session.note_failure(&error),
                    stored => {
                        return stored.map(|id| Uploaded { id, sent: session.done() });
                    }
                }
                restarts += 1;
                if first_restart.get_or_insert_with(Instant::now).elapsed() >= self.stall_timeout
                    && restarts > RESTARTS_MAX
                {
                    return Err(session.stalled());
                }
                tokio::time::sleep(BACKOFF.delay(restarts)).await;
            }
        })
    }
}

async fn store(session: &Session, source: &Source, request: &BeginBundleRequest) -> Result<String, Error> {
    let Transfer { files, stall_timeout, .. } = &session.transfer;
    let begun = session.retry(|| files.begin(request.clone())).await?;
    let bundle = BundleRef { namespace: request.namespace.clone(), id: begun.id, pod: String::new() };
    let (mut missing, mut first_seal, timeout) = (begun.missing, None, SEAL_TIMEOUT.max(*stall_timeout));
    loop {
        put_all(session, source, &bundle, missing).await?;
        let progress = session.retry(|| files.seal(bundle.clone())).await?;
        if progress.sealed {
            return Ok(bundle.id);
        }
        if first_seal.get_or_insert_with(Instant::now).elapsed() > timeout {
            return Err(Error::Stalled { timeout, cause: "the servers have not made the files durable".to_owned() });
        }
        // The servers are replicating, so an earlier failure is over.
        session.advance(0);
        missing = progress.missing;
        tokio::time::sleep(SEAL_INTERVAL).await;
    }
}

async fn put_all(session: &Session, source: &Source, bundle: &BundleRef, mut missing: Vec<u32>) -> Result<(), Error> {
    missing.sort_unstable();
    missing.dedup();
    let size = |chunk: u32| source.index.chunks.get(chunk as usize).map(|chunk| u64::from(chunk.size));
    let total: Option<u64> = missing.iter().copied().map(size).sum();
    session.set_remaining(total.ok_or_else(|| Error::Corrupt(bundle.id.clone()))?);
    let put = |chunk: u32, content: Chunk| async move {
        // A chunk that waits for its retry holds no permit.
        let _permit = session.transfer.in_flight.acquire().await;
        let data = content.compressed().await?;
        match session
            .transfer
            .files
            .put(PutChunkRequest { bundle: Some(bundle.clone()), chunk, data, raw: false })
            .await
        {
            Err(error) if error.reason() == "BadRequest" => return Err(Error::Modified),
            put => put?,
        };
        session.advance(size(chunk).unwrap_or_default());
        Ok::<(), Error>(())
    };
    let chunks = stream::try_unfold((missing.into_iter(), Cursor::default()), |(mut rest, mut cursor)| async move {
        let Some(chunk) = rest.next() else { return Ok::<_, Error>(None) };
        let content = source.chunk(&mut cursor, chunk as usize).await?;
        Ok(Some(((chunk, content), (rest, cursor))))
    });
    chunks
        .try_for_each_concurrent(PARALLEL, |(chunk, content)| session.retry(move || put(chunk, content.clone())))
        .await
}
