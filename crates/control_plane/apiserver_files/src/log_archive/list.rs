//! Lists the container runs of a Job, from its Pods, its nodes and the archive.

use std::collections::{BTreeMap, BTreeSet};

use api::log_run::{self, has_failed};
use api::meta::Object;
use api::selector::LabelSelector;
use api::status::{self, StatusError};
use apiserver_core::agents::log_request;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{pods, resource_of};
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};
use proto::raftsman_v1::{ListLogRunsResponse, LogRun, LogRunFilter, PeerLogListRequest};

use super::coverage::{self, Listed};
use super::name;
use super::sources::LogArchive;

const LIMIT_DEFAULT: u32 = 500;
pub const LIMIT_MAX: u32 = 2000;
/// Of a page token and of the filter's names.
const TEXT_BYTES_MAX: usize = 512;

/// Selects a page of runs.
#[derive(Clone, Debug, Default)]
pub struct Runs {
    pub filter: LogRunFilter,
    /// 0 means 500. More than 2000 means 2000.
    pub limit: u32,
    /// The `next_page` of the previous page.
    pub page: String,
}

impl LogArchive {
    /// A page of the runs of a Job, or of the Job in a record, which the caller has been allowed to get.
    ///
    /// # Errors
    /// 400; 403 without `get pods/log`; 404 if the namespace is gone.
    pub async fn list(&self, ctx: &RequestContext, job: &Job, runs: Runs) -> Result<ListLogRunsResponse, StatusError> {
        let Runs { filter, limit, page } = runs;
        self.authorize(ctx, job.namespace(), &filter.pod)?;
        if [&page, &filter.pod, &filter.container].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(status::bad_request(format!(
                "page, pod and container may have at most {TEXT_BYTES_MAX} bytes"
            )));
        }
        self.handles.caches.consistent().await?;
        let request = PeerLogListRequest {
            namespace_uid: self.namespace_uid_of(job)?,
            job_uid: job.uid().to_owned(),
            filter: Some(filter.clone()),
            limit: if limit == 0 { LIMIT_DEFAULT } else { limit.min(LIMIT_MAX) },
            after: page,
            indexes: String::new(),
        };
        let mut page = Page::new(&request);
        let pods = self.pods_of(job, &filter.pod);
        let live: Vec<LogRun> = pods.iter().flat_map(runs_of).collect();
        // A node has the last two runs, so a slow archive need not delay the most common request.
        let is_on_node = !filter.pod.is_empty() && !live.is_empty() && live.iter().all(|run| run.run < 2);
        page.add(live);
        if !is_on_node {
            self.add_stored(job, &mut page).await;
            if self.may_have_deleted_pods(job, pods.len()) && !page.covers(job, &pods) {
                self.add_pending(job, &pods, &mut page).await;
            }
        }
        let is_whole = filter == LogRunFilter::default() && request.after.is_empty();
        let missing = page.pods_without_logs(job, &pods);
        let mut response = page.finish(&pods);
        if is_whole && response.next_page.is_empty() && response.warnings.is_empty() {
            response.pods_without_logs = missing.try_into().unwrap_or(u32::MAX);
        }
        Ok(response)
    }

    pub(super) fn namespace_uid_of(&self, job: &Job) -> Result<String, StatusError> {
        let missing = || status::not_found(apiserver_core::model::strategy::namespaces().info, job.namespace());
        self.handles.namespace_uid(job.namespace()).ok_or_else(missing)
    }

    /// The Job's Pods; only the one of this name unless that is empty.
    fn pods_of(&self, job: &Job, name: &str) -> Vec<Pod> {
        let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let selector = selector.and_then(|selector| LabelSelector::from_meta(Some(selector)).ok());
        let cache = self.handles.caches.kind(pods());
        let mut objects = match name {
            "" => cache.view(job.namespace(), 0).objects,
            name => cache.get(&api::meta::key_of(job.namespace(), name)).into_iter().collect(),
        };
        objects.retain(|pod| pod.mentions(job.uid()));
        objects.retain(|pod| selector.as_ref().is_none_or(|selector| selector.matches(&pod.labels())));
        let decoded = objects.iter().filter_map(|pod| pod.decode().downcast::<Pod>());
        decoded.filter(|pod| pod.controller().is_some_and(|owner| owner.uid == job.uid())).collect()
    }

    async fn add_stored(&self, job: &Job, page: &mut Page<'_>) {
        for stored in self.list_stored(job, page.request).await {
            // An orphan may have moved to another namespace.
            let located = |run| LogRun { archived: true, namespace: job.namespace().to_owned(), ..run };
            page.add(stored.runs.into_iter().map(located));
            page.end_at(stored.last);
            page.warnings.extend(stored.warnings);
        }
    }

    fn may_have_deleted_pods(&self, job: &Job, live_pods: usize) -> bool {
        let live = self.handles.caches.kind(resource_of::<Job>()).get(&job.key());
        live.is_none_or(|live| live.uid() != job.uid()) || live_pods < pods_started(job)
    }

    /// The runs that nodes have yet to upload, and the nodes that did not respond. `None` if no node can have any.
    pub(super) async fn pending(&self, job: &Job) -> Option<(Vec<LogRun>, Vec<String>)> {
        let nodes = self.handles.caches.kind(resource_of::<Node>()).view("", 0).objects;
        let lagging =
            nodes.iter().filter(|node| !node.decode().downcast_ref::<Node>().is_some_and(log_run::keeps_logs));
        let only: Option<Vec<&str>> =
            coverage::is_settled(job, self.handles.now()).then(|| lagging.map(|node| node.name()).collect());
        if only.as_ref().is_some_and(Vec::is_empty) {
            return None;
        }
        let (mut runs, silent) = self.agents.pending_logs(only.as_deref(), job.namespace(), job.uid()).await;
        runs.retain(|run| name::validate(run).is_ok());
        Some((runs, silent))
    }

    /// Adds the runs of deleted Pods that are not uploaded yet, and a warning if a node did not list them.
    async fn add_pending(&self, job: &Job, pods: &[Pod], page: &mut Page<'_>) {
        let Some((runs, silent)) = self.pending(job).await else { return };
        page.add(runs);
        // A run may have moved from its node to the archive in between. A source that has failed is not awaited twice.
        if page.warnings.is_empty() {
            self.add_stored(job, page).await;
        }
        if let Some(first) = silent.first().filter(|_| page.pods(pods) < pods_started(job)) {
            let count = silent.len();
            page.warnings.insert(format!(
                "{count} node(s), such as {first}, did not list the logs that they have yet to upload"
            ));
        }
    }
}

