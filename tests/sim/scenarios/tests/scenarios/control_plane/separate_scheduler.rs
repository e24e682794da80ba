//! `raftsman controllers` and `raftsman scheduler` as separate processes. While a queue exists, the first also schedules.

use std::thread::sleep;

use tests::cluster::Daemon;
use tests::members::{Members, Program, Setup};
use tests::patience::seconds;
use tests::queue_fixture::{Fixture, job};
use tests::sim::scenario;

/// Waits until this process holds the scheduler's lock, and checks that it keeps it.
#[track_caller]
fn assert_schedules(members: &Members, process: &str, within: u64) {
    let system = members.admin(0, "kube-system");
    let lease = system.wait_for("lease", "scheduler", seconds(within), |lease| {
        lease["spec"]["holderIdentity"].as_str().is_some_and(|holder| holder.starts_with(process))
    });
    sleep(seconds(6));
    let later = system.get("lease", "scheduler");
    for field in ["holderIdentity", "leaseTransitions"] {
        assert_eq!(later["spec"][field], lease["spec"][field]);
    }
}

/// Whether two new Jobs share one of the two empty nodes.
#[track_caller]
fn packs(lab: &Fixture, queue: &str) -> bool {
    let [first, second] = ["first", "second"].map(|name| {
        lab.start(job(name, queue, 16));
        lab.node_of(name)
    });
    ["first", "second"].iter().for_each(|name| lab.delete("job", name));
    lab.wait_for_all("pods", "", seconds(5), |pods| pods.first().map_or(Ok(()), |pod| Err(pod.to_string())));
    first == second
}

#[test]
fn the_controllers_schedule_with_the_schedulers_flags_while_a_queue_exists() {
    scenario(|| {
        let nodes = vec!["n1".to_owned(), "n2".to_owned()];
        let members = Members::start_with(Setup { count: 1, nodes, ..Setup::of(Program::Store) });
        let (pki, api) = (members.pki().join("a").display().to_string(), members.api_url(0));
        let start = |line: String| {
            let args: Vec<_> = line.split(' ').collect();
            Daemon::start(members.folder(), args[0], &args)
        };
        let (host, store) = (members.host(0), members.client_url(0));
        let _api = start(format!("apiserver --pki-dir {pki} --listen-api {host}:6443 --store-endpoints {store}"));
        let connect = |line: &str| start(format!("{line} --server {api} --kubeconfig {pki}/control-plane.kubeconfig"));
        let mut controllers = connect("controllers --node-grace 40");
        let mut scheduler =
            connect("scheduler --scoring-strategy MostAllocated --reserve-after never --reservation-timeout 30s");
        let _agents = ["n1", "n2"].map(|node| members.simulated_agent(node));
        let lab = Fixture::new(members.admin(0, "default"));
        assert_schedules(&members, "scheduler", 5);
        assert!(packs(&lab, ""));

        lab.queue("create owner --cpu 32 --cohort lab");
        lab.queue("create guest --cpu 0 --cohort lab");
        assert_schedules(&members, "controllers", 5);
        assert!(packs(&lab, "") && packs(&lab, "owner"));
        assert_eq!(scheduler.stop(), Some(0));
        let _scheduler = connect("scheduler");
        assert_schedules(&members, "controllers", 5);
        assert!(!packs(&lab, "") && !packs(&lab, "owner"));
        lab.start(job("borrower", "guest", 32));
        lab.start(job("mine", "owner", 32));

        let assert_hands_back = |pod: &str, within| {
            assert_schedules(&members, "scheduler", within);
            lab.create(&job(pod, "", 1).bare_pod());
            lab.wait(0, |running| running.contains(&pod));
        };
        assert_eq!(controllers.stop(), Some(0));
        assert_hands_back("after-stop", 5);
        controllers = connect("controllers");
        assert_schedules(&members, "controllers", 5);
        controllers.kill();
        assert_hands_back("after-kill", 20);
        let _controllers = connect("controllers");
        assert_schedules(&members, "controllers", 5);
        ["guest", "owner"].iter().for_each(|queue| lab.delete("clusterqueue", queue));
        assert_hands_back("after-deletion", 10);
        assert_eq!(lab.victims(), ["borrower"]);
    });
}
