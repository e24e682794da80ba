//! A CronJob that an informer keeps as its message: that takes a fifth of the memory. It is read where a controller looks at it.

use std::borrow::Cow;

use api::kind::Kind;
use api::meta::key_of;
use api::proto::batch_v1::CronJob;
use api::proto::meta_v1::ObjectMeta;
use client::watch::Watched;
use prost::bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use crate::cache::object_view::{ObjectView, View};

/// An object of any kind. Of its message only the metadata is read, which is the first field. The others are kept as they came.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Packed {
    metadata: Option<ObjectMeta>,
    others: Vec<u8>,
}

impl Message for Packed {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        if let Some(metadata) = &self.metadata {
            encoding::message::encode(1, metadata, buffer);
        }
        buffer.put_slice(&self.others);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag == 1 {
            return encoding::message::merge(wire_type, self.metadata.get_or_insert_default(), buffer, context);
        }
        // All fields of an object are messages.
        let mut field = Vec::new();
        encoding::bytes::merge(wire_type, &mut field, buffer, context)?;
        encoding::bytes::encode(tag, &field, &mut self.others);
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.metadata.as_ref().map_or(0, |metadata| encoding::message::encoded_len(1, metadata)) + self.others.len()
    }

    fn clear(&mut self) {
        *self = Packed::default();
    }
}

impl Watched for Packed {
    fn about(&self) -> Option<&ObjectMeta> {
        self.metadata.as_ref()
    }
}

pub struct PackedCronJob {
    pub view: ObjectView,
    /// The keys of the CronJobs on whose runs its own depend.
    pub awaits: Box<[String]>,
    /// Its health is a failure.
    pub last_run_failed: bool,
    message: Box<[u8]>,
}

impl PackedCronJob {
    /// Without metadata.managedFields, which no controller reads.
    pub fn new(mut cron_job: Packed) -> Self {
        let metadata = cron_job.metadata.get_or_insert_default();
        metadata.managed_fields = Vec::new();
        let view = ObjectView::new(CronJob::INFO, metadata);
        let message = cron_job.encode_to_vec().into();
        let mut packed = PackedCronJob { view, awaits: Box::default(), last_run_failed: false, message };
        let read = packed.read();
        packed.awaits = read.awaits().iter().map(|name| key_of(&packed.view.namespace, name)).collect();
        packed.last_run_failed = api::cron_health::verdict(&read).is_some_and(api::verdict::Verdict::is_failure);
        packed
    }

    pub fn read(&self) -> CronJob {
        // The API server sends only what it has read itself.
        CronJob::decode(&*self.message).unwrap_or_default()
    }
}

impl View for PackedCronJob {
    fn view(&self) -> Cow<'_, ObjectView> {
        Cow::Borrowed(&self.view)
    }
}

#[cfg(test)]
mod tests {
    use api::proto::batch_v1::{CronJobSpec, CronJobStatus};
    use api::proto::meta_v1::ManagedFieldsEntry;

    use super::*;

    #[test]
    fn what_was_packed_is_read_again() {
        let metadata = ObjectMeta { name: "nightly".into(), uid: "u".into(), ..Default::default() };
        let managed_fields = vec![ManagedFieldsEntry::default()];
        let spec = CronJobSpec { schedule: "@daily".into(), ..Default::default() };
        let plain = CronJob { metadata: Some(metadata), spec: Some(spec), status: Some(CronJobStatus::default()) };
        let mut sent = plain.clone();
        sent.metadata.as_mut().expect("metadata").managed_fields = managed_fields;
        let packed = PackedCronJob::new(Packed::decode(&*sent.encode_to_vec()).expect("a message"));
        assert_eq!((packed.view.name.as_str(), packed.read()), ("nightly", plain));
    }
}
