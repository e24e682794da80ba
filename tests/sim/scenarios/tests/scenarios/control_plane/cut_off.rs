//! One server fails for good, while nodes and users may still reach it.

use std::path::Path;
use std::process::Command;
use std::sync::mpsc::TryRecvError;
use std::thread::sleep;
use std::time::{Duration, Instant};

use proto::raftsman_v1::BundleRef;
use serde_json::{Value, json};
use tests::cluster::{Client, Daemon};
use tests::connection::{Lines, Request};
use tests::members::Members;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, assert_has, binary};
use tests::sim::{Direction, Firewall, Machine, Rule, heal_network, scenario};
use tests::simulated;
use tests::store_client::block_on;

/// Three servers, and a node that uses the one with every leadership.
struct Cluster {
    members: Members,
    leader: usize,
    followers: [usize; 2],
    node: Machine,
    _agent: Daemon,
}

impl Cluster {
    fn start() -> Cluster {
        let mut members = simulated::prepare(3);
        (0..3).for_each(|index| members.launch(index));
        (0..3).for_each(|index| members.wait_ready(index));
        let leader = members.leader_with(&["controllers", "scheduler"]);
        let (directory, mut command) = (members.folder().join("node"), Command::new(binary("raftsman")));
        command.args(["agent", "--runtime", "simulated", "--node-name", "n", "--server", &members.api_url(leader)]);
        command.arg("--kubeconfig").arg(members.pki().join("simulated.kubeconfig")).arg("--data-dir").arg(&directory);
        let mut agent = Daemon::launch(members.folder(), "agent", command);
        agent.wait_ready();
        let followers = [1, 2].map(|offset| (leader + offset) % 3);
        Cluster { members, leader, followers, node: Machine::at(directory), _agent: agent }
    }

    fn admin(&self, server: usize) -> Client {
        self.members.admin(server, "default")
    }

    fn cut(&self, server: usize, other: &Machine) {
        self.members.machine(server).block_to(other);
        other.block_to(&self.members.machine(server));
    }

    fn filter_leader(&self, rule: Rule, direction: Direction) {
        self.members.machine(self.leader).set_firewall(Some(Firewall { rule, direction, port: None }));
    }

    fn cut_off(&self, server: usize) {
        (0..3).filter(|other| *other != server).for_each(|other| self.cut(server, &self.members.machine(other)));
    }

    /// The CLI, with a kubeconfig that names only this server.
    fn cli(&self, server: usize, args: &[&str]) -> Command {
        let mut command = Command::new(binary("raftsman"));
        command.args(args).env("KUBECONFIG", self.admin(server).kubeconfig());
        command.env("XDG_CACHE_HOME", self.members.folder().join("cache"));
        command
    }

    fn watch(&self, server: usize) -> Lines {
        let lines = Request::get("/api/v1/namespaces?watch=true&fieldSelector=metadata.name%3Ddefault")
            .stream(Path::new(&self.admin(server).kubeconfig()));
        lines.receiver.recv_timeout(seconds(1)).unwrap();
        lines
    }
}

/// What happens to the streams of the other servers.
#[derive(PartialEq)]
enum Streams {
    StayOpen,
    /// They may lose the quorum before the leader resigns.
    MayEnd,
}

/// After `fault`, the node starts and finishes a task within `limit`, and stops a cancelled one. A waiting CLI sees the result.
fn work_goes_on(limit: Duration, streams: Streams, fault: fn(&Cluster)) {
    scenario(|| {
        let cluster = Cluster::start();
        let client = cluster.admin(cluster.followers[0]);
        let succeeded = |job: &Value| job["status"]["succeeded"].as_u64().unwrap_or(0);
        client.create(&simulated::job("long", "run=1h", json!({})));
        client.create(&simulated::job("serial", "run=200ms", json!({"completions": 14})));
        let mut waiting = cluster.cli(cluster.leader, &["job", "watch", "serial", "--timeout", "30s"]);
        let waiting = std::thread::spawn(move || Ran::run(&mut waiting));
        let watch = cluster.watch(cluster.followers[1]);
        client.wait_for("job", "serial", seconds(20), |job| succeeded(job) >= 10);

        let begun = Instant::now();
        fault(&cluster);
        client.wait_for("job", "serial", seconds(30), |job| succeeded(job) >= 12);
        println!("work resumed after {:?}", begun.elapsed());
        assert!(begun.elapsed() < limit, "work resumed after {:?}", begun.elapsed());
        waiting.join().unwrap().ok();
        assert_eq!(client.list("pod", "job-name=serial").len(), 14);
        Ran::run(&mut cluster.cli(cluster.leader, &["job", "cancel", "long"])).ok();
        client.wait_for_pods("long", seconds(5), <[Value]>::is_empty);
        if streams == Streams::StayOpen {
            assert_eq!(watch.receiver.try_recv(), Err(TryRecvError::Empty), "the election has ended a stream");
        }
    });
}

#[test]
fn work_goes_on_when_the_leader_is_cut_off() {
    work_goes_on(seconds(5), Streams::StayOpen, |cluster| cluster.cut_off(cluster.leader));
}

