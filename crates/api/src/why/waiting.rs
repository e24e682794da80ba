//! Why a Job that has not finished makes no progress.

use proto::batch_v1::{Job, JobWaiting};

use super::node::TROUBLES;
use super::{Cause, RESUBMIT, commands, files, pod_spec, queue, reason, running, unsent_data};
use crate::dependency::{self, STATE_PARTIAL, STATE_WAITING};
use crate::files::{FETCHING, STORING};
use crate::job_state::{self, JobState};
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::time::{self, Instant};
use crate::{cron_slot, job_demand, job_gang, placement};

/// Remedies that are offered for a Pod that nodes refuse for different reasons.
const STEPS_MAX: usize = 3;
const NOT_SELECTED: &str = "node affinity/selector";
/// Replaces the scheduler's message for a Pod whose node is chosen, mostly by preemption.
pub(super) const NOMINATED: &str = "the scheduler has chosen a node, and is making room there";

/// What holds up a Job that Kubernetes calls Running.
pub(super) enum Obstacle<'a> {
    /// The Job controller has written it to `status.waiting`. The others can be read from the Job as it is.
    Reported(&'a JobWaiting),
    Suspended,
    Manager(&'a str),
    ZeroParallelism,
    BackOff(Instant),
    /// The Job replaces Pods only when they have terminated.
    TerminatingPods,
    /// Its remaining indexes depend on those of this Job.
    Indexes(&'a str),
    /// An admitted array has no quota for its next Pods.
    Quota,
}

impl<'a> Obstacle<'a> {
    pub(super) fn of(job: &'a Job, now: Instant) -> Option<Obstacle<'a>> {
        let (spec, status) = (job.spec.as_ref()?, job.status.as_ref());
        if let Some(waiting) = status.and_then(|status| status.waiting.as_ref()) {
            return Some(Obstacle::Reported(waiting));
        }
        if status.is_some_and(|status| status.active > 0) {
            return None;
        }
        if spec.suspend == Some(true) {
            return Some(Obstacle::Suspended);
        }
        if let Some(manager) = job_state::other_manager(spec) {
            return Some(Obstacle::Manager(manager));
        }
        if spec.parallelism == Some(0) {
            return Some(Obstacle::ZeroParallelism);
        }
        let status = status?;
        let until = status.back_off.and_then(|back_off| time::from_micro_time(&back_off.until?));
        if let Some(until) = until.filter(|until| now < *until) {
            return Some(Obstacle::BackOff(until));
        }
        if job_demand::held(job).is_some_and(|admission| admission.pending > 0) {
            return Some(Obstacle::Quota);
        }
        if status.terminating > Some(0) {
            return Some(Obstacle::TerminatingPods);
        }
        let partial = status.dependencies.iter().find(|known| known.state == STATE_PARTIAL);
        partial.map(|known| Obstacle::Indexes(&known.name))
    }

    /// `lead`: the most relevant failure of the Job's Pods.
    pub(super) fn cause(&self, job: &Job, lead: Option<Cause>) -> Cause {
        let (name, namespace) = (job.name(), job.namespace());
        match self {
            Obstacle::Reported(waiting) => {
                let (mut cause, running) = (reported(job, waiting, lead), running(job));
                if running > 0 && waiting.pods > 0 {
                    cause.line = format!("{} of {} Pods: {}", waiting.pods, running + waiting.pods, cause.line);
                }
                if cause.next_step.starts_with("Create ") {
                    cause.next_step += " The Job then continues by itself.";
                }
                cause
            }
            Obstacle::Suspended => suspended(job),
            Obstacle::Manager(manager) => Cause::new(
                "ManagedExternally",
                format!("waits for the controller {manager} (spec.managedBy)"),
                format!("Start that controller, or remove spec.managedBy {RESUBMIT}."),
            ),
            Obstacle::ZeroParallelism => Cause::new(
                "ZeroParallelism",
                "starts no Pods because its parallelism is 0",
                format!(r#"Raise it: `kubectl patch job {name} -n {namespace} -p '{{"spec":{{"parallelism":1}}}}'`."#),
            ),
            Obstacle::Quota => queue::pending(job).unwrap_or_default(),
            Obstacle::BackOff(until) => back_off(job, Some(*until), lead),
            Obstacle::TerminatingPods => Cause::new(
                "PodsTerminating",
                "waits for deleted Pods to terminate",
                format!("If they outlast their grace period, check their nodes.{}", commands::see_events(job)),
            ),
            Obstacle::Indexes(other) => {
                Cause::new("WaitingForDependencies", format!("waits for more indexes of {other}"), follow(job, other))
            }
        }
    }
}

pub(super) fn suspended(job: &Job) -> Cause {
    let condition = job.status.as_ref().and_then(|status| JobState::Suspended.condition(status));
    let line = condition.map_or("Job suspended", |condition| &condition.message);
    Cause::new("Suspended", line, format!("Resume it: {}.", commands::steer(job, "resume")))
}

/// A Job that waits for its dependencies, for a slot of its CronJob, or in its queue.
pub(super) fn not_started(job: &Job) -> Cause {
    let Some(status) = &job.status else { return Cause::default() };
    if job_state::status_word(job) == "Queued" {
        let partial = status.dependencies.iter().find(|known| known.state == STATE_PARTIAL);
        return match (parked(job).or_else(|| queue::held(job)).unwrap_or_default(), partial) {
            (cause, Some(on)) if cause.reason == reason::INADMISSIBLE => Obstacle::Indexes(&on.name).cause(job, None),
            (cause, _) => cause,
        };
    }
    let (line, namespace) = (job_state::waits_for(job, status), job.namespace());
    let note = |note: &str| {
        let (_, names) = line.split_once(&format!("{}{note}: ", dependency::NOTE))?;
        names.split([',', ';', ' ']).next()
    };
    let Some(awaited) = status.dependencies.iter().find(|known| known.state == STATE_WAITING) else {
        let cron_job = cron_slot::needed_from(job).unwrap_or_default();
        let step = format!(
            "It starts when a running Job of the CronJob finishes; see `raftsman job list -n {namespace}`. To allow \
             more at once, raise maxConcurrentRuns: `kubectl edit cronjob {cron_job} -n {namespace}`."
        );
        return Cause::new("WaitingForSlot", line, step);
    };
    let step = match (note("not found"), note("failed")) {
        (Some(name), _) => format!(
            "Create the Job {name}, or correct spec.dependsOn if the name is misspelled. If it failed and was deleted, \
             run `raftsman job retry {name} -n {namespace}`."
        ),
        (None, Some(name)) => format!(
            "Retry the failed dependency: `raftsman job retry {name} -n {namespace}`. If it was blocked itself, \
             `raftsman job why {name} -n {namespace}` names the Job to retry."
        ),
        (None, None) => follow(job, &awaited.name),
    };
    Cause::new("WaitingForDependencies", line, step)
}

/// A queued Job whose Pods cannot be created, placed or started.
fn parked(job: &Job) -> Option<Cause> {
    let parked = job_demand::parked(job).or(queue::refusal(job).filter(|it| it.reason == reason::UNSCHEDULABLE))?;
    Some(unstartable(job, &parked.reason, &parked.message))
}

pub(super) fn unstartable(job: &Job, reason: &str, message: &str) -> Cause {
    let waiting = JobWaiting { reason: reason.to_owned(), message: message.to_owned(), ..Default::default() };
    let mut cause = reported(job, &waiting, None);
    let may_block = reason == reason::UNSCHEDULABLE && placement::awaits_usable_nodes(message);
    let unless = if may_block { ", unless the queue is strict" } else { "" };
    cause.next_step += &format!(" Meanwhile it holds no quota of its queue and blocks no other Job{unless}.");
    cause
}

fn follow(job: &Job, other: &str) -> String {
    format!("See what that Job is doing: `raftsman job why {other} -n {}`.", job.namespace())
}

fn back_off(job: &Job, until: Option<Instant>, lead: Option<Cause>) -> Cause {
    let until = until.map(|until| format!(" until {}", time::rfc3339(until))).unwrap_or_default();
    let lead = lead.unwrap_or_else(|| Cause::new("", "a failure", read_logs(job)));
    Cause::new(reason::BACK_OFF, format!("waits to retry (back-off{until}) after {}", lead.line), lead.next_step)
}

fn read_logs(job: &Job) -> String {
    format!("Read the logs and fix the cause: {}.", commands::logs(job))
}

/// Words `status.waiting`.
pub(super) fn reported(job: &Job, waiting: &JobWaiting, lead: Option<Cause>) -> Cause {
    let message = waiting.message.as_str();
    let agent = format!("Check that the agent on {message} runs and reaches a server: `raftsman node list`.");
    let (line, step) = match waiting.reason.as_str() {
        reason::UNSCHEDULABLE => (unschedulable(job, message), placement_step(job, message)),
        reason::SCHEDULING_GATED => {
            (format!("waits for its scheduling gates to be removed: {message}"), gates_step(job))
        }
        reason::OTHER_SCHEDULER => (
            format!("waits for the scheduler {message} (schedulerName)"),
            format!("Start that scheduler, or remove schedulerName from the Pod template {RESUBMIT}."),
        ),
        reason::NOT_SCHEDULED => (
            "waits for the scheduler, which has not considered the Pod yet".to_owned(),
            "If this lasts, check that a scheduler runs: `raftsman status`.".to_owned(),
        ),
        reason::NODE_NOT_FOUND if pod_spec(job).is_some_and(|spec| spec.node_name.is_empty()) => (
            format!("waits for node {message}, which has been deleted"),
            "Its Pods are removed shortly, and count as failed. Their replacements need another node: see \
             `raftsman node list`."
                .to_owned(),
        ),
        reason::NODE_NOT_FOUND => (
            format!("waits for node {message}, which does not exist"),
            format!("Join that node, or correct nodeName in the Pod template {RESUBMIT}. See `raftsman node list`."),
        ),
        reason::NODE_UNREACHABLE => (
            format!("waits for node {message}, which is unreachable"),
            format!("{agent} Its Pods are replaced when their toleration for that expires, by default in 5 minutes."),
        ),
        reason::NOT_STARTED => (format!("waits for node {message} to start the Pod"), agent),
        reason::CONTAINER_CREATING => (
            format!("waits for its container to be created ({message})"),
            format!("A large image takes time to pull.{}", commands::see_events(job)),
        ),
        reason::FAILED_CREATE => (format!("cannot create Pods: {message}"), creation_step(job, message)),
        reason::IMAGE_PULL => (format!("cannot pull the image {message} (ImagePullBackOff)"), image_step()),
        "ErrImageNeverPull" | "InvalidImageName" => (format!("cannot get the image: {message}"), image_step()),
        reason::FAILED_MOUNT => (format!("cannot mount a volume: {message}"), container_step(job, message)),
        reason::FAILED_SANDBOX => (message.to_owned(), container_step(job, message)),
        reason::PODS_READY_TIMEOUT => timed_out(job, message),
        "WaitingForResources" => (
            format!("waits for room on its node: {message}"),
            "It starts when other Pods on that node have stopped.".to_owned(),
        ),
        reason::CRASH_LOOP => (format!("waits to restart (CrashLoopBackOff) after {message}"), read_logs(job)),
        unsent_data::DRAINING => (
            format!("has exited, and waits for its data to be delivered: {message}"),
            unsent_data::DRAINING_STEP.to_owned(),
        ),
        FETCHING => (format!("waits for its node to fetch files: {message}"), files::transfer_step(job, message)),
        STORING => (format!("waits for its results to be stored: {message}"), files::transfer_step(job, message)),
        reason::BACK_OFF => {
            let latest = Some(Cause::new("", message, read_logs(job))).filter(|_| !message.is_empty());
            return back_off(job, time::opt(&waiting.until), latest.or(lead));
        }
        _ => (format!("cannot start a container: {message}"), container_step(job, message)),
    };
    Cause::new(&waiting.reason, line, step)
}

/// The line and next step of a queued Job whose Pods did not start in time.
fn timed_out(job: &Job, message: &str) -> (String, String) {
    let inner = message.split_once(": ").filter(|(reason, _)| *reason != reason::PODS_READY_TIMEOUT);
    let (reason, message) = inner.unwrap_or(("", message));
    let cause =
        reported(job, &JobWaiting { reason: reason.into(), message: message.into(), ..Default::default() }, None);
    let until = job.status.as_ref().and_then(|status| time::opt(&status.waiting.as_ref()?.until));
    let again = until
        .filter(|_| !JobState::of(job).is_finished())
        .map(|at| format!(" It asks for quota again at {}.", time::rfc3339(at)));
    (format!("returned quota because Pods did not start: {}", cause.line), cause.next_step + &again.unwrap_or_default())
}

fn gates_step(job: &Job) -> String {
    let Some(pods) = commands::select_pods(job) else { return "Check the controller that removes them.".to_owned() };
    let patch =
        format!(r#"kubectl patch -n {} --type=merge -p '{{"spec":{{"schedulingGates":null}}}}'"#, job.namespace());
    format!("Remove them from each Pod: `kubectl get pods {pods} -o name | xargs {patch}`.")
}

/// The size of the Job's gang, if several Pods must start together.
fn gang_size(job: &Job) -> Option<i32> {
    job_gang::min_count(job.spec.as_ref()?).filter(|pods| *pods > 1)
}

fn unschedulable(job: &Job, message: &str) -> String {
    match gang_size(job).filter(|_| running(job) == 0) {
        Some(pods) => format!("waits for nodes for its gang of {pods} Pods: {message}"),
        None => format!("waits for a node: {message}"),
    }
}

fn placement_step(job: &Job, message: &str) -> String {
    if let Some(reservation) = placement::reservation(message) {
        let nodes = if reservation.other_nodes > 0 { "nodes" } else { "node" };
        return format!("It starts when the Pods on its reserved {nodes} have ended. To start it sooner, add a node.");
    }
    if message == NOMINATED {
        return "It starts when the preempted Pods have ended, which can take their grace period.".to_owned();
    }
    let step = scheduling_step(job, message);
    match gang_size(job).filter(|_| running(job) == 0) {
        Some(_) if placement::never_fits(message) => {
            let topology = job.spec.iter().filter_map(|spec| spec.scheduling.as_ref()?.scheduling_constraints.as_ref());
            let key = topology.flat_map(|constraints| &constraints.topology).next().map(|topology| &topology.key);
            let labelled = key.map(|key| format!(" with one value of the label {key}")).unwrap_or_default();
            format!(
                "The cluster cannot hold the whole gang. It needs more nodes{labelled}, or a lower parallelism or \
                 minCount. {step}"
            )
        }
        Some(pods) => format!("No Pod starts until {pods} fit at once. {step}"),
        None => step,
    }
}

fn scheduling_step(job: &Job, message: &str) -> String {
    if let Some(step) = volume_step(job, message) {
        step
    } else if message.contains("no nodes available") {
        "Add a node: start an agent on a machine, as `raftsman agent --help` shows. `raftsman node list` shows it when it has joined.".to_owned()
    } else {
        let steps = node_steps(job, message);
        let steps = steps.into_iter().flatten().take(STEPS_MAX).collect::<Vec<_>>().join(" For other nodes: ");
        match steps.as_str() {
            "" if message.contains(NOT_SELECTED) => {
                "Have an administrator give a node the flavor's nodeLabels: `kubectl describe resourceflavors`."
                    .to_owned()
            }
            "" => "Check the nodes: `raftsman node list -o wide`.".to_owned(),
            _ => steps,
        }
    }
}

/// The remedy, if claims or volumes are what keeps the Pod from every node.
fn volume_step(job: &Job, message: &str) -> Option<String> {
    let namespace = job.namespace();
    // The other nodes cannot reach the volume, but what matters is why its own node refuses.
    let is_node_at_fault =
        || message.contains("PersistentVolume's node affinity") && node_steps(job, message).iter().any(Option::is_some);
    Some(if let Some(claim) = missing(message, "persistentvolumeclaim") {
        format!("Create the PersistentVolumeClaim {claim} in the namespace {namespace}.")
    } else if let Some(class) = missing(message, "storageclass.storage.k8s.io") {
        format!("Create the StorageClass: `raftsman storage-class create {class} --local`.")
    } else if message.contains(placement::CLAIMS_APART) {
        format!("Copy the data into claims on one node, or into claims of a shared storage class, {RESUBMIT}.")
    } else if let Some((before, _)) = message.split_once(placement::CORDONED) {
        let node = before.rsplit(' ').next()?;
        format!("The Pod must run where its volume is: `raftsman node uncordon {node}`.")
    } else if message.contains("exceeded quota") {
        format!(
            "It starts when other claims are released. Delete those that you no longer need (`kubectl get pvc -n \
             {namespace}`), or have an administrator raise the ResourceQuota."
        )
    } else if message.contains(placement::FULL_OF_VOLUMES) {
        "Free disk space on that node. Delete the claims that you no longer need, and the data of those with the \
         reclaim policy Retain: see `kubectl get pv`."
            .to_owned()
    } else if message.to_lowercase().contains("persistent") && !is_node_at_fault() {
        format!("Check the Pod's claims and their volumes: `kubectl describe pvc -n {namespace}`.")
    } else {
        return None;
    })
}

/// The scheduler reports each node's first objection. Those of the nodes that came closest to fitting are first here.
fn node_steps(job: &Job, message: &str) -> [Option<String>; 8] {
    let has = |text: &str| message.contains(text);
    let scarcest = counted(message, "Insufficient ").max_by_key(|(nodes, _)| *nodes);
    let resource = scarcest.and_then(|(_, rest)| rest.split([',', ' ']).next());
    let nodes = |words| counted(message, words).map(|(nodes, _)| u64::from(nodes)).sum::<u64>();
    let troubled: u64 = TROUBLES.iter().map(|trouble| nodes(trouble.words)).sum();
    let trouble = TROUBLES.iter().filter(|trouble| has(trouble.words)).max_by_key(|trouble| nodes(trouble.words));
    [
        (has("affinity rules") || has("topology spread")).then(|| {
            format!("Add a node that satisfies the Pod's affinity and spread rules, or relax them {RESUBMIT}.")
        }),
        has(placement::RESERVED_FOR_OTHERS).then(|| {
            "Nodes are kept free for Pods that have waited longer. A Job may use them if its activeDeadlineSeconds ends \
             it before those Pods can start."
                .to_owned()
        }),
        resource.map(|resource| resource_step(job, resource.trim_end_matches('.'), placement::never_fits(message))),
        (has("Too many pods") || has("free ports"))
            .then(|| "It starts when other Pods finish. To start it sooner, add a node.".to_owned()),
        trouble.map(|trouble| trouble.next_step.to_owned()),
        selector_step(job).filter(|_| has(NOT_SELECTED)),
        (nodes("node(s) had untolerated taint") > troubled).then(|| {
            format!(
                "Find the taint with `kubectl describe nodes`. Remove it (`kubectl taint node NODE KEY-`), or add a \
                 toleration {RESUBMIT}."
            )
        }),
        has("were unschedulable").then(|| {
            "Find the cordoned nodes with `raftsman node list`, and uncordon one: see `raftsman node uncordon --help`.".to_owned()
        }),
    ]
}

/// For each occurrence of `words` in a scheduler's message: the count before it, and the text after it.
fn counted<'a>(message: &'a str, words: &'a str) -> impl Iterator<Item = (u32, &'a str)> {
    message.match_indices(words).filter_map(move |(at, _)| {
        let count = message[..at].split_whitespace().next_back()?.parse().ok()?;
        Some((count, &message[at + words.len()..]))
    })
}

/// `None` if only the Job's flavor selects nodes.
fn selector_step(job: &Job) -> Option<String> {
    let is_queued = crate::queue::of_job(job).is_some();
    if is_queued && pod_spec(job).is_some_and(|spec| spec.node_selector.is_empty() && spec.affinity.is_none()) {
        return None;
    }
    let node = if is_queued { "a node of one of the queue's flavors" } else { "a node" };
    let labels = pod_spec(job).into_iter().flat_map(|spec| &spec.node_selector);
    let labels: Vec<String> = labels.map(|(key, value)| format!("{key}={value}")).collect();
    let labels = if labels.is_empty() { "KEY=VALUE".to_owned() } else { labels.join(" ") };
    Some(format!("Label {node} (`kubectl label node NODE {labels}`), or correct nodeSelector or affinity {RESUBMIT}."))
}

fn resource_step(job: &Job, resource: &str, never_fits: bool) -> String {
    let requested = pod_spec(job).and_then(|spec| {
        // A request defaults to the limit in the Pod, but not yet in its template.
        let amounts = spec.containers.iter().filter_map(|container| {
            let resources = container.resources.as_ref()?;
            Quantity::parse(&resources.requests.get(resource).or_else(|| resources.limits.get(resource))?.string).ok()
        });
        amounts.reduce(Quantity::plus)
    });
    let requested = requested.map(|amount| format!(" ({amount})")).unwrap_or_default();
    if never_fits && gang_size(job).is_some() {
        return format!("Compare each Pod's request for {resource}{requested} with `kubectl describe nodes`.");
    }
    if never_fits {
        return format!(
            "No suitable node is large enough for the Pod's request for {resource}{requested}; see `kubectl describe \
             nodes`. Add a larger node, or lower the request {RESUBMIT}."
        );
    }
    format!(
        "Compare the Pod's request for {resource}{requested} with `kubectl describe nodes`. If a node has that much, \
         the Pod starts when others finish. Otherwise add such a node, or lower the request {RESUBMIT}."
    )
}

fn creation_step(job: &Job, message: &str) -> String {
    let (name, namespace) = (job.name(), job.namespace());
    if let Some(account) = missing(message, "serviceaccount") {
        format!("Create the ServiceAccount: `kubectl create serviceaccount {account} -n {namespace}`.")
    } else if message.contains(crate::quota::REQUESTED_BY_GANG) {
        format!(
            "The gang is larger than the whole ResourceQuota. Have an administrator raise it (see `kubectl describe \
             quota -n {namespace}`), or make the gang or its requests smaller {RESUBMIT}."
        )
    } else if message.contains("exceeded quota") {
        format!(
            "It continues when other Pods of the namespace end, or an administrator raises the ResourceQuota. If it \
             needs more than the whole quota, lower its requests {RESUBMIT}. See `kubectl describe quota -n {namespace}`."
        )
    } else if message.contains("failed quota") {
        format!("Add the requests or limits that the ResourceQuota requires to every container {RESUBMIT}.")
    } else if ["usage per ", "limit to request ratio"].iter().any(|words| message.contains(words)) {
        format!("Keep the requests and limits within `kubectl describe limitrange -n {namespace}` {RESUBMIT}.")
    } else if message.contains("PodSecurity") {
        format!(
            "Remove what the policy forbids from the Pod template {RESUBMIT}, or have an administrator change the \
             label pod-security.kubernetes.io/enforce of the namespace {namespace}."
        )
    } else if JobState::of(job).is_finished() {
        "Remove the cause.".to_owned()
    } else {
        format!("Remove the cause; the Job keeps trying. See `kubectl describe job {name} -n {namespace}`.")
    }
}

fn image_step() -> String {
    "Check the image's name and tag, and the Pod's imagePullSecrets. On a node without access to the registry, import it: \
     see `raftsman image import --help`."
        .to_owned()
}

/// For a message of a node that cannot start a container.
pub(super) fn container_step(job: &Job, message: &str) -> String {
    let namespace = job.namespace();
    if let Some(name) = missing(message, "secret") {
        format!("Create the Secret: `kubectl create secret generic {name} -n {namespace} --from-literal=KEY=VALUE`.")
    } else if let Some(name) = missing(message, "configmap") {
        format!("Create the ConfigMap: `kubectl create configmap {name} -n {namespace} --from-literal=KEY=VALUE`.")
    } else if message.contains("couldn't find key") || message.contains("references non-existent") {
        "Add the key to the Secret or ConfigMap.".to_owned()
    } else if message.contains("failed to prepare subPath") || message.contains("in a read-only volume") {
        format!("The Pod starts when that path is usable in the volume. Otherwise correct the mount {RESUBMIT}.")
    } else if message.contains(FETCHING) {
        format!("Allow more time to fetch the files: raise startDeadlineSeconds {RESUBMIT}.")
    } else if message.contains("ErrImage") || message.contains(reason::IMAGE_PULL) {
        image_step()
    } else {
        format!("Fix the cause on the node, or correct the Pod template {RESUBMIT}.{}", commands::see_events(job))
    }
}

/// The name in `KIND "NAME" not found`.
fn missing<'a>(message: &'a str, kind: &str) -> Option<&'a str> {
    let (name, rest) = message.split_once(&format!("{kind} \""))?.1.split_once('"')?;
    rest.starts_with(" not found").then_some(name)
}
