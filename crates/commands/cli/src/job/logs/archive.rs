//! What `job logs` knows of deleted Jobs and Pods.
//!
//! A deleted Pod is rebuilt from its runs in the log archive, so that it is selected, ordered and followed like any other.

use std::collections::{BTreeMap, HashMap, HashSet};

use api::indexes::INDEX;
use api::job_state::{JobState, has_started};
use api::log_run;
use api::meta::{self, Object};
use proto::batch_v1::Job;
use proto::core_v1::{Container, ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodSpec, PodStatus};
use proto::meta_v1::ObjectMeta;
use proto::raftsman_v1::{ListLogRunsRequest, LogRun, LogRunFilter};

use super::select;
use crate::connection::Session;
use crate::job::tries;
use crate::select::Target;

const PAGE_RUNS: u32 = 2000;

/// The Job that a target means, or else the Job in its record. `uid` selects one attempt.
pub async fn find_job(target: &Target<Job>, is_exact: bool, uid: Option<&str>) -> Result<Job, client::Error> {
    let live = if is_exact || uid.is_some() { target.get().await } else { tries::latest_of(target).await };
    let not_found = match live {
        Ok(job) if uid.is_none_or(|uid| uid == job.uid()) => return with_template(&target.session, job).await,
        Ok(_) => None,
        Err(error) if error.is_not_found() => Some(error),
        Err(error) => return Err(error),
    };
    let mut recorded = recorded_job(&target.session, &target.name, is_exact, uid).await;
    if recorded.as_ref().is_err_and(client::Error::is_not_found) {
        recorded = orphaned_job(&target.session, &target.name, uid).await.map_or(recorded, Ok);
    }
    match (recorded, not_found) {
        (Err(error), Some(not_found)) if error.is_not_found() && uid.is_none() => Err(not_found),
        (found, _) => found,
    }
}

/// A Job that a restore has forgotten, if the archive has its logs.
async fn orphaned_job(session: &Session, name: &str, uid: Option<&str>) -> Option<Job> {
    let request = ListLogRunsRequest {
        namespace: session.namespace.clone(),
        job: name.to_owned(),
        uid: uid.unwrap_or_default().to_owned(),
        limit: 1,
        ..ListLogRunsRequest::default()
    };
    let listed = session.client.list_log_runs(request).await.ok()?;
    eprintln!(
        "raftsman: Job {name} is newer than the snapshot from which the cluster was restored; its logs are orphans"
    );
    let mut job = log_run::orphaned_job(&session.namespace, name, &listed.job_uid, session.client.now());
    if listed.runs.first().is_some_and(|run| run.index.is_some()) {
        job.spec.get_or_insert_default().completion_mode = Some(api::indexes::INDEXED.to_owned());
    }
    Some(job)
}

/// A list of records leaves out the templates.
pub async fn with_template(session: &Session, job: Job) -> Result<Job, client::Error> {
    if job.spec.as_ref().is_some_and(|spec| spec.template.is_none()) {
        return recorded_job(session, job.name(), true, Some(job.uid())).await;
    }
    Ok(job)
}

async fn recorded_job(session: &Session, name: &str, is_exact: bool, uid: Option<&str>) -> Result<Job, client::Error> {
    let record = match uid {
        None if !is_exact => tries::latest_record(session, name).await?,
        uid => session.client.job_record(&session.namespace, name, uid.unwrap_or_default()).await?,
    };
    Ok(record.job.unwrap_or_default())
}

/// The Pods of a Job whose logs may be readable.
#[derive(Default)]
pub struct Inventory {
    /// Existing and rebuilt ones, oldest first.
    pub pods: Vec<Pod>,
    /// By Pod UID and container, the first run that is still kept.
    pub first_runs: HashMap<(String, String), u32>,
    /// A server, node or bucket was unreachable, and may have logs that the selection wants.
    pub is_doubtful: bool,
}

/// Adds the deleted Pods to the existing ones, and prints the server's warnings.
pub async fn inventory(session: &Session, job: &Job, index: Option<u32>) -> Result<Inventory, client::Error> {
    let mut pods = super::list_pods(session, job).await?;
    let (runs, warnings) = match list_runs(session, job, index).await {
        // A Job that has just been deleted without a record, or a role for single Pods.
        Err(error) if error.is_not_found() => Default::default(),
        Err(error) if error.is_unauthorized() && !pods.is_empty() => Default::default(),
        listed => listed?,
    };
    let existing: HashSet<String> = pods.iter().map(|pod| pod.uid().to_owned()).collect();
    let (mut first_runs, mut deleted) = (HashMap::new(), BTreeMap::<&str, Vec<&LogRun>>::new());
    for run in &runs {
        let first = first_runs.entry((run.pod_uid.clone(), run.container.clone())).or_insert(run.run);
        *first = run.run.min(*first);
        if !run.pod_exists && !existing.contains(&run.pod_uid) {
            deleted.entry(&run.pod_uid).or_default().push(run);
        }
    }
    let rebuilt: Vec<Pod> = deleted.into_values().map(|runs| rebuild(job, &runs)).collect();
    let uncounted = pods.iter().filter(|pod| log_run::is_uncounted(pod)).count();
    let is_whole = pods.len() + rebuilt.len() >= expected_pods(job, uncounted) && rebuilt.iter().all(has_last_runs);
    pods.extend(rebuilt);
    pods.sort_by_cached_key(select::order);
    for warning in &warnings {
        eprintln!("raftsman: the logs of Job {} may be incomplete: {warning}", job.name());
    }
    Ok(Inventory { pods, first_runs, is_doubtful: !warnings.is_empty() && !is_whole })
}

