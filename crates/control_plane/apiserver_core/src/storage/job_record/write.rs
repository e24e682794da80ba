//! The store changes that accompany a write, and how they join its group without making it too large.

use api::job_record::overflow;
use api::meta::Object;
use api::time::Instant;
use bytes::Bytes;
use prost::Message;
use proto::batch_v1::Job;
use proto::raftsman_v1::JobRecord;
use sha2::{Digest, Sha256};

use super::{Records, keys};
use crate::storage::commit::{Change, Condition, PreparedGroup};

/// A group takes no attachment beyond this size. A store accepts 1.5 MiB, which includes the compares.
const GROUP_BYTES_MAX: usize = 5 << 18;

/// Changes that are written together with an object, and never prevent that write.
#[derive(Debug, Default)]
pub struct Attachment {
    pub record: Option<Change>,
    pub template: Option<Change>,
    /// The mod_revision of the template, if it is already stored.
    pub stored: Option<i64>,
    /// Webhook events.
    pub events: Vec<Change>,
    /// Why a record that is due is not written: a label of `raftsman_history_dropped_total`.
    pub dropped: Option<&'static str>,
}

/// Why a Job cannot be retired.
#[derive(Debug)]
pub enum NotRetired {
    /// The history has reached its ceiling.
    Full,
    /// Its record would lack something that a retry or a dependent needs.
    TooLarge,
}

/// The hash under which an encoded template is stored.
pub fn template_hash(template: &[u8]) -> String {
    hex::encode(&Sha256::digest(template)[..16])
}

impl Records {
    /// The record of a Job and its template with the [`overflow`], as they are stored.
    fn split(&self, job: &Job, now: Instant) -> (JobRecord, Option<Vec<u8>>) {
        let limits = self.limits();
        let (mut record, mut template) = api::job_record::split(job, now, limits.template);
        if let Some(template) = &mut template {
            record.template_hash = template_hash(template);
            overflow::append(job, &mut record, template, limits.overflow(), template_hash);
        }
        (record, template)
    }

    /// The record of a Job that has finished, or is deleted at `now`.
    pub fn attachment(&self, namespace_uid: &str, job: &Job, now: Instant) -> Attachment {
        let (record, template) = self.split(job, now);
        self.changes(namespace_uid, job, &record, template)
    }

    /// The changes that record a Job as retired. There are none if its record has expired.
    ///
    /// # Errors
    /// Why the history cannot stand in for the Job.
    pub fn retirement(&self, namespace_uid: &str, job: &Job, now: Instant) -> Result<PreparedGroup, NotRetired> {
        let mut group = PreparedGroup::default();
        let (record, template) = self.split(job, now);
        if api::time::opt(&record.end_time).is_some_and(|end| end < self.cutoff(now)) {
            return Ok(group);
        }
        if template.is_none() || api::job_record::loses_progress(&record) {
            return Err(NotRetired::TooLarge);
        }
        let attachment = self.changes(namespace_uid, job, &JobRecord { retired: true, ..record }, template);
        if attachment.is_empty() {
            return Err(NotRetired::Full);
        }
        attachment.add_to(&mut group, usize::MAX).then_some(group).ok_or(NotRetired::TooLarge)
    }

    fn changes(&self, namespace_uid: &str, job: &Job, record: &JobRecord, template: Option<Vec<u8>>) -> Attachment {
        let hash = record.template_hash.as_str();
        let index = self.index();
        if index.bytes >= self.limits().ceiling {
            return Attachment { dropped: Some("full"), ..Attachment::default() };
        }
        let stored = index.namespace(namespace_uid).and_then(|namespace| namespace.templates.get(hash)?.reusable());
        drop(index);
        let put = |key, value: Vec<u8>| Change::Put { key, value: Bytes::from(value), lease: 0 };
        Attachment {
            template: template.map(|template| put(keys::template(namespace_uid, hash), template)),
            record: Some(put(keys::record(namespace_uid, job.uid()), record.encode_to_vec())),
            stored,
            ..Attachment::default()
        }
    }
}

impl Attachment {
    pub fn is_empty(&self) -> bool {
        self.record.is_none() && self.events.is_empty()
    }

    /// Moves the changes out. Without `may_conflict` the template is written even if it is stored, and not compared.
    pub fn take(&mut self, may_conflict: bool) -> Attachment {
        let (record, template, events) = (self.record.take(), self.template.take(), std::mem::take(&mut self.events));
        Attachment { record, template, events, stored: self.stored.filter(|_| may_conflict), dropped: None }
    }

    /// Adds it to `group`, if the group then still has fewer than `room` compares and operations.
    fn add_to(&self, group: &mut PreparedGroup, room: usize) -> bool {
        let (conditions, changes) = (group.conditions.len(), group.changes.len());
        let mut template = self.template.as_ref();
        if let (Some(put), Some(revision)) = (template, self.stored) {
            let condition = Condition { key: put.key().to_owned(), revision };
            group.conditions.extend((!group.conditions.contains(&condition)).then_some(condition));
            template = None;
        }
        for change in self.record.iter().chain(template).chain(&self.events) {
            if !group.changes.iter().any(|other| other.key() == change.key()) {
                group.changes.push(change.clone());
            }
        }
        let fits = group.width() < room && group.bytes() <= GROUP_BYTES_MAX;
        if !fits {
            group.conditions.truncate(conditions);
            group.changes.truncate(changes);
        }
        fits
    }
}

/// Adds as many attachments to `group` as fit. Returns the others, which must be written afterwards.
pub fn attach(group: &mut PreparedGroup, mut attachments: Vec<Attachment>, room: usize) -> Vec<Attachment> {
    attachments.retain(|attachment| !attachment.is_empty() && !attachment.add_to(group, room));
    attachments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, bytes: usize) -> Change {
        Change::Put { key: key.to_owned(), value: vec![0; bytes].into(), lease: 0 }
    }

    fn attachments(count: usize, stored: Option<i64>) -> Vec<Attachment> {
        let one = |number| Attachment {
            record: Some(put(&format!("record-{number}"), 400)),
            template: Some(put("template", 100_000)),
            stored,
            ..Attachment::default()
        };
        (0..count).map(one).collect()
    }

    #[test]
    fn a_shared_template_is_written_or_compared_once() {
        for (stored, expected) in [(None, (0, 4)), (Some(7), (1, 3))] {
            let mut group = PreparedGroup::default();
            assert!(attach(&mut group, attachments(3, stored), 128).is_empty());
            assert_eq!((group.conditions.len(), group.changes.len()), expected);
        }
    }

    #[test]
    fn what_would_make_a_group_too_wide_or_too_large_is_left_over() {
        let changes = (0..99).map(|number| put(&number.to_string(), 0)).collect();
        let mut wide = PreparedGroup { conditions: Vec::new(), changes };
        assert_eq!((attach(&mut wide, attachments(99, None), 128).len(), wide.width()), (72, 127));
        let large = PreparedGroup { conditions: Vec::new(), changes: vec![put("job", 1_400_000)] };
        let mut group = large.clone();
        assert_eq!(attach(&mut group, attachments(1, Some(7)), 128).len(), 1);
        assert_eq!(group, large);
    }
}
