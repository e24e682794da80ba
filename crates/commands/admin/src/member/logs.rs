//! The records of a log handover, for a removal that goes to the store instead of the API.

use api::status::{self, StatusError};
use apiserver::log_handover::{Entry, Handover, RecordStore};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

pub struct StoreRecords(pub Channel);

fn unavailable(error: tonic::Status) -> StatusError {
    status::service_unavailable(format!("cannot access the records of the log archive: {}", error.message()))
}

impl RecordStore for StoreRecords {
    async fn list(&self, prefix: &str) -> Result<Vec<Entry>, StatusError> {
        let range_end = [prefix.as_bytes(), &[0xff]].concat().into();
        let request = RangeRequest { key: prefix.to_owned().into(), range_end, ..RangeRequest::default() };
        let response = KvClient::new(self.0.clone()).range(request).await.map_err(unavailable)?;
        let entries = response.into_inner().kvs.into_iter().map(|stored| Entry {
            key: String::from_utf8_lossy(&stored.key).into_owned(),
            value: stored.value,
            revision: stored.mod_revision,
        });
        Ok(entries.collect())
    }

    async fn swap(&self, key: &str, revision: i64, value: &Handover) -> Result<bool, StatusError> {
        let unchanged = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.to_owned().into(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        };
        let value = serde_json::to_vec(value).map_err(status::internal_error)?.into();
        let put = Request::RequestPut(PutRequest { key: key.to_owned().into(), value, ..PutRequest::default() });
        let success = vec![RequestOp { request: Some(put) }];
        let mut request = tonic::Request::new(TxnRequest { compare: vec![unchanged], success, failure: Vec::new() });
        // An alarm is a common reason to replace a server.
        request.metadata_mut().insert(proto::ESSENTIAL_HEADER, MetadataValue::from_static("true"));
        Ok(KvClient::new(self.0.clone()).txn(request).await.map_err(unavailable)?.into_inner().succeeded)
    }
}