/// How many Pods the Job has had at least, if `uncounted` of the existing ones have yet to end.
fn expected_pods(job: &Job, uncounted: usize) -> usize {
    if !JobState::of(job).is_finished() {
        return log_run::counted_pods(job) + uncounted;
    }
    // The record of a Job that was deleted while it ran counts its last Pods as active.
    let active = job.status.as_ref().map_or(0, |status| status.active);
    (log_run::counted_pods(job) + usize::try_from(active).unwrap_or(0)).max(1)
}

async fn list_runs(
    session: &Session,
    job: &Job,
    index: Option<u32>,
) -> Result<(Vec<LogRun>, Vec<String>), client::Error> {
    let (mut runs, mut warnings) = (Vec::new(), Vec::new());
    // A new Job, which is what `job run` follows, need not wait for the archive.
    if job.status.as_ref().is_none_or(|status| !has_started(status) && status.conditions.is_empty()) {
        return Ok((runs, warnings));
    }
    let mut request = ListLogRunsRequest {
        namespace: session.namespace.clone(),
        job: job.name().to_owned(),
        uid: job.uid().to_owned(),
        filter: Some(LogRunFilter { index, ..LogRunFilter::default() }),
        limit: PAGE_RUNS,
        page: String::new(),
    };
    loop {
        let page = session.client.list_log_runs(request.clone()).await?;
        runs.extend(page.runs);
        warnings.extend(page.warnings);
        if page.next_page.is_empty() {
            warnings.sort();
            warnings.dedup();
            return Ok((runs, warnings));
        }
        request.page = page.next_page;
    }
}

/// A Pod with the containers of the Job's template, and the state after these runs. It has no resource version.
fn rebuild(job: &Job, runs: &[&LogRun]) -> Pod {
    let (first, mut status) = (runs[0], PodStatus { phase: "Failed".to_owned(), ..PodStatus::default() });
    let template = job.spec.as_ref().and_then(|spec| spec.template.as_ref()?.spec.as_ref());
    let named = |name: &String| Container { name: name.clone(), ..Container::default() };
    let mut spec = PodSpec { node_name: first.node.clone(), ..PodSpec::default() };
    if let Some(template) = template {
        spec.init_containers = template.init_containers.iter().map(|container| named(&container.name)).collect();
        spec.containers = template.containers.iter().map(|container| named(&container.name)).collect();
        spec.restart_policy = template.restart_policy.clone();
    }
    for run in runs {
        let (containers, statuses) = if run.init {
            (&mut spec.init_containers, &mut status.init_container_statuses)
        } else {
            (&mut spec.containers, &mut status.container_statuses)
        };
        if containers.iter().all(|known| known.name != run.container) {
            containers.push(named(&run.container));
        }
        let later = container_status(run);
        match statuses.iter_mut().find(|known| known.name == run.container) {
            Some(known) if known.restart_count < later.restart_count => *known = later,
            Some(_) => {}
            None => statuses.push(later),
        }
    }
    let metadata = ObjectMeta {
        namespace: first.namespace.clone(),
        name: first.pod.clone(),
        uid: first.pod_uid.clone(),
        creation_timestamp: first.pod_created_at,
        annotations: first.index.map(|index| (INDEX.to_owned(), index.to_string())).into_iter().collect(),
        owner_references: vec![meta::controller_reference(job)],
        ..ObjectMeta::default()
    };
    Pod { metadata: Some(metadata), spec: Some(spec), status: Some(status) }
}

fn container_status(run: &LogRun) -> ContainerStatus {
    let ended = |exit_code| ContainerStateTerminated { exit_code, reason: run.reason.clone(), ..Default::default() };
    ContainerStatus {
        name: run.container.clone(),
        container_id: format!("archive://{}/{}/{}", run.pod_uid, run.container, run.run),
        restart_count: run.run.try_into().unwrap_or(i32::MAX),
        state: Some(ContainerState { terminated: run.exit_code.map(ended), ..ContainerState::default() }),
        ..ContainerStatus::default()
    }
}

/// Whether a rebuilt Pod has a run of each container after which no other can have started.
fn has_last_runs(pod: &Pod) -> bool {
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return false };
    let statuses = || status.init_container_statuses.iter().chain(&status.container_statuses);
    let is_last = |status: &ContainerStatus| {
        let end = status.state.as_ref().and_then(|state| state.terminated.as_ref());
        end.is_some_and(|end| end.exit_code == 0 || spec.restart_policy == "Never")
    };
    statuses().count() == select::containers(spec).count() && statuses().all(is_last)
}
