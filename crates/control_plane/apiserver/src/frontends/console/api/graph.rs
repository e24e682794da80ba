//! The Jobs that dependencies connect to one Job. [`api::upstream`] resolves each name to an attempt.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::meta::{Object, key_of};
use api::status::StatusError;
use api::{dependency, job_state, retry, upstream};
use apiserver_core::job_lookup;
use apiserver_core::storage::cache::CachedObject;
use proto::batch_v1::Job;
use proto::raftsman_v1::HistoryListRequest;

use super::call::{Call, decode};
use super::contract::responses;
use super::jobs::{self, JobRow, JobSummary};
use super::summaries::Table;
use crate::services::history;

const NODES_MAX: usize = 200;
/// The records of one name that are searched.
const RECORDS_MAX: u32 = 20;
const RECORDS_KEPT: Duration = Duration::from_secs(30);

responses!(
    /// The Jobs that are connected to one Job. A name stands for the attempt that the dependency refers to.
    pub(super) struct Graph {
        nodes: Vec<GraphNode>,
        edges: Vec<GraphEdge>,
        /// The number of connected Jobs. Above 200, `nodes` has only this Job and up to 199 direct neighbours.
        total: usize,
    }

    struct GraphNode {
        name: String,
        /// Absent if the name refers to no known Job.
        job: Option<JobRow>,
    }

    /// `to` depends on `from`. Both are names in `nodes`.
    struct GraphEdge {
        from: String,
        to: String,
        condition: String,
        /// Waiting, Partial, Met or Failed.
        state: String,
    }
);

/// The records that the graph has read, by name and the time by which they had ended.
#[derive(Default)]
pub(super) struct DeletedJobs(HashMap<(String, Option<api::time::Instant>), (Instant, Vec<Job>)>);

impl DeletedJobs {
    async fn find(
        &mut self,
        call: &Call,
        name: &str,
        until: Option<api::time::Instant>,
    ) -> Result<Vec<Job>, StatusError> {
        let key = (name.to_owned(), until);
        if let Some((_, jobs)) = self.0.get(&key) {
            return Ok(jobs.clone());
        }
        let request = HistoryListRequest {
            namespace: call.params.namespace.clone(),
            name: name.to_owned(),
            until_time: until.map(api::time::to_time),
            limit: RECORDS_MAX,
            ..HistoryListRequest::default()
        };
        let jobs: Vec<Job> = match history::list(call.registry(), &call.ctx, &request).await {
            Ok(page) => page.records.into_iter().filter_map(|record| record.job).collect(),
            Err(error) if matches!(error.code(), 400 | 403) => Vec::new(),
            Err(error) => return Err(error),
        };
        self.0.insert(key, (Instant::now(), jobs.clone()));
        Ok(jobs)
    }
}

fn latest(jobs: Vec<Job>, fits: impl Fn(&Job) -> bool) -> Option<Job> {
    jobs.into_iter().filter(|job| fits(job)).max_by_key(retry::order)
}

/// The attempts of each name.
struct Attempts<'a> {
    call: &'a Call,
    live: HashMap<&'a str, Vec<&'a Arc<CachedObject>>>,
    deleted: &'a mut DeletedJobs,
}

impl Attempts<'_> {
    fn live(&self, name: &str) -> Vec<Job> {
        self.live.get(name).into_iter().flatten().map(|object| decode(object)).collect()
    }

    /// The Job that `dependent` means by `name`.
    async fn upstream(&mut self, dependent: &Job, name: &str) -> Result<Option<Job>, StatusError> {
        let live = self.live(name);
        if let Some(job) = upstream::resolve(dependent, name, &live, []) {
            return Ok(Some(job.clone()));
        }
        // With `IndexComplete`, it may have ended after its dependent.
        for until in [job_state::ended_at(dependent), None] {
            if let Some(job) = upstream::resolve(dependent, name, [], &self.deleted.find(self.call, name, until).await?)
            {
                return Ok(Some(job.clone()));
            }
        }
        // A dependency that still waits can refer to a retired Job, but not to a deleted one.
        let retired = job_lookup::retired_attempt(self.call.registry(), dependent.namespace(), name);
        let is_meant = |job: &Job| {
            retired.as_ref().is_some_and(|entry| *entry.uid == *job.uid())
                && upstream::can_refer_to(dependent, upstream::recorded(dependent, name), job)
        };
        Ok(latest(self.deleted.find(self.call, name, None).await?, is_meant))
    }

    /// The latest attempt of `name` that depends on `parent`, if one does.
    async fn downstream(&mut self, parent: &Job, name: &str) -> Result<Option<Job>, StatusError> {
        let first = retry::known_as(parent);
        let live = self.live(first);
        let fits = |job: &Job| {
            dependency::of(job).iter().any(|on| on.name == first)
                && upstream::resolve(job, first, &live, [parent]).is_some_and(|meant| meant.uid() == parent.uid())
        };
        match latest(self.live(name), fits) {
            Some(job) => Ok(Some(job)),
            None => Ok(latest(self.deleted.find(self.call, name, None).await?, fits)),
        }
    }
}

