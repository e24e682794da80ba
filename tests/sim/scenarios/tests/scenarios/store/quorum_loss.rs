//! A member that has lost the quorum says so to clients that require a leader, and the majority goes on without it.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, MoveLeaderRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchResponse,
};
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::sim::{heal_network, scenario};
use tests::store_client::{StoreClient, block_on};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status, Streaming};

const NO_LEADER: &str = "etcdserver: no leader";

fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..Default::default() }
}

fn range() -> RangeRequest {
    RangeRequest { key: "key".into(), ..Default::default() }
}

async fn watch(store: &StoreClient) -> Streaming<WatchResponse> {
    store.watch().watch(with_leader(stream::pending())).await.unwrap().into_inner()
}

async fn assert_open<T: std::fmt::Debug>(stream: &mut Streaming<T>) {
    timeout(seconds(1) / 5, stream.message()).await.expect_err("the stream stays open");
}

/// The message of the `Unavailable` error with which the call ends.
async fn unavailable<T: std::fmt::Debug>(call: impl Future<Output = Result<T, Status>>) -> String {
    let status = timeout(seconds(5), call).await.expect("the call ends").unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    status.message().to_owned()
}

async fn assert_refuses(store: &StoreClient) {
    assert_eq!(unavailable(store.kv().put(with_leader(put("refused")))).await, NO_LEADER);
    assert_eq!(unavailable(store.watch().watch(with_leader(stream::pending()))).await, NO_LEADER);
    let status = store.status().await.unwrap();
    assert_eq!((status.leader, status.errors), (0, vec![NO_LEADER.to_owned()]));
    store.kv().range(RangeRequest { serializable: true, ..range() }).await.unwrap();
}

async fn assert_recovers(store: &StoreClient) {
    let read = async {
        while store.kv().range(with_leader(range())).await.is_err() {
            sleep(seconds(1) / 10).await;
        }
    };
    timeout(seconds(5), read).await.expect("the member recovers");
    assert_open(&mut watch(store).await).await;
    assert_eq!(store.get("refused").await.unwrap().count, 0);
}

/// Checks that writes succeed and that a lease expires, without an election.
async fn assert_works(store: &StoreClient) {
    let lease = store.lease().lease_grant(LeaseGrantRequest { ttl: 2, id: 0 }).await.unwrap().into_inner();
    store.kv().put(with_leader(PutRequest { lease: lease.id, ..put("leased") })).await.unwrap();
    sleep(seconds(5)).await;
    let read = store.get("leased").await.unwrap();
    assert_eq!((read.count, read.header.unwrap().raft_term), (0, lease.header.unwrap().raft_term));
}

#[test]
fn a_member_that_is_cut_off_ends_the_requests_that_require_a_leader() {
    scenario(|| {
        let members = Members::start(Program::Store);
        // The member that is cut off, and the blocked directions. Member 0 is the leader, and 2 stays healthy.
        let cases: [(usize, &[(usize, usize)]); 6] = [
            (1, &[(1, 0), (0, 1), (1, 2), (2, 1)]),
            (1, &[(1, 0), (0, 1)]),
            (1, &[(1, 0)]),
            (1, &[(0, 1)]),
            (0, &[(0, 1), (0, 2)]),
            (0, &[(1, 0), (2, 0)]),
        ];
        for (victim, blocked) in cases {
            println!("blocking {blocked:?}");
            let leader = members.leader();
            let (term, machine) = (members.term(leader), |n| members.machine((leader + n) % 3));
            block_on(async {
                let [store, healthy] = [victim, 2].map(|n| members.store((leader + n) % 3));
                let (mut ended, mut kept) = (watch(&store).await, watch(&healthy).await);
                let mut plain = store.watch().watch(stream::pending()).await.unwrap().into_inner();
                let mut renewals = store.lease().lease_keep_alive(with_leader(stream::pending())).await.unwrap();
                let success = vec![RequestOp { request: Some(Op::RequestRange(range())) }];
                let (begun, mut a, mut b, mut c) = (Instant::now(), store.kv(), store.kv(), store.kv());
                blocked.iter().for_each(|(from, to)| machine(*from).block_to(&machine(*to)));
                let errors = tokio::join!(
                    unavailable(ended.message()),
                    unavailable(renewals.get_mut().message()),
                    unavailable(a.range(with_leader(range()))),
                    unavailable(b.txn(with_leader(TxnRequest { success, ..Default::default() }))),
                    unavailable(c.put(with_leader(put("pending")))),
                );
                let unknown = "etcdserver: request timed out";
                assert_eq!(<[String; 5]>::from(errors), [NO_LEADER, NO_LEADER, NO_LEADER, NO_LEADER, unknown]);
                assert!(begun.elapsed() < Duration::from_millis(3300), "{:?}", begun.elapsed());
                assert_works(&healthy).await;
                assert_refuses(&store).await;
                heal_network();
                assert_recovers(&store).await;
                tokio::join!(assert_open(&mut kept), assert_open(&mut plain));
            });
            assert_eq!(members.term(members.leader()) > term, victim == 0, "only a leader's fault causes an election");
        }
    });
}

