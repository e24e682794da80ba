//! Checks every revision of every Node. It reads the store, because a watch of the API cannot resume across a restart.

use api::kind::Kind;
use api::meta::Object;
use exit_code::Failure;
use prost::Message;
use proto::core_v1::Node;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
use tonic::transport::Channel;

#[derive(Default)]
pub struct NodeHistory {
    /// The store's revision up to which all writes have been checked.
    revision: i64,
    pub checked: usize,
    /// The first node that was not Ready.
    pub unreachable: Option<String>,
}

impl NodeHistory {
    /// Checks the writes since the last call. Fails if the store has compacted some of them.
    pub async fn catch_up(&mut self, store: Channel) -> Result<(), Failure> {
        let prefix = api::storage::range_prefix("/registry", Node::INFO, "");
        let (range_end, key) = (format!("{prefix}~").into(), prefix.into());
        let range = RangeRequest { key, range_end, keys_only: true, ..Default::default() };
        let nodes = KvClient::new(store.clone()).range(range.clone()).await.map_err(Failure::failed)?.into_inner();
        let last_write = nodes.kvs.iter().map(|node| node.mod_revision).max().unwrap_or(0);
        if last_write > self.revision {
            self.replay(store, range, last_write).await?;
        }
        self.revision = self.revision.max(nodes.header.map_or(0, |header| header.revision));
        Ok(())
    }

    async fn replay(&mut self, store: Channel, range: RangeRequest, until: i64) -> Result<(), Failure> {
        let RangeRequest { key, range_end, .. } = range;
        let create = WatchCreateRequest { key, range_end, start_revision: self.revision + 1, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = futures::StreamExt::chain(futures::stream::iter([request]), futures::stream::pending());
        let mut client = WatchClient::new(store).max_decoding_message_size(usize::MAX);
        let mut watch = client.watch(requests).await.map_err(Failure::failed)?.into_inner();
        while self.revision < until {
            let response = watch.message().await.map_err(Failure::failed)?.filter(|response| !response.canceled);
            let response = response.ok_or_else(|| Failure::failed("the store cannot replay the Nodes' revisions"))?;
            for stored in response.events.into_iter().filter_map(|event| event.kv) {
                let envelope = api::storage::unwrap(&stored.value).map_err(Failure::failed)?;
                let node = Node::decode(envelope.raw).map_err(Failure::failed)?;
                if !node.status.as_ref().is_some_and(|status| api::condition::is_true(&status.conditions, "Ready")) {
                    self.unreachable.get_or_insert_with(|| node.name().to_owned());
                }
                (self.revision, self.checked) = (stored.mod_revision, self.checked + 1);
            }
        }
        Ok(())
    }
}
