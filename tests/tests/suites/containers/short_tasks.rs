//! The agent, its fork server and its shims are killed at random under short tasks. `make test SIZE=long` runs 5,000 of them.

use std::fs;

use serde_json::json;
use tests::dice::{Dice, rounds};
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};

use super::{container, ending};

/// Kills up to `most` children of the agent that have this name, and returns their number.
fn kill_children(agent: u32, name: &str, most: usize) -> usize {
    let is_named = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.starts_with(&format!("Name:\t{name}\n")) && status.contains(&format!("\nPPid:\t{agent}\n"))
    };
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    // SAFETY: no pointers; the process belongs to this test's agent.
    pids.filter(is_named).take(most).filter(|pid| unsafe { libc::kill(*pid, libc::SIGKILL) } == 0).count()
}

#[test]
fn each_task_runs_once_with_its_whole_log_or_is_reported_as_failed() {
    let (tasks, mut dice) = (rounds("RAFTSMAN_SHORT_TASKS", 120), Dice::thrown());
    let members = Members::start_with(Setup { count: 1, nodes: vec!["n1".to_owned()], ..Setup::of(Program::Server) });
    let (mut agent, client, runs) = (members.agent("n1"), members.admin(0, "default"), members.folder().join("runs"));
    fs::create_dir(&runs).unwrap();
    let script = format!(
        "echo ran >> {}/$HOSTNAME; echo $HOSTNAME; sleep 0.05; echo done; exit $((JOB_COMPLETION_INDEX % 7 / 6))",
        runs.display()
    );
    let jobs = [("alone", false), ("with-init", true)];
    for (name, shares_processes) in jobs {
        let pod = json!({"restartPolicy": "Never", "shareProcessNamespace": shares_processes, "containers": [container("main", &script, &json!({}))]});
        client.create(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {
            "completionMode": "Indexed", "completions": tasks / 2, "parallelism": (tasks / 30).min(40), "backoffLimitPerIndex": 0,
            "template": {"spec": pod}}}));
    }

    let (begun, mut kills) = (|| fs::read_dir(&runs).unwrap().count(), [0; 3]);
    // A task whose shim is killed may never begin.
    let is_over = |kills: [usize; 3]| begun() + kills[0] >= tasks;
    for turn in [0, 1, 0, 1, 2].into_iter().cycle() {
        let before = begun();
        eventually(seconds(120), || (begun() > before || is_over(kills)).then_some(()).ok_or_else(|| agent.log()));
        if is_over(kills) {
            break;
        }
        std::thread::sleep(dice.millis(0..50));
        kills[turn] += match turn {
            0 => kill_children(agent.pid(), "raftsman-shim", 2),
            1 => kill_children(agent.pid(), "raftsman-fork", 1),
            _ => {
                agent.kill();
                agent = members.agent("n1");
                1
            }
        };
    }
    for (name, _) in jobs {
        client.wait_for_job(name, "Failed", seconds(300));
    }

    let (pods, mut lost) = (client.list("pods", "job-name"), 0);
    assert_eq!(pods.len(), tasks);
    for pod in &pods {
        let (name, task) = (pod["metadata"]["name"].as_str().unwrap(), pod["spec"]["hostname"].as_str().unwrap());
        let (ran, status) = (fs::read_to_string(runs.join(task)).unwrap_or_default(), &pod["status"]);
        let (reason, code) = ending(&status["containerStatuses"][0]["state"]);
        assert_eq!(status["phase"], if code == 0 { "Succeeded" } else { "Failed" }, "{pod}");
        if (reason, code) == ("ContainerStatusUnknown", 137) {
            assert!(ran.lines().count() <= 1, "{name} ran twice");
            lost += 1;
            continue;
        }
        let index: i64 = task.rsplit('-').next().unwrap().parse().unwrap();
        // A restarted agent is ready before it serves logs.
        let log = eventually(seconds(60), || Ok(client.logs(name, None)?));
        assert_eq!((code, ran.as_str(), log), (index % 7 / 6, "ran\n", format!("{task}\ndone\n")), "{pod}");
    }
    println!("{tasks} tasks, {lost} lost with their shims; killed shims, fork servers and agents: {kills:?}");
    assert!(lost <= kills[0], "only the death of its shim may fail a task");
    assert!(kills[1] > 0, "no fork server was found");
}
