//! Pulls one image.
//!
//! ```text
//!  registry ── manifest, configuration ──▶ which layers are missing
//!           ── each missing layer, some at a time ──▶ raftsman-runtime unpack ──▶ the store
//!  all are there ──▶ the index names the image
//! ```
//!
//! A layer goes from the network into its folder without a copy in between. When the connection breaks, the next one goes on at
//! the same byte, while the program that unpacks waits.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, TryStreamExt};
use tokio::time::{Instant, sleep, timeout};

use crate::cleaning::Disk;
use crate::digest::{Digest, Hasher};
use crate::document::{Configuration, Descriptor, Manifest, Platform, Search, Step};
use crate::index::{Meaning, Readers, Stored};
use crate::layer::Unpacking;
use crate::logins::Logins;
use crate::name::{Name, Version};
use crate::places::{Places, Share};
use crate::registry::{Cause, Problem, Progress, Registries, Repository, Retry, StallKind};
use crate::store::Store;

const LAYERS_AT_ONCE: usize = 4;
/// So long we wait for another pull that fetches the same layer. Its registry may be slow on purpose.
const TURN_WITHIN: Duration = Duration::from_secs(300);
/// How often the layers are completed that somebody removes while we fetch others.
const ROUNDS_MAX: u32 = 3;
/// A layer may take so long, and a second more for each so many bytes of it. One that comes slower keeps others waiting.
const SLOW_START: Duration = Duration::from_secs(120);
const BYTES_A_SECOND: u64 = 1000;
/// So much waiting for retries and first bytes does not count as slowness.
const WAITING_MAX: Duration = Duration::from_secs(1200);

pub struct Puller {
    pub store: Arc<Store>,
    pub registries: Registries,
    /// `raftsman-runtime`
    pub program: PathBuf,
    pub places: Places,
}

/// What a pull has brought.
#[derive(Clone, Debug, PartialEq)]
pub struct Pulled {
    pub image: Digest,
    /// As its registry sends it.
    pub bytes: u64,
    pub took: Duration,
}

impl Puller {
    /// Asks one source after the other.
    pub async fn pull(&self, name: &Name, logins: Arc<Logins>, progress: Arc<Progress>) -> Result<Pulled, String> {
        let begun = Instant::now();
        let mut problems: Vec<String> = Vec::new();
        for mut source in self.registries.sources(name, &logins).await {
            source.progress = progress.clone();
            match self.pull_from(&source, name).await {
                Ok((image, bytes)) => return Ok(Pulled { image, bytes, took: begun.elapsed() }),
                Err(problem) if problems.contains(&problem) => {}
                Err(problem) => problems.push(problem),
            }
        }
        let problem = if problems.len() == 1 { problems.remove(0) } else { format!("[{}]", problems.join(", ")) };
        match logins.problems().first() {
            Some(unread) => Err(format!("{problem}; some of the node's credentials could not be read: {unread}")),
            None => Err(problem),
        }
    }

    async fn pull_from(&self, repository: &Repository, name: &Name) -> Result<(Digest, u64), String> {
        let is_known = self.store.index().map_err(disk)?.names.contains_key(&name.to_string());
        if is_known
            && let Some(digest) = repository.digest(&name.version).await.map_err(told)?
            && let Some(unchanged) = self.unchanged(repository, name, &digest).map_err(disk)?
        {
            return Ok(unchanged);
        }
        let (bytes, digest) = repository.document(&name.version).await.map_err(told)?;
        let own = Platform::own();
        let manifest = manifest(repository, &own, bytes).await?;
        let bytes = repository.configuration(&manifest.config.digest).await.map_err(told)?;
        let configuration = Configuration::parse(&bytes)?;
        configuration.check(&own, manifest.layers.len())?;
        let image = manifest.config.digest.clone();
        let size = manifest.layers.iter().map(|layer| layer.size).fold(0, u64::saturating_add);
        let share = self.places.share();
        for _ in 0..ROUNDS_MAX {
            let layers = configuration.layers().iter().zip(&manifest.layers);
            let fetch =
                |(layer, sent): (&Digest, &Descriptor)| self.fetch(repository, &share, layer.clone(), sent.clone());
            stream::iter(layers.map(Ok)).try_for_each_concurrent(LAYERS_AT_ONCE, fetch).await?;
            let readers = Readers::with(repository.pod_login().as_ref());
            let meaning = Meaning { image: image.clone(), manifest: Some(digest.clone()), readers, imported: false };
            let stored = Stored { layers: configuration.layers().to_vec(), bytes: size };
            if add(&self.store, name, bytes.clone(), meaning, stored).await? {
                return Ok((image, size));
            }
        }
        Err("the image's layers were repeatedly removed during the pull".to_owned())
    }

    /// The image that is here already under this name, for this reader too.
    fn unchanged(&self, repository: &Repository, name: &Name, digest: &Digest) -> io::Result<Option<(Digest, u64)>> {
        let index = self.store.index()?;
        let known = index.names.get(&name.to_string()).filter(|known| known.manifest.as_ref() == Some(digest));
        let known = known.filter(|known| known.readers.include(repository.pod_login().as_slice()));
        let Some(known) = known else { return Ok(None) };
        let stored = index.images.get(&known.image).filter(|_| self.store.has_image(&known.image));
        Ok(stored.map(|stored| (known.image.clone(), stored.bytes)))
    }

