//! `raftsman bench cron` on one member and on three, all on this machine. The group must keep its leader under that load.
//!
//! ```text
//! cargo bench -p tests --bench cron   part of `make bench`, which builds what it needs
//!   MINUTES=1   how many minutes in a row are measured
//! ```

use tests::dice::rounds;
use tests::members::{Members, Program, Setup};
use tests::store_client::block_on;

fn main() {
    let minutes = rounds("MINUTES", 1).to_string();
    for (count, cron_jobs) in [(1, "1000"), (1, "10000"), (3, "10000")] {
        let members = Members::start_with(Setup { count, ..Setup::of(Program::Server) });
        let before = term(&members);
        let bench = ["bench", "cron", "--cron-jobs", cron_jobs, "--minutes", &minutes, "--keep"];
        for line in members.admin(0, "default").raftsman(&bench).ok().lines() {
            println!("a group of {count}: {line}");
        }
        assert_eq!(term(&members), before, "the members have held an election");
    }
}

fn term(members: &Members) -> u64 {
    block_on(async { members.store(0).status().await }).expect("the member answers").raft_term
}
