//! A cluster with short-lived certificates runs Jobs through renewals and a CA rotation, and none of them fails.
//!
//! `make test SIZE=long` runs the full form: three servers, a lifetime of a minute, and five renewals before the rotation.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::cluster::{Client, job};
use tests::patience::{eventually, seconds};
use tests::team::Team;

use super::{OldPod, certificate, client_certificate, now, of_kind, wait_listed};

const NODES: [&str; 2] = ["n1", "n2"];

/// Stops the load also when the test panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs one Job after another, and reads the output of each through its agent. Returns how many.
fn load(admin: &Client, stop: &AtomicBool, pods: usize, pause: Duration) -> usize {
    let spec = format!(r#""backoffLimit": 0, "completions": {pods}, "parallelism": {pods}"#);
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let name = format!("load-{count}");
        // kubectl makes a new TLS handshake, with the certificates of the moment.
        admin.kubectl_with(&["create", "-f", "-"], &job(&name, "sleep 1; echo done", &spec)).ok();
        admin.wait_for_job(&name, "Complete", seconds(120));
        assert_eq!(admin.raftsman(&["job", "logs", &name]).ok().matches("done").count(), pods);
        count += 1;
        std::thread::sleep(pause);
    }
    count
}

/// Waits until each file has been renewed so many times, and checks that none was found expired.
fn wait_renewed(files: &[PathBuf], times: usize, lifetime: u64) {
    let mut seen = vec![BTreeSet::new(); files.len()];
    eventually(seconds(lifetime * (times as u64 + 2)), || {
        for (path, serials) in files.iter().zip(&mut seen) {
            let is_pem = path.extension().is_some_and(|extension| extension == "crt");
            let info = if is_pem { certificate(path) } else { client_certificate(path) };
            assert!(info.not_after.timestamp() > now(), "{} has expired", path.display());
            assert_eq!(info.validity().lifetime(), lifetime as i64);
            serials.insert(info.serial);
        }
        std::thread::sleep(seconds(1));
        if seen.iter().all(|serials| serials.len() > times) { Ok(()) } else { Err(format!("{files:?}: {seen:?}")) }
    });
}

#[test]
fn jobs_run_through_renewals_and_a_ca_rotation() {
    let is_full = std::env::var_os("RAFTSMAN_CERTIFICATES_FULL").is_some();
    let (servers, lifetime, renewals) = if is_full { (&["a", "b", "c"][..], 60, 5) } else { (&["a", "b"][..], 40, 1) };
    let (pods, pause) = if is_full { (10, Duration::ZERO) } else { (2, seconds(2)) };
    let mut team = Team::prepare(Default::default());
    team.init("a", &["--certificate-lifetime", &format!("{lifetime}s")]);
    servers[1..].iter().for_each(|name| team.join_server(name, &[]));
    NODES.iter().for_each(|name| team.join_agent(name, &[]));
    let admin = team.admin_at("a");
    let old_pod = OldPod::start(&admin, "long", team.folder());
    let of_server = ["pki/api.crt", "pki/store.crt", "pki/peer.crt", "pki/store-client.crt", "admin.kubeconfig"];
    let of_servers = servers.iter().flat_map(|name| of_server.map(|file| team.data_dir(name).join(file)));
    let files: Vec<PathBuf> = of_servers.chain(NODES.map(|name| team.data_dir(name).join("node.kubeconfig"))).collect();
    let first_expired = now() + lifetime as i64;

    let stop = AtomicBool::new(false);
    let jobs = std::thread::scope(|scope| {
        let (jobs, guard) = (scope.spawn(|| load(&admin, &stop, pods, pause)), Stop(&stop));
        wait_renewed(&files, renewals, lifetime);
        // The full form lets the old CAs retire by themselves.
        let rotate = ["certificate", "rotate-ca", "--retire-old"];
        admin.raftsman(if is_full { &rotate[..2] } else { &rotate }).ok();
        let list = wait_listed(&admin, |list| list["rotation"].is_null() && of_kind(list, "CA").len() == 2);
        for certificate in list["certificates"].as_array().unwrap() {
            assert!(!certificate["issuer"].as_str().unwrap().ends_with("-ca"), "{list}");
        }
        if is_full {
            wait_renewed(&files, 2, lifetime);
        }
        std::thread::sleep(seconds((first_expired + 2 - now()).max(0) as u64));
        drop(guard);
        jobs.join().unwrap()
    });
    println!("{jobs} Jobs of {pods} Pods");
    assert!(jobs > 0);
    old_pod.finish(&team.admin_at(servers[1]));
    assert!(admin.list("pods", "job-name").iter().all(|pod| pod["status"]["phase"] == "Succeeded"));
    for name in servers.iter().chain(&NODES) {
        assert_eq!(team.stdout(name).lines().filter(|line| line.starts_with("ready")).count(), 1, "{name} restarted");
        assert!(!team.log(name).contains("certificate expired"), "{}", team.log(name));
    }
}
