//! `raftsman dev` on the host's network, with and without the right to bind port 53.

use std::os::unix::fs::chown;
use std::process::Command;

use tests::cluster::{Client, Cluster, Daemon};
use tests::pod_network::pod;
use tests::process::{Ran, binary};
use tests::turn::LIGHT;

use super::fixtures::{apply, database, dns_processes, exec, external_name, fixture, glibc, slice, wait_for_output};

const NOBODY: u32 = 65_534;

#[test]
fn without_port_53_the_hosts_file_has_the_services() {
    let _turn = LIGHT.take();
    let directory = tempfile::tempdir().unwrap();
    let (data, resolv_conf) = (directory.path().join("data"), directory.path().join("resolv.conf"));
    let [.., high, low] = std::process::id().to_be_bytes();
    let nameserver = format!("127.255.{high}.{low}");
    std::fs::write(&resolv_conf, format!("nameserver {nameserver}\n")).unwrap();
    let mut resolver = Command::new("/usr/bin/python3");
    resolver.args([&fixture("resolver.py"), &nameserver, "192.0.2.53"]);
    let _resolver = Daemon::launch(directory.path(), "resolver", resolver);

    std::fs::create_dir(&data).unwrap();
    for path in [directory.path(), &data] {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "--bounding-set=-all,+dac_read_search"]);
    command.args(["--inh-caps=-all,+dac_read_search", "--ambient-caps=-all,+dac_read_search"]);
    command.arg(binary("raftsman")).args(["dev", "--listen-api", "127.0.0.1:0", "--listen-client", "127.0.0.1:0"]);
    command.args(["--node-name", "n", "--data-dir"]).arg(&data).arg("--resolv-conf").arg(&resolv_conf);
    // As in Docker, where any user may bind any port.
    if std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap().trim().parse::<u16>().unwrap()
        <= 53
    {
        command.arg("--loopback-dns=false");
    }
    let mut daemon = Daemon::launch(directory.path(), "dev", command);
    daemon.wait_ready();

    let (client, other) = (Client::at(&data, "default"), Client::at(&data, "other"));
    other.create_namespace();
    apply(&other, &[database("far"), slice("far", 5432, &["192.0.2.9"])]);
    let names = glibc("db db.default.svc.cluster.local. far far.other.svc outside inside");
    let objects = [
        database("db"),
        slice("db", 5432, &["192.0.2.7"]),
        external_name("outside", "db.example.org"),
        external_name("inside", "far.other.svc.cluster.local"),
        pod("first", "n", &names),
        pod("running", "n", "exec sleep 1000"),
    ];
    apply(&client, &objects);
    assert_eq!(client.output("first"), "192.0.2.7\n192.0.2.7\n-\n192.0.2.9\n192.0.2.53\n192.0.2.9\n");
    client.wait_for_pod("running", "Running");
    assert_eq!(exec(&client, "running", "cat /etc/resolv.conf").ok(), format!("nameserver {nameserver}\n"));

    apply(&client, &[slice("db", 5432, &["192.0.2.8"]), external_name("late", "db.example.org")]);
    other.delete("service", "far");
    wait_for_output(&client, "running", &glibc("db late far.other"), "192.0.2.8\n192.0.2.53\n-\n");
    assert!(dns_processes(&data).is_empty());
    client.delete("pod", "running");
}

#[test]
fn dev_ends_its_dns_process() {
    let mut cluster = Cluster::start(&["--node-name", "n"]);
    let client = cluster.client();
    apply(&client, &[database("db"), slice("db", 5432, &["192.0.2.7"]), pod("p", "n", &glibc("db"))]);
    assert_eq!(client.output("p"), "192.0.2.7\n");
    assert_eq!(dns_processes(&cluster.data()).len(), 1);
    assert_eq!(cluster.daemon.stop(), Some(0));
    assert!(dns_processes(&cluster.data()).is_empty());
}

#[test]
fn pods_on_the_hosts_network_start_when_the_dns_process_cannot() {
    let cluster = Cluster::start(&["--node-name", "n"]);
    std::fs::write(cluster.data().join("agent/dns"), "not a directory").unwrap();
    let client = cluster.client();
    apply(
        &client,
        &[database("db"), slice("db", 5432, &["192.0.2.7"]), pod("p", "n", "grep -w db /etc/hosts | cut -f1")],
    );
    assert_eq!(client.output("p"), "192.0.2.7\n");
    client.wait_for_event("p", "cluster DNS cannot write");
}

#[test]
fn a_resolv_conf_without_a_nameserver_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("resolv.conf");
    let start = || {
        let mut command = Command::new(binary("raftsman"));
        Ran::run(command.args(["agent", "--data-dir"]).arg(directory.path()).arg("--resolv-conf").arg(&path)).fails(2)
    };
    assert!(start().contains("No such file"));
    std::fs::write(&path, "nameserver dns.example.org\n").unwrap();
    assert!(start().contains("the file has no nameserver"));
}
