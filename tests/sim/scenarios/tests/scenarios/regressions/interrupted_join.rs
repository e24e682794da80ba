//! A new member exited with "transport error" if its connection broke while it asked for its ID.

use std::thread::sleep;
use std::time::Duration;

use tests::members::{Members, Program};
use tests::patience::seconds;
use tests::sim::{Machine, scenario};

#[test]
fn a_member_joins_although_its_connections_break() {
    scenario(|| {
        let mut members = Members::start(Program::Store);
        let new = members.add();
        members.member(&[0], &["add", members.name(new), "--peer-url", &members.peer_url(new)]).ok();
        let machines = [0, 1, 2, new].map(|index| Machine::at(members.data_dir(index)));
        // The request then takes longer than the time between two resets.
        machines[..new].iter().for_each(|machine| machine.slow_disk(seconds(1)));
        members.launch_as(new, "existing", &[], &[]);
        for _ in 0..10 {
            sleep(Duration::from_millis(300));
            machines[new].reset_connections();
        }
        machines.iter().for_each(|machine| machine.slow_disk(Duration::ZERO));
        members.wait_ready(new);
        members.agree();
    });
}