#[test]
fn an_election_ends_no_stream_and_forwarded_requests_move_to_the_new_leader() {
    scenario(|| {
        let members = Members::start(Program::Store);
        for id in 1..=4 {
            let leader = members.leader();
            block_on(async {
                let [store, other] = [1, 2].map(|n| members.store((leader + n) % 3));
                store.lease().lease_grant(LeaseGrantRequest { ttl: 60, id }).await.unwrap();
                let (mut first, mut second) = (watch(&store).await, watch(&other).await);
                let term = store.status().await.unwrap().raft_term;
                members.freeze(leader);
                sleep(seconds(1)).await;
                let renew = async {
                    let requests = stream::iter([LeaseKeepAliveRequest { id }]).chain(stream::pending());
                    store.lease().lease_keep_alive(with_leader(requests)).await?.into_inner().message().await
                };
                let deadline = async {
                    while !store.status().await.is_ok_and(|status| status.raft_term > term && status.leader != 0) {
                        sleep(seconds(1) / 20).await;
                    }
                    sleep(seconds(1) / 2).await;
                };
                let forwarded = async { tokio::try_join!(renew, store.get("key"), store.put("key", "value")) };
                tokio::select! {
                    responses = forwarded => assert_eq!(responses.unwrap().0.unwrap().ttl, 60),
                    () = deadline => panic!("a request still waits for the old leader"),
                }
                sleep(seconds(2)).await;
                tokio::join!(assert_open(&mut first), assert_open(&mut second));
            });
            members.thaw(leader);
        }
    });
}

/// Writes until the disk of `victim` has ended its watch, and checks that the others go on under another leader.
async fn assert_withdraws(members: &Members, victim: usize) {
    let (store, healthy) = (members.store(victim), members.store((victim + 1) % 3));
    let (mut ended, mut kept) = (watch(&store).await, watch(&healthy).await);
    // A small entry would be applied, and reach a failpoint, on a thread of the runtime.
    let value = "v".repeat(20_000);
    let write = async {
        for _ in 0..100 {
            timeout(seconds(1), healthy.put("key", &value)).await.expect("writes do not pause").unwrap();
            sleep(seconds(1) / 10).await;
        }
    };
    tokio::select! {
        end = ended.message() => assert_eq!(end.unwrap_err().message(), NO_LEADER),
        () = write => panic!("the watch is still open"),
    }
    sleep(seconds(1)).await;
    assert_works(&healthy).await;
    assert_refuses(&store).await;
    assert_ne!(healthy.status().await.unwrap().leader, store.status().await.unwrap().header.unwrap().member_id);
    assert_open(&mut kept).await;
}

#[test]
fn a_member_whose_log_hangs_withdraws_until_the_disk_works_again() {
    scenario(|| {
        let members = Members::start(Program::Store);
        for pick in [Members::follower, Members::leader] {
            let victim = pick(&members);
            members.machine(victim).hang_disk();
            block_on(assert_withdraws(&members, victim));
            members.machine(victim).repair_disk();
            block_on(async { assert_recovers(&members.store(victim)).await });
        }
    });
}

#[test]
fn a_leader_whose_state_database_hangs_hands_over() {
    scenario(|| {
        let mut members = Members::start(Program::Store);
        let (leader, victim) = (members.leader(), members.follower());
        members.stop(victim);
        members.launch_as(victim, "new", &[], &[("FAILPOINTS", "apply-before-write=30*off->sleep(600000)")]);
        members.wait_ready(victim);
        block_on(async {
            let target_id = members.store(victim).status().await.unwrap().header.unwrap().member_id;
            members.store(leader).maintenance().move_leader(MoveLeaderRequest { target_id }).await.unwrap();
            assert_withdraws(&members, victim).await;
        });
        members.kill(victim);
    });
}

#[test]
fn slow_or_paused_members_keep_the_quorum() {
    scenario(|| {
        for (count, sync) in [(1, seconds(12)), (3, seconds(3))] {
            let members = Members::start_with(Setup { count, ..Setup::of(Program::Store) });
            let (term, paused) = (members.term(members.leader()), members.follower());
            block_on(async {
                let store = members.store(paused);
                let mut kept = watch(&store).await;
                members.freeze(paused);
                sleep(Duration::from_millis(3500)).await;
                members.thaw(paused);
                for machine in (0..count).map(|index| members.machine(index)) {
                    machine.slow_disk(sync);
                    machine.stall_threads(Duration::from_millis(50));
                }
                for _ in 0..8 {
                    timeout(seconds(1), store.put("key", "value")).await.expect_err("the disks are slow");
                }
                (0..count).for_each(|index| members.machine(index).slow_disk(Duration::ZERO));
                assert_open(&mut kept).await;
            });
            assert_eq!(members.term(members.leader()), term);
        }
    });
}
