//! The copies of uploads and results, for commands that go to the store instead of the API.

use api::status::{self, StatusError};
use apiserver::Copies;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use tonic::transport::Channel;

/// Their records fit in one gRPC message.
const PAGE: i64 = 2000;

/// The reads are serializable, so that a learner serves them too.
pub async fn copies(channel: &Channel) -> Result<Copies, StatusError> {
    let (mut kv, mut copies) = (KvClient::new(channel.clone()), Copies::default());
    for prefix in Copies::PREFIXES.map(str::as_bytes) {
        let (mut next, end) = (Some(prefix.to_vec()), [prefix, &[0xff]].concat());
        while let Some(start) = next {
            let (key, range_end) = (start.into(), end.clone().into());
            let request = RangeRequest { key, range_end, limit: PAGE, serializable: true, ..RangeRequest::default() };
            let page = kv.range(request).await.map(tonic::Response::into_inner).map_err(|error| {
                status::service_unavailable(format!(
                    "cannot read the records of uploads and results: {}",
                    error.message()
                ))
            })?;
            page.kvs.iter().for_each(|it| copies.visit(&String::from_utf8_lossy(&it.key), &it.value));
            next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat());
        }
    }
    Ok(copies)
}
