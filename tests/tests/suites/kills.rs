//! kill -9 of the control plane and of the agent while Jobs run: every Pod runs once, nothing that it printed or ended
//! with is lost, and every acknowledged write is there afterwards.
//!
//! ```text
//! server  --x-----x------x--->   killed at random moments, started again on the same ports and data
//! agent   ----x------x----x-->   the same; the shims and their containers go on
//! Job     30 Pods, 10 at a time; each writes a line to its own file, sleeps 3 s, prints three lines, exits 0
//! ```

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use tests::cluster::Client;
use tests::connection::Error;
use tests::dice::{Dice, rounds};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};

/// Of each process, in each run.
const KILLS: u32 = 5;
const PODS: usize = 30;

fn manifest(name: &str, files: &Path) -> String {
    let script =
        format!("echo ran >> {}/$POD; sleep 3; for i in 1 2 3; do echo \"$POD line $i\"; done", files.display());
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {"completions": PODS, "parallelism": 10, "backoffLimit": 0, "template": {"spec": {
            "restartPolicy": "Never",
            "containers": [{"name": "main", "image": "busybox", "command": ["/bin/sh", "-c", script],
                "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]}],
        }}},
    })
    .to_string()
}

/// Writes ConfigMaps until told to stop; the names of those that were acknowledged.
fn write_on(client: Client, run: usize, stop: Arc<AtomicBool>) -> std::thread::JoinHandle<BTreeSet<String>> {
    std::thread::spawn(move || {
        let mut acknowledged = BTreeSet::new();
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let name = format!("write-{run}-{number}");
            if client
                .try_create(
                    &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b"}}),
                )
                .is_ok()
            {
                acknowledged.insert(name);
            }
            std::thread::sleep(seconds(1) / 20);
        }
        acknowledged
    })
}

fn expect_all_ran_once(client: &Client, name: &str, files: &Path) {
    let job = client.get("job", name);
    assert_eq!(job["status"]["succeeded"], PODS, "{}", job["status"]);
    assert!(job["status"]["failed"].is_null(), "{}", job["status"]);
    let pods = client.list("pods", &format!("job-name={name}"));
    assert_eq!(pods.len(), PODS);
    let ran = std::fs::read_dir(files).unwrap().count();
    assert_eq!(ran, PODS, "as many Pods ran as there are");
    for pod in pods {
        let pod_name = pod["metadata"]["name"].as_str().unwrap();
        let text = std::fs::read_to_string(files.join(pod_name)).unwrap();
        assert_eq!(text, "ran\n", "{pod_name} ran once");
        let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
        assert_eq!((&ended["exitCode"], &ended["reason"]), (&0.into(), &"Completed".into()), "{pod}");
        let output = log_of(client, pod_name);
        let expected: String = (1..=3).map(|i| format!("{pod_name} line {i}\n")).collect();
        assert_eq!(output, expected);
    }
}

/// A restarted agent is ready before it serves logs.
fn log_of(client: &Client, pod: &str) -> String {
    eventually(seconds(60), || match client.logs(pod, None) {
        Err(error @ Error::Status { code: 503, .. }) => Err(error.to_string()),
        log => Ok(log.unwrap()),
    })
}

