//! A cluster with the Pod network. Each machine is a network namespace without a default route.
//!
//! The server is `a`. Any other name that no daemon was started on, such as `outside`, is a machine that has no route to Pods.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::cluster::Client;
use crate::netns::mounts_below;
use crate::patience::{eventually, seconds};
use crate::process::Ran;
use crate::team::{Setup, Team};

pub struct PodCluster {
    pub team: Team,
}

/// A process group that is killed on drop.
pub struct Background(Child);

/// A Pod with the label `app=NAME` and one container, `main`, that runs a shell script on this machine's files.
pub fn pod(name: &str, node: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "nodeName": node,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": "busybox", "command": ["/bin/sh", "-c", script]}],
        },
    })
}

impl PodCluster {
    /// A server and these nodes.
    pub fn start(nodes: &[&str]) -> PodCluster {
        PodCluster::start_with(Setup::default(), nodes)
    }

    pub fn start_with(setup: Setup, nodes: &[&str]) -> PodCluster {
        let mut cluster = PodCluster { team: Team::start_with(Setup { network: true, ..setup }) };
        nodes.iter().for_each(|node| cluster.team.join_agent(node, &[]));
        for node in nodes {
            cluster.wait_for_network(node);
        }
        cluster
    }

    /// Waits until the node has set up its subnet, and returns that.
    #[track_caller]
    pub fn wait_for_network(&self, node: &str) -> String {
        eventually(seconds(60), || {
            let device = self.on(node, "ip -4 -oneline address show dev rmvxlan up");
            if !device.stdout.contains("inet") {
                return Err(format!("{node} has no Pod network: {}", self.team.log(node)));
            }
            let object = self.admin().get("node", node);
            object["spec"]["podCIDR"].as_str().map(str::to_owned).ok_or_else(|| object.to_string())
        })
    }

    pub fn admin(&self) -> Client {
        self.team.admin()
    }

    #[track_caller]
    pub fn apply(&self, object: &Value) {
        self.admin().kubectl_with(&["apply", "-f", "-"], &object.to_string()).ok();
    }

    /// Creates a Pod in `default`, and returns its address once it runs.
    #[track_caller]
    pub fn run(&self, pod: &Value) -> String {
        self.admin().create(pod);
        self.ip(pod["metadata"]["name"].as_str().expect("the Pod has a name"))
    }

    /// The address of a Pod, once it runs.
    #[track_caller]
    pub fn ip(&self, pod: &str) -> String {
        let pod = self.admin().wait_for_pod(pod, "Running");
        pod["status"]["podIP"].as_str().expect("a running Pod has an address").to_owned()
    }

    pub fn exec(&self, pod: &str, script: &str) -> Ran {
        self.admin().kubectl(&["exec", pod, "--", "/bin/sh", "-c", script])
    }

    /// The log of a Pod, once it has succeeded.
    #[track_caller]
    pub fn finish(&self, pod: &str) -> String {
        self.admin().output(pod)
    }

    /// Runs a shell script in a machine's network namespace.
    pub fn on(&self, machine: &str, script: &str) -> Ran {
        Ran::run(&mut self.shell(machine, script))
    }

    pub fn spawn_on(&self, machine: &str, script: &str) -> Background {
        let mut command = self.shell(machine, script);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        Background(command.spawn().expect("nsenter is installed"))
    }

    fn shell(&self, machine: &str, script: &str) -> Command {
        let mut command = self.team.network().command(self.team.place(machine), Path::new("/bin/sh"));
        command.args(["-c", script]);
        command
    }

    /// The links, routes, pinned namespaces and address records that a node holds for Pods.
    #[track_caller]
    pub fn leftovers(&self, node: &str) -> Vec<String> {
        let listed = self.on(node, "ip -brief link && ip route").ok();
        let is_of_pod = |line: &&str| line.contains("rmpod") && !line.contains("rmpodprobe");
        let mut found: Vec<String> = listed.lines().filter(is_of_pod).map(str::to_owned).collect();
        let directory = self.team.data_dir(node).join("agent/network/pods");
        found.extend(mounts_below(&directory).iter().map(|point| format!("mount {}", point.display())));
        let records = std::fs::read_dir(&directory).into_iter().flatten().flatten();
        found.extend(records.map(|record| format!("record {}", record.path().display())));
        found
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let group = nix::unistd::Pid::from_raw(self.0.id().cast_signed());
        let _ended = nix::sys::signal::killpg(group, nix::sys::signal::SIGKILL);
        let _reaped = self.0.wait();
    }
}
