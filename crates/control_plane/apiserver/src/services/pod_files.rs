//! Files that are still on a node, for `job download --live` and `--rescue`.
//!
//! The Pod may have been deleted, so every agent is asked. Agents know a namespace only by its name, which can be reused. A
//! directory is therefore served only if its Job, or that Job's record, is in the present namespace. After a restore,
//! that of an unknown Job is served to its [heirs](restored::heir).

use std::collections::{BTreeSet, HashMap, HashSet};

use api::meta::{self, Object};
use api::status::{self, StatusError};
use api::{checkpoint, condition, files, log_run, retry, time};
use apiserver_core::agents::Answer;
use apiserver_core::auth::{Attributes, Deed, OWN_GROUP, audit};
use apiserver_core::job_lookup;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::{pods, resource_of};
use apiserver_files::blobs::restored;
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};
use proto::raftsman_v1::{
    AgentListFilesRequest, ListPodDirectoriesRequest, LogRun, PodDirectories, PodDirectory, ReadPodDirectoryRequest,
    ResultSource,
};

use crate::registry::Registry;

/// The names of a Job's retries and Pods start with at least this much of its own.
const PREFIX_BYTES: usize = 24;
const PATH_BYTES_MAX: usize = 1024;

pub(crate) async fn list(
    registry: &Registry,
    ctx: &RequestContext,
    request: &ListPodDirectoriesRequest,
) -> Result<PodDirectories, StatusError> {
    let ListPodDirectoriesRequest { namespace, job: name, uid } = request;
    authorize(registry, ctx, "get", namespace)?;
    let named = match job_lookup::find(registry, &registry.authorizer, ctx, namespace, name, uid).await {
        Err(error) if error.is_not_found() && is_heir(registry, ctx, &["get"], namespace) => None,
        found => Some(found?.job),
    };
    let created = |job: &Job| time::opt(&job.metadata.as_ref()?.creation_timestamp);
    let is_meant = |job: Job, named: &Job| {
        let is_retry = job.name() != name && retry::known_as(&job) == name && created(&job) >= created(named);
        job.uid() == named.uid() || uid.is_empty() && is_retry && !retry::is_name_reused(&job)
    };
    let prefix = meta::cut(name, PREFIX_BYTES);
    // Before the agents respond, so that a Pod that fails meanwhile does not seem to have lost its directory.
    let known_pods = registry.caches.kind(pods()).prefixed(&format!("{namespace}/{prefix}"));
    let query = AgentListFilesRequest { namespace: namespace.clone(), job_prefix: prefix.to_owned() };
    let responses = registry.agents.list_files(&query).await;

    let mut directories: Vec<PodDirectory> = Vec::new();
    for (node, response) in &responses {
        let is_own = |directory: &&PodDirectory| directory.source.as_ref().is_some_and(|it| it.node == *node);
        directories.extend(response.directories.iter().filter(is_own).cloned());
    }
    let listed: HashSet<String> = sources(&directories).map(|source| source.pod_uid.clone()).collect();
    threads::in_place(|| {
        let others = known_pods.iter().filter(|pod| !listed.contains(&pod.uid()));
        directories.extend(others.filter_map(|pod| unavailable(&pod.decode().downcast::<Pod>()?, &responses)));
    });
    let jobs: BTreeSet<_> = sources(&directories).map(|source| (source.job.clone(), source.job_uid.clone())).collect();
    for (job, job_uid) in jobs {
        let is_wanted = match &named {
            Some(named) => find(registry, namespace, &job, &job_uid).await?.is_some_and(|job| is_meant(job, named)),
            None => job == *name && (uid.is_empty() || job_uid == *uid),
        };
        if !is_wanted {
            directories.retain(|it| it.source.as_ref().is_some_and(|it| (&it.job, &it.job_uid) != (&job, &job_uid)));
        }
    }
    if named.is_none() && directories.is_empty() {
        return Err(job_lookup::not_found(name));
    }
    directories.sort_by_key(|directory| time::opt(&directory.time));
    let nodes = registry.caches.kind(resource_of::<Node>()).view("", 0).objects;
    let unlisted = nodes.iter().filter(|node| !has_listed(&responses, node.name())).count();
    Ok(PodDirectories { directories, unlisted_nodes: unlisted.try_into().unwrap_or(u32::MAX) })
}

