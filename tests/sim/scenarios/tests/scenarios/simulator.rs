//! The simulator's own promises. If a fault had no effect, every test that injects it would pass for nothing.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use tests::cluster::Cluster;
use tests::patience::seconds;
use tests::process::{Ran, assert_has, binary};
use tests::sim::{self, Machine, Summary, scenario};
use tests::simulated::job;

fn cluster() -> (Cluster, Machine) {
    let cluster = Cluster::start(&["--runtime", "simulated"]);
    let machine = Machine::at(cluster.data());
    (cluster, machine)
}

#[test]
fn a_seed_fixes_the_trace() {
    if sim::is_active() {
        let (mut cluster, machine) = cluster();
        cluster.client().create(&job("work", "run=1s", json!({"completions": 4, "parallelism": 2})));
        machine.power_off();
        cluster.kill_and_restart(&["--runtime", "simulated"]);
        cluster.client().wait_for_job("work", "Complete", seconds(60));
        // These carry RocksDB's random IDs and the process's resource usage.
        cluster.client().get_raw("/metrics").unwrap();
        let mut save = Command::new(binary("raftsman"));
        save.args(["snapshot", "save", "--store-endpoints", &cluster.daemon.ready.field("client"), "--pki-dir"]);
        Ran::run(save.arg(cluster.data().join("pki")).arg(cluster.folder.path().join("backup"))).ok();
        return;
    }
    let [first, again, other] = [1, 1, 2].map(|seed| Summary::parse(&sim::run_current_test(seed).stderr).unwrap());
    assert_eq!(first, again);
    assert_ne!(first.trace, other.trace);
}

#[test]
fn a_power_loss_drops_only_unsynced_writes() {
    scenario(|| {
        let disk = std::env::temp_dir().join("disk");
        Machine::at(&disk).mount_disk();
        for number in 0..200 {
            let mut file = File::create(disk.join(number.to_string())).unwrap();
            file.write_all(b"synced").unwrap();
            file.sync_data().unwrap();
            match number % 2 {
                0 => file.write_all(b"12").unwrap(),
                _ => fs::write(disk.join(number.to_string()), "new").unwrap(),
            }
        }
        Machine::at(&disk).power_off();
        let mut found: Vec<_> = (0..200).map(|n| fs::read_to_string(disk.join(n.to_string())).unwrap()).collect();
        found.sort();
        found.dedup();
        assert_eq!(found, ["", "new", "synced", "synced1", "synced12"]);

        Machine::at(&disk).set_free_space(Some(0));
        assert_eq!(fs::write(disk.join("more"), "x").unwrap_err().kind(), ErrorKind::StorageFull);
        Machine::at(&disk).set_free_space(None);
        fs::write(disk.join("more"), "x").unwrap();
    });
}

#[test]
fn a_hung_disk_blocks_an_fsync_until_its_repair() {
    scenario(|| {
        let file = tempfile::NamedTempFile::new().unwrap();
        Machine::script().hang_disk();
        let sync = std::thread::spawn(move || file.as_file().sync_all().unwrap());
        sleep(seconds(60));
        assert!(!sync.is_finished());
        Machine::script().repair_disk();
        sleep(Duration::from_millis(110));
        assert!(sync.is_finished());
    });
}

#[test]
fn delays_and_clock_offsets_reach_the_server() {
    scenario(|| {
        let (cluster, machine) = cluster();
        let client = cluster.client();
        let write = |name: &str| {
            let began = Instant::now();
            client.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}));
            began.elapsed().as_millis()
        };
        assert!(write("healthy") < 100);
        machine.slow_disk(Duration::from_millis(400));
        assert!((200..900).contains(&write("slow-disk")));
        machine.slow_disk(Duration::ZERO);
        machine.delay_to(&Machine::script(), seconds(2));
        assert!((1000..2500).contains(&write("slow-network")));
        sim::heal_network();
        machine.stall_threads(Duration::from_millis(400));
        assert!((0..50).any(|number| write(&format!("stalled-{number}")) >= 200));
        machine.stall_threads(Duration::ZERO);
        machine.set_clock_offset(86_400_000);
        // The API server follows a step of the clock after its next comparison of clocks.
        sleep(seconds(30));
        write("tomorrow");
        let created = client.get("configmap", "tomorrow")["metadata"]["creationTimestamp"].take();
        assert!(created.as_str().unwrap().starts_with("2030-01-02T00:00"), "{created}");
    });
}