#[test]
fn work_goes_on_when_the_leader_is_unplugged() {
    work_goes_on(seconds(5), Streams::StayOpen, |cluster| {
        cluster.cut_off(cluster.leader);
        cluster.cut(cluster.leader, &cluster.node);
        cluster.cut(cluster.leader, &Machine::script());
    });
}

#[test]
fn work_goes_on_when_the_leaders_disk_hangs() {
    work_goes_on(seconds(10), Streams::StayOpen, |cluster| cluster.members.machine(cluster.leader).hang_disk());
}

#[test]
fn a_server_that_cannot_connect_does_not_blame_the_api_ports_of_the_others() {
    scenario(|| {
        let cluster = Cluster::start();
        let [faulty, sound] = cluster.followers;
        sleep(seconds(5));
        let firewall = Firewall { rule: Rule::RejectNew, direction: Direction::Outbound, port: None };
        cluster.members.machine(faulty).set_firewall(Some(firewall));
        sleep(seconds(60));
        let status = Ran::run(&mut cluster.cli(sound, &["status", "-o", "json"])).stdout;
        assert!(status.contains("cannot connect to the other members"), "{status}");
        assert!(!status.contains("APIPortUnreachable"), "{status}");
    });
}

#[test]
fn work_goes_on_when_the_leader_drops_inbound_connections() {
    work_goes_on(seconds(10), Streams::MayEnd, |cluster| cluster.filter_leader(Rule::Drop, Direction::Inbound));
}

#[test]
fn work_goes_on_when_the_leader_sends_no_large_packets() {
    work_goes_on(seconds(10), Streams::MayEnd, |cluster| {
        cluster.filter_leader(Rule::DropLargerThan(1_400), Direction::Outbound)
    });
}

#[test]
fn work_goes_on_when_the_leader_receives_no_large_packets() {
    work_goes_on(seconds(10), Streams::MayEnd, |cluster| {
        cluster.filter_leader(Rule::DropLargerThan(700), Direction::Inbound)
    });
}

#[test]
fn a_server_serves_while_it_reaches_a_quorum_and_refuses_otherwise() {
    scenario(|| {
        let cluster = Cluster::start();
        let server = cluster.followers[0];
        let (client, watch) = (cluster.admin(server), cluster.watch(server));
        cluster.cut(server, &cluster.members.machine(cluster.leader));
        sleep(seconds(5));
        client.create(&simulated::job("relayed", "run=1s", json!({})));
        client.wait_for_job("relayed", "Complete", seconds(5));
        assert_eq!(watch.receiver.try_recv(), Err(TryRecvError::Empty));

        cluster.cut_off(server);
        let end: Value = serde_json::from_slice(&watch.receiver.recv_timeout(seconds(20)).unwrap()).unwrap();
        assert_eq!((&end["type"], &end["object"]["code"]), (&json!("ERROR"), &json!(503)));
        assert!(client.get_raw("/readyz").is_err());
        assert_has(&client.get_raw("/metrics").unwrap(), &["apiserver_resource_objects"]);

        // This CLI has never run, so it learns of the other servers from the one that refuses its write.
        Ran::run(&mut cluster.cli(server, &["job", "run", "-d", "--name", "moved", "--image", "none", "--", "true"]))
            .ok();
        let begun = Instant::now();
        assert_has(&Ran::run(&mut cluster.cli(server, &["job", "list"])).ok(), &["moved"]);
        assert!(begun.elapsed() < Duration::from_millis(400), "the failover was not remembered");

        heal_network();
        let cached = eventually(seconds(10), || Ok(client.get_raw("/apis/batch/v1/jobs?resourceVersion=0")?));
        assert!(cached.contains("moved"), "the server served before it had caught up");
    });
}

#[test]
fn commands_that_know_only_a_cut_off_server_find_the_quorum() {
    scenario(|| {
        let cluster = Cluster::start();
        let (members, server) = (&cluster.members, cluster.followers[0]);
        let uncached = |args: &[&str]| {
            Ran::run(cluster.cli(server, args).env("XDG_CACHE_HOME", members.folder().join(args.join("-"))))
        };
        cluster.admin(server).create(&simulated::job("long", "run=1h", json!({})));
        cluster.cut_off(server);
        // The server accepts this command's first read, and then notices the loss.
        uncached(&["job", "cancel", "long"]).ok();
        assert_has(&uncached(&["member", "list"]).ok(), &["leader"]);
        let status: Value = serde_json::from_str(&uncached(&["status", "-o", "json"]).stdout).unwrap();
        assert_eq!(status["quorum"], true, "{status}");

        for (member, is_outdated) in [(server, true), (cluster.leader, false)] {
            let mut save = cluster.cli(member, &["snapshot", "save", "--store-endpoints", &members.client_url(member)]);
            save.arg("--pki-dir").arg(members.pki().join("a")).arg(members.folder().join(format!("{member}.snap")));
            let saved = Ran::run(&mut save);
            assert_eq!(saved.stderr.contains("may lack recent writes"), is_outdated, "{}", saved.stderr);
            saved.ok();
        }
    });
}

