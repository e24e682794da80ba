//! A seeded random test of a whole cluster: three servers and three simulated nodes.
//!
//! A seed determines a script of user actions and faults (`script`). Actions may fail while a fault lasts. After the script,
//! the cluster must heal without help (`healing`). No queue may ever be overdrawn, and no gang may start in part
//! (`tests::queue_audit`). A seed repeats the script, but not the timing of the processes.
//!
//! Without these variables, it runs the small script of seed 1.
//!
//! | Variable | Effect |
//! |---|---|
//! | `RAFTSMAN_SEED=n` | runs the full script of this seed |
//! | `RAFTSMAN_CHAOS_MINUTES=n` | runs the full scripts of new seeds, three at a time, for so long; they count up from `RAFTSMAN_SEED` if it is set |

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod cluster;
mod healing;
mod script;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tests::dice::rounds;
use tests::turn::{self, LIGHT};

use cluster::Cluster;
use script::Size;

/// The clusters that a long run keeps going at once.
const CLUSTERS: usize = 3;

#[test]
fn the_cluster_heals_after_random_actions_and_faults() {
    let given = std::env::var("RAFTSMAN_SEED").ok().map(|text| text.parse::<u64>().expect("RAFTSMAN_SEED is a number"));
    let minutes = rounds("RAFTSMAN_CHAOS_MINUTES", 0) as u64;
    if given.is_none() && minutes == 0 {
        assert!(heals(1, Size::Small), "the cluster did not heal");
        return;
    }
    let failed = Mutex::new(Vec::new());
    let check = |seed| {
        if !heals(seed, Size::Full) {
            failed.lock().unwrap().push(seed);
        }
    };
    let next = AtomicU64::new(given.unwrap_or_else(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()));
    let end = Instant::now() + Duration::from_secs(minutes * 60);
    let check_until_end = || {
        while Instant::now() < end {
            check(next.fetch_add(1, Ordering::Relaxed));
        }
    };
    std::thread::scope(|scope| match minutes {
        0 => check(next.load(Ordering::Relaxed)),
        _ => (0..CLUSTERS).for_each(|_| drop(turn::spawn(scope, check_until_end))),
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these seeds failed; run one again with RAFTSMAN_SEED=n: {failed:?}");
}

fn heals(seed: u64, size: Size) -> bool {
    // These clusters mostly wait, so they need not take turns with the load tests.
    let _turn = LIGHT.take();
    println!("seed {seed}, {size:?}");
    let mut cluster = Cluster::new(seed);
    let ran = catch_unwind(AssertUnwindSafe(|| {
        cluster.start();
        script::generate(seed, size).iter().for_each(|step| cluster.apply(step));
        healing::verify(&mut cluster);
    }));
    match ran {
        Ok(()) => cluster.note("healed"),
        Err(_) => cluster.note(&format!("FAILED; the logs are in {}", cluster.keep_logs().display())),
    }
    ran.is_ok()
}