/// How many Pods the Job may have had, as far as its status tells.
fn pods_started(job: &Job) -> usize {
    let counts = job.status.iter().flat_map(|status| [status.succeeded, status.failed, status.active]);
    counts.map(|count| usize::try_from(count).unwrap_or(0)).sum()
}

/// The runs that a Pod's node keeps: the last two of each container that has started.
pub fn runs_of(pod: &Pod) -> Vec<LogRun> {
    let statuses = pod.status.iter().flat_map(|all| all.init_container_statuses.iter().chain(&all.container_statuses));
    let mut runs = Vec::new();
    for status in statuses.filter(|status| !status.container_id.is_empty()) {
        let latest = u32::try_from(status.restart_count).unwrap_or(0);
        for number in latest.saturating_sub(1)..=latest {
            let Some(mut run) = log_run::of(pod, &status.name, number) else { continue };
            let states = || [&status.state, &status.last_state].into_iter().flatten();
            let mut ends = states().filter_map(|state| state.terminated.as_ref());
            if let Some(end) = ends.find(|end| log_request::run_of(end) == Some(number)) {
                (run.started_at, run.finished_at) = (end.started_at, end.finished_at);
                (run.exit_code, run.reason) = (Some(end.exit_code), end.reason.clone());
                run.peak_memory_bytes = end.peak_memory_bytes;
                run.cpu_milliseconds = end.cpu_milliseconds;
            } else if number == latest {
                run.started_at = states().find_map(|state| state.running.as_ref()?.started_at);
            }
            runs.push(run);
        }
    }
    runs
}

/// Merges the runs of several sources into one page.
struct Page<'a> {
    request: &'a PeerLogListRequest,
    runs: BTreeMap<String, LogRun>,
    /// A source has runs after this key that it did not return.
    end: Option<String>,
    warnings: BTreeSet<String>,
}

