//! The per-kind request and answer messages, once for all kinds.
//!
//! `proto/raftsman/v1` has one service a kind, with messages of equal shape and field numbers (`JobCreateRequest`,
//! `PodCreateRequest` ...). On the wire they differ in the object's type alone, so here they are one generic message each.
//! A test compares them with the generated ones.

use bytes::Bytes;
use proto::meta_v1::Status;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WriteRequest<K: prost::Message + Default + std::fmt::Debug> {
    #[prost(message, optional, tag = "1")]
    pub object: Option<K>,
}

/// A oneof of the object as it is now, and a Status when it is gone: on the wire two optional fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct DeleteResponse<K: prost::Message + Default + std::fmt::Debug> {
    #[prost(message, optional, tag = "1")]
    pub object: Option<K>,
    #[prost(message, optional, tag = "2")]
    pub status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WatchResponse {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(message, repeated, tag = "2")]
    pub events: Vec<WatchEvent>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WatchEvent {
    #[prost(string, tag = "1")]
    pub r#type: String,
    /// Still encoded, so that the hundreds of objects in a response can be decoded one at a time.
    #[prost(bytes = "bytes", tag = "2")]
    pub object: Bytes,
    #[prost(message, optional, boxed, tag = "3")]
    pub status: Option<Box<Status>>,
}

/// What became of a Commit. What each write wrote is not read: a watch brings the objects.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CommitResponse {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(message, repeated, tag = "2")]
    pub groups: Vec<GroupEnd>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GroupEnd {
    #[prost(message, optional, tag = "1")]
    pub error: Option<Status>,
    #[prost(int32, tag = "2")]
    pub failed_index: i32,
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::batch_v1::{Job, JobSpec};
    use proto::raftsman_v1 as generated;

    use super::*;

    fn job() -> Job {
        Job { spec: Some(JobSpec { parallelism: Some(3), ..Default::default() }), ..Default::default() }
    }

    #[test]
    fn the_generic_messages_are_the_generated_ones_on_the_wire() {
        let generic = WriteRequest { object: Some(job()) };
        let create = generated::JobCreateRequest::decode(&*generic.encode_to_vec()).unwrap();
        assert_eq!(create.job, Some(job()));
        let update = generated::JobUpdateRequest::decode(&*generic.encode_to_vec()).unwrap();
        assert_eq!(update.job, Some(job()));

        let status = Status { reason: "Expired".into(), ..Default::default() };
        let event = generated::JobEvent { r#type: "ERROR".into(), job: Some(job()), status: Some(status.clone()) };
        let watch = generated::JobWatchResponse { revision: 7, events: vec![event], partial: false };
        let generic = WatchResponse::decode(&*watch.encode_to_vec()).unwrap();
        let object = job().encode_to_vec().into();
        let event = WatchEvent { r#type: "ERROR".into(), object, status: Some(status.clone().into()) };
        assert_eq!(generic, WatchResponse { revision: 7, events: vec![event] });

        let written = vec![generated::Written { name: "a".into(), ..Default::default() }];
        let group = generated::GroupResult { error: Some(status.clone()), failed_index: 3, written };
        let commit = generated::CommitResponse { revision: 7, groups: vec![group] };
        let generic = CommitResponse::decode(&*commit.encode_to_vec()).unwrap();
        let group = GroupEnd { error: Some(status.clone()), failed_index: 3 };
        assert_eq!(generic, CommitResponse { revision: 7, groups: vec![group] });

        let result = generated::job_delete_response::Result::Job(job());
        let delete = generated::JobDeleteResponse { result: Some(result) };
        let generic = DeleteResponse::<Job>::decode(&*delete.encode_to_vec()).unwrap();
        assert_eq!(generic, DeleteResponse { object: Some(job()), status: None });
        let result = generated::job_delete_response::Result::Status(status.clone());
        let delete = generated::JobDeleteResponse { result: Some(result) };
        let generic = DeleteResponse::<Job>::decode(&*delete.encode_to_vec()).unwrap();
        assert_eq!(generic, DeleteResponse { object: None, status: Some(status) });
    }
}
