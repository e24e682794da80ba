//! Selects the Jobs of a namespace that can matter to a retry, so that the others are not decoded.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use api::meta::Object;
use api::{dependency, retry};
use apiserver_core::storage::cache::CachedObject;
use bytes::Bytes;
use prost::Message;
use proto::batch_v1::Job;

const RETRY_OF: &str = "status.retryOf";

/// The places where a Job can have dependencies. Decoding skips the rest.
#[derive(Clone, PartialEq, Message)]
struct Outline {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Annotations>,
    #[prost(message, optional, tag = "2")]
    spec: Option<Dependencies>,
    #[prost(message, optional, tag = "3")]
    status: Option<Dependencies>,
}

#[derive(Clone, PartialEq, Message)]
struct Annotations {
    #[prost(btree_map = "string, bytes", tag = "12")]
    entries: BTreeMap<String, Bytes>,
}

/// `spec.dependsOn` and `status.dependencies` have the same field number.
#[derive(Clone, PartialEq, Message)]
struct Dependencies {
    #[prost(bytes = "bytes", repeated, tag = "1000")]
    entries: Vec<Bytes>,
}

fn has_dependencies(job: &CachedObject) -> bool {
    let Outline { metadata, spec, status } = Outline::decode(job.raw().clone()).unwrap_or_default();
    spec.iter().chain(&status).any(|list| !list.entries.is_empty())
        || metadata.is_some_and(|annotations| annotations.entries.contains_key(dependency::ANNOTATION))
}

fn is_name_reused(retry: &CachedObject) -> bool {
    let annotations = Outline::decode(retry.raw().clone()).unwrap_or_default().metadata.unwrap_or_default();
    annotations.entries.contains_key(retry::NAME_REUSED)
        && retry.decode().downcast_ref().is_some_and(retry::is_name_reused)
}

/// The names of the Jobs, and of those that they stand in for as retries.
pub(super) fn names(all: &[Arc<CachedObject>]) -> HashSet<&str> {
    let current = all.iter().filter(|job| !job.field(RETRY_OF).is_empty() && !is_name_reused(job));
    all.iter().map(|job| job.name()).chain(current.map(|job| job.field(RETRY_OF))).collect()
}

/// The Jobs by the names of their first attempts.
pub(super) fn attempts(all: &[Arc<CachedObject>]) -> HashMap<&str, Vec<&CachedObject>> {
    let mut attempts: HashMap<&str, Vec<&CachedObject>> = HashMap::new();
    for job in all {
        let first = Some(job.field(RETRY_OF)).filter(|first| !first.is_empty());
        attempts.entry(first.unwrap_or(job.name())).or_default().push(job);
    }
    attempts
}

/// The Jobs that have dependencies or occupy a retry's name, and the relatives of those and of `named`.
pub(super) fn select(all: &[Arc<CachedObject>], named: &Job) -> Vec<Job> {
    let occupies_name = |job: &CachedObject| retry::number_in(job.name()).is_some() && job.field(RETRY_OF).is_empty();
    let selected = all.iter().filter(|job| occupies_name(job) || has_dependencies(job));
    let mut jobs = selected.filter_map(|job| job.decode().downcast::<Job>()).collect();
    add_relatives(all, named, &mut jobs);
    jobs
}

/// Adds every attempt of `named`, of `jobs` and of their dependencies.
pub(super) fn add_relatives(all: &[Arc<CachedObject>], named: &Job, jobs: &mut Vec<Job>) {
    let mut wanted = HashSet::new();
    for job in jobs.iter().chain([named]) {
        wanted.extend([job.name(), retry::known_as(job)].map(str::to_owned));
        wanted.extend(retry::upstream_names(job));
    }
    let known: HashSet<String> = jobs.iter().map(|job| job.name().to_owned()).collect();
    let relatives = all.iter().filter(|job| wanted.contains(job.name()) || wanted.contains(job.field(RETRY_OF)));
    jobs.extend(relatives.filter(|job| !known.contains(job.name())).filter_map(|job| job.decode().downcast::<Job>()));
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::resource::resource_of;
    use serde_json::json;

    use super::*;

    #[test]
    fn unrelated_jobs_are_not_decoded() {
        let jobs = [
            json!({"metadata": {"name": "a"}}),
            json!({"metadata": {"name": "a-r1"}, "status": {"retryOf": "a"}}),
            json!({"metadata": {"name": "a-r2"}}),
            json!({"metadata": {"name": "b"}, "spec": {"dependsOn": [{"name": "a"}, {"name": "d"}]}}),
            json!({"metadata": {"name": "c", "annotations": {dependency::ANNOTATION: "b"}}}),
            json!({"metadata": {"name": "d"}}),
            json!({"metadata": {"name": "other"}}),
            json!({"metadata": {"name": "other-r1"}, "status": {"retryOf": "other"}}),
        ]
        .map(|job| proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value);
        let cache = |job: &Job| CachedObject::new(resource_of::<Job>(), job.name(), job.encode_to_vec().into(), 1);
        let selected = select(&jobs.each_ref().map(|job| Arc::new(cache(job).unwrap())), &jobs[0]);
        let mut names: Vec<&str> = selected.iter().map(Object::name).collect();
        names.sort_unstable();
        assert_eq!(names, ["a", "a-r1", "a-r2", "b", "c", "d"]);
    }
}
