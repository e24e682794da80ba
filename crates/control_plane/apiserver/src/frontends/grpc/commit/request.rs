//! `CommitRequest` with its objects still encoded.
//!
//! A Commit can have hundreds. Decoding each when its write is prepared saves a copy, and reuses the memory of the previous one.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use apiserver_core::model::resource::{Resource, resource_of};
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message, Oneof};
use proto::meta_v1::MicroTime;
use proto::raftsman_v1 as pb;

#[derive(Message)]
pub(super) struct CommitRequest {
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<Group>,
    #[prost(string, repeated, tag = "2")]
    pub dry_run: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub not_before: Option<MicroTime>,
}

#[derive(Message)]
pub(super) struct Group {
    #[prost(message, repeated, tag = "1")]
    pub writes: Vec<Write>,
    #[prost(message, repeated, tag = "2")]
    pub preconditions: Vec<pb::Precondition>,
    #[prost(message, optional, tag = "3")]
    pub fence: Option<pb::Fence>,
}

#[derive(Message)]
pub(super) struct Write {
    #[prost(oneof = "Op", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub op: Option<Op>,
}

#[derive(Oneof)]
pub(super) enum Op {
    #[prost(message, tag = "1")]
    Create(Object),
    #[prost(message, tag = "2")]
    Update(Object),
    #[prost(message, tag = "3")]
    UpdateStatus(Object),
    #[prost(message, tag = "4")]
    Bind(pb::Bind),
    #[prost(message, boxed, tag = "5")]
    Delete(Box<pb::Delete>),
    #[prost(message, tag = "6")]
    UpdateAll(Object),
    #[prost(message, tag = "7")]
    Metadata(pb::MetadataWrite),
}

/// A `pb::Object`, which has one field for each kind.
#[derive(Debug, Default)]
pub(super) struct Object {
    /// The number of the field that is set; 0 if none is.
    number: u32,
    pub message: Bytes,
}

#[derive(Message)]
struct Outline {
    #[prost(message, required, tag = "1")]
    metadata: Name,
}

#[derive(Message)]
pub(super) struct Name {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub namespace: String,
}

impl Object {
    /// `None` if it has no object of a kind that this server knows.
    pub fn resource(&self) -> Option<&'static Resource> {
        RESOURCES.get(&self.number).copied()
    }

    /// Empty if the metadata is malformed. Decoding the object reports that.
    pub fn name(&self) -> Name {
        Outline::decode(&self.message[..]).unwrap_or_default().metadata
    }
}

impl Message for Object {
    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        if !RESOURCES.contains_key(&number) {
            return encoding::skip_field(wire_type, number, buf, ctx);
        }
        self.number = number;
        encoding::bytes::merge(wire_type, &mut self.message, buf, ctx)
    }

    fn encode_raw(&self, buf: &mut impl BufMut) {
        if self.number != 0 {
            encoding::bytes::encode(self.number, &self.message, buf);
        }
    }

    fn encoded_len(&self) -> usize {
        if self.number == 0 { 0 } else { encoding::bytes::encoded_len(self.number, &self.message) }
    }

    fn clear(&mut self) {
        *self = Object::default();
    }
}

fn field_number(object: pb::object::Object) -> u32 {
    let message = pb::Object { object: Some(object) }.encode_to_vec();
    let (number, _) = encoding::decode_key(&mut &message[..]).expect("it has one field");
    number
}

macro_rules! resources {
    ($($module:ident::$kind:ident,)*) => {
        /// Each kind by its field number in `pb::Object`.
        static RESOURCES: LazyLock<BTreeMap<u32, &'static Resource>> = LazyLock::new(|| {
            [$((field_number(pb::object::Object::$kind(Box::default())), resource_of::<proto::$module::$kind>())),*].into()
        });
    };
}

api::each_kind!(resources);

#[cfg(test)]
mod tests {
    use proto::core_v1::Secret;
    use proto::meta_v1::ObjectMeta;

    use super::*;

    fn secret() -> pb::Object {
        let metadata = Some(ObjectMeta { namespace: "team".into(), name: "key".into(), ..Default::default() });
        pb::Object { object: Some(pb::object::Object::Secret(Box::new(Secret { metadata, ..Default::default() }))) }
    }

    /// The structs are written without `..Default::default()`, so a new field of these messages does not compile until it is here too.
    #[test]
    fn it_keeps_every_field_of_the_generated_request_but_the_field_manager() {
        let ops = [
            pb::write::Op::Create(secret()),
            pb::write::Op::Update(secret()),
            pb::write::Op::UpdateStatus(secret()),
            pb::write::Op::UpdateAll(pb::Object { object: None }),
            pb::write::Op::Bind(pb::Bind { node: "n".into(), ..Default::default() }),
            pb::write::Op::Delete(pb::Delete { retire: true, ..Default::default() }),
            pb::write::Op::Metadata(pb::MetadataWrite { uid: "u".into(), ..Default::default() }),
        ];
        let group = pb::Group {
            writes: ops.map(|op| pb::Write { op: Some(op) }).into(),
            preconditions: vec![pb::Precondition { name: "p".into(), ..Default::default() }],
            fence: Some(pb::Fence { claim: "lock".into(), epoch: 7 }),
        };
        let sent = pb::CommitRequest {
            groups: vec![group],
            dry_run: vec!["All".into()],
            field_manager: String::new(),
            not_before: Some(MicroTime::default()),
        };
        let bytes = sent.encode_to_vec();
        assert_eq!(CommitRequest::decode(&bytes[..]).unwrap().encode_to_vec(), bytes);
    }

    #[test]
    fn an_object_tells_its_kind_and_name_without_being_decoded() {
        let unknown_kind = [0xc2, 0x3e, 0x00];
        let object = Object::decode(&[&secret().encode_to_vec()[..], &unknown_kind].concat()[..]).unwrap();
        assert_eq!(object.resource().unwrap().info.kind, "Secret");
        let Name { namespace, name } = object.name();
        assert_eq!([namespace, name], ["team", "key"]);
        assert!(Object::decode(&unknown_kind[..]).unwrap().resource().is_none());
    }
}
