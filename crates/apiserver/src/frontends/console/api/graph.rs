//! The Jobs that dependencies connect to one Job. A name stands for its latest retry.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use api::meta::{Object, key_of};
use api::status::StatusError;
use api::{dependency, retry};
use proto::batch_v1::Job;
use proto::raftsman_v1::HistoryListRequest;
use serde_json::{Value, json};

use super::call::{Call, decode};
use super::jobs::{self, JobSummary};
use super::summaries::Table;
use crate::services::history;

const NODES_MAX: usize = 200;
const RECORDS_KEPT: Duration = Duration::from_secs(30);

/// The records of the graph's deleted Jobs, by name. `None`: there is no record.
#[derive(Default)]
pub(super) struct DeletedJobs(HashMap<String, (Instant, Option<Job>)>);

impl DeletedJobs {
    async fn find(&mut self, call: &Call, name: &str) -> Result<Option<Job>, StatusError> {
        if let Some((_, job)) = self.0.get(name) {
            return Ok(job.clone());
        }
        let namespace = call.params.namespace.clone();
        let request = HistoryListRequest { namespace, name: name.to_owned(), limit: 1, ..Default::default() };
        let job = match history::list(call.registry(), &call.ctx, &request).await {
            Ok(page) => page.records.into_iter().find_map(|record| record.job),
            Err(error) if matches!(error.code(), 400 | 403) => None,
            Err(error) => return Err(error),
        };
        self.0.insert(name.to_owned(), (Instant::now(), job.clone()));
        Ok(job)
    }
}

pub(super) async fn compute(
    call: &Call,
    subject: &Job,
    table: &Table<JobSummary>,
    deleted: &mut DeletedJobs,
) -> Result<Value, StatusError> {
    let (namespace, root) = (subject.namespace(), retry::known_as(subject));
    call.require::<Job>("list", "", namespace, "")?;
    let snapshot = table.snapshot(call);
    let own = dependency::of(subject);
    let mut links: Vec<(&str, &str)> = own.iter().map(|on| (on.name.as_str(), root)).collect();
    let mut attempts: HashMap<&str, Vec<_>> = HashMap::new();
    for entry in snapshot.prefixed(&key_of(namespace, "")) {
        let name = jobs::known_as(entry);
        attempts.entry(name).or_default().push(&entry.object);
        links.extend(entry.summary(call).depends_on.iter().map(|on| (on.as_str(), name)));
    }
    let (names, mut total) = members(root, &links);

    deleted.0.retain(|_, (read, _)| read.elapsed() < RECORDS_KEPT);
    let mut nodes: BTreeMap<String, Option<Job>> = BTreeMap::new();
    let mut pending: Vec<String> = names.into_iter().map(str::to_owned).collect();
    while let Some(name) = pending.pop() {
        if nodes.contains_key(&name) {
            continue;
        }
        let live: Vec<Job> = attempts.get(name.as_str()).into_iter().flatten().map(|object| decode(object)).collect();
        let latest = retry::by_name(&live).get(name.as_str()).map(|job| Job::clone(job));
        let job = match latest {
            _ if name == root && !call.params.uid.is_empty() => Some(subject.clone()),
            Some(job) => Some(job),
            None => deleted.find(call, &name).await?,
        };
        // The summaries do not know what a deleted Job depended on.
        for on in job.iter().filter(|_| live.is_empty()).flat_map(dependency::of) {
            if total < NODES_MAX && !nodes.contains_key(&on.name) && !pending.contains(&on.name) {
                pending.push(on.name);
                total += 1;
            }
        }
        nodes.insert(name, job);
    }
    let node = |(name, job): (&String, &Option<Job>)| json!({"name": name, "job": job.as_ref().map(|job| jobs::recorded_row(call, job))});
    Ok(json!({"nodes": nodes.iter().map(node).collect::<Value>(), "edges": edges(&nodes), "total": total}))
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

fn edges(nodes: &BTreeMap<String, Option<Job>>) -> Vec<Value> {
    let mut edges = Vec::new();
    for (to, job) in nodes.iter().filter_map(|(name, job)| Some((name, job.as_ref()?))) {
        for on in dependency::of(job).into_iter().filter(|on| nodes.contains_key(&on.name)) {
            let observed = job.status.iter().flat_map(|status| &status.dependencies).find(|seen| seen.name == on.name);
            let state = observed.map_or(dependency::STATE_WAITING, |seen| seen.state.as_str());
            edges.push(json!({"from": on.name, "to": to, "condition": on.condition, "state": state}));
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
