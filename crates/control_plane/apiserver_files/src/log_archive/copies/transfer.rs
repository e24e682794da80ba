//! Asks other servers which objects they have, and offers them objects.

use std::collections::HashSet;
use std::time::Duration;

use api::status::StatusError;
use object_store::ObjectMeta;
use proto::raftsman_v1::{PeerLogCheckRequest, PeerLogCopy, PeerLogCopyRequest, PeerLogObject};
use tokio::time::timeout;

use super::ledger::{self, Ledger};
use crate::blobs::holders::{self, Holder};
use crate::log_archive::name;
use crate::log_archive::sources::{LogArchive, NAME};

pub const BATCH_LOGS: usize = 256;
/// A batch ends with the object that reaches this size.
pub const BATCH_BYTES: u64 = 8 << 20;
/// Enough for the largest batch at 1 Mbit/s.
const BATCH_TIMEOUT: Duration = Duration::from_secs(300);
/// For a call that an agent waits for.
pub(super) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// A location that has taken nothing of this many batches in a row is full.
const REFUSALS_MAX: u32 = 3;

/// Another directory or bucket, during one upload or one pass.
pub(super) struct Partner {
    pub holders: Vec<Holder>,
    /// A call has failed, so it gets no more.
    pub is_silent: bool,
    refusals: u32,
    /// Why it has not taken a log.
    pub problem: Option<String>,
}

impl Partner {
    pub fn location(&self) -> &str {
        &self.holders[0].location
    }

    pub fn fail(&mut self, error: &StatusError) {
        self.is_silent = true;
        self.problem = Some(error.message().to_owned());
    }

    fn is_usable(&self) -> bool {
        !self.is_silent && self.refusals < REFUSALS_MAX
    }
}

/// An object for its receiver to fetch.
pub fn by_key(object: &ObjectMeta) -> PeerLogCopy {
    PeerLogCopy {
        key: name::in_cluster(&object.location).to_owned(),
        bytes: object.size,
        archived_at: object.last_modified.timestamp().try_into().unwrap_or_default(),
        ..PeerLogCopy::default()
    }
}

/// Whether one of these servers would only delete the log again.
pub(super) fn is_unwanted(ledgers: &[Ledger], log: &PeerLogCopy, now: i64) -> bool {
    let (namespace_uid, _) = name::owners(&log.key);
    ledgers.iter().any(|ledger| ledger.has_given_up(namespace_uid, log.archived_at.cast_signed(), now))
}

/// How many of `count` locations are offered the log before the one with this index. The logs of a Job stay together.
fn rank(log: &PeerLogCopy, index: usize, count: usize) -> usize {
    let (_, job_uid) = name::owners(&log.key);
    (index + crc32c::crc32c(job_uid.as_bytes()) as usize % count) % count
}

/// Removes the next batch from `logs`.
fn take_batch(logs: &mut Vec<PeerLogCopy>) -> Vec<PeerLogCopy> {
    let mut count = 0;
    let mut bytes = 0;
    while count < logs.len().min(BATCH_LOGS) && bytes < BATCH_BYTES {
        bytes += logs[count].bytes;
        count += 1;
    }
    logs.drain(..count).collect()
}

impl LogArchive {
    pub(super) async fn partners(&self) -> Vec<Partner> {
        let partner = |holders| Partner { holders, is_silent: false, refusals: 0, problem: None };
        self.other_locations().await.into_iter().map(partner).collect()
    }

    /// The positions of the objects that this location has.
    pub(super) async fn find_at(
        &self,
        holders: &[Holder],
        objects: &[PeerLogObject],
    ) -> Result<HashSet<usize>, StatusError> {
        let mut found = HashSet::new();
        for (batch, objects) in objects.chunks(BATCH_LOGS).enumerate() {
            let request = PeerLogCheckRequest { runs: Vec::new(), objects: objects.to_vec() };
            let response = holders::ask(&self.config, NAME, holders, |peers, url| {
                let call = timeout(CHECK_TIMEOUT, peers.check(url, request.clone()));
                Box::pin(async move { call.await? })
            });
            let response = response.await;
            self.copier.note_call(&holders[0].location, response.is_ok());
            found.extend(response?.into_iter().map(|position| batch * BATCH_LOGS + position as usize));
        }
        Ok(found)
    }

    /// Removes the logs that this location stores from the request, and returns why any are left.
    pub(in crate::log_archive) async fn offer(
        &self,
        holders: &[Holder],
        request: &mut PeerLogCopyRequest,
    ) -> Result<String, StatusError> {
        let limit = if request.is_upload { UPLOAD_TIMEOUT } else { BATCH_TIMEOUT };
        let response = holders::ask(&self.config, NAME, holders, |peers, url| {
            let call = timeout(limit, peers.copy(url, request.clone()));
            Box::pin(async move { call.await? })
        });
        let response = response.await;
        self.copier.note_call(&holders[0].location, response.is_ok());
        let response = response?;
        let left = (0..).zip(std::mem::take(&mut request.logs));
        request.logs = left.filter(|(position, _)| !response.stored.contains(position)).map(|(_, log)| log).collect();
        Ok(response.problem)
    }

    /// Gives each log of the request to one of the partners, and returns those that none has taken.
    pub(super) async fn spread(&self, partners: &mut [Partner], mut request: PeerLogCopyRequest) -> Vec<PeerLogCopy> {
        let mut left = std::mem::take(&mut request.logs);
        let count = partners.len();
        let copied = self.metrics.copies(if request.is_upload { "upload" } else { "repair" });
        for round in 0..count {
            for (index, partner) in partners.iter_mut().enumerate() {
                let now = self.handles.now().timestamp();
                let ledgers = match request.is_upload {
                    true => Vec::new(),
                    false => ledger::of(&self.handles.caches, &partner.holders),
                };
                let mut due: Vec<PeerLogCopy> = left
                    .extract_if(.., |log| rank(log, index, count) == round && !is_unwanted(&ledgers, log, now))
                    .collect();
                while partner.is_usable() && !due.is_empty() {
                    request.logs = take_batch(&mut due);
                    let offered = request.logs.len();
                    match self.offer(&partner.holders, &mut request).await {
                        Ok(problem) if !request.logs.is_empty() => partner.problem = Some(problem),
                        Ok(_) => {}
                        Err(error) => partner.fail(&error),
                    }
                    let taken = offered - request.logs.len();
                    partner.refusals = if taken == 0 { partner.refusals + 1 } else { 0 };
                    copied.inc_by(taken as u64);
                    left.append(&mut request.logs);
                }
                left.append(&mut due);
            }
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_location_is_offered_a_log_once_and_jobs_are_spread() {
        let mut first_choices = HashSet::new();
        for job in 0..20 {
            let log = PeerLogCopy { key: format!("namespace/job-{job}/log"), ..PeerLogCopy::default() };
            let mut ranks = [0, 1, 2].map(|index| rank(&log, index, 3));
            first_choices.extend(ranks.iter().position(|rank| *rank == 0));
            ranks.sort_unstable();
            assert_eq!(ranks, [0, 1, 2]);
        }
        assert_eq!(first_choices.len(), 3);
    }

    #[test]
    fn a_batch_is_bounded_by_its_count_and_its_size() {
        let logs = |count, bytes| vec![PeerLogCopy { bytes, ..PeerLogCopy::default() }; count];
        for (mut logs, taken) in [(logs(300, 1), BATCH_LOGS), (logs(9, 3 << 20), 3), (logs(2, 10 << 20), 1)] {
            assert_eq!(take_batch(&mut logs).len(), taken);
        }
    }
}
