//! Tells a user who waits for Jobs why their Pods cannot start.

use std::collections::HashSet;

use api::meta::Object;
use api::why::obstacle::{self, Notice};
use exit_code::output::advice;
use proto::batch_v1::Job;

use crate::workload::delivery::report;

/// Warns once about each obstacle of each Job, and again if its remedy changes.
#[derive(Default)]
pub struct Warnings {
    /// UIDs with next steps.
    reported: HashSet<(String, String)>,
}

impl Warnings {
    /// `label` is the Job's name in the warning.
    pub fn check(&mut self, job: &Job, label: &str) {
        if let Some(notice) = obstacle::notice(job)
            && self.reported.insert((job.uid().to_owned(), notice.next_step.clone()))
        {
            report("Warning", &format!("Job {label} {}", describe(&notice)));
        }
    }
}

/// The obstacle and its remedy. The text continues "Job NAME".
pub fn describe(notice: &Notice) -> String {
    format!("{}. {}", notice.line.trim_end_matches('.'), advice(&notice.next_step))
}
