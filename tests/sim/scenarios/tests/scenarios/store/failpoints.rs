//! A member dies at each step that makes something durable, under load: before the log is written, between write and
//! fsync, while it votes, applies, takes, receives or installs a snapshot, purges, compacts. Each point is hit, and after
//! all of them nothing acknowledged is lost, the history is linearizable and all members hold the same.

use std::time::Duration;

use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{CompactionRequest, MoveLeaderRequest, WatchCreateRequest, WatchRequest};
use tests::dice::{Dice, rounds};
use tests::history::expect_kept;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds, wait_until};
use tests::sim::{is_active, run_current_test, scenario};
use tests::store_client::{StoreClient, block_on};
use tests::traffic::{Profile, Traffic};

/// Times that each point is hit.
const ROUNDS: usize = 1;
/// A member may take a while until it comes by.
const DEATH_WITHIN: Duration = Duration::from_secs(90);
/// Entries between two snapshots.
const SNAPSHOT_COUNT: u64 = 200;
/// Entries that a log purges at once, and before that does not.
const PURGE_BATCH: u64 = 1024;
/// What a slow disk adds to each entry that is applied.
const APPLY_DELAY: Duration = Duration::from_millis(1500);
/// Points between two moments of rest, at which the history may be cut.
const REST_AFTER: usize = 4;

const PROFILE: Profile = Profile { clients_per_member: 2, rate: 200 };

/// How a member is brought to a point.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// It comes by under load, sometimes as the leader.
    Load,
    /// The leader is killed, so it is asked for its vote.
    Vote,
    /// It was away for so long that it is sent a snapshot.
    Absence,
}

/// A point, when it strikes, and how to get there.
type Point = (&'static str, &'static str, Way);

const POINTS: [Point; 11] = [
    ("log-before-write", "100*off->return", Way::Load),
    ("log-before-sync", "100*off->return", Way::Load),
    ("log-after-sync", "100*off->return", Way::Load),
    ("apply-before-write", "100*off->return", Way::Load),
    ("apply-after-write", "100*off->return", Way::Load),
    ("snapshot-before-rename", "return", Way::Load),
    ("vote-before-sync", "return", Way::Vote),
    ("snapshot-before-install", "return", Way::Absence),
    ("snapshot-after-install", "return", Way::Absence),
    // Last, because they need a long history.
    ("purge-before-write", "return", Way::Load),
    ("compact-before-write", "return", Way::Load),
];

/// Runs a script that returns a history, and checks that outside the simulation, because the checker is a Go program.
fn scenario_with_history(script: impl FnOnce() -> String) {
    const MARKER: &str = "--- history ---\n";
    if is_active() {
        return print!("{MARKER}{}{MARKER}", script());
    }
    let ran = run_current_test(rounds("RAFTSMAN_SEED", 1) as u64);
    let history = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&history, ran.stdout.split(MARKER).nth(1).unwrap()).unwrap();
    println!("{}{}", ran.stderr, expect_kept(history.path()));
}

/// Makes a member the leader, if it can be.
fn crown(members: &Members, index: usize) {
    let Ok(leader) = members.leader_now() else { return };
    let (old, new) = (members.stores()[leader].clone(), members.stores()[index].clone());
    // The member may just have died, which is what all this is for.
    let _in_vain = block_on(async move {
        let target = StoreClient::new(&new.0, &new.1).status().await.ok()?.header?.member_id;
        let mut maintenance = StoreClient::new(&old.0, &old.1).maintenance();
        let moved = maintenance.move_leader(MoveLeaderRequest { target_id: target });
        tokio::time::timeout(Duration::from_secs(2), moved).await.ok()?.ok()
    });
}

/// Waits until the others' newest snapshots, behind which they purge, leave that entry far behind.
fn wait_far(members: &Members, victim: usize, last: u64) {
    for other in (0..members.count()).filter(|other| *other != victim) {
        eventually(seconds(90), || {
            let newest = members.snapshot_index(other);
            if newest > last + PURGE_BATCH + 2 * SNAPSHOT_COUNT {
                Ok(())
            } else {
                Err(format!("snapshot {newest}, entry {last}"))
            }
        });
    }
}

/// Kills the leader and returns it, unless an election has already happened while the victim started.
fn cause_election(members: &mut Members, victim: usize) -> Option<usize> {
    eventually(DEATH_WITHIN, || if members.runs(victim) { members.follows(victim) } else { Ok(()) });
    let leader = members.leader();
    if leader == victim || !members.runs(victim) {
        return None;
    }
    members.kill(leader);
    Some(leader)
}

/// Brings a member to a point and waits until it has died there.
fn strike(members: &mut Members, victim: usize, (point, when, way): Point, lead: bool) {
    members.kill(victim);
    if way == Way::Absence {
        // The victim's log grew until it died, but not beyond the leader's.
        wait_far(members, victim, members.last_index(members.leader()));
    }
    let logged = members.log(victim).len();
    members.launch_as(victim, "new", &[], &[("FAILPOINTS", &format!("{point}={when}"))]);
    let killed = if way == Way::Vote { cause_election(members, victim) } else { None };
    eventually(DEATH_WITHIN, || {
        if lead && members.runs(victim) {
            crown(members, victim);
        }
        if members.runs(victim) { Err(format!("member {victim} still runs, past {point}")) } else { Ok(()) }
    });
    let log = members.log(victim)[logged..].to_owned();
    assert!(
        log.contains(&format!("failpoint {point}: this process dies")),
        "{point}: it died of something else\n{log}"
    );
    members.kill(victim);
    if let Some(leader) = killed {
        members.launch(leader);
    }
    members.restart(victim);
    if let Some(leader) = killed {
        members.wait_ready(leader);
    }
}

