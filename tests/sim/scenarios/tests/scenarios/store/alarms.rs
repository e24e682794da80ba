//! Essential writes pass an alarm, also while it is being raised.

use std::thread::sleep;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{AlarmRequest, AlarmType, PutRequest, RequestOp, TxnRequest};
use tests::members::{Members, Program};
use tests::patience::seconds;
use tests::sim::scenario;
use tests::store_client::block_on;

fn essential_put() -> tonic::Request<TxnRequest> {
    let put = Request::RequestPut(PutRequest { key: "key".into(), ..PutRequest::default() });
    let txn = TxnRequest { success: vec![RequestOp { request: Some(put) }], ..TxnRequest::default() };
    let mut request = tonic::Request::new(txn);
    request.metadata_mut().insert(proto::ESSENTIAL_HEADER, "true".parse().unwrap());
    request
}

#[test]
fn an_essential_write_passes_an_alarm_that_its_member_has_not_applied_yet() {
    scenario(|| {
        let members = Members::start(Program::Store);
        // For the cluster version to rise.
        sleep(seconds(15));
        let (follower, leader) = (members.follower(), members.leader());
        block_on(async {
            let (follower, leader) = (members.store(follower), members.store(leader));
            let member_id = leader.status().await.unwrap().header.unwrap().member_id;
            follower.put("key", "before").await.unwrap();
            let action = AlarmAction::Activate.into();
            let request = AlarmRequest { action, member_id, alarm: AlarmType::Nospace.into() };
            // The write takes one hop more, so it follows the alarm in the log.
            let (mut maintenance, mut kv) = (leader.maintenance(), follower.kv());
            tokio::try_join!(maintenance.alarm(request), kv.txn(essential_put())).unwrap();
            assert_eq!(follower.put("key", "after").await.unwrap_err().code(), tonic::Code::ResourceExhausted);
        });
    });
}
