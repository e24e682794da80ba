//! An operator's procedures, as docs/operations describes them. One runs at a time, while the other faults continue.

use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

use tests::dice::Dice;
use tests::sim;

use crate::cluster::{Cluster, Stuck, raftsman, wait_until};
use crate::host::Role;
use crate::observe::Observer;
use crate::plan::pick;
use crate::record::Event;

const JOIN_FAILPOINTS: [&str; 6] =
    ["join-recorded", "join-answered", "join-written", "join-admitted", "server-started", "log-before-sync"];

fn exclusive() -> MutexGuard<'static, ()> {
    static OPERATOR: Mutex<()> = Mutex::new(());
    OPERATOR.lock().expect("a panic ends the process")
}

fn add_member(cluster: &Cluster, rng: &mut Dice) -> Result<(), Stuck> {
    let new = cluster.with_role(&[Role::Spare])[0];
    if rng.roll(2) == 0 {
        let mut host = cluster.host(new);
        host.failpoint = Some(format!("{}=return", pick(rng, &JOIN_FAILPOINTS)));
        host.loses_power_at_failpoint = rng.roll(2) == 0;
    }
    cluster.join(new)?;
    cluster.record("member added", &[new], "");
    Ok(())
}

fn remove_member(cluster: &Cluster, old: usize) -> Result<(), Stuck> {
    cluster.host(old).role = Role::Leaving;
    let name = cluster.server(old).name;
    cluster.operate(&["not found; the members"], |via| format!("member remove {name} {}", cluster.store_flags(via)))?;
    cluster.record("member removed", &[old], "");
    // It may not know yet, and must do no harm meanwhile.
    sleep(Duration::from_secs(2));
    cluster.retire(old);
    cluster.publish();
    Ok(())
}

pub fn replace(cluster: &Cluster, old: usize, rng: &mut Dice) -> Result<(), Stuck> {
    let _operator = exclusive();
    match rng.roll(2) {
        _ if !cluster.members().contains(&old) => Ok(()),
        0 => add_member(cluster, rng).and_then(|()| remove_member(cluster, old)),
        _ => remove_member(cluster, old).and_then(|()| add_member(cluster, rng)),
    }
}

/// Restarts one server after the other without `--max-cluster-version`, which raises the version from the baseline.
pub fn upgrade(cluster: &Cluster) -> Result<(), Stuck> {
    let _operator = exclusive();
    cluster.holds_version.store(false, Ordering::SeqCst);
    for index in cluster.members() {
        cluster.host(index).stop();
        cluster.record("upgrade restart", &[index], "");
        cluster.wait_ready(index)?;
    }
    Ok(())
}

/// Takes a snapshot, and restores it on the first server when it has this `age`. New servers replace the others.
pub fn restore(cluster: &Cluster, observer: &Observer, age: Duration, rng: &mut Dice) -> Result<(), Stuck> {
    let _operator = exclusive();
    let (file, taken) = (cluster.root.join("backup.snap").display().to_string(), sim::now());
    cluster.operate(&[], |via| {
        // An attempt that could not copy the files has left its snapshot.
        std::fs::remove_file(&file).ok();
        format!("snapshot save {file} {}", cluster.store_flags(via))
    })?;
    sleep(age);
    cluster.members().into_iter().for_each(|index| cluster.retire(index));
    observer.before_restore();
    cluster.journal.add(Event::Restore { taken });
    // A retired host gets no new faults, but a full disk would fail the command.
    wait_until(cluster.settings.duration, || cluster.host(0).has_sound_disk());

    let (server, is_managed) = (cluster.server(0), cluster.settings.nodes > 0);
    std::fs::remove_dir_all(server.data_dir.join("store")).expect("a member has a store");
    cluster.host(0).machine().sync_disk();
    let peers = if is_managed { String::new() } else { cluster.initial_cluster(&[0]) };
    let paused = if is_managed { pick(rng, &["--no-pause", "--paused"]) } else { "--no-pause" };
    let (name, data_dir) = (server.name, server.data_dir.display());
    raftsman(&format!("snapshot restore {file} --name {name} --data-dir {data_dir} {peers} {paused}")).ok();
    cluster.record("restore", &[0], &format!("from {:.3} s {paused}", taken.as_secs_f64()));
    cluster.launch(0, Role::Server, &peers);
    cluster.publish();
    observer.after_restore();
    cluster.wait_ready(0)?;
    (1..cluster.settings.servers).try_for_each(|_| add_member(cluster, rng))?;
    if paused == "--paused" {
        sleep(rng.millis(3_000..10_000));
        for noun in ["job", "cron"] {
            cluster.operate(&[], |via| format!("{noun} resume --restored {}", cluster.api_flags(via)))?;
        }
    }
    Ok(())
}