#[test]
fn nothing_is_lost_or_run_twice() {
    let mut dice = Dice::thrown();
    let setup = Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) };
    let mut members = Members::start_with(setup);
    let mut agent = members.agent("n1");
    let client = members.admin(0, "default");
    let mut written = BTreeSet::new();
    for run in 0..rounds("RAFTSMAN_KILL_RUNS", 2) {
        let name = format!("run-{run}");
        let files = members.folder().join(&name);
        std::fs::create_dir(&files).unwrap();
        client.create_from(&manifest(&name, &files));
        let stop = Arc::new(AtomicBool::new(false));
        let writer = write_on(client.clone(), run, stop.clone());
        for _ in 0..KILLS {
            std::thread::sleep(dice.millis(0..1500));
            members.kill(0);
            members.restart(0);
            std::thread::sleep(dice.millis(0..1500));
            agent.kill();
            agent = members.agent("n1");
        }
        client.wait_for_job(&name, "Complete", seconds(180));
        stop.store(true, Ordering::Relaxed);
        written.extend(writer.join().unwrap());
        expect_all_ran_once(&client, &name, &files);
    }
    let maps = client.list("configmaps", "");
    let there: BTreeSet<String> = maps.iter().map(|map| map["metadata"]["name"].as_str().unwrap().to_owned()).collect();
    let lost: Vec<&String> = written.difference(&there).collect();
    assert!(lost.is_empty(), "acknowledged and gone: {lost:?}");
    assert!(written.len() > 20, "only {} writes were acknowledged", written.len());
    println!("{} acknowledged writes, all there", written.len());
}

/// Creates Pods that each end with a code of their own, and say so last.
fn create_pods(client: &Client, wave: usize, count: usize, files: &Path) {
    let script =
        format!("echo ran >> {}/$POD; sleep $((CODE + 3)); echo \"$POD ends with $CODE\"; exit $CODE", files.display());
    let pod = |number: usize| {
        let name = format!("w{wave}-{number}");
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"wave": wave.to_string()}},
            "spec": {"restartPolicy": "Never", "containers": [{
                "name": "main", "image": "busybox", "command": ["/bin/sh", "-c", script],
                "env": [{"name": "POD", "value": name}, {"name": "CODE", "value": (number % 4).to_string()}],
            }]},
        })
    };
    let list = json!({"apiVersion": "v1", "kind": "List", "items": (0..count).map(pod).collect::<Vec<_>>()});
    client.create(&list);
}

/// How many Pods of a wave have not ended.
fn left(pods: &[serde_json::Value]) -> usize {
    let has_ended =
        |pod: &serde_json::Value| ["Succeeded", "Failed"].iter().any(|phase| pod["status"]["phase"] == *phase);
    pods.iter().filter(|pod| !has_ended(pod)).count()
}

/// `RAFTSMAN_AGENT_KILLS=100` kills it a hundred times under 50 Pods.
#[test]
fn an_agent_that_is_killed_loses_no_pod_and_no_last_word() {
    let (kills, mut dice) = (rounds("RAFTSMAN_AGENT_KILLS", 5), Dice::thrown());
    let count = (kills / 2).clamp(10, 50);
    let members = Members::start_with(Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
    let mut agent = members.agent("n1");
    let client = members.admin(0, "default");
    let (mut killed, mut wave) = (0, 0);
    while killed < kills {
        let files = members.folder().join(format!("wave-{wave}"));
        std::fs::create_dir(&files).unwrap();
        create_pods(&client, wave, count, &files);
        let selector = format!("wave={wave}");
        while killed < kills && left(&client.list("pods", &selector)) > 0 {
            std::thread::sleep(dice.millis(0..1500));
            agent.kill();
            agent = members.agent("n1");
            killed += 1;
        }
        let pods = client.wait_for_all("pods", &selector, seconds(120), |pods| match left(pods) {
            0 => Ok(pods.to_vec()),
            left => Err(format!("{left} Pods have not ended")),
        });
        assert_eq!((pods.len(), std::fs::read_dir(&files).unwrap().count()), (count, count));
        for pod in pods {
            let name = pod["metadata"]["name"].as_str().unwrap();
            let code: usize = name.rsplit_once('-').unwrap().1.parse::<usize>().unwrap() % 4;
            assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], code, "{pod}");
            assert_eq!(log_of(&client, name), format!("{name} ends with {code}\n"));
            assert_eq!(std::fs::read_to_string(files.join(name)).unwrap(), "ran\n", "{name} ran once");
        }
        wave += 1;
    }
    println!("{killed} kills, {} Pods", wave * count);
}
