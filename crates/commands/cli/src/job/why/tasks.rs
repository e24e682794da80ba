//! The failed tasks of a sweep, with their parameters and causes.

use std::collections::BTreeMap;

use api::indexes::of_pod_name;
use api::parameters::Row;
use proto::batch_v1::Job;
use proto::raftsman_v1::JobExplanation;
use serde_json::{Value, json};

use crate::connection::Session;
use crate::files::parameters::{Table, failed_indexes, task};
use crate::job::watch::{INDEXES_PER_LIST, cause, pods_of};

pub const TEXT_MAX: usize = 20;
pub const JSON_MAX: usize = 1000;

pub struct Tasks {
    rows: BTreeMap<i32, Option<Row>>,
    /// The first failed indexes, and their causes if those are known.
    failed: Vec<(i32, Option<String>)>,
    failed_count: i64,
    pub notice: String,
}

impl Tasks {
    /// `None` if the Job has no table.
    pub async fn read(session: &Session, job: &Job, explained: &JobExplanation, limit: usize) -> Option<Tasks> {
        let (mut table, all) = (Table::of(session, job)?, failed_indexes(job));
        let mut failed = Vec::new();
        for indexes in Vec::from_iter(all.iter().take(limit)).chunks(INDEXES_PER_LIST) {
            // Without Pods, the Job's status still has some causes.
            let pods = pods_of(session, job, indexes).await.unwrap_or_default();
            failed.extend(
                indexes.iter().map(|&index| (index, cause(job, index, &pods).as_ref().map(api::why::describe))),
            );
        }
        let pods =
            explained.failures.iter().flat_map(|it| it.failure.iter().map(|it| &it.last_pod).chain([&it.log_pod]));
        let wanted = pods.filter_map(|pod| of_pod_name(pod)).chain(all.iter().take(limit));
        let mut rows: BTreeMap<i32, Option<Row>> = wanted.map(|index| (index, None)).collect();
        for (index, row) in &mut rows {
            *row = table.row(*index).await;
        }
        Some(Tasks { rows, failed, failed_count: all.len(), notice: table.notice().unwrap_or_default() })
    }

    fn row(&self, index: i32) -> Option<&Row> {
        self.rows.get(&index)?.as_ref()
    }

    pub fn of_pod(&self, pod: &str) -> Option<&Row> {
        self.row(of_pod_name(pod)?)
    }

    pub fn lines(&self) -> Vec<String> {
        if self.failed.is_empty() {
            return Vec::new();
        }
        let mut lines = vec![String::new(), format!("Failed tasks ({}):", self.failed_count)];
        for (index, cause) in &self.failed {
            let cause = cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
            lines.push(format!("  {}{cause}", task(*index, self.row(*index))));
        }
        let more = self.failed_count - self.failed.len() as i64;
        lines.extend((more > 0).then(|| format!("  and {more} more; -o json lists up to {JSON_MAX}")));
        lines
    }

    pub fn add_to_json(&self, explanation: &mut Value) {
        let object = |row: Option<&Row>| row.map_or(Value::Null, |row| row.iter().cloned().collect());
        for group in explanation["failures"].as_array_mut().into_iter().flatten() {
            group["parameters"] = object(group["lastPod"].as_str().and_then(|pod| self.of_pod(pod)));
        }
        let failed = self.failed.iter();
        explanation["failedTasks"] = failed
            .map(|(index, cause)| json!({"index": index, "parameters": object(self.row(*index)), "cause": cause}))
            .collect();
        explanation["failedTaskCount"] = json!(self.failed_count);
        explanation["parametersNotice"] = json!(self.notice);
    }
}
