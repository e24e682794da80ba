//! The Jobs whose files wait on a node for room on the servers.

use std::collections::BTreeSet;

use api::cause::{CauseType, Diagnosed};
use api::meta::Object;
use apiserver_core::model::resource;
use apiserver_core::storage::cache::Caches;
use proto::core_v1::Pod;

const JOBS_MAX: usize = 100;

/// As `NAMESPACE/NAME`. It decodes only the Pods that store their files.
pub(super) fn jobs(caches: &Caches) -> Vec<String> {
    let pods = caches.kind(resource::pods()).view("", 0).objects;
    let storing = pods.iter().filter(|pod| !pod.holds_resources && pod.field("status.phase") == "Running");
    let jobs: BTreeSet<String> = storing.filter_map(|pod| waiting_job(&pod.decode().downcast::<Pod>()?)).collect();
    jobs.into_iter().take(JOBS_MAX).collect()
}

fn waiting_job(pod: &Pod) -> Option<String> {
    let job = pod.controller()?;
    let storing = api::why::files::storing(pod.status.as_ref()?)?;
    storing.diagnosis().has(CauseType::FilesFull).then(|| format!("{}/{}", pod.namespace(), job.name))
}
