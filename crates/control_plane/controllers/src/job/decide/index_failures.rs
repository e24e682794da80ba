//! The failure counts of indexes whose Pod goes away without a result.
//!
//! With backoffLimitPerIndex each Pod carries the number of failures before it, and passes it on to its replacement. A Pod that
//! is stopped by a suspension or a lower parallelism has no replacement yet, so the Job's status keeps the number.

use std::collections::BTreeMap;

use api::indexes::Indexes;
use api::proto::batch_v1::{JobIndexFailures, JobStatus};

use crate::cache::pod_view::{Failures, PodView};

pub(super) struct IndexFailures(BTreeMap<Failures, Indexes>);

impl IndexFailures {
    pub(super) fn of(status: &JobStatus) -> IndexFailures {
        let entry = |saved: &JobIndexFailures| {
            (Failures { counted: saved.counted, ignored: saved.ignored }, Indexes::known(&saved.indexes, i32::MAX))
        };
        IndexFailures(status.index_failures.iter().map(entry).collect())
    }

    pub(super) fn save(&mut self, pod: &PodView) {
        self.save_count(pod, pod.index_failures);
    }

    pub(super) fn save_count(&mut self, pod: &PodView, failures: Failures) {
        if let Some(index) = pod.index.filter(|_| failures != Failures::default()) {
            self.0.entry(failures).or_default().insert(index);
        }
    }

    /// The highest count that was saved for this index.
    pub(super) fn get(&self, index: i32) -> Failures {
        self.0.iter().rfind(|(_, indexes)| indexes.contains(index)).map(|(failures, _)| *failures).unwrap_or_default()
    }

    /// Writes the highest count of each index that is still `open`.
    pub(super) fn write(&self, status: &mut JobStatus, mut open: Indexes) {
        status.index_failures.clear();
        for (&Failures { counted, ignored }, indexes) in self.0.iter().rev() {
            let kept = indexes.common(&open);
            open = open.common(&kept.missing(i32::MAX));
            if !kept.is_empty() {
                status.index_failures.push(JobIndexFailures { indexes: kept.to_string(), counted, ignored });
            }
        }
    }
}
