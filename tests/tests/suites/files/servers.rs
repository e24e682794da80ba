//! Files on three servers and two nodes: kills, repair, other tenants, and bulk transfers beside Raft.

use std::fs;
use std::path::Path;

use proto::raftsman_v1::{
    BeginBundleRequest, BundleRef, ListResultsRequest, PeerFileFetchRequest, ReadChunkRequest, ResultSource,
};
use serde_json::{Value, json};
use tests::cluster::Client;
use tests::exposition::scrape;
use tests::patience::{seconds, wait_until};
use tests::process::assert_has;
use tests::team::{Setup, Team};
use tests::turn::HEAVY;

use super::user::User;
use super::{job_with_files, objects};

const SERVERS: [&str; 3] = ["a", "b", "c"];
const NODES: [&str; 2] = ["n1", "n2"];

fn metrics_address(team: &Team, name: &str) -> String {
    format!("{}:9100", team.host(name))
}

fn start() -> Team {
    let mut team = Team::prepare(Setup::default());
    for name in SERVERS.into_iter().chain(NODES) {
        let flags = ["--listen-metrics", &metrics_address(&team, name)];
        match name {
            "a" => team.init(name, &flags),
            "b" | "c" => team.join_server(name, &flags),
            _ => team.join_agent(name, &flags),
        }
    }
    team
}

/// `make test SIZE=long` runs these tests at full size.
fn is_full_size() -> bool {
    std::env::var_os("RAFTSMAN_FILES_FULL").is_some()
}

#[test]
fn an_array_and_its_merge_survive_the_loss_of_a_server_and_an_agent() {
    let _turn = HEAVY.take();
    if is_full_size() {
        bulk_results_cause_no_election_and_cost_no_lease();
    }
    let (mut team, tasks) = (start(), if is_full_size() { 100 } else { 20 });
    let admin = Client::at(&team.data_dir("b"), "ann");
    let ann = User::add(&Client::at(&team.data_dir("a"), "ann"));
    ann.write("train.sh", "seq $JOB_COMPLETION_INDEX 20000 > results/part");
    ann.run(&format!(
        "job run -d --name train --upload . --collect results/ --array {tasks} --parallel 4 -- sh train.sh"
    ))
    .ok();
    let merge = "for i in $(ls /inputs/train | sort -n); do cat /inputs/train/$i/results/part; done > all";
    ann.run(&format!("job run -d --name merge --after train --collect all -- {merge}")).ok();

    // The user and both agents started at this server.
    admin.wait_for("job", "train", seconds(240), |job| job["status"]["succeeded"].as_i64() >= Some(tasks / 5));
    team.kill("a");
    team.kill("n1");
    team.restart("n1");
    admin.wait_for_job("merge", "Complete", seconds(400));
    ann.run("job download train").ok();
    ann.run("job download merge").ok();
    let expected: Vec<String> = (0..tasks).map(|first| (first..=20_000).map(|n| format!("{n}\n")).collect()).collect();
    for (index, expected) in expected.iter().enumerate() {
        assert!(ann.read(&format!("train/{index}/results/part")) == *expected, "index {index} differs");
    }
    assert!(ann.read("merge/all") == expected.concat());

    // A server that returns without its files gets them all, and a read replaces what is damaged.
    fs::remove_dir_all(team.data_dir("a").join("files")).unwrap();
    team.restart("a");
    let copy = |server: &str| objects(&team.data_dir(server));
    wait_until("the copies are equal", || copy("a") == copy("b") && copy("b") == copy("c"));
    for (server, name) in ["a", "b"].iter().flat_map(|server| copy(server).into_iter().map(move |name| (server, name)))
    {
        fs::write(team.data_dir(server).join(name), "damaged").unwrap();
    }
    ann.run("job download merge again").ok();
    assert!(ann.read("again/all") == expected.concat());
    others_get_nothing(&team, &admin, &ann);
}

