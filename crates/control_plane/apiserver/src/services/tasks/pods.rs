//! The existing Pods of a Job and its retries, from the watch cache. A Pod is decoded only when its task is requested.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::indexes::{INDEX, Indexes};
use api::meta::Object;
use api::selector::LabelSelector;
use api::tasks::attempts::PodRuns;
use apiserver_core::model::resource::pods;
use apiserver_core::storage::cache::CachedObject;
use apiserver_files::log_archive::list::runs_of;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::raftsman_v1::{ContainerUsage, UsageRequest};

use crate::registry::Registry;

/// Running Pods whose usage one request asks for.
pub(super) const MEASURED_MAX: usize = 200;
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The names of a Job's Pods and retries begin with at least this many bytes of its own name.
const NAME_STEM: usize = 36;

/// The runs of Pods, by the UID of the Pod.
pub(super) type ByUid = HashMap<String, PodRuns>;

/// A Pod that has not been decoded.
pub(super) struct Cached {
    object: Arc<CachedObject>,
    /// It belongs to the last of the Jobs.
    is_latest: bool,
}

impl Cached {
    pub fn phase(&self) -> &str {
        self.object.field("status.phase")
    }

    /// A running Pod rarely changes, so this is about the order in which Pods started.
    pub fn revision(&self) -> i64 {
        self.object.revision()
    }

    pub fn decode(&self) -> Option<Pod> {
        self.object.decode().downcast()
    }
}

/// By completion index, which is 0 in a Job that is not Indexed.
pub(super) struct Pods(BTreeMap<u32, Vec<Cached>>);

impl Pods {
    /// `jobs` are attempts of one Job, oldest first.
    pub fn of(registry: &Registry, jobs: &[Job]) -> Pods {
        let mut by_index: BTreeMap<u32, Vec<Cached>> = BTreeMap::new();
        let Some(latest) = jobs.last() else { return Pods(by_index) };
        // With a selector of its own, a Job may have adopted Pods of any name.
        let manual = latest.spec.as_ref().filter(|spec| spec.manual_selector == Some(true));
        let selector = manual.and_then(|spec| LabelSelector::from_meta(spec.selector.as_ref()).ok());
        let stem = api::meta::cut(api::retry::known_as(latest), NAME_STEM).trim_end_matches(['-', '.']);
        let prefix = api::meta::key_of(latest.namespace(), if manual.is_some() { "" } else { stem });
        for object in registry.caches.kind(pods()).prefixed(&prefix) {
            let labels = object.labels();
            let owner = match &selector {
                Some(selector) if selector.matches(&labels) => {
                    let pod = object.decode().downcast::<Pod>();
                    pod.and_then(|pod| Some(pod.controller()?.uid.clone()))
                }
                _ => labels.get(api::job_state::CONTROLLER_UID).cloned(),
            };
            let Some(job) = jobs.iter().find(|job| Some(job.uid()) == owner.as_deref()) else { continue };
            let index = labels.get(INDEX).and_then(|index| index.parse().ok()).unwrap_or(0);
            by_index.entry(index).or_default().push(Cached { object, is_latest: job.uid() == latest.uid() });
        }
        Pods(by_index)
    }

    pub fn get(&self, index: u32) -> &[Cached] {
        self.0.get(&index).map_or(&[], Vec::as_slice)
    }

    pub fn all(&self) -> impl Iterator<Item = &Cached> {
        self.0.values().flatten()
    }

    /// The indexes with a Pod of the last Job that runs or has succeeded.
    pub fn started(&self) -> Indexes {
        let has_started = |pod: &Cached| pod.is_latest && ["Running", "Succeeded"].contains(&pod.phase());
        self.0.iter().filter(|(_, pods)| pods.iter().any(has_started)).map(|(index, _)| index.cast_signed()).collect()
    }
}

/// The Pod's runs, as its node will archive them.
pub(super) fn runs(pod: &Pod) -> PodRuns {
    let mut runs = runs_of(pod);
    let status = pod.status.as_ref();
    let is_active = status.is_none_or(|status| !["Succeeded", "Failed"].contains(&status.phase.as_str()));
    if let Some(reason) = status.map(|status| &status.reason).filter(|reason| !is_active && !reason.is_empty()) {
        runs.iter_mut().filter(|run| !run.init).for_each(|run| run.reason.clone_from(reason));
    }
    PodRuns::new(runs, is_active)
}

/// Adds the current figures of the oldest running Pods. Returns whether that was all of them.
pub(super) async fn measure(registry: &Registry, pods: &mut ByUid) -> bool {
    let mut running = Vec::from_iter(pods.values().map(PodRuns::running).filter(|runs| !runs.is_empty()));
    running.sort_by_key(|runs| (api::time::opt(&runs[0].started_at), runs[0].index));
    let is_all = running.len() <= MEASURED_MAX;
    let mut nodes: HashMap<String, UsageRequest> = HashMap::new();
    for run in running.into_iter().take(MEASURED_MAX).flatten() {
        let container =
            ContainerUsage { pod_uid: run.pod_uid.clone(), container: run.container.clone(), ..Default::default() };
        nodes.entry(run.node.clone()).or_default().containers.push(container);
    }
    for sample in registry.samples(nodes, USAGE_TIMEOUT).await {
        if let Some(pod) = pods.get_mut(&sample.pod_uid) {
            pod.add_sample(&sample);
        }
    }
    is_all
}
