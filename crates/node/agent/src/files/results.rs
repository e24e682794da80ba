//! What a Pod collects. It is kept in the Pod's directory until the results are sealed, because partial results outlive the Pod.

use std::fs;
use std::io;
use std::path::Path;

use proto::core_v1::{Pod, Volume};
use proto::raftsman_v1::{BeginBundleRequest, ResultSource};
use serde::{Deserialize, Serialize};

use super::scratch::create_private;
use crate::types::{members, spec};

/// The [`Collection`] of a Pod whose results are not stored yet. No volume's name has a dot.
pub const RECORD: &str = "results.json";
/// The same for as long as the directory exists.
pub const IDENTITY: &str = "pod.json";
/// Its name once the results of a finished task have had to wait for the servers.
pub const WAITING: &str = "waiting.json";
/// Its name in a directory that is kept for a rescue. A rename also works on a full disk.
pub const KEPT: &str = "kept.json";
pub const ARCHIVE: &str = "results.tar";

#[derive(Clone, Serialize, Deserialize)]
pub struct Collection {
    pub volume: String,
    pub paths: Vec<String>,
    #[serde(default)]
    pub checkpoint: Option<String>,
    /// Where containers see the volume, which gives absolute symlinks their meaning.
    #[serde(default)]
    pub mount_paths: Vec<String>,
    #[serde(default)]
    pod_created: i64,
    pub namespace: String,
    job: String,
    job_uid: String,
    pod: String,
    pod_uid: String,
    index: Option<u32>,
    node: String,
}

impl Collection {
    /// `None` unless the Pod has a writable `files` volume and a Job controls it.
    pub fn of(pod: &Pod) -> Option<Collection> {
        let is_writable = |volume: &&Volume| api::files::source(volume).is_some_and(|it| it.results_of.is_empty());
        let volume = api::files::stored(spec(pod)).or_else(|| spec(pod).volumes.iter().find(is_writable))?;
        let mounts = members(spec(pod)).flat_map(|member| &member.container.volume_mounts);
        let mounts =
            mounts.filter(|it| it.name == volume.name && it.sub_path.is_empty() && it.sub_path_expr.is_empty());
        let run = api::log_run::of(pod, "", 0)?;
        Some(Collection {
            volume: volume.name.clone(),
            paths: api::files::source(volume)?.collect.clone(),
            checkpoint: api::checkpoint::of_pod(spec(pod)).map(|checkpoint| checkpoint.path.clone()),
            mount_paths: mounts.map(|mount| mount.mount_path.clone()).collect(),
            pod_created: api::time::opt(&run.pod_created_at).map_or(0, |at| at.timestamp()),
            namespace: run.namespace,
            job: run.job,
            job_uid: run.job_uid,
            pod: run.pod,
            pod_uid: run.pod_uid,
            index: run.index,
            node: run.node,
        })
    }

    pub fn read(file: &Path) -> io::Result<Collection> {
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    pub fn write(&self, directory: &Path) -> io::Result<()> {
        create_private(directory)?;
        let text = serde_json::to_vec(self)?;
        fs::write(directory.join(IDENTITY), &text)?;
        if self.paths.is_empty() { Ok(()) } else { fs::write(directory.join(RECORD), text) }
    }

    pub fn source(&self) -> ResultSource {
        let Collection { job, job_uid, pod, pod_uid, index, node, pod_created, .. } = self.clone();
        ResultSource { job, job_uid, pod, pod_uid, index, node, pod_created, ..ResultSource::default() }
    }

    pub fn request(&self, source: ResultSource) -> BeginBundleRequest {
        BeginBundleRequest {
            namespace: self.namespace.clone(),
            name: self.job.clone(),
            result: Some(source),
            index: None,
        }
    }
}
