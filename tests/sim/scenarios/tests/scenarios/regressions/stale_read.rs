//! A deposed leader took acknowledgements that a partition had delayed as proof that it still led, and served a stale read.

use std::time::Duration;

use tests::members::{Members, Program};
use tests::sim::scenario;
use tests::store_client::block_on;
use tokio::time::{sleep, timeout};

#[test]
fn delayed_acknowledgements_confirm_no_read() {
    scenario(|| {
        let (members, millis) = (Members::start(Program::Store), Duration::from_millis);
        for round in 0..16 {
            let leader = members.leader();
            let (machine, others) = (members.machine(leader), [1, 2].map(|n| members.machine((leader + n) % 3)));
            block_on(async {
                let (old, new) = (members.store(leader), members.store((leader + 1) % 3));
                old.put("key", "old").await.unwrap();
                sleep(millis(20)).await;
                others.iter().for_each(|other| other.block_to(&machine));
                assert!(timeout(millis(20), old.put("unacknowledged", "")).await.is_err());
                others.iter().for_each(|other| machine.block_to(other));
                while !matches!(timeout(millis(100), new.put("key", "new")).await, Ok(Ok(_))) {
                    sleep(millis(20)).await;
                }
                let heal = async {
                    for other in &others {
                        sleep(millis(50)).await;
                        other.unblock_to(&machine);
                    }
                    sleep(millis(300)).await;
                    others.iter().for_each(|other| machine.unblock_to(other));
                };
                let (read, ()) = tokio::join!(old.get("key"), heal);
                assert_eq!(read.unwrap().kvs[0].value, "new", "round {round}");
            });
        }
    });
}
