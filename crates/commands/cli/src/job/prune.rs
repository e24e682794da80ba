//! `raftsman job prune`

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use api::job_state::{self, JobState};
use api::kind::Kind;
use api::meta::{self, Object};
use api::selector::LabelSelector;
use api::{dependency, retry};
use client::commit::{COMMIT_GROUPS_MAX, Group};
use client::{Client, GroupResult, ListOptions, Write};
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::meta_v1::{DeleteOptions, ObjectMeta, Preconditions};

use crate::connection::Connection;

#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Select by label, such as `team=data,tier!=test`
    #[arg(short = 'l', long, value_parser = parse_selector)]
    selector: Option<LabelSelector>,
    /// Select from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Select only Jobs that finished at least this long ago, such as 12h or 7d
    #[arg(long, value_name = "DURATION", value_parser = pacing::duration::parse)]
    older_than: Option<Duration>,
    /// List the Jobs without deleting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// An unset shell variable must not select everything.
fn parse_selector(text: &str) -> Result<LabelSelector, String> {
    let selector = LabelSelector::parse(text)?;
    if selector.is_empty() { Err("it is empty; omit it to select every finished Job".to_owned()) } else { Ok(selector) }
}

/// A Job that is deleted unless something that stays needs it.
struct Candidate {
    namespace: String,
    name: String,
    uid: String,
    resource_version: String,
}

/// Which objects keep which others. A vertex is a UID, or the `namespace/name` that a Job shares with its retries.
#[derive(Default)]
struct Graph {
    candidates: Vec<Candidate>,
    kept: Vec<String>,
    needs: HashMap<String, Vec<String>>,
    /// The namespaces and names of the Pods that own something.
    owning_pods: HashSet<(String, String)>,
}

impl Graph {
    fn link(&mut self, from: &str, to: &str) {
        self.needs.entry(from.to_owned()).or_default().push(to.to_owned());
    }

    /// Deleting an owner would delete the object too.
    fn add_owners(&mut self, object: &ObjectMeta) {
        for owner in &object.owner_references {
            self.link(&object.uid, &owner.uid);
            if owner.kind == Pod::INFO.kind {
                self.owning_pods.insert((object.namespace.clone(), owner.name.clone()));
            }
        }
    }

    fn add_job(&mut self, job: &Job, is_selected: bool) {
        let attempts = meta::key_of(job.namespace(), retry::known_as(job));
        self.link(job.uid(), &attempts);
        self.link(&attempts, job.uid());
        self.add_owners(job.meta());
        let is_finished = JobState::of(job).is_finished();
        for upstream in dependency::of(job).into_iter().filter(|_| !is_finished) {
            self.link(job.uid(), &meta::key_of(job.namespace(), &upstream.name));
        }
        // A CronJob deletes its own runs, after it has recorded their results.
        let is_run = job.controller().is_some_and(|owner| owner.kind == "CronJob");
        let is_protected = !job.meta().finalizers.is_empty() || api::retirement::is_kept(job.meta());
        if is_selected && is_finished && !is_run && !is_protected {
            let ObjectMeta { namespace, name, uid, resource_version, .. } = job.meta().clone();
            self.candidates.push(Candidate { namespace, name, uid, resource_version });
        } else {
            self.kept.push(job.uid().to_owned());
        }
    }

    async fn add_pods(&mut self, client: &Client, namespace: &str) -> Result<(), client::Error> {
        let keep = |pod: Pod| {
            let has_ended = api::pod_phase::has_ended(&pod);
            if !has_ended || api::retirement::is_kept(pod.meta()) || api::log_run::exceeds_archive(&pod) {
                self.add_owners(pod.meta());
                self.kept.push(pod.uid().to_owned());
            }
        };
        client.scan(ListOptions::namespace(namespace), keep).await?;
        let mut fetched = HashSet::new();
        while fetched.len() < self.owning_pods.len() {
            for owner in &self.owning_pods - &fetched {
                match client.get::<Pod>(&owner.0, &owner.1).await {
                    Ok(pod) => self.add_owners(pod.meta()),
                    Err(error) if error.is_not_found() => {}
                    Err(error) => return Err(error),
                }
                fetched.insert(owner);
            }
        }
        Ok(())
    }

