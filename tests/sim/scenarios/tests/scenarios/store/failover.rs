//! How long the cluster has no leader. `RAFTSMAN_FAILOVERS` sets the number of rounds.
//!
//! ```text
//!  kill -9 of the leader --+--> first write that is acknowledged (asked of both others at once)
//!                          '--> first Pod of a Job that was created afterwards, by the controllers' new leader
//! ```

use std::time::{Duration, Instant};

use client::api::proto::batch_v1::{Job, JobSpec};
use client::api::proto::core_v1::{Container, Pod, PodSpec, PodTemplateSpec};
use client::api::proto::meta_v1::ObjectMeta;
use client::{Client, Config, ListOptions};
use proto::etcdserverpb::MoveLeaderRequest;
use tests::dice::rounds;
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::sim::scenario;
use tests::store_client::{Identity, StoreClient, block_on};

const ROUNDS: usize = 3;
const POLL: Duration = Duration::from_millis(50);
/// A round that takes longer has gone wrong.
const ROUND_MAX: Duration = Duration::from_secs(60);

#[track_caller]
fn assert_within(what: &str, times: &[Duration], millis: u64) {
    println!("{what}: {times:?}");
    assert!(times.iter().all(|time| *time <= Duration::from_millis(millis)), "{what} took more than {millis} ms");
}

/// Tries each of these members until one acknowledges a write.
async fn first_write(stores: Vec<(String, Identity)>, key: String) -> Duration {
    let begun = Instant::now();
    let mut tries = tokio::task::JoinSet::new();
    for (url, identity) in stores {
        let key = key.clone();
        tries.spawn(async move {
            let store = StoreClient::new(&url, &identity);
            while store.put(&key, "value").await.is_err() {
                tokio::time::sleep(POLL).await;
            }
        });
    }
    let first = tokio::time::timeout(ROUND_MAX, tries.join_next()).await;
    first.expect("a write is acknowledged in time").expect("one is tried").expect("no panic");
    begun.elapsed()
}

fn job(name: &str) -> Job {
    let container = Container { name: "c".into(), image: "any".into(), ..Default::default() };
    let pod = PodSpec { containers: vec![container], restart_policy: "Never".into(), ..Default::default() };
    let template = PodTemplateSpec { spec: Some(pod), ..Default::default() };
    Job {
        metadata: Some(ObjectMeta { namespace: "default".into(), name: name.into(), ..Default::default() }),
        spec: Some(JobSpec { template: Some(template), ..Default::default() }),
        ..Default::default()
    }
}

/// Creates a Job at one of these API servers and waits for its first Pod.
async fn first_pod(config: Config, name: String) -> Duration {
    let begun = Instant::now();
    let client = Client::connect(&config).expect("a client");
    let wait = async {
        while client.create(job(&name)).await.is_err_and(|error| !error.is_already_exists()) {
            tokio::time::sleep(POLL).await;
        }
        loop {
            let selector = format!("job-name={name}");
            let options = ListOptions { label_selector: selector, ..ListOptions::namespace("default") };
            if client.list::<Pod>(options).await.is_ok_and(|page| !page.items.is_empty()) {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(ROUND_MAX, wait).await.expect("a Pod is created in time");
    begun.elapsed()
}

#[test]
fn after_the_leader_is_killed_writes_and_pods_go_on() {
    scenario(|| {
        let mut members = Members::start(Program::Server);
        let (mut writes, mut pods) = (Vec::new(), Vec::new());
        for round in 0..rounds("RAFTSMAN_FAILOVERS", ROUNDS) {
            let leader = members.leader_with(&["controllers", "scheduler"]);
            let others: Vec<usize> = (0..members.count()).filter(|other| *other != leader).collect();
            let stores: Vec<_> = others.iter().map(|other| members.stores()[*other].clone()).collect();
            let mut config = Config::from_kubeconfig(members.admin(others[0], "default").kubeconfig()).unwrap();
            config.servers = others.iter().map(|other| members.api_url(*other)).collect();
            members.kill(leader);
            let (write, pod) = block_on(async {
                let write = tokio::spawn(first_write(stores, "failover".to_owned()));
                let pod = first_pod(config, format!("failover-{round}")).await;
                (write.await.unwrap(), pod)
            });
            writes.push(write);
            pods.push(pod);
            members.restart(leader);
        }
        writes.sort();
        assert_within("the median first write", &[writes[writes.len() / 2]], 1500);
        assert_within("the first write", &writes, 3000);
        assert_within("the first Pod", &pods, 5000);
    });
}

#[test]
fn a_graceful_transfer_is_hardly_felt() {
    scenario(|| {
        let mut members = Members::start(Program::Store);
        let (mut moves, mut stops) = (Vec::new(), Vec::new());
        for _ in 0..rounds("RAFTSMAN_FAILOVERS", ROUNDS) {
            let leader = members.leader();
            let (stores, term) = (members.stores(), members.term(leader));
            let next = (leader + 1) % members.count();
            moves.push(block_on(async {
                let client = |index: usize| StoreClient::new(&stores[index].0, &stores[index].1);
                let target = client(next).status().await.unwrap().header.unwrap().member_id;
                let (old, new) = (client(leader), client(next));
                old.status().await.unwrap();
                let begun = Instant::now();
                old.maintenance().move_leader(MoveLeaderRequest { target_id: target }).await.unwrap();
                new.put("moved", "value").await.unwrap();
                begun.elapsed()
            }));
            assert_eq!((members.leader(), members.term(next)), (next, term + 1), "the target wins the first election");

            let others: Vec<_> = (0..members.count()).filter(|other| *other != next).collect();
            let stores: Vec<_> = others.iter().map(|other| members.stores()[*other].clone()).collect();
            let begun = Instant::now();
            members.daemon(next).signal(libc::SIGTERM);
            // The old leader may still commit the first writes.
            while members.term(others[0]) == term + 1 && begun.elapsed() < ROUND_MAX {
                std::thread::sleep(POLL);
            }
            block_on(first_write(stores, "stopped".to_owned()));
            stops.push(begun.elapsed());
            // Not another SIGTERM while it stops: that one would abort it.
            eventually(seconds(60), || if members.runs(next) { Err("it still stops".to_owned()) } else { Ok(()) });
            assert_eq!(members.stop(next), Some(0), "{}", members.log(next));
            members.restart(next);
            assert_eq!(members.term(members.leader()), term + 2);
        }
        assert_within("the first write after MoveLeader", &moves, 300);
        assert_within("the first write after SIGTERM", &stops, 300);
    });
}
