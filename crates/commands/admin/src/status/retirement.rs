//! Retirement's part of the report.

use api::advice::Command;
use proto::raftsman_v1::RetirementState;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct Retirement {
    enabled: bool,
    pods: Option<u64>,
    jobs: Option<u64>,
}

impl Retirement {
    pub fn new(&RetirementState { enabled, pods, jobs, .. }: &RetirementState) -> Retirement {
        Retirement { enabled, pods: enabled.then_some(pods), jobs: enabled.then_some(jobs) }
    }

    /// The recommendation is not a warning, so that an upgrade does not make `status --strict` fail.
    pub fn describe(&self) -> String {
        match self.pods.zip(self.jobs) {
            Some((pods, jobs)) => format!("on, above {pods} finished Pods or {jobs} finished Jobs"),
            None => {
                let enable = Command::new("raftsman retirement enable");
                format!("off, so finished work fills the servers' memory; recommended: {enable}")
            }
        }
    }
}
