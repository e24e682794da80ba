//! The store read the history in a busy loop for a watch whose responses had ended, until the client closed its side of the stream.

use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{MoveLeaderRequest, WatchCreateRequest, WatchRequest};
use tests::members::{Members, Program};
use tests::patience::seconds;
use tests::sim::scenario;
use tests::store_client::block_on;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

#[test]
fn a_watch_on_a_closed_stream_causes_no_busy_loop() {
    scenario(|| {
        let members = Members::start(Program::Store);
        let (leader, follower) = (members.leader(), members.follower());
        let others = [1, 2].map(|n| members.machine((follower + n) % 3));
        block_on(async {
            let store = members.store(follower);
            let target_id = store.put("key", "value").await.unwrap().header.unwrap().member_id;
            let create = WatchCreateRequest { key: "key".into(), start_revision: 1, ..Default::default() };
            let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let (sender, requests) = tokio::sync::mpsc::channel(1);
            let mut request = tonic::Request::new(ReceiverStream::new(requests));
            request.metadata_mut().insert("hasleader", "true".parse().unwrap());
            let mut closed = store.watch().watch(request).await.unwrap().into_inner();
            sender.send(create.clone()).await.unwrap();
            assert!(timeout(seconds(10), closed.message()).await.unwrap().unwrap().unwrap().created);
            assert_eq!(timeout(seconds(10), closed.message()).await.unwrap().unwrap().unwrap().events.len(), 1);
            // It starts an election that it cannot win, and so has no leader.
            others.iter().for_each(|other| members.machine(follower).block_to(other));
            let mut maintenance = members.store(leader).maintenance();
            let _unanswered = timeout(seconds(1) / 20, maintenance.move_leader(MoveLeaderRequest { target_id })).await;
            others.iter().for_each(|other| other.block_to(&members.machine(follower)));
            assert_eq!(
                timeout(seconds(10), closed.message()).await.unwrap().unwrap_err().code(),
                tonic::Code::Unavailable
            );
            for other in &others {
                other.unblock_to(&members.machine(follower));
                members.machine(follower).unblock_to(other);
            }
            sleep(seconds(5)).await;
            store.put("key", "later").await.unwrap();
            // A busy loop would stop the simulated clock.
            sleep(seconds(1)).await;
            let mut watch = store.watch().watch(tokio_stream::once(create)).await.unwrap().into_inner();
            assert!(timeout(seconds(10), watch.message()).await.unwrap().unwrap().unwrap().created);
            assert_eq!(timeout(seconds(10), watch.message()).await.unwrap().unwrap().unwrap().events.len(), 2);
        });
    });
}
