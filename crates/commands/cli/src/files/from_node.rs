//! Streams the directories of Pods from their nodes, for `job download --live` and `--rescue`.

use std::fs;
use std::io::{self, Cursor, Read};
use std::path::Path;

use exit_code::Failure;
use file_tree::{Limits, Modes, Options, Overwrite};
use proto::raftsman_v1::{ListPodDirectoriesRequest, PodDirectories, PodDirectory, ReadPodDirectoryRequest};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;

use super::destination;
use super::item::{Item, Kind};
use super::progress::Meter;
use crate::connection::Session;

/// A rescue is for what exceeds the limits of a bundle.
const EXTRACTION: Options = Options { modes: Modes::Umask, overwrite: Overwrite::Never, limits: Limits::NONE };

pub async fn list(session: &Session, job: &str, uid: &str) -> Result<PodDirectories, Failure> {
    let request =
        ListPodDirectoriesRequest { namespace: session.namespace.clone(), job: job.to_owned(), uid: uid.to_owned() };
    Ok(session.client.list_pod_directories(request).await?)
}

pub fn item(directory: &PodDirectory, paths: &[String], is_attempt: bool) -> Item {
    let source = directory.source.clone().unwrap_or_default();
    let hash = Sha256::digest([source.pod_uid, paths.join("\0")].concat());
    let digest = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    let kind = if directory.kept { Kind::Rescue } else { Kind::Live };
    Item { kind, index: source.index, pod: source.pod, digest, is_attempt }
}

/// Creates `staged` once all files have arrived, and returns the node's warnings.
pub async fn stage(
    session: &Session,
    directory: &PodDirectory,
    paths: &[String],
    staged: &Path,
    meter: &Meter,
) -> Result<Vec<String>, Failure> {
    if !directory.unavailable.is_empty() {
        return Err(Failure::Failed(directory.unavailable.clone()));
    }
    if directory.kept && staged.exists() {
        return Ok(Vec::new());
    }
    let unfinished = destination::begin_staging(staged).map_err(Failure::failed)?;
    let (namespace, source, paths) = (session.namespace.clone(), directory.source.clone(), paths.to_vec());
    let mut stream = session.client.read_pod_directory(ReadPodDirectoryRequest { namespace, source, paths }).await?;
    let (sender, receiver) = mpsc::channel(8);
    let receive = async move {
        let mut warnings = Vec::new();
        while let Some(chunk) = stream.next().await? {
            warnings.extend(chunk.warning.lines().map(str::to_owned));
            meter.advance(chunk.data.len() as u64);
            if !chunk.data.is_empty() && sender.send(chunk.data).await.is_err() {
                break;
            }
        }
        Ok::<_, Failure>(warnings)
    };
    let (chunks, target) = (Chunks { receiver, current: Cursor::default() }, unfinished.clone());
    let (received, extracted) =
        tokio::join!(receive, threads::blocking(move || file_tree::extract(chunks, &target, EXTRACTION)));
    let warnings = received?;
    extracted.map_err(Failure::failed)?.map_err(Failure::failed)?;
    fs::rename(&unfinished, staged).map_err(file_tree::Error::writing(staged)).map_err(Failure::failed)?;
    Ok(warnings)
}

struct Chunks {
    receiver: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.receiver.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}
