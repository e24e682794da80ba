//! The store is restored from a backup while an agent keeps running.

use std::fs;
use std::process::Command;

use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::process::{Ran, binary};

use super::Site;

impl Site {
    fn back_up(&self) {
        self.members.etcdctl([0], &["snapshot", "save", self.path("backup").to_str().unwrap()]).ok();
    }

    fn restore(&mut self) {
        self.members.kill(0);
        fs::remove_dir_all(self.members.data_dir(0)).unwrap();
        let mut restore = Command::new(binary("raftsman"));
        restore.args(["snapshot", "restore", "--name", "a", "--initial-cluster", &self.members.initial_cluster([0])]);
        restore.arg("--no-pause");
        Ran::run(restore.arg(self.path("backup")).arg("--data-dir").arg(self.members.data_dir(0))).ok();
        self.members.restart(0);
    }
}

#[test]
fn an_agent_reports_again_what_a_restore_has_lost_and_runs_nothing_twice() {
    let mut site = Site::start();
    let _agent = site.agent("n1", &[]);
    site.run("finished", json!({}));
    site.run("deleted", json!({}));
    site.run("overdue", json!({"restartPolicy": "OnFailure"}));
    for name in ["advanced", "vanished"] {
        site.create(name, json!({"initContainers": [site.container(&format!("{name}-init"))]}));
        site.client
            .wait_for("pod", name, seconds(60), |pod| pod["status"]["initContainerStatuses"][0]["started"] == true);
    }
    site.back_up();

    ["finished", "deleted", "advanced-init", "vanished-init", "vanished"].iter().for_each(|name| site.release(name));
    // The restore undoes this deadline. The container exits with 0 on SIGTERM.
    site.client.patch("pod", "overdue", &json!({"spec": {"activeDeadlineSeconds": 1}}));
    for name in ["finished", "deleted", "vanished"] {
        site.client.wait_for_pod(name, "Succeeded");
    }
    site.client.wait_for_pod("overdue", "Failed");
    site.client.wait_for_pod("advanced", "Running");
    site.client.kubectl(&["delete", "pod", "deleted", "vanished"]).ok();
    eventually(seconds(30), || match fs::read_dir(site.path("n1/agent/pods")).unwrap().count() {
        3 => Ok(()),
        count => Err(format!("{count} Pods have records")),
    });
    site.restore();

    site.client.wait_for_pod("finished", "Succeeded");
    site.client.wait_for_pod("advanced", "Running");
    assert_eq!(site.client.wait_for_pod("overdue", "Failed")["status"]["reason"], "DeadlineExceeded");
    for name in ["deleted", "vanished"] {
        let status = &site.client.wait_for_pod(name, "Failed")["status"];
        assert_eq!(
            status["containerStatuses"][0]["state"]["terminated"]["reason"], "ContainerStatusUnknown",
            "{status}"
        );
    }
    site.run("later", json!({}));
    for name in ["advanced", "later"] {
        site.release(name);
        site.client.wait_for_pod(name, "Succeeded");
    }
    for container in ["finished", "deleted", "overdue", "advanced", "advanced-init", "vanished", "vanished-init"] {
        assert_eq!(site.runs(container), 1, "{container}");
    }
}

#[test]
fn an_agent_corrects_a_node_that_a_restore_has_made_older() {
    let mut site = Site::start();
    let mut agent = site.agent("n1", &["--max-pods", "7"]);
    site.back_up();
    agent.stop();
    let _agent = site.agent("n1", &["--max-pods", "9"]);
    site.restore();
    site.client.wait_for("node", "n1", seconds(60), |node| node["status"]["capacity"]["pods"] == "9");
}

#[test]
fn an_agent_registers_a_node_that_the_backup_lacks() {
    let mut site = Site::start();
    site.back_up();
    let _agent = site.agent("n1", &[]);
    site.restore();
    let features = json!(client::api::node_features::DECLARED);
    site.client.wait_for("node", "n1", seconds(60), |node| node["status"]["declaredFeatures"] == features);
    site.release("later");
    site.create("later", json!({}));
    site.client.wait_for_pod("later", "Succeeded");
}
