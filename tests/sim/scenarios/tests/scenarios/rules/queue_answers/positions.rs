//! Positions, what is ahead, and expected starts.

use std::process::Command;

use serde_json::json;
use tests::cluster::Client;
use tests::connection::Request;
use tests::fields::{each, name, parse, unix};
use tests::jobs::create_all;
use tests::patience::eventually;
use tests::process::{Ran, assert_has, binary};
use tests::queues::{cluster_queue, cpu_job, local_queue};

use super::why;
use crate::rules::SOON;

const VISIBILITY: &str = "/apis/visibility.kueue.x-k8s.io/v1beta2";

/// The CLI and REST client of a user with the role `view` in one namespace.
pub struct Viewer {
    kubeconfig: tempfile::NamedTempFile,
}

impl Viewer {
    pub fn new(admin: &Client) -> Viewer {
        let kubeconfig = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&kubeconfig, admin.raftsman(&["user", "add", "viewer", "--role=view", "--out", "-"]).ok())
            .unwrap();
        let viewer = Viewer { kubeconfig };
        eventually(SOON, || match viewer.raftsman("queue list") {
            listed if listed.code == Some(0) => Ok(()),
            listed => Err(listed.to_string()),
        });
        viewer
    }

    pub fn raftsman(&self, line: &str) -> Ran {
        Ran::run(
            Command::new(binary("raftsman")).args(line.split(' ')).env("RAFTSMAN_KUBECONFIG", self.kubeconfig.path()),
        )
    }

    fn get(&self, path: &str) -> Result<String, String> {
        Ok(Request::get(path).call(self.kubeconfig.path())?)
    }
}

pub fn tenants_see_positions_and_only_their_own_names(admin: &Client) {
    let (own, other) = (admin.new_namespace("own"), admin.new_namespace("secret"));
    let deadline = |seconds: i64| json!({"activeDeadlineSeconds": seconds});
    let queues =
        [cluster_queue("shared", "any", "100m"), cluster_queue("secret", "any", "1"), local_queue("secret", "shared")];
    create_all(&other, [&queues[..], &[cpu_job("secret-holder", "secret", "100m", deadline(7200))]].concat());
    let started = unix(&other.wait_for_job("secret-holder", "Admitted", SOON)["status"]["startTime"]);
    let dependent = cpu_job("secret-dependent", "secret", "100m", json!({"dependsOn": [{"name": "absent"}]}));
    create_all(&other, [cpu_job("secret-first", "secret", "100m", deadline(600)), dependent]);
    let mut urgent = cpu_job("urgent", "q", "100m", deadline(60));
    urgent["spec"]["template"]["spec"]["priority"] = json!(5);
    let [mine, last] = ["mine", "last"].map(|name| cpu_job(name, "q", "100m", json!({})));
    let paused = cpu_job("paused", "q", "100m", json!({"dependsOn": [{"name": "last"}]}));
    create_all(&own, [local_queue("q", "shared"), paused, mine, last, urgent]);

    let place = &why(&own, "mine", |why| why["reason"] == "WaitingForQuota")["queue"];
    assert_eq!([&place["position"], &place["waiting"], &place["admitted"]], [3, 4, 1], "{place:#}");
    assert_eq!(each(&place["ahead"], "/name"), json!(["urgent", "secret-first"]));
    assert_eq!(each(&place["holders"], "/name"), json!(["secret-holder"]));
    let short = json!([{"flavor": "any", "resource": "cpu", "requested": "100m", "free": "0", "maximum": "100m"}]);
    assert_eq!(place["shortages"], short);
    assert_eq!(
        (unix(&place["expectedStart"]["time"]), &place["expectedStart"]["basis"]),
        (started + 7860, &json!("deadlines"))
    );
    let place = &why(&own, "last", |_| true)["queue"];
    assert!(place["expectedStart"].is_null(), "nothing tells how long `mine` runs: {place:#}");
    assert_has(place["noEstimate"].as_str().unwrap(), &["deadline"]);
    let paused = why(&own, "paused", |why| why["reason"] == "WaitingForDependencies");
    assert_eq!(paused["queue"]["position"], 0);

    a_viewer_learns_counts_but_no_other_names(&own);
    the_visibility_api_pages_through_the_same_order(&own);
}