/// Another tenant knows every ID, and a node names Pods that are not its own.
fn others_get_nothing(team: &Team, admin: &Client, ann: &User) {
    let bobs = Client::at(admin.data(), "bob");
    let (bob, train) = (User::add(&bobs), admin.get("job", "train"));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let upload = text(&train["spec"]["template"]["spec"]["volumes"][0]["files"]["uploads"][0]);
    let results_id = text(&train["status"]["resultsId"]);
    bob.write("code.json", job_with_files("code", &json!({"uploads": [upload]}), "true").to_string());
    assert_has(&bob.run("job submit code.json").stderr, &["is not stored in namespace bob"]);
    bob.write(
        "loot.json",
        job_with_files("loot", &json!({"resultsOf": results_id, "indexes": "0"}), "true").to_string(),
    );
    bob.run("job submit loot.json").ok();
    assert_eq!(
        bobs.wait_for_job("loot", "Failed", seconds(120))["status"]["failures"][0]["reason"],
        "FilesUnavailable"
    );
    assert_has(&bob.run("job download train -n ann").fails(4), &["forbidden"]);

    let pod = admin.list("pods", "job-name=train").remove(0);
    let (name, node) = (text(&pod["metadata"]["name"]), text(&pod["spec"]["nodeName"]));
    let other = NODES.into_iter().find(|other| *other != node).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let connect = |kubeconfig: &Path| {
            let config = client::Config::from_kubeconfig(kubeconfig).unwrap();
            client::Client::connect(&client::Config { servers: vec![team.api_url("b")], server_cache: None, ..config })
                .unwrap()
        };
        let of_node = |node| connect(&team.data_dir(node).join("node.kubeconfig"));
        let (ann, bob, own, foreign) =
            (connect(&ann.kubeconfig()), connect(&bob.kubeconfig()), of_node(&node), of_node(other));
        let list = ListResultsRequest { namespace: "ann".into(), results_id, ..Default::default() };
        let result = ann.list_results(list).await.unwrap().results.remove(0).id;
        for (caller, namespace, id, expected) in [
            (&ann, "ann", &result, ""),
            (&bob, "ann", &result, "Forbidden"),
            (&bob, "ann", &upload, "Forbidden"),
            (&bob, "bob", &result, "NotFound"),
            (&bob, "bob", &upload, "NotFound"),
            (&own, "ann", &upload, ""),
            (&own, "ann", &result, "Forbidden"),
            (&foreign, "ann", &upload, "Forbidden"),
        ] {
            let bundle = Some(BundleRef { namespace: namespace.into(), id: id.clone(), pod: name.clone() });
            let read = caller.files().read(ReadChunkRequest { bundle, chunk: 0, raw: true }).await;
            assert_eq!(read.as_ref().map_or_else(client::Error::reason, |_| ""), expected, "{namespace} {id}");
        }
        // Deduplication reveals nothing either.
        let index =
            ann.files().index(BundleRef { namespace: "ann".into(), id: upload, pod: String::new() }).await.unwrap();
        let begin = |namespace: &str, result| BeginBundleRequest {
            namespace: namespace.into(),
            index: Some(index.clone()),
            name: String::new(),
            result,
        };
        assert_eq!(bob.files().begin(begin("bob", None)).await.unwrap().missing.len(), index.chunks.len());
        let (job_uid, pod_uid) = (text(&train["metadata"]["uid"]), text(&pod["metadata"]["uid"]));
        let source =
            ResultSource { job: "train".into(), job_uid, pod: name, pod_uid, index: Some(0), ..Default::default() };
        for claimed in [Some(&*node), Some(other), Some(""), None] {
            let source = claimed.map(|node| ResultSource { node: node.into(), ..source.clone() });
            assert_eq!(foreign.files().begin(begin("ann", source)).await.unwrap_err().reason(), "Forbidden");
        }
        assert_eq!(own.fetch_peer_file(PeerFileFetchRequest::default()).await.unwrap_err().reason(), "Forbidden");
    });
}

/// Needs a release build and an idle machine.
fn bulk_results_cause_no_election_and_cost_no_lease() {
    let team = start();
    let ann = User::add(&Client::at(&team.data_dir("a"), "ann"));
    let metrics_of = |name| scrape(&metrics_address(&team, name)).unwrap();
    let terms = || SERVERS.map(|server| metrics_of(server).value("raftsman_store_raft_term", "").unwrap());
    let before = terms();
    let started = std::time::Instant::now();
    ann.run("job run --name bulk --array 200 --collect out -- head -c 5000000 /dev/urandom > out").ok();
    println!("200 tasks stored 5 MB each in {:.1?}", started.elapsed());
    wait_until("every server has every chunk", || {
        SERVERS.iter().all(|it| objects(&team.data_dir(it)).len() == 200 * 4)
    });

    assert_eq!(terms(), before);
    for node in NODES {
        let metrics = metrics_of(node);
        let value = |name: &str, label| metrics.value(&format!("raftsman_agent_lease_{name}"), label).unwrap();
        assert_eq!(value("renewals_total", "error"), 0.0);
        println!(
            "{node}: {} Lease renewals took {:.2} s",
            value("renewals_total", "success"),
            value("renewal_duration_seconds_sum", "")
        );
    }
    assert!(!json!(team.admin().list("events", "")).to_string().contains("NodeNotReady"));
    ann.run("job download bulk").ok();
    (0..200)
        .for_each(|index| assert_eq!(fs::metadata(ann.path(&format!("bulk/{index}/out"))).unwrap().len(), 5_000_000));
}
