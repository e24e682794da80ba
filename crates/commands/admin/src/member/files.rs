//! The copies of uploads, results and archived logs, for commands that go to the store instead of the API.

use api::status::{self, StatusError};
use apiserver::{Copies, LogCopies};
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use tonic::transport::Channel;

/// Their records fit in one gRPC message.
const PAGE: i64 = 2000;

pub async fn copies(channel: &Channel) -> Result<Copies, StatusError> {
    let mut copies = Copies::default();
    read(channel, "uploads and results", &Copies::PREFIXES, |key, value| copies.visit(key, value)).await?;
    Ok(copies)
}

pub async fn log_copies(channel: &Channel) -> Result<LogCopies, StatusError> {
    let mut copies = LogCopies::default();
    read(channel, "the log archive", &LogCopies::PREFIXES, |key, value| copies.visit(key, value)).await?;
    Ok(copies)
}

/// The reads are serializable, so that a learner serves them too.
async fn read(
    channel: &Channel,
    what: &str,
    prefixes: &[&str],
    mut visit: impl FnMut(&str, &[u8]),
) -> Result<(), StatusError> {
    let mut kv = KvClient::new(channel.clone());
    for prefix in prefixes {
        let prefix = prefix.as_bytes();
        let (mut next, end) = (Some(prefix.to_vec()), [prefix, &[0xff]].concat());
        while let Some(start) = next {
            let (key, range_end) = (start.into(), end.clone().into());
            let request = RangeRequest { key, range_end, limit: PAGE, serializable: true, ..RangeRequest::default() };
            let page = kv.range(request).await.map(tonic::Response::into_inner).map_err(|error| {
                status::service_unavailable(format!("cannot read the records of {what}: {}", error.message()))
            })?;
            page.kvs.iter().for_each(|stored| visit(&String::from_utf8_lossy(&stored.key), &stored.value));
            next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat());
        }
    }
    Ok(())
}