pub(super) async fn compute(
    call: &Call,
    subject: &Job,
    table: &Table<JobSummary>,
    deleted: &mut DeletedJobs,
) -> Result<Graph, StatusError> {
    let (namespace, root) = (subject.namespace(), retry::known_as(subject));
    call.require::<Job>("list", "", namespace, "")?;
    deleted.0.retain(|_, (read, _)| read.elapsed() < RECORDS_KEPT);
    let snapshot = table.snapshot(call);
    let own = dependency::of(subject);
    let mut links: Vec<(&str, &str)> = own.iter().map(|on| (on.name.as_str(), root)).collect();
    let mut attempts = Attempts { call, live: HashMap::new(), deleted };
    for entry in snapshot.prefixed(&key_of(namespace, "")) {
        let name = jobs::known_as(entry);
        attempts.live.entry(name).or_default().push(&entry.object);
        links.extend(entry.summary(call).depends_on.iter().map(|on| (on.as_str(), name)));
    }
    let (names, total) = members(root, &links);
    links.retain(|(_, to)| names.contains(to));

    // Without a UID, the name of the page stands for its latest retry.
    let run = api::runs::named(attempts.live(root), root).filter(|_| call.params.uid.is_empty());
    let start = run.as_ref().map_or(subject, api::runs::Run::latest).clone();
    let mut nodes = BTreeMap::from([(root.to_owned(), Some(start.clone()))]);
    // Upstream Jobs go first, so that a name has the attempt that decided this Job's result.
    let mut pending = VecDeque::from([(start, true)]);
    while let Some((job, goes_up)) = pending.pop_front() {
        for name in neighbours(&job, goes_up, &links) {
            let has_room = if total > NODES_MAX { names.contains(name.as_str()) } else { nodes.len() < NODES_MAX };
            if !has_room || nodes.contains_key(&name) {
                continue;
            }
            let found =
                if goes_up { attempts.upstream(&job, &name).await? } else { attempts.downstream(&job, &name).await? };
            if let Some(found) = &found {
                pending.push_front((found.clone(), true));
            }
            if goes_up || found.is_some() {
                nodes.insert(name, found);
            }
        }
        if goes_up {
            pending.push_back((job, false));
        }
    }
    let total = if total > NODES_MAX { total } else { nodes.len() };
    let edges = edges(&nodes);
    let node =
        |(name, job): (String, Option<Job>)| GraphNode { name, job: job.map(|job| jobs::recorded_row(call, &job)) };
    Ok(Graph { nodes: nodes.into_iter().map(node).collect(), edges, total })
}

/// The names that `job` depends on, or those that depend on it.
fn neighbours(job: &Job, is_upstream: bool, links: &[(&str, &str)]) -> BTreeSet<String> {
    if is_upstream {
        return dependency::of(job).into_iter().map(|on| on.name).collect();
    }
    links.iter().filter(|(from, _)| *from == retry::known_as(job)).map(|(_, to)| (*to).to_owned()).collect()
}

/// The names to draw, and how many are connected to `root` in either direction.
fn members<'a>(root: &'a str, links: &[(&'a str, &'a str)]) -> (BTreeSet<&'a str>, usize) {
    let mut connected = dependency::connected(&[root], links);
    let total = connected.len();
    if total > NODES_MAX {
        let ends = links.iter().flat_map(|&(from, to)| [(from, to), (to, from)]);
        let nearest: BTreeSet<&str> = ends.filter(|(end, _)| *end == root).map(|(_, other)| other).collect();
        connected = nearest.into_iter().take(NODES_MAX - 1).chain([root]).collect();
    }
    (connected, total)
}

fn edges(nodes: &BTreeMap<String, Option<Job>>) -> Vec<GraphEdge> {
    let mut edges = Vec::new();
    for (to, job) in nodes.iter().filter_map(|(name, job)| Some((name, job.as_ref()?))) {
        for on in dependency::of(job).into_iter().filter(|on| nodes.contains_key(&on.name)) {
            let state = upstream::edge_state(job, &on, nodes[&on.name].as_ref());
            edges.push(GraphEdge { from: on.name, to: to.clone(), condition: on.condition, state: state.to_owned() });
        }
    }
    edges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_graph_has_everything_that_is_connected() {
        let (names, total) = members("b", &[("a", "b"), ("a", "c"), ("c", "d"), ("x", "y")]);
        assert_eq!((Vec::from_iter(names), total), (vec!["a", "b", "c", "d"], 4));
    }

    #[test]
    fn a_large_graph_has_only_neighbours_and_is_bounded() {
        let names: Vec<String> = (0..500).map(|n| n.to_string()).collect();
        let chain: Vec<(&str, &str)> = names.windows(2).map(|pair| (&*pair[0], &*pair[1])).collect();
        assert_eq!(members("7", &chain), (BTreeSet::from(["6", "7", "8"]), 500));
        let star: Vec<(&str, &str)> = names.iter().map(|name| ("hub", &**name)).collect();
        let (shown, total) = members("hub", &star);
        assert_eq!((shown.len(), shown.contains("hub"), total), (NODES_MAX, true, 501));
    }
}