impl<'a> Page<'a> {
    fn new(request: &'a PeerLogListRequest) -> Page<'a> {
        Page { request, runs: BTreeMap::new(), end: None, warnings: BTreeSet::new() }
    }

    /// A later source replaces an earlier one's description of a run, unless it knows less.
    fn add(&mut self, runs: impl IntoIterator<Item = LogRun>) {
        let filter = self.request.filter.clone().unwrap_or_default();
        for mut run in runs {
            let is_selected = (filter.pod.is_empty() || filter.pod == run.pod)
                && (filter.container.is_empty() || filter.container == run.container)
                && (filter.index.is_none() || filter.index == run.index)
                && (!filter.failed || has_failed(&run));
            let key = name::key(&run);
            if let Some(known) = self.runs.get(&key).filter(|_| run.end_reason.is_empty()) {
                run.end_reason.clone_from(&known.end_reason);
            }
            if is_selected && key > self.request.after && (run.exit_code.is_some() || !self.runs.contains_key(&key)) {
                self.runs.insert(key, run);
            }
        }
    }

    fn end_at(&mut self, last: String) {
        if !last.is_empty() && self.end.as_ref().is_none_or(|end| last < *end) {
            self.end = Some(last);
        }
    }

    fn covers(&self, job: &Job, live: &[Pod]) -> bool {
        let (filter, runs) = (self.request.filter.clone().unwrap_or_default(), self.runs.values().collect());
        let (after, end) = (self.request.after.as_str(), self.end.as_deref().unwrap_or_default());
        Listed { filter, after, end, runs, live }.covers(job)
    }

    /// How many Pods exist or have a run.
    fn pods(&self, live: &[Pod]) -> usize {
        let listed = self.runs.values().map(|run| run.pod_uid.as_str());
        listed.chain(live.iter().map(Object::uid)).collect::<BTreeSet<_>>().len()
    }

    /// How many of the Pods that the Job has counted neither exist nor have a run.
    fn pods_without_logs(&self, job: &Job, live: &[Pod]) -> usize {
        let uncounted = live.iter().filter(|pod| log_run::is_uncounted(pod)).count();
        (log_run::counted_pods(job) + uncounted).saturating_sub(self.pods(live))
    }

    fn finish(mut self, live: &[Pod]) -> ListLogRunsResponse {
        let limit = self.request.limit as usize;
        if self.runs.len() > limit {
            self.end_at(self.runs.keys().nth(limit - 1).cloned().unwrap_or_default());
        }
        let live: BTreeSet<&str> = live.iter().map(Object::uid).collect();
        let within = self.runs.into_iter().take_while(|(key, _)| self.end.as_ref().is_none_or(|end| key <= end));
        let mut runs: Vec<LogRun> =
            within.map(|(_, run)| LogRun { pod_exists: live.contains(run.pod_uid.as_str()), ..run }).collect();
        runs.sort_by_cached_key(|run| {
            let (created, started) = (api::time::opt(&run.pod_created_at), api::time::opt(&run.started_at));
            (run.index, created, run.pod.clone(), !run.init, started, run.run)
        });
        ListLogRunsResponse {
            job_uid: self.request.job_uid.clone(),
            runs,
            next_page: self.end.unwrap_or_default(),
            warnings: self.warnings.into_iter().collect(),
            pods_without_logs: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_pod_does_not_hide_a_lost_log() {
        let pod = |phase: &str| Pod {
            metadata: Some(proto::meta_v1::ObjectMeta { uid: phase.into(), ..Default::default() }),
            status: Some(proto::core_v1::PodStatus { phase: phase.into(), ..Default::default() }),
            ..Pod::default()
        };
        let status = Some(proto::batch_v1::JobStatus { failed: 1, active: 1, ..Default::default() });
        let job = Job { status, ..Job::default() };
        let request = PeerLogListRequest::default();
        assert_eq!(Page::new(&request).pods_without_logs(&job, &[pod("Running")]), 1);
        assert_eq!(Page::new(&request).pods_without_logs(&job, &[pod("Running"), pod("Failed")]), 0);
    }

    #[test]
    fn pages_return_each_run_of_overlapping_sources_once() {
        let run = |index| LogRun { index: Some(index), exit_code: Some(0), ..LogRun::default() };
        let sources = [vec![0, 1, 2, 3, 9], vec![3, 4, 8], vec![5, 6, 7]];
        for limit in 1..=11 {
            let (mut request, mut listed) = (PeerLogListRequest { limit, ..Default::default() }, Vec::new());
            loop {
                let mut page = Page::new(&request);
                for source in &sources {
                    let mut runs: Vec<_> = source.iter().copied().map(run).collect();
                    runs.retain(|run| name::key(run) > request.after);
                    if runs.len() > limit as usize {
                        runs.truncate(limit as usize);
                        page.end_at(name::key(runs.last().unwrap()));
                    }
                    page.add(runs);
                }
                let response = page.finish(&[]);
                assert!(response.runs.len() <= limit as usize);
                listed.extend(response.runs.iter().filter_map(|run| run.index));
                if response.next_page.is_empty() {
                    break;
                }
                request.after = response.next_page;
            }
            assert_eq!(listed, (0..10).collect::<Vec<_>>(), "{limit}");
        }
    }
}
