//! The results that other work reads, or will read when it starts or is retried. They stay although they are released.

use std::collections::BTreeSet;

use api::job_state::JobState;
use api::{dependency, files};
use apiserver_core::job_lookup;
use apiserver_core::model::bundle::{Bundle, Id};
use apiserver_core::model::object::Object;
use apiserver_core::model::workload::{self, Workload};
use apiserver_core::storage::handles::Handles;
use apiserver_core::storage::records::Record;
use proto::batch_v1::{CronJob, Job, JobDependency};

#[derive(Debug, Default)]
pub(super) struct Dependents {
    /// By `resultsId`.
    inputs: BTreeSet<String>,
    /// The names of the Jobs whose results a dependent has not recorded yet.
    awaited: BTreeSet<String>,
}

impl Dependents {
    pub fn add(&mut self, object: &dyn Object) {
        if let Some(workload) = Workload::of(object).filter(|_| !workload::is_finished(object)) {
            self.inputs.extend(files::inputs(workload.spec).map(str::to_owned));
        }
        if let Some(cron_job) = object.downcast_ref::<CronJob>() {
            let dependencies = dependency::of_template(cron_job);
            self.awaited.extend(dependencies.into_iter().filter(mounts_results).map(|on| on.name));
        }
        if let Some(job) = object.downcast_ref::<Job>() {
            self.add_job(job);
        }
    }

    pub fn add_job(&mut self, job: &Job) {
        if JobState::of(job) == JobState::Complete {
            return;
        }
        let (mounted, unmounted): (Vec<_>, Vec<_>) = dependency::of(job).into_iter().partition(mounts_results);
        let mut awaited: BTreeSet<String> = mounted.into_iter().map(|on| on.name).collect();
        let ignored: BTreeSet<String> =
            unmounted.into_iter().map(|on| on.name).filter(|name| !awaited.contains(name)).collect();
        // A history record may have the status of a dependency without its spec.
        for known in job.status.iter().flat_map(|status| &status.dependencies) {
            if !known.results_id.is_empty() && !ignored.contains(&known.name) {
                self.add_input(&known.results_id);
                awaited.remove(&known.name);
            }
        }
        self.awaited.append(&mut awaited);
    }

    pub fn add_input(&mut self, results_id: &str) {
        self.inputs.insert(results_id.to_owned());
    }

    /// Adds the results of the awaited Jobs that exist, and of their retries, which store them under other names.
    pub fn resolve(&mut self, handles: &Handles, namespace: &str) {
        for name in &self.awaited {
            let first = handles.cached(job_lookup::jobs(namespace, name));
            let mut attempts = job_lookup::live_retries(&handles.caches, namespace, name);
            attempts.extend(first.and_then(|job| job.decode().downcast::<Job>()));
            self.inputs.extend(attempts.iter().filter_map(files::results_id).map(str::to_owned));
        }
    }

    /// `group`: the results of one Job, which may have been retired.
    pub fn need(&self, group: &[Record<Bundle>]) -> bool {
        group.iter().any(|record| {
            self.inputs.contains(Id::of_key(&record.key).group) || self.awaited.contains(&record.value.name)
        })
    }
}

fn mounts_results(on: &JobDependency) -> bool {
    on.files != Some(false)
}

#[cfg(test)]
mod tests {
    use apiserver_core::model::bundle::key;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dependent_needs_its_inputs_from_its_creation_until_it_succeeds() {
        let value = Bundle { name: "map".into(), ..Bundle::default() };
        let results = [Record { key: key("ns", "id/0/pod"), value, revision: 1 }];
        for (condition, on, recorded, expected) in [
            ("Suspended", json!({"name": "map"}), "", true),
            ("Suspended", json!({"name": "map"}), "id", true),
            ("Failed", json!({"name": "map"}), "id", true),
            ("Failed", json!({"name": "map"}), "", true),
            ("Complete", json!({"name": "map"}), "id", false),
            ("Suspended", json!({"name": "map", "files": false}), "id", false),
            ("Suspended", json!({"name": "map"}), "an earlier run", false),
            ("Suspended", json!({"name": "other"}), "", false),
        ] {
            let job = json!({
                "metadata": {},
                "spec": {"dependsOn": [on]},
                "status": {
                    "conditions": [{"type": condition, "status": "True"}],
                    "dependencies": [{"name": on["name"], "resultsId": recorded}],
                },
            });
            let mut dependents = Dependents::default();
            dependents.add(&proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value);
            assert_eq!(dependents.need(&results), expected, "{job}");
        }
    }
}
