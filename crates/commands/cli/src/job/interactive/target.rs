//! Which task and container the command line means.

use api::indexes::{self, Indexes};
use api::meta::Object;
use exit_code::Failure;
use proto::batch_v1::Job;

use crate::job::command::pod_spec;
use crate::job::logs::require_container;

const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// How many indexes an error lists.
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub struct TargetArgs {
    /// The Job. Its name means its latest retry
    #[arg(value_parser = crate::name::job)]
    pub name: String,
    /// The task of an array [default: the only unfinished one]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub index: Option<i32>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    #[error("has {count} unfinished tasks; choose one with --index, such as {examples}")]
    Missing { count: i64, examples: String },
    #[error("has no task {0}; --index must be from 0 to {1}")]
    OutOfRange(i32, i32),
    #[error("is not an array; omit --index")]
    NotIndexed,
    #[error("runs several Pods without indexes; name one to `kubectl exec`, `attach` or `port-forward`")]
    Ambiguous,
}

/// `None`: any Pod of the Job is the task's, or no task is left.
pub fn index(job: &Job, asked: Option<i32>) -> Result<Option<i32>, IndexError> {
    let Some(spec) = &job.spec else { return Ok(None) };
    if !indexes::is_indexed(spec) {
        let succeeded = job.status.as_ref().map_or(0, |status| status.succeeded);
        let remaining = spec.completions.map_or(i32::MAX, |completions| completions - succeeded);
        return match asked {
            Some(_) => Err(IndexError::NotIndexed),
            None if remaining.min(spec.parallelism.unwrap_or(1)) > 1 => Err(IndexError::Ambiguous),
            None => Ok(None),
        };
    }
    let completions = spec.completions.unwrap_or(1);
    let unfinished = succeeded(job).union(&failed(job)).union(&skipped(job)).missing(completions);
    match asked {
        Some(index) if index >= completions => Err(IndexError::OutOfRange(index, completions - 1)),
        None if unfinished.len() > 1 => {
            let examples: Vec<String> = unfinished.iter().take(EXAMPLES_MAX).map(|index| index.to_string()).collect();
            Err(IndexError::Missing { count: unfinished.len(), examples: examples.join(", ") })
        }
        asked => Ok(asked.or(unfinished.iter().next())),
    }
}

pub fn succeeded(job: &Job) -> Indexes {
    known(job, job.status.as_ref().map_or("", |status| &status.completed_indexes))
}

pub fn failed(job: &Job) -> Indexes {
    known(job, job.status.as_ref().map_or("", |status| status.failed_indexes()))
}

pub fn skipped(job: &Job) -> Indexes {
    known(job, job.status.as_ref().map_or("", |status| &status.skipped_indexes))
}

fn known(job: &Job, text: &str) -> Indexes {
    Indexes::known(text, job.spec.as_ref().and_then(|spec| spec.completions).unwrap_or(1))
}

/// The container's name. Its default is the same as in kubectl.
pub fn container(job: &Job, asked: Option<&str>) -> Result<String, Failure> {
    if let Some(name) = asked.filter(|name| !name.is_empty()) {
        return require_container(job, name).map(|()| name.to_owned());
    }
    let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.metadata.as_ref());
    let annotated = template.and_then(|meta| meta.annotations.get(DEFAULT_CONTAINER));
    let mut names = pod_spec(job).into_iter().flat_map(|spec| &spec.containers).map(|container| &container.name);
    let default = names.clone().find(|name| Some(*name) == annotated).or(names.next());
    default.cloned().ok_or_else(|| Failure::Failed(format!("Job {} has no container", job.name())))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(spec: &Value, status: &Value) -> Job {
        proto::json::decode::<Job>(json!({"spec": spec, "status": status}).to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn an_array_needs_an_index_unless_one_task_is_unfinished() {
        let spec = json!({"completionMode": "Indexed", "completions": 4});
        let several = job(&spec, &json!({"completedIndexes": "0,2"}));
        assert_eq!(index(&several, None), Err(IndexError::Missing { count: 2, examples: "1, 3".to_owned() }));
        assert_eq!(index(&several, Some(3)), Ok(Some(3)));
        assert_eq!(index(&several, Some(4)), Err(IndexError::OutOfRange(4, 3)));
        let one = job(&spec, &json!({"completedIndexes": "0", "failedIndexes": "1", "skippedIndexes": "2"}));
        assert_eq!(index(&one, None), Ok(Some(3)));
    }

    #[test]
    fn pods_without_indexes_are_told_apart_only_if_one_runs_at_a_time() {
        let parallel = json!({"completions": 3, "parallelism": 2});
        assert_eq!(index(&job(&parallel, &json!({})), None), Err(IndexError::Ambiguous));
        assert_eq!(index(&job(&parallel, &json!({"succeeded": 2})), None), Ok(None));
        assert_eq!(index(&job(&json!({}), &json!({})), Some(0)), Err(IndexError::NotIndexed));
    }
}