#[test]
fn an_outage_does_not_prolong_the_wait_for_a_frozen_server() {
    scenario(|| {
        let cluster = Cluster::start();
        let (members, [frozen, other]) = (&cluster.members, cluster.followers);
        let mut list = cluster.cli(cluster.leader, &["job", "list"]);
        Ran::run(&mut list).ok();
        // The first refuses the connection, which starts the probes and moves the call to the second.
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let cache = std::fs::read_dir(members.folder().join("cache/raftsman/servers")).unwrap().next().unwrap();
        std::fs::write(cache.unwrap().path(), format!("https://{closed}\n{}", members.api_url(frozen))).unwrap();

        (0..3).for_each(|server| members.freeze(server));
        let begun = Instant::now();
        let listing = std::thread::spawn(move || Ran::run(&mut list));
        sleep(Duration::from_millis(1500));
        members.thaw(cluster.leader);
        members.thaw(other);
        listing.join().unwrap().ok();
        assert!(begun.elapsed() < seconds(5), "it waited for the handshake to time out: {:?}", begun.elapsed());
        members.thaw(frozen);
    });
}

#[test]
fn an_idle_file_connection_leaves_a_frozen_server() {
    scenario(|| {
        let cluster = Cluster::start();
        let members = &cluster.members;
        // A transfer uses the client's server, unless it has failed over by itself.
        for failovers in [0, 1] {
            let kubeconfig = Path::new(&cluster.admin(0).kubeconfig()).to_owned();
            let mut config = client::Config::from_kubeconfig(&kubeconfig).unwrap();
            config.servers = (0..3).map(|index| members.api_url(index)).collect();
            config.server_cache = Some(members.folder().join(format!("servers-{failovers}")));
            block_on(async {
                let client = client::Client::connect(&config).unwrap();
                let (files, missing) = (client.files(), BundleRef::default);
                client.cluster_version().await.unwrap();
                (0..failovers).for_each(|_| files.fail_over().unwrap());
                assert!(!files.index(missing()).await.unwrap_err().is_unreachable());

                members.freeze(failovers);
                tokio::time::sleep(seconds(10)).await;
                let begun = Instant::now();
                while client::files::is_temporary(&files.index(missing()).await.unwrap_err()) {}
                assert!(begun.elapsed() < seconds(if failovers == 0 { 1 } else { 5 }), "{:?}", begun.elapsed());
                members.thaw(failovers);
                tokio::time::sleep(seconds(10)).await;
            });
        }
    });
}

#[test]
fn a_job_that_finishes_in_time_during_an_outage_completes() {
    scenario(|| {
        let cluster = Cluster::start();
        let client = cluster.admin(cluster.leader);
        for (name, run) in [("in-time", "run=5s"), ("late", "run=25s"), ("hangs", "run=1h")] {
            client.create(&simulated::job(name, run, json!({"activeDeadlineSeconds": 20})));
            client.wait_for("job", name, seconds(5), |job| job["status"]["ready"] == 1);
        }
        cluster.node.isolate();
        cluster.followers.iter().for_each(|server| cluster.cut_off(*server));
        sleep(seconds(30));
        heal_network();
        // The controllers are back before the node.
        cluster.node.isolate();
        sleep(seconds(6));
        heal_network();
        for (name, result) in [("in-time", "Complete"), ("late", "Failed"), ("hangs", "Failed")] {
            client.wait_for_job(name, result, seconds(45));
        }
    });
}

#[test]
fn without_any_quorum_pods_run_on_and_the_cli_waits() {
    scenario(|| {
        let cluster = Cluster::start();
        let client = cluster.admin(cluster.leader);
        client.create(&simulated::job("work", "run=6s", json!({"backoffLimit": 0})));
        let mut waiting = cluster.cli(cluster.leader, &["job", "watch", "work", "--timeout", "40s"]);
        let waiting = std::thread::spawn(move || Ran::run(&mut waiting));
        sleep(seconds(1));
        cluster.followers.iter().for_each(|server| cluster.cut_off(*server));
        sleep(seconds(8));
        heal_network();
        let waited = waiting.join().unwrap();
        assert_has(&waited.stderr, &["no reachable server has a quorum"]);
        waited.ok();
    });
}

#[test]
fn following_logs_survives_an_outage_during_the_first_listing() {
    scenario(|| {
        let mut cluster = Cluster::start();
        let (client, [frozen, killed]) = (cluster.admin(cluster.leader), cluster.followers);
        let mut job = simulated::job("work", "run=6s", json!({}));
        job["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate-log"] = json!("result\n");
        client.create(&job);
        client.wait_for("job", "work", seconds(5), |job| job["status"]["ready"] == 1);
        // The listing waits for this server's part of the archive.
        cluster.members.freeze(frozen);
        let mut following = cluster.cli(killed, &["job", "logs", "work", "--follow"]);
        let following = std::thread::spawn(move || Ran::run(&mut following));
        sleep(seconds(2));
        cluster.members.kill(killed);
        sleep(seconds(30));
        cluster.members.thaw(frozen);
        assert_eq!(following.join().unwrap().ok(), "result\n");
    });
}
