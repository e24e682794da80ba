//! One server, and simulated nodes that can fail one by one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tests::cluster::Daemon;
use tests::members::{Members, Program, Setup};
use tests::node_faults::{FaultFile, survivors};
use tests::process::binary;
use tests::queue_fixture::Fixture;
use tests::sim::{Machine, scenario};

pub struct Nodes {
    agents: BTreeMap<String, Daemon>,
    pub members: Members,
}

/// Runs a scenario on the nodes `n1`, `n2` and so on, of 64 CPUs each. A node is unreachable 20 s after its last renewal, and
/// its Pods are given up about 1 s later.
pub fn on_nodes(count: usize, script: impl FnOnce(&mut Nodes, &Fixture)) {
    scenario(|| {
        let names: Vec<String> = (1..=count).map(|number| format!("n{number}")).collect();
        let flags = vec!["--node-grace=20".into()];
        let members =
            Members::start_with(Setup { count: 1, nodes: names.clone(), flags, ..Setup::of(Program::Server) });
        let lab = Fixture::new(members.admin(0, "default"));
        let mut nodes = Nodes { agents: BTreeMap::new(), members };
        for name in &names {
            nodes.boot(name);
            lab.patch("node", name, &json!({"metadata": {"annotations": {"raftsman.io/simulate-time-scale": "300"}}}));
        }
        script(&mut nodes, &lab);
    });
}

impl Nodes {
    fn data_dir(&self, node: &str) -> PathBuf {
        self.members.folder().join(format!("agent-{node}"))
    }

    pub fn machine(&self, node: &str) -> Machine {
        Machine::at(self.data_dir(node))
    }

    pub fn faults(&self, node: &str) -> FaultFile {
        FaultFile::of(&self.data_dir(node))
    }

    /// Starts the node's agent, and waits until it is ready.
    pub fn boot(&mut self, node: &str) {
        self.boot_with(node, &[]);
    }

    /// The same with these environment variables. It replaces a running agent, whose containers continue.
    pub fn boot_with(&mut self, node: &str, env: &[(&str, &str)]) {
        self.agents.remove(node);
        let mut command = Command::new(binary("raftsman"));
        command.envs([("RAFTSMAN_RUNTIME", "simulated"), ("TOKIO_WORKER_THREADS", "1")]);
        command.envs([self.faults(node).env()]).envs(env.iter().copied());
        self.agents.insert(node.to_owned(), self.members.start_agent(node, command));
    }

    /// The node loses power. Without a [`Nodes::boot`], it has vanished.
    pub fn crash(&mut self, node: &str) {
        self.machine(node).power_off();
        self.agents.remove(node).unwrap().kill();
        self.faults(node).add_outage(false);
    }

    /// The node stops its agent and then its containers, which it reports after [`Nodes::boot`].
    pub fn shut_down(&mut self, node: &str) {
        self.agents.remove(node);
        self.faults(node).add_outage(true);
        self.machine(node).sync_disk();
        self.machine(node).power_off();
    }

    /// The Pod's containers exit with 1 within 500 ms.
    pub fn fail_pod(&self, pod: &Value) {
        self.faults(pod["spec"]["nodeName"].as_str().unwrap()).fail_pod(pod);
    }

    /// Fails the Pods that have lost a member of their gang with this node, and returns how many.
    pub fn fail_survivors(&self, node: &str) -> usize {
        let client = self.members.admin(0, "default");
        let pods = client.list("pods", "");
        let survivors = survivors(&client.list("jobs", ""), &pods, node);
        survivors.iter().for_each(|pod| self.fail_pod(pod));
        survivors.len()
    }
}
