//! `bench store` and `bench watch` run to their end and print the released table. No figure is judged.

use tests::dice::rounds;
use tests::peers::peer;
use tests::process::Ran;
use tests::turn::HEAVY;

use super::raftsman;

/// The requests of one client in each workload.
fn requests() -> usize {
    rounds("RAFTSMAN_BENCH_REQUESTS", 4)
}

fn bench(args: &[&str], workloads: &[&str]) {
    let _turn = HEAVY.take();
    // The system's temporary directory may be a tmpfs, which the command refuses.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut command = raftsman(&[&["bench"], args, &["--rounds=1", "--peers"]].concat());
    let printed = Ran::run(command.arg(peer("benchmark").parent().unwrap()).arg("--dir").arg(dir.path())).ok();
    let header: Vec<&str> = printed.lines().next().unwrap().split_whitespace().collect();
    assert_eq!(header.join(" "), "WORK ETCD RAFTSMAN RATIO P50 ETCD P50 P99 ETCD P99 P99 RATIO");
    for workload in workloads {
        let row = printed.lines().find(|line| line.starts_with(workload));
        assert!(row.is_some_and(|row| row.matches("/s").count() == 2 && !row.contains("NaN")), "{workload}: {printed}");
    }
    assert_eq!(printed.matches("peak memory (VmHWM)").count(), 2, "{printed}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0, "the data is removed");
}

#[test]
fn the_store_is_compared_with_etcd() {
    let single = format!("--single={}", requests());
    let many = format!("--many={}", 5 * requests());
    bench(&["store", &single, &many], &["put, 1 client", "range serializable, 1000", "txn-put, 1 client"]);
}

#[test]
fn watches_are_compared_with_etcd() {
    let puts = format!("--puts={}", requests());
    bench(&["watch", "--rate=100", &puts], &["watch events, 100 watchers", "watch events, 1000 watchers"]);
}