#[test]
fn a_member_may_die_at_every_step_of_durability() {
    scenario_with_history(|| {
        let mut dice = Dice::thrown();
        let flags = vec!["--snapshot-count".to_owned(), SNAPSHOT_COUNT.to_string()];
        let mut members = Members::start_with(Setup { flags, ..Setup::of(Program::Store) });
        let mut traffic = Traffic::prepare(&members, PROFILE);
        for _ in 0..rounds("RAFTSMAN_FAILPOINTS", ROUNDS) {
            traffic.resume();
            for (number, point) in POINTS.into_iter().enumerate() {
                let victim = (members.leader() + 1 + dice.roll(2) as usize) % members.count();
                let lead = point.2 == Way::Load && dice.roll(2) == 0;
                strike(&mut members, victim, point, lead);
                println!("{}: hit; {} writes acknowledged so far", point.0, traffic.acknowledged());
                if number % REST_AFTER == REST_AFTER - 1 {
                    traffic.pause();
                    traffic.resume();
                }
            }
            traffic.pause();
        }
        let history = traffic.finish();
        members.agree();
        std::fs::read_to_string(history).unwrap()
    });
}

/// Entries that are sent late and watches that are served late: slower, but in order and complete.
#[test]
fn late_entries_and_late_watches_lose_nothing() {
    scenario_with_history(|| {
        let points = "send-append=20%return(60);watch-before-send=10%sleep(80);log-before-sync=5%sleep(50)";
        let env = vec![("FAILPOINTS".to_owned(), points.to_owned())];
        let flags = vec!["--snapshot-count".to_owned(), SNAPSHOT_COUNT.to_string()];
        let mut members = Members::start_with(Setup { env, flags, ..Setup::of(Program::Store) });
        let mut traffic = Traffic::prepare(&members, PROFILE);
        for _ in 0..rounds("RAFTSMAN_FAILPOINTS", ROUNDS) * 2 {
            traffic.resume();
            std::thread::sleep(seconds(3));
            let leader = members.leader();
            members.kill(leader);
            std::thread::sleep(seconds(2));
            members.restart(leader);
            traffic.pause();
        }
        let history = traffic.finish();
        members.agree();
        std::fs::read_to_string(history).unwrap()
    });
}

/// A compaction removes the previous values of changes that the watch has not been sent yet.
#[test]
fn a_watch_that_a_compaction_overtakes_gets_no_event_without_its_previous_value() {
    scenario(|| {
        let env = vec![("FAILPOINTS".to_owned(), "watch-before-send=1*sleep(3000)".to_owned())];
        let members = Members::start_with(Setup { env, ..Setup::of(Program::Store) });
        let (url, identity) = members.stores()[members.leader()].clone();
        block_on(async move {
            let client = StoreClient::new(&url, &identity);
            let create = WatchCreateRequest { key: "key".into(), prev_kv: true, ..Default::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let (requests, stream) = tokio::sync::mpsc::channel(1);
            requests.send(request).await.unwrap();
            let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
            let mut responses = client.watch().watch(stream).await.unwrap().into_inner();
            assert!(responses.message().await.unwrap().unwrap().created);

            let mut revision = 0;
            for value in ["1", "2", "3", "4"] {
                revision = client.put("key", value).await.unwrap().header.unwrap().revision;
            }
            client.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();

            loop {
                let response = tokio::time::timeout(seconds(60), responses.message()).await.unwrap().unwrap().unwrap();
                if response.canceled {
                    assert_eq!(response.compact_revision, revision);
                    return;
                }
                for event in response.events {
                    let kv = event.kv.unwrap();
                    if kv.mod_revision == revision {
                        return;
                    }
                    assert_eq!(event.prev_kv.is_some(), kv.version > 1, "the previous value of version {}", kv.version);
                }
            }
        });
    });
}

/// A leader whose state is slow to write tells its followers all the same how far they must be to read: their own disks
/// are well.
#[test]
fn a_leader_that_applies_slowly_holds_up_no_follower() {
    scenario(|| {
        // The failpoint also delays small entries, and with them the heartbeats. That must not cause an election.
        let flags = vec!["--heartbeat-interval=1s".to_owned()];
        let mut members = Members::start_with(Setup { flags, ..Setup::of(Program::Store) });
        members.wait_listed(0, "clusterVersion", &vec![proto::CLUSTER_VERSION; 3].into());
        let slow = members.follower();
        members.stop(slow);
        let points = format!("apply-before-write=sleep({})", APPLY_DELAY.as_millis());
        members.launch_as(slow, "new", &[], &[("FAILPOINTS", &points)]);
        members.wait_ready(slow);
        wait_until("the slow member leads", || {
            crown(&members, slow);
            members.leader_now() == Ok(slow)
        });
        std::thread::sleep(2 * APPLY_DELAY);
        let term = members.term(slow);
        block_on(async {
            let [leader, follower] = [slow, (slow + 1) % 3].map(|index| members.store(index));
            // Too long to be applied on the thread that also sends heartbeats.
            follower.put("key", &"x".repeat(64 << 10)).await.unwrap();
            let behind = tokio::spawn(async move { leader.get("key").await });
            tokio::time::sleep(Duration::from_millis(100)).await;
            for _ in 0..20 {
                let read = tokio::time::timeout(Duration::from_millis(50), follower.get("key")).await;
                assert_eq!(read.expect("the follower does not wait for the leader").unwrap().count, 1);
            }
            assert!(!behind.is_finished(), "the leader is not slow");
        });
        assert_eq!((members.leader(), members.term(slow)), (slow, term));
    });
}
