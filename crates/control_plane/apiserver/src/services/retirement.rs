//! What `raftsman status` shows of retirement.

use api::advice::Command;
use api::meta::Object;
use api::retirement::{Limits, NAMESPACE};
use api::time::Instant;
use apiserver_core::model::resource::{pods, resource_of};
use apiserver_core::storage::cache::Caches;
use apiserver_files::log_archive::missing::{self, MissingLog};
use proto::core_v1::{Namespace, Node};
use proto::raftsman_v1::RetirementState;

/// `None` until the watch cache is loaded.
pub(crate) fn state(caches: &Caches, now: Instant) -> Option<RetirementState> {
    let namespace = caches.kind(resource_of::<Namespace>()).get(NAMESPACE)?.decode().downcast::<Namespace>()?;
    let Some(limits) = Limits::of(&namespace) else { return Some(RetirementState::default()) };
    let is_due = caches.kind(pods()).len() > limits.pods as usize;
    let problem = is_due.then(|| problem(caches, now)).flatten().unwrap_or_default();
    Some(RetirementState { enabled: true, pods: limits.pods.into(), jobs: limits.jobs.into(), problem })
}

fn problem(caches: &Caches, now: Instant) -> Option<String> {
    if apiserver_files::log_archive::since(caches).is_none() {
        return Some("the log archive is off, so their logs would be lost; set --log-archive on a server".to_owned());
    }
    unsafe_nodes(caches).or_else(|| missing_logs(caches, now))
}

fn missing_logs(caches: &Caches, now: Instant) -> Option<String> {
    let MissingLog { namespace, job, .. } = missing::example(caches, now)?;
    let save = Command::on("raftsman job logs", &job, &namespace);
    let delete = Command::within("kubectl delete pods", &namespace)
        .flag("-l", format!("job-name={job}"))
        .flag("--field-selector", "status.phase!=Pending,status.phase!=Running");
    Some(format!(
        "their logs were not found in the archive, for example those of Job {namespace}/{job}. If a server or the \
         bucket is down, repair it. Otherwise save the logs with {save}, and run {delete}. If the archive is full, \
         raise --log-archive-max-size for future logs"
    ))
}

fn unsafe_nodes(caches: &Caches) -> Option<String> {
    let nodes = caches.kind(resource_of::<Node>()).view("", 0).objects;
    let nodes = nodes.iter().filter_map(|node| node.decode().downcast::<Node>());
    let mut held = nodes.filter(|node| !api::log_run::keeps_logs(node));
    let (first, count) = (held.next()?, 1 + held.count());
    let remedy = if api::log_run::has_backlog(&first) {
        "cannot upload its logs; its agent's log says why".to_owned()
    } else {
        format!("has an agent older than {}; upgrade it", proto::BASELINE_RELEASE)
    };
    Some(format!("their logs could be lost on {count} of the nodes. Node {} {remedy}", first.name()))
}
