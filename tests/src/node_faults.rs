//! Makes the host of a simulated node fail. See docs/internals/simulation.md.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

/// The file from which a simulated agent reads its faults. It is beside the data directory, so a power loss spares it.
pub struct FaultFile(PathBuf);

impl FaultFile {
    pub fn of(data_dir: &Path) -> FaultFile {
        FaultFile(data_dir.with_extension("faults"))
    }

    /// Creates the file if it is missing, and returns the agent's environment variable.
    pub fn env(&self) -> (&'static str, PathBuf) {
        self.update(|_| {});
        ("SIMULATED_FAULTS", self.0.clone())
    }

    /// While this is on, each new container exits with 1 after 100 ms.
    pub fn fail_pods(&self, is_on: bool) {
        self.update(|faults| faults["fails_pods"] = json!(is_on));
    }

    /// While this is on, no container can be created.
    pub fn fail_starts(&self, is_on: bool) {
        self.update(|faults| faults["fails_starts"] = json!(is_on));
    }

    /// The Pod's containers exit with 1 within 500 ms.
    pub fn fail_pod(&self, pod: &Value) {
        self.push("failed_pods", pod["metadata"]["uid"].clone());
    }

    /// Ends all containers now, which the next agent finds out. The current one must have ended.
    pub fn add_outage(&self, is_clean: bool) {
        let at = Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).expect("the boot clock exists"));
        self.push("outages", json!({"at": at, "is_clean": is_clean}));
    }

    fn push(&self, list: &str, item: Value) {
        self.update(|faults| faults[list].as_array_mut().expect("it is a list").push(item));
    }

    fn update(&self, change: impl FnOnce(&mut Value)) {
        let stored = fs::read(&self.0).map(|bytes| serde_json::from_slice(&bytes).expect("it is JSON"));
        let mut faults = stored.unwrap_or_else(|_| json!({"failed_pods": [], "outages": []}));
        change(&mut faults);
        let new = self.0.with_extension("new");
        fs::write(&new, faults.to_string()).and_then(|()| fs::rename(&new, &self.0)).expect("the file is writable");
    }
}

/// The running Pods on other nodes whose gang has a running Pod on `node`, except in gangs with the disruption mode `single`.
pub fn survivors<'a>(jobs: &[Value], pods: &'a [Value], node: &str) -> Vec<&'a Value> {
    let is_coupled = |job: &&Value| {
        let scheduling = &job["spec"]["scheduling"];
        scheduling["schedulingPolicy"]["gang"].is_object() && scheduling["disruptionMode"]["single"].is_null()
    };
    let of_gang = |job: &Value| {
        let members = pods.iter().filter(|pod| pod["metadata"]["ownerReferences"][0]["uid"] == job["metadata"]["uid"]);
        let running = members.filter(|pod| pod["status"]["phase"] == "Running");
        let (lost, others): (Vec<_>, Vec<_>) = running.partition(|pod| pod["spec"]["nodeName"] == node);
        if lost.is_empty() { lost } else { others }
    };
    jobs.iter().filter(is_coupled).flat_map(of_gang).collect()
}