pub(crate) async fn read(
    registry: &Registry,
    ctx: &RequestContext,
    request: ReadPodDirectoryRequest,
) -> Result<Answer, StatusError> {
    let ReadPodDirectoryRequest { namespace, source, paths } = &request;
    // A directory has more than the results, so permission to read those is not enough.
    ["get", "create"].into_iter().try_for_each(|verb| authorize(registry, ctx, verb, namespace))?;
    let is_valid = |path: &String| {
        (1..=PATH_BYTES_MAX).contains(&path.len())
            && !path.starts_with('/')
            && !path.contains('\0')
            && path.split('/').all(|part| part != "..")
    };
    if paths.len() > files::COLLECT_MAX || !paths.iter().all(is_valid) {
        return Err(status::bad_request(format!(
            "paths: expected at most {} relative paths without `..`, of 1 to {PATH_BYTES_MAX} bytes",
            files::COLLECT_MAX
        )));
    }
    let source = source.clone().unwrap_or_default();
    audit::name(&source.pod);
    let is_known = find(registry, namespace, &source.job, &source.job_uid).await?.is_some();
    if !is_known && !is_heir(registry, ctx, &["get", "create"], namespace) {
        return Err(job_lookup::not_found(&source.job));
    }
    registry.agents.read_files(&source.node, request).await
}

fn authorize(registry: &Registry, ctx: &RequestContext, verb: &str, namespace: &str) -> Result<(), StatusError> {
    audit::namespace(namespace);
    permit(registry, ctx, verb, namespace)
}

fn is_heir(registry: &Registry, ctx: &RequestContext, verbs: &[&str], namespace: &str) -> bool {
    restored::heir(registry, namespace)
        .is_some_and(|heir| verbs.iter().all(|verb| permit(registry, ctx, verb, heir).is_ok()))
}

fn permit(registry: &Registry, ctx: &RequestContext, verb: &str, namespace: &str) -> Result<(), StatusError> {
    let attributes = Deed { namespace: Some(namespace), ..Deed::cluster_wide(verb, OWN_GROUP, files::RESOURCE) };
    registry.authorizer.authorize(&ctx.identity, &Attributes::Resource(attributes))
}

async fn find(registry: &Registry, namespace: &str, name: &str, uid: &str) -> Result<Option<Job>, StatusError> {
    let found = job_lookup::find_unchecked(registry, namespace, name, uid).await?;
    Ok(found.map(|found| found.job).filter(|job| job.uid() == uid))
}

fn sources(directories: &[PodDirectory]) -> impl Iterator<Item = &ResultSource> {
    directories.iter().filter_map(|directory| directory.source.as_ref())
}

fn has_listed(responses: &HashMap<String, PodDirectories>, node: &str) -> bool {
    responses.get(node).is_some_and(|response| response.unlisted_nodes == 0)
}

/// The entry for a Pod that no node has listed, if it should have a directory.
fn unavailable(pod: &Pod, responses: &HashMap<String, PodDirectories>) -> Option<PodDirectory> {
    let LogRun { job, job_uid, pod: name, pod_uid, index, node, .. } = log_run::of(pod, "", 0)?;
    let status = pod.status.as_ref()?;
    let kept = status.reason == files::COLLECT_FAILED
        || condition::find(&status.conditions, checkpoint::CONDITION).is_some_and(|it| it.reason == checkpoint::FAILED);
    let unavailable = match has_listed(responses, &node) {
        true if kept => format!("node {node} no longer has its directory"),
        false if kept || status.phase == "Running" => {
            format!("the agent of node {node} did not respond or is too old; check it, and try again")
        }
        _ => return None,
    };
    let source = ResultSource { job, job_uid, pod: name, pod_uid, index, node, ..Default::default() };
    Some(PodDirectory { source: Some(source), kept, time: status.start_time, unavailable, unsent: false })
}