    async fn fetch(
        &self,
        repository: &Repository,
        share: &Share<'_>,
        layer: Digest,
        sent: Descriptor,
    ) -> Result<(), String> {
        let turn = self.store.turn(&layer);
        let _turn = timeout(TURN_WITHIN, turn.lock()).await;
        if self.store.has_layer(&layer) {
            return Ok(());
        }
        let _place = share.take().await;
        let draft = self.store.draft().map_err(disk)?;
        let mut unpacking = Unpacking::begin(&self.program, draft, None)?;
        let downloaded = download(repository, &sent, &mut unpacking).await;
        // Before a failure frees the draft's space.
        let is_disk_full = !matches!(downloaded, Err(Broken::Registry(_))) && self.store.disk().is_ok_and(Disk::fills);
        let unpacked = match downloaded {
            Ok(()) => unpacking.keep(&self.store, &layer).await,
            Err(Broken::Registry(problem)) => Err(problem),
            Err(Broken::Program) => {
                Err(unpacking.finish().await.err().unwrap_or_else(|| "the layer is truncated".to_owned()))
            }
        };
        if is_disk_full && let Err(problem) = &unpacked {
            repository.progress.stalled(StallKind::DiskFull, problem);
        }
        unpacked.map_err(|problem| format!("layer {}: {problem}", sent.digest))
    }
}

/// What a registry has for this platform.
async fn manifest(repository: &Repository, own: &Platform, mut document: Vec<u8>) -> Result<Manifest, String> {
    let mut search = Search::new(own);
    loop {
        match search.step(&document)? {
            Step::Found(manifest) => return Ok(manifest),
            Step::Read(digest) => (document, _) = repository.document(&Version::Digest(digest)).await.map_err(told)?,
        }
    }
}

/// Makes an image known whose layers are there. `false`: one of them is gone again.
pub async fn add(
    store: &Arc<Store>,
    name: &Name,
    configuration: Vec<u8>,
    meaning: Meaning,
    stored: Stored,
) -> Result<bool, String> {
    let (store, name) = (store.clone(), name.clone());
    let added = threads::blocking(move || store.add(&name, &configuration, meaning, stored));
    added.await.expect("adding an image does not panic").map_err(disk)
}

/// Who ended a download.
enum Broken {
    Registry(String),
    /// The program that unpacks; it says why.
    Program,
}

async fn download(repository: &Repository, sent: &Descriptor, unpacking: &mut Unpacking) -> Result<(), Broken> {
    let (begun, mut hasher, mut have, mut retry) = (Instant::now(), Hasher::new(), 0, Retry::layer());
    let (mut waiting_since, mut waited) = (Some(begun), Duration::ZERO);
    while have < sent.size {
        let problem = match repository.blob(&sent.digest, have, retry.timeout()).await {
            Err(problem) => problem,
            Ok(mut blob) => loop {
                match blob.next().await {
                    Ok(Some(bytes)) => {
                        waited += waiting_since.take().map_or(Duration::ZERO, |since| since.elapsed());
                        have += bytes.len() as u64;
                        if have > sent.size {
                            let problem = format!(
                                "the download is larger than the {} bytes that the manifest declares",
                                sent.size
                            );
                            return Err(Broken::Registry(problem));
                        }
                        if is_too_slow(begun.elapsed().saturating_sub(waited.min(WAITING_MAX)), have) {
                            let problem = format!("the download is too slow: received {have} of {} bytes", sent.size);
                            return Err(Broken::Registry(problem));
                        }
                        repository.progress.advanced();
                        hasher.update(&bytes);
                        unpacking.write(&bytes).await.map_err(|_| Broken::Program)?;
                        retry = Retry::layer();
                    }
                    Ok(None) => {
                        break Problem { message: "the layer is truncated".to_owned(), cause: Cause::Transient };
                    }
                    Err(problem) => break problem,
                }
            },
        };
        if have == sent.size {
            break;
        }
        repository.progress.failed(&problem);
        let delay = retry.after(&problem).map_err(|problem| Broken::Registry(problem.message))?;
        tracing::info!(%repository, layer = %sent.digest, have, problem = problem.message, ?delay, "a download failed; retrying");
        waiting_since.get_or_insert_with(Instant::now);
        sleep(delay).await;
    }
    match hasher.finish() {
        digest if digest == sent.digest => Ok(()),
        digest => Err(Broken::Registry(format!("digest mismatch: the data from the registry has digest {digest}"))),
    }
}

fn is_too_slow(elapsed: Duration, bytes: u64) -> bool {
    elapsed > SLOW_START + Duration::from_secs(bytes / BYTES_A_SECOND)
}

fn told(problem: Problem) -> String {
    problem.message
}

pub fn disk(error: io::Error) -> String {
    format!("cannot write to the image store: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_sends_too_little_is_given_up() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        assert!(!is_too_slow(minutes(1), 1), "it may have begun with a break");
        assert!(is_too_slow(minutes(3), 50_000));
        assert!(!is_too_slow(minutes(60), 4_000_000));
    }
}