fn a_viewer_learns_counts_but_no_other_names(own: &Client) {
    let viewer = Viewer::new(own);
    let text = viewer.raftsman("job why mine").ok();
    for words in ["3 of 4, with 2 ahead", "based on deadlines", "1. Job urgent", "and 1 more", "1 that you may not see"]
    {
        assert_has(&text, &[words]);
    }
    let shown = parse(&viewer.raftsman("queue show q -o json").ok());
    assert_eq!(each(&shown["waiting"], "/position"), json!([1, 3, 4]));
    assert_eq!([&shown["admittedHidden"], &shown["waitingHidden"], &shown["queue"]["waiting"]], [1, 1, 4]);
    assert_eq!(shown["queue"]["quotas"][0]["used"], "100m");
    assert_eq!(each(&shown["notReady"], "/reason"), json!(["WaitingForDependencies"]));
    let counts = [&shown["notReadyHidden"], &shown["queue"]["notReady"], &shown["queue"]["localQueues"][0]["notReady"]];
    assert_eq!(counts, [1, 2, 1]);
    assert_has(&viewer.raftsman("queue show q").ok(), &["Not ready: 2, of which you may not read 1\nNAME     AGE"]);
    let listed = viewer.raftsman("queue list -A -o json").ok();
    assert_has(&listed, &["shared"]);
    let console = ["queues?", "queue?name=shared&", "jobs?", "job?ns=own&name=mine&"];
    let console = console.map(|view| viewer.get(&format!("/ui/rows/{view}follow=false")).unwrap());
    assert_eq!(parse(&console[3])["job"]["queue"]["position"], 3);
    let local = viewer.get(&format!("{VISIBILITY}/namespaces/own/localqueues/q/pendingworkloads")).unwrap();
    for output in [text, shown.to_string(), listed, local].iter().chain(&console) {
        assert!(!output.contains("secret"), "{output}");
    }
    assert_has(&viewer.raftsman("queue show secret").fails(1), &["not found"]);
    assert_has(&viewer.raftsman("queue show secret -n secret").fails(4), &["cannot get"]);
    assert_has(
        &viewer.get(&format!("{VISIBILITY}/clusterqueues/shared/pendingworkloads")).unwrap_err(),
        &["Forbidden"],
    );
}

fn the_visibility_api_pages_through_the_same_order(own: &Client) {
    let get = |path: &str| own.get_raw(&format!("{VISIBILITY}/{path}")).map_err(String::from);
    let items = |path: &str| parse(&get(path).unwrap())["items"].take();
    let all = items("clusterqueues/shared/pendingworkloads");
    assert_eq!(each(&all, "/metadata/ownerReferences/0/name"), json!(["urgent", "secret-first", "mine", "last"]));
    assert_eq!(each(&all, "/positionInLocalQueue"), json!([0, 0, 1, 2]));
    own.get("workload", name(&all[0]));
    assert_eq!(items("clusterqueues/shared/pendingworkloads?offset=1&limit=2"), json!([all[1], all[2]]));
    assert_eq!(items("namespaces/own/localqueues/q/pendingworkloads?offset=1"), json!([all[2], all[3]]));
    assert_eq!(items("clusterqueues/shared/pendingworkloads?offset=4"), json!([]));
    assert_has(&get("clusterqueues/shared/pendingworkloads?limit=-1").unwrap_err(), &["must not be negative"]);
    assert_has(&get("clusterqueues/absent/pendingworkloads").unwrap_err(), &["NotFound"]);
}

pub fn earlier_runs_give_an_estimate(admin: &Client) {
    let client = admin.new_namespace("history");
    let short = |name: &str| {
        let mut job = cpu_job(name, "q", "100m", json!({}));
        job["spec"]["template"]["metadata"]["annotations"]["raftsman.io/simulate"] = json!("run=2s");
        job
    };
    create_all(&client, [cluster_queue("history", "any", "100m"), local_queue("q", "history"), short("earlier")]);
    let status = &client.wait_for_job("earlier", "Complete", SOON)["status"];
    let took = unix(&status["completionTime"]) - unix(&status["startTime"]);
    client.delete("job", "earlier");
    create_all(
        &client,
        [cpu_job("holder", "q", "100m", json!({"activeDeadlineSeconds": 7200})), short("first"), short("second")],
    );
    let started = unix(&client.wait_for_job("holder", "Admitted", SOON)["status"]["startTime"]);
    let start = &why(&client, "second", |why| !why["queue"]["expectedStart"].is_null())["queue"]["expectedStart"];
    assert_eq!((unix(&start["time"]), &start["basis"]), (started + 7200 + took, &json!("deadlines and earlier runs")));
}
