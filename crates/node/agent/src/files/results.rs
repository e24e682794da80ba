//! What a Pod collects. It is kept in the Pod's directory until the results are sealed, because partial results outlive the Pod.

use std::fs;
use std::io;
use std::path::Path;

use proto::core_v1::Pod;
use proto::raftsman_v1::{BeginBundleRequest, ResultSource};
use serde::{Deserialize, Serialize};

use super::scratch::create_private;
use crate::types::spec;

/// No volume's name has a dot.
pub const RECORD: &str = "results.json";
pub const ARCHIVE: &str = "results.tar";

#[derive(Clone, Serialize, Deserialize)]
pub struct Collection {
    pub volume: String,
    pub paths: Vec<String>,
    namespace: String,
    job: String,
    job_uid: String,
    pod: String,
    pod_uid: String,
    index: Option<u32>,
    node: String,
}

impl Collection {
    /// `None` unless the Pod collects files and a Job controls it.
    pub fn of(pod: &Pod) -> Option<Collection> {
        let volume = api::files::collected(spec(pod))?;
        let run = api::log_run::of(pod, "", 0)?;
        Some(Collection {
            volume: volume.name.clone(),
            paths: api::files::source(volume)?.collect.clone(),
            namespace: run.namespace,
            job: run.job,
            job_uid: run.job_uid,
            pod: run.pod,
            pod_uid: run.pod_uid,
            index: run.index,
            node: run.node,
        })
    }

    pub fn read(directory: &Path) -> io::Result<Collection> {
        Ok(serde_json::from_slice(&fs::read(directory.join(RECORD))?)?)
    }

    pub fn write(&self, directory: &Path) -> io::Result<()> {
        create_private(directory)?;
        fs::write(directory.join(RECORD), serde_json::to_vec(self)?)
    }

    pub fn request(&self, partial: bool) -> BeginBundleRequest {
        let Collection { namespace, job, job_uid, pod, pod_uid, index, node, .. } = self.clone();
        let (name, result) = (job.clone(), Some(ResultSource { job, job_uid, pod, pod_uid, index, node, partial }));
        BeginBundleRequest { namespace, name, result, index: None }
    }
}
