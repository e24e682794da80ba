//! The log archive in the directories of several servers.

use std::fs;

use proto::raftsman_v1::{ListLogRunsRequest, LogRun, LogUpload, PeerLogListRequest};
use tests::members::{Members, Program, Setup};
use tests::team::Team;
use tests::turn::LIGHT;

use super::{Site, archived, assert_has, uid_of, until};

/// Node n2 tries to write where only n1 has run a Pod.
fn another_node_cannot_touch_the_log(members: &Members, server: usize) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let connect = |name: &str| {
        let config = client::Config::from_kubeconfig(members.pki().join(format!("{name}.kubeconfig"))).unwrap();
        client::Client::connect(&client::Config { servers: vec![members.api_url(server)], ..config }).unwrap()
    };
    let (admin, other) = (connect("admin"), connect("node-n2"));
    let request = ListLogRunsRequest { namespace: "team".into(), job: "report".into(), ..Default::default() };
    let run = runtime.block_on(admin.list_log_runs(request)).unwrap().runs.remove(0);
    let upload = |run| runtime.block_on(other.upload_logs(vec![LogUpload { run: Some(run), ..LogUpload::default() }]));
    assert_eq!(upload(run.clone()).unwrap_err().reason(), "Forbidden");
    let own = LogRun { node: "n2".into(), ..run.clone() };
    // As after a node was renamed: each run gets its own result.
    let mixed = [run, own.clone()].map(|run| LogUpload { run: Some(run), ..LogUpload::default() });
    let results = runtime.block_on(other.upload_logs(mixed.into())).unwrap();
    assert!(!results[0].retry && results[0].message.contains("forbidden"), "{results:?}");
    assert_has(&results[1].message, "is not on node n2");
    let (dispatched, level) = ("apiserver_flowcontrol_dispatched_requests_total", r#"priority_level="node-logs""#);
    assert!(crate::fairness::metric(&members.admin(server, "default"), dispatched, level) > 0.0);
    for (forged, reason) in [
        (own.clone(), "is not on node n2"),
        (LogRun { namespace: "default".into(), ..own.clone() }, "has no record"),
        (LogRun { pod_uid: "1".into(), job_uid: "2".into(), ..own.clone() }, "has no record"),
        (LogRun { container: "../c".into(), ..own }, "container is missing or malformed"),
    ] {
        let result = upload(forged).unwrap().remove(0);
        assert!(!result.retry && result.message.contains(reason), "{result:?}");
    }
    assert_eq!(
        runtime.block_on(other.list_peer_logs(PeerLogListRequest::default())).unwrap_err().reason(),
        "Forbidden"
    );
}

#[test]
fn logs_outlive_their_node_and_any_one_server() {
    let _turn = LIGHT.take();
    let mut members =
        Members::start_with(Setup { nodes: vec!["n1".into(), "n2".into()], ..Setup::of(Program::Server) });
    let mut agent = members.agent("n1");
    let site = Site::new(members.admin(0, "team"));
    site.client.create_namespace();
    site.submit("report", "echo one; echo two; exit 7", r#""backoffLimit": 0"#);
    site.wait("report", "Failed");
    let (pod, uid) = (site.pod("report", ""), uid_of(&site.client.get("job", "report")));
    let holds = |index: &usize| !archived(&members.data_dir(*index), &uid).is_empty();
    let holder = until(|| (0..3).filter(holds).collect::<Vec<_>>(), |holders| holders.len() >= 2)[0];
    let site = Site::new(members.admin((holder + 1) % 3, "team"));
    another_node_cannot_touch_the_log(&members, holder);

    // As if the node had reclaimed the log.
    let files = walkdir::WalkDir::new(members.folder().join("agent-n1")).into_iter().flatten();
    let logs = files.filter(|file| file.file_name() == "output.0");
    assert!(logs.filter(|file| fs::remove_file(file.path()).is_ok()).count() > 0);
    assert_eq!(site.kubectl_logs(&[&pod, "--tail=1"]).ok(), "two\n");
    agent.kill();
    until(|| site.kubectl_logs(&[&pod, "--limit-bytes=5"]).stdout, |text| text == "one\nt");
    site.client.delete("node", "n1");
    site.delete("report");
    assert_eq!(site.job_logs(&["report"]).ok(), "one\ntwo\n");

    until(|| site.client.raftsman(&["member", "list", "--check"]).code, |code| *code == Some(0));
    members.kill(holder);
    let ran = until(|| site.job_logs(&["report"]), |ran| ran.code == Some(0));
    assert!(ran.stdout == "one\ntwo\n" && !ran.stderr.contains("may be incomplete"), "{ran}");
    site.client.delete("namespace", "team");
    assert_eq!(archived(&members.data_dir(holder), &uid).len(), 1);
    members.restart(holder);
    until(|| archived(&members.data_dir(holder), &uid), Vec::is_empty);
}

#[test]
fn a_joined_server_takes_over_from_a_full_one_and_applies_its_limits() {
    let mut team = Team::prepare(tests::team::Setup::default());
    team.init("a", &["--log-archive-min-free=1Ei"]);
    team.join_server("b", &["--log-archive-max-size=100Ki"]);
    team.join_agent("n1", &[]);
    let site = Site::new(team.admin_at("a"));
    let run = |name: &str| {
        // 40 kB that do not compress.
        site.submit(name, "head -c 40000 /dev/urandom | base64 -w 4000; echo end", "");
        site.wait(name, "Complete");
        let uid = uid_of(&site.client.get("job", name));
        until(|| archived(&team.data_dir("b"), &uid).len(), |count| *count == 1);
        assert!(archived(&team.data_dir("a"), &uid).is_empty());
        site.delete(name);
        uid
    };
    let (oldest, _, newest) = (run("oldest"), run("middle"), run("newest"));
    until(|| archived(&team.data_dir("b"), &oldest), Vec::is_empty);
    assert_eq!(site.job_logs(&["newest", "--tail=1"]).ok(), "end\n");
    // The node keeps a log with one copy until it learns that the archive has given it up.
    let gone = until(|| site.job_logs(&["oldest"]), |ran| ran.code != Some(0));
    assert_has(&gone.fails(1), "were not archived or have expired");

    team.start_as("b", &["server", "--log-archive-retention=1s"]);
    until(|| archived(&team.data_dir("b"), &newest), Vec::is_empty);
}
