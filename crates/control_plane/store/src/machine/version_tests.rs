//! Commands that depend on the cluster version.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use proto::etcdserverpb::request_op::Request;
use proto::raftsman_store_v1::command::Action;

use super::model_tests::MemoryDisk;
use super::*;

#[test]
fn essential_writes_are_skipped_before_version_2_and_pass_alarms_from_then_on() {
    let mut machine = Machine::open(Arc::new(MemoryDisk::default()), Stored::default()).unwrap();
    let mut apply = |action: Action| {
        let command = pb::Command { origin: None, action: Some(action) };
        let index = machine.progress().applied.map_or(0, |id| id.index) + 1;
        machine.step(pb::LogId { term: 1, index }, &command).unwrap().reply.err()
    };
    let put = etcd::PutRequest { key: "k".into(), ..Default::default() };
    let success = vec![etcd::RequestOp { request: Some(Request::RequestPut(put)) }];
    let txn = etcd::TxnRequest { success, ..Default::default() };
    let grant = |id| etcd::LeaseGrantRequest { id, ttl: 5 };
    assert_eq!(apply(Action::EssentialTxn(txn.clone())), Some(Failure::NotEnabled));
    assert_eq!(apply(Action::EssentialLeaseGrant(grant(1))), Some(Failure::NotEnabled));
    // The version never falls.
    for cluster_version in [2, 1] {
        apply(Action::RaiseVersion(pb::RaiseVersion { cluster_version }));
    }
    for (alarm, failure) in [(1, Failure::NoSpace), (2, Failure::Corrupt)] {
        apply(Action::Alarm(etcd::AlarmRequest { action: 1, member_id: 1, alarm }));
        assert_eq!([apply(Action::Txn(txn.clone())), apply(Action::LeaseGrant(grant(9)))], [Some(failure); 2]);
        assert_eq!(apply(Action::EssentialTxn(txn.clone())), None);
        assert_eq!(apply(Action::EssentialLeaseGrant(grant(alarm.into()))), None);
    }
}
