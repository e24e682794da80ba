//! Uploads a large log: first its manifest, then the parts that the server asks for, and the manifest again. So an interrupted
//! upload continues, and the agent holds only the parts of one request.

use std::io;
use std::sync::Arc;

use client::servers::Server;
use container_log::packed::{self, UPLOAD_RUNS_MAX};
use container_log::parts;
use proto::raftsman_v1::{LogUpload, LogUploadResult, PackedLog, PackedLogPart, UploadLogsRequest};

use super::entry::{Entry, Shape};
use super::upload::{BATCH_BYTES, Uploader, refusal};

/// Behind a load balancer, the parts may reach other servers than the manifest.
const ROUNDS_MAX: usize = 3;

impl Uploader {
    /// Fails only if the log cannot be read.
    pub(super) async fn upload_large(&self, entry: &Entry) -> io::Result<LogUploadResult> {
        match self.client.cluster_version().await {
            Ok(parts::SINCE..) => {}
            Ok(_) => return self.upload_without_parts(entry).await,
            Err(error) => return Ok(refusal(error.to_string())),
        }
        self.progress.notify_one();
        let manifest = self.manifest(entry).await?;
        self.progress.notify_one();
        let mut causes: Vec<String> = Vec::new();
        for server in self.client.current_server_first() {
            let result = self.upload_parts(&server, entry, &manifest).await?;
            if !result.retry {
                return Ok(result);
            }
            causes.push(result.message);
        }
        causes.dedup();
        Ok(refusal(causes.join("; ")))
    }

    /// A log that does not fit waits for the upgrade, and stays readable on this node.
    async fn upload_without_parts(&self, entry: &Entry) -> io::Result<LogUploadResult> {
        if entry.shape != Shape::NeedsParts {
            let own = entry.clone();
            if let Some(log) = self.spool.unblock(move |_| own.pack(packed::pack)).await? {
                let upload = LogUpload { run: Some(entry.run.clone()), log: Some(log), is_part: false };
                return Ok(match self.client.upload_logs(vec![upload]).await {
                    Ok(mut results) => results.remove(0),
                    Err(error) => refusal(error.to_string()),
                });
            }
            self.spool.update(entry, |current| current.shape = Shape::NeedsParts);
        }
        Ok(refusal(format!("a large log needs cluster version {}; upgrade every server", parts::SINCE)))
    }

    async fn manifest(&self, entry: &Entry) -> io::Result<Arc<PackedLog>> {
        if let Some(manifest) = &entry.manifest {
            return Ok(manifest.clone());
        }
        let entry = entry.clone();
        let manifest = self.spool.unblock(move |spool| -> io::Result<Arc<PackedLog>> {
            let manifest = Arc::new(entry.pack(|dir| parts::manifest(dir).map(Some))?.unwrap_or_default());
            spool.update(&entry, |current| current.manifest = Some(manifest.clone()));
            Ok(manifest)
        });
        manifest.await
    }

    async fn upload_parts(&self, server: &Server, entry: &Entry, manifest: &PackedLog) -> io::Result<LogUploadResult> {
        for _ in 0..ROUNDS_MAX {
            let upload = LogUpload { run: Some(entry.run.clone()), log: Some(manifest.clone()), is_part: false };
            let result = self.upload_all(server, vec![upload]).await;
            if result.missing_parts.is_empty() {
                return Ok(result);
            }
            let missing = manifest.parts.iter().filter(|part| result.missing_parts.contains(&part.digest));
            let missing: Vec<PackedLogPart> = missing.cloned().collect();
            for batch in batches(missing) {
                let own = entry.clone();
                let uploads = self.spool.unblock(move |_| pack_parts(&own, &batch)).await?;
                let result = self.upload_all(server, uploads).await;
                if !result.message.is_empty() || result.retry {
                    return Ok(result);
                }
                self.progress.notify_one();
            }
        }
        Ok(refusal(format!("{} has not kept the parts of a large log", server.url)))
    }

    /// The result of the first upload that was not stored, or else of the last.
    async fn upload_all(&self, server: &Server, uploads: Vec<LogUpload>) -> LogUploadResult {
        let request = UploadLogsRequest { uploads, checks: Vec::new() };
        match self.client.upload_logs_to(server, &request).await {
            Ok(mut results) => match results.iter().position(|result| result.retry || !result.message.is_empty()) {
                Some(position) => results.swap_remove(position),
                None => results.pop().unwrap_or_default(),
            },
            Err(error) => refusal(error.to_string()),
        }
    }
}

/// The parts of each request.
fn batches(parts: Vec<PackedLogPart>) -> Vec<Vec<PackedLogPart>> {
    let has_room =
        |batch: &[PackedLogPart]| batch.len() < UPLOAD_RUNS_MAX && parts::total_bytes(batch) < BATCH_BYTES as u64;
    let mut batches: Vec<Vec<PackedLogPart>> = Vec::new();
    for part in parts {
        match batches.last_mut() {
            Some(batch) if has_room(batch) => batch.push(part),
            _ => batches.push(vec![part]),
        }
    }
    batches
}

/// Blocking.
fn pack_parts(entry: &Entry, batch: &[PackedLogPart]) -> io::Result<Vec<LogUpload>> {
    let upload = |log| LogUpload { run: Some(entry.run.clone()), log: Some(log), is_part: true };
    batch.iter().map(|part| parts::pack(&entry.dir, part).map(upload)).collect()
}
