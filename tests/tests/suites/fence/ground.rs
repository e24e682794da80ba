//! A control plane with agents that live and die apart from it, and Pods that write down when they lived.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tests::cluster::Client;
use tests::members::{Members, Program, Setup};
use tests::patience::{eventually, seconds};

/// One member, what its agents need, and its admin.
pub struct Ground {
    pub members: Members,
    pub client: Client,
}

impl Ground {
    /// Starts the member with more flags; no agent yet.
    pub fn start(nodes: &[&str], flags: &[&str]) -> Ground {
        Ground::start_with(false, nodes, flags)
    }

    /// The same with a wire to agents that are away, which can be cut.
    pub fn with_network(nodes: &[&str], flags: &[&str]) -> Ground {
        Ground::start_with(true, nodes, flags)
    }

    fn start_with(network: bool, nodes: &[&str], flags: &[&str]) -> Ground {
        let [nodes, flags] = [nodes, flags].map(|texts| texts.iter().map(ToString::to_string).collect());
        let members = Members::start_with(Setup { count: 1, nodes, flags, network, ..Setup::of(Program::Server) });
        let client = members.admin(0, "default");
        Ground { members, client }
    }

    /// Cuts whoever is away off.
    pub fn cut_off(&self) {
        self.members.network().cut_off(self.members.count());
    }

    /// Marks a node as one of those that a Job may use.
    pub fn label(&self, node: &str, pool: &str) {
        self.client.patch("node", node, &serde_json::json!({"metadata": {"labels": {"pool": pool}}}));
    }

    /// Creates a Job of one completion on the nodes of a pool, whose Pod lives until the Job is told to end.
    pub fn create(&self, name: &str, pool: &str, pod: serde_json::Value) -> Diary {
        let diary = Diary { folder: self.members.folder().join(format!("diary-{name}")) };
        std::fs::create_dir(&diary.folder).unwrap();
        let mut spec = serde_json::json!({
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "nodeSelector": {"pool": pool},
            "containers": [{"name": "main", "image": "any", "command": ["/bin/sh", "-c", diary.script()],
                "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]}],
        });
        for (field, value) in pod.as_object().unwrap() {
            spec[field] = value.clone();
        }
        let job = serde_json::json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
            "spec": {"backoffLimit": 6, "template": {"spec": spec}},
        });
        self.client.create(&job);
        diary
    }

    /// What a node's condition Ready says.
    pub fn ready(&self, node: &str) -> String {
        readiness(&self.client.get("node", node))
    }

    pub fn wait_ready(&self, node: &str) {
        self.client.wait_for("node", node, seconds(60), |node| readiness(node) == "True with 0 taints");
    }

    /// The Pods of a Job, the oldest first.
    pub fn pods(&self, job: &str) -> Vec<serde_json::Value> {
        let mut pods = self.client.list("pods", &format!("job-name={job}"));
        pods.sort_by_key(|pod| pod["metadata"]["creationTimestamp"].as_str().unwrap_or_default().to_owned());
        pods
    }
}

fn readiness(node: &serde_json::Value) -> String {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.find(|condition| condition["type"] == "Ready");
    let taints = node["spec"]["taints"].as_array().map_or(0, Vec::len);
    format!("{} with {taints} taints", ready.map_or("-", |ready| ready["status"].as_str().unwrap_or("-")))
}

/// Tolerates an unreachable node for so long.
pub fn tolerates(seconds: u32) -> serde_json::Value {
    serde_json::json!({"tolerations": [{"key": "node.kubernetes.io/unreachable", "operator": "Exists",
        "effect": "NoExecute", "tolerationSeconds": seconds}]})
}

/// Where the Pods of a Job write down when they lived: a file for each run of a container, a line each half second.
pub struct Diary {
    folder: PathBuf,
}

/// One run of one container.
#[derive(Clone, Debug)]
pub struct Life {
    pub pod: String,
    /// Held open by its shell.
    file: PathBuf,
    pub begun: f64,
    /// The last sign of life.
    pub seen: f64,
}

impl Diary {
    fn script(&self) -> String {
        let folder = self.folder.display();
        format!(
            "exec 3> {folder}/$POD.$(date +%s%N); \
             while [ ! -e {folder}/end ]; do date +%s.%N >&3; sleep 0.5; done; date +%s.%N >&3"
        )
    }

    /// Lets the Pods end.
    pub fn end(&self) {
        std::fs::write(self.folder.join("end"), "").unwrap();
    }

    /// All runs so far, the oldest first.
    pub fn lives(&self) -> Vec<Life> {
        let mut lives: Vec<Life> =
            std::fs::read_dir(&self.folder).unwrap().flatten().filter_map(|entry| read(&entry.path())).collect();
        lives.sort_by(|a, b| a.begun.total_cmp(&b.begun));
        lives
    }

    /// Waits for the run of this number, from 0.
    #[track_caller]
    pub fn wait_for(&self, number: usize, limit: Duration) -> Life {
        eventually(limit, || {
            let lives = self.lives();
            lives.get(number).cloned().ok_or_else(|| format!("{} runs in {}", lives.len(), self.folder.display()))
        })
    }
}

fn read(path: &Path) -> Option<Life> {
    let (pod, _) = path.file_name()?.to_str()?.rsplit_once('.')?;
    let text = std::fs::read_to_string(path).ok()?;
    let mut times = text.lines().filter_map(|line| line.parse::<f64>().ok());
    let begun = times.next()?;
    let seen = times.next_back().unwrap_or(begun);
    Some(Life { pod: pod.to_owned(), file: path.to_owned(), begun, seen })
}

impl Life {
    pub fn is_running(&self) -> bool {
        let identity = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let own = identity(&self.file).expect("nobody removes it");
        // A process that has ended has no files open.
        let mut processes = std::fs::read_dir("/proc").unwrap().flatten();
        processes.any(|process| identity(&process.path().join("fd/3")) == Some(own))
    }

    #[track_caller]
    pub fn wait_for_end(&self, limit: Duration) {
        eventually(limit, || if self.is_running() { Err(format!("{self:?} lives")) } else { Ok(()) });
    }
}

/// Seconds since 1970.
pub fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// A time of day, for people.
pub fn clock(at: f64) -> String {
    let of_day = at.rem_euclid(86_400.0);
    format!("{:02}:{:02}:{:06.3}", (of_day / 3600.0) as u32, (of_day / 60.0) as u32 % 60, of_day % 60.0)
}
