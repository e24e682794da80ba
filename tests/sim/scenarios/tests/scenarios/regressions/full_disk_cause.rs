//! When a snapshot filled the disk, the pruner's end raced with the real error. The member then gave a wrong cause, and exited
//! instead of restarting if space was free again.

use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};
use tests::sim::scenario;
use tests::store_client::block_on;

#[test]
fn a_member_whose_snapshot_fills_the_disk_says_so_and_restarts() {
    scenario(|| {
        let flags = ["--snapshot-count", "10"].map(str::to_owned).to_vec();
        let mut members = Members::prepare(Setup { count: 1, flags, ..Setup::of(Program::Store) });
        let machine = members.machine(0);
        machine.mount_disk();
        members.restart(0);
        let put = || block_on(async { members.store(0).put("key", "value").await }).map_err(|error| error.to_string());
        for _ in 0..16 {
            // Enough for the log, but not for a snapshot.
            machine.set_free_space(Some(4096));
            assert!((0..30).any(|_| put().is_err()));
            machine.set_free_space(None);
            eventually(seconds(30), put);
        }
        let log = members.log(0);
        let causes: Vec<_> = log.lines().filter(|line| line.contains("this member restarts")).collect();
        assert!(causes.len() >= 8 && causes.iter().all(|cause| cause.contains("No space left")), "{causes:#?}");
    });
}
