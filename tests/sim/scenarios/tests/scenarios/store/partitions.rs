//! Reads during a network partition.

use std::time::Instant;

use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::sim::{heal_network, scenario};
use tests::store_client::block_on;

/// A leader that is cut off still believes that it leads, but serves no read that could be old.
#[test]
fn an_isolated_leader_serves_no_linearizable_read() {
    scenario(|| {
        let members = Members::start(Program::Store);
        let leader = members.leader();
        let others: Vec<usize> = (0..members.count()).filter(|other| *other != leader).collect();
        let ask = |index| block_on(async { members.store(index).get("key").await });
        let put = |index, value| block_on(async { members.store(index).put("key", value).await });
        put(leader, "old").unwrap();
        members.machine(leader).isolate();
        eventually(seconds(30), || put(others[0], "new").map_err(|status| status.to_string()));
        // As long as it takes to be sure, it answers nothing or the new value, and never the old one.
        let begun = Instant::now();
        while begun.elapsed() < seconds(3) {
            if let Ok(answer) = ask(leader) {
                panic!("the isolated leader answered {:?}", answer.kvs);
            }
            std::thread::sleep(seconds(1) / 10);
        }
        heal_network();
        let value = eventually(seconds(30), || ask(leader).map_err(|status| status.to_string()));
        assert_eq!(&value.kvs[0].value[..], b"new");
    });
}