#[test]
fn a_partition_and_a_power_loss_are_silent() {
    scenario(|| {
        let (mut cluster, machine) = cluster();
        let address = cluster.client().api().trim_start_matches("https://").parse().unwrap();
        let connect = || TcpStream::connect_timeout(&address, seconds(2)).map_err(|error| error.kind());
        let is_silent = |mut stream: &TcpStream| {
            stream.set_read_timeout(Some(seconds(1))).unwrap();
            stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };

        let reset = connect().unwrap();
        assert!(is_silent(&reset));
        machine.reset_connections();
        assert!(!is_silent(&reset));

        let mut rejected = connect().unwrap();
        machine.block_to(&Machine::script());
        rejected.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        assert!(is_silent(&rejected));
        assert_eq!(connect().unwrap_err(), ErrorKind::TimedOut);
        let pending = std::thread::spawn(move || TcpStream::connect(address).unwrap());
        sleep(seconds(1));
        sim::heal_network();
        assert!(!is_silent(&rejected));

        let mut idle = pending.join().unwrap();
        machine.power_off_at_sync(Some(0));
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "unacknowledged"}});
        cluster.client().try_create(&namespace).unwrap_err();
        assert_eq!(connect().unwrap_err(), ErrorKind::TimedOut);
        // It listens on another port now.
        cluster.kill_and_restart(&["--runtime", "simulated"]);
        assert_eq!(connect().unwrap_err(), ErrorKind::ConnectionRefused);
        assert!(is_silent(&idle));
        idle.write_all(b"x").unwrap();
        assert!(!is_silent(&idle));
    });
}

/// Runs a scenario that must fail with this message.
fn fails_with(message: &str, script: fn()) {
    if sim::is_active() {
        return scenario(script);
    }
    let panic = std::panic::catch_unwind(|| scenario(script)).expect_err("the scenario has passed");
    assert_has(&panic.downcast::<String>().unwrap(), &[message]);
}

#[test]
fn a_panic_in_a_detached_thread_fails_the_scenario() {
    fails_with("a thread or task of the script panicked", || {
        std::thread::spawn(|| panic!("a broken invariant"));
        sleep(seconds(1));
    });
}

#[test]
fn a_fault_on_the_wrong_directory_fails_the_scenario() {
    fails_with("which is not a data directory", || Machine::at(tempfile::tempdir().unwrap().path()).isolate());
}

#[test]
fn logs_with_the_same_name_are_all_saved() {
    if sim::is_active() {
        for directory in [(); 2].map(|()| tempfile::tempdir().unwrap()) {
            let log = File::create(directory.path().join("dev.log")).unwrap();
            Command::new(binary("raftsman")).arg("--version").stderr(log).status().unwrap();
        }
        return;
    }
    let (logs, mut command) = (tempfile::tempdir().unwrap(), sim::command(1, &std::env::current_exe().unwrap()));
    Ran::run(command.arg(std::thread::current().name().unwrap()).env("RAFTSMAN_SIM_LOGS", logs.path())).ok();
    assert!(logs.path().join("dev.log").exists() && logs.path().join("dev.log.2").exists());
}

#[test]
fn an_unusable_output_path_is_reported_before_the_run() {
    for name in ["RAFTSMAN_SIM_LOGS", "RAFTSMAN_SIM_TRACE"] {
        let ran = Ran::run(sim::command(1, &binary("raftsman")).arg("--version").env(name, "/dev/null/out"));
        assert_eq!(ran.stdout, "");
        assert_has(&ran.fails(70), &[name]);
    }
}
