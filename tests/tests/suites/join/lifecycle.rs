//! A cluster from its first five commands to the replacement of its last original server.

use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::job;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};
use tests::team::{Setup, Team};

use super::{assert_has, printed, wait_for_members, wait_for_node};

#[test]
fn five_commands_make_a_cluster_whose_servers_can_all_be_replaced_under_a_job() {
    let mut team = Team::prepare(Setup { network: true, ..Setup::default() });
    team.init("a", &[]);
    let stdout = team.stdout("a");
    assert_has(&stdout, &[&format!("--join {} --token", team.api_url("a")), "recovery.key", "off the servers"]);
    let machines = [("b", "server"), ("c", "server"), ("n1", "agent"), ("n2", "agent")];
    for (name, daemon) in machines {
        team.launch(name, &printed(&stdout, daemon), &[]);
    }
    for (name, _) in machines {
        team.wait_ready(name);
    }
    wait_for_members(&team, &["a", "b", "c"]);
    assert_eq!(wait_for_node(&team, "n2")["status"]["addresses"][0]["address"], team.host("n2"));

    // A laptop whose kubeconfig names only the first server.
    let laptop = team.folder().join("laptop");
    std::fs::create_dir(&laptop).unwrap();
    std::fs::copy(team.admin_at("a").kubeconfig(), laptop.join("config")).unwrap();
    let cli = |args: &[&str]| {
        let mut command = Command::new(binary("raftsman"));
        Ran::run(command.args(args).env("KUBECONFIG", laptop.join("config")).env("XDG_CACHE_HOME", &laptop))
    };

    let script = "echo before; until [ -e /signal/end ]; do sleep 0.2; done; echo after";
    let mut manifest: Value = serde_json::from_str(&job("long", script, r#""backoffLimit": 0"#)).unwrap();
    let pod = &mut manifest["spec"]["template"]["spec"];
    pod["volumes"] = json!([{"name": "signal", "hostPath": {"path": laptop}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "signal", "mountPath": "/signal"}]);
    team.admin().create(&manifest);
    let wait_for_logs = |expected: &str| {
        eventually(seconds(60), || {
            let ran = cli(&["job", "logs", "long"]);
            if ran.stdout == expected { Ok(()) } else { Err(ran.to_string()) }
        });
    };
    wait_for_logs("before\n");

    for (old, new, members) in [("a", "d", ["b", "c", "d"]), ("b", "e", ["c", "d", "e"]), ("c", "f", ["d", "e", "f"])] {
        let command = cli(&["join-token", "create", "--type", "server", "--print-join-command"]).ok();
        team.start_as(new, &printed(&command, "server"));
        if old == "b" {
            let data_dir = team.data_dir(new).display().to_string();
            let mut on_server = team.network().command(team.place(new), &binary("raftsman"));
            Ran::run(on_server.args(["member", "remove", old, "--data-dir", &data_dir])).ok();
        } else {
            cli(&["member", "remove", old]).ok();
        }
        assert_has(&team.wait_exit(old).1, &["was removed from its cluster"]);
        wait_for_members(&team, &members);
    }

    // Both agents were told only of a server that is gone.
    team.restart("n1");
    team.restart("n2");
    std::fs::write(laptop.join("end"), "").unwrap();
    let finished = team.admin().wait_for_job("long", "Complete", seconds(90));
    assert_eq!(finished["status"]["failed"], Value::Null);
    wait_for_logs("before\nafter\n");
    let pod = team.admin().list("pods", "job-name=long").remove(0);
    for server in ["d", "e", "f"] {
        eventually(seconds(60), || {
            match team.admin_at(server).logs(pod["metadata"]["name"].as_str().unwrap(), None)? {
                log if log == "before\nafter\n" => Ok(()),
                log => Err(log),
            }
        });
    }

    team.stop("n1");
    team.admin().delete("node", "n1");
    team.restart("n1");
    wait_for_node(&team, "n1");
}