    fn unneeded(mut self) -> Vec<Candidate> {
        while let Some(vertex) = self.kept.pop() {
            self.kept.extend(self.needs.remove(&vertex).unwrap_or_default());
        }
        // Every Job has an edge, so those that still have theirs were not reached.
        self.candidates.retain(|job| self.needs.contains_key(&job.uid));
        self.candidates
    }
}

pub async fn run(args: PruneArgs) -> Result<(), Failure> {
    args.connection.reject_empty_namespace().map_err(Failure::Usage)?;
    let session = args.connection.open()?;
    let (client, namespace) = (&session.client, if args.all_namespaces { "" } else { &session.namespace });
    let (mut graph, mut total, mut unfinished) = (Graph::default(), 0, 0);
    // The selector is applied here, because Jobs that do not match it may need those that do.
    let add = |job: Job| {
        let age = job_state::ended_at(&job).and_then(|ended| (client.now() - ended).to_std().ok());
        let matches = args.selector.as_ref().is_none_or(|selector| selector.matches(&job.meta().labels));
        graph.add_job(&job, matches && age.unwrap_or_default() >= args.older_than.unwrap_or_default());
        total += 1;
        unfinished += usize::from(!JobState::of(&job).is_finished());
    };
    client.scan(ListOptions::namespace(namespace), add).await?;
    graph.add_pods(client, namespace).await?;
    let jobs = graph.unneeded();
    let (verb, deleted) = if args.dry_run {
        for job in &jobs {
            println!("job.batch/{} in namespace {}", job.name, job.namespace);
        }
        ("Would delete", jobs.len())
    } else {
        ("Deleted", delete(client, &jobs).await?)
    };
    let finished = total - unfinished - deleted;
    println!("{verb} {deleted} Jobs with their Pods; {unfinished} unfinished and {finished} finished Jobs remain.");
    Ok(())
}

/// Returns how many are gone. A Job that has changed since it was read stays.
async fn delete(client: &Client, jobs: &[Candidate]) -> Result<usize, Failure> {
    let group = |job: &Candidate| {
        let seen = Preconditions { uid: Some(job.uid.clone()), resource_version: Some(job.resource_version.clone()) };
        let propagation_policy = Some("Background".to_owned());
        let options = DeleteOptions { propagation_policy, preconditions: Some(seen), ..DeleteOptions::default() };
        Group { writes: vec![Write::delete(Job::INFO, &job.namespace, &job.name, options)], ..Group::default() }
    };
    let mut deleted = 0;
    for batch in jobs.chunks(COMMIT_GROUPS_MAX) {
        for result in client.commit(batch.iter().map(group).collect()).await? {
            let failure = match result {
                GroupResult::Refused { status, .. } if status.code == 409 => continue,
                GroupResult::Refused { status, .. } if status.code != 404 => client::Error::Api { status }.into(),
                GroupResult::Unknown { error } => Failure::Unreachable(error),
                GroupResult::Committed { .. } | GroupResult::Refused { .. } => {
                    deleted += 1;
                    continue;
                }
            };
            eprintln!("raftsman: stopped after {deleted} of {} Jobs; the command can be repeated", jobs.len());
            return Err(failure);
        }
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unfinished_work_keeps_its_owners_upstreams_and_earlier_attempts() {
        let owned =
            |kind, uid| json!({"metadata": {"ownerReferences": [{"kind": kind, "uid": uid, "controller": true}]}});
        let mut graph = Graph::default();
        for (name, is_finished, mut job) in [
            ("done", true, json!({})),
            ("done-r1", true, json!({"status": {"retryOf": "done"}})),
            ("unselected", true, json!({})),
            ("retried", true, json!({})),
            ("retried-r1", false, json!({"status": {"retryOf": "retried"}})),
            ("grandparent", true, json!({})),
            ("parent", true, owned("Job", "grandparent")),
            ("child", false, owned("Job", "parent")),
            ("upstream", true, json!({})),
            ("downstream", false, json!({"spec": {"dependsOn": [{"name": "upstream"}]}})),
            ("run", true, owned("CronJob", "nightly")),
        ] {
            job["metadata"]["name"] = name.into();
            job["metadata"]["uid"] = name.into();
            job["metadata"]["namespace"] = "n".into();
            if is_finished {
                job["status"]["conditions"] = json!([{"type": "Failed", "status": "True"}]);
            }
            let job = proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value;
            graph.add_job(&job, name != "unselected");
        }
        assert_eq!(graph.unneeded().iter().map(|job| &job.name).collect::<Vec<_>>(), ["done", "done-r1"]);
    }
}
