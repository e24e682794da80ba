//! What to do about Pods that cannot be created, placed or started. Each choice depends on typed causes alone.

use proto::batch_v1::Job;

use super::node::TROUBLES;
use super::{RESUBMIT, commands, pod_spec, running};
use crate::advice::Command;
use crate::cause::CauseType::*;
use crate::cause::Diagnosis;
use crate::job_gang;
use crate::job_state::JobState;
use crate::meta::Object;
use crate::quantity::Quantity;
use crate::volumes::ALLOW_TEMPORARY_NODES;

/// Remedies that are offered for a Pod that nodes refuse for different reasons.
const STEPS_MAX: usize = 3;
const OUT_OF_SERVICE: &str = "The nodes that could run it are out of service; `raftsman node list` shows why.";

/// Whether the remedy is to create one missing object.
pub(super) fn is_creation(why: &Diagnosis) -> bool {
    why.has_any(&[ClaimMissing, StorageClassMissing, ServiceAccountMissing, SecretMissing, ConfigMapMissing])
}

pub(super) fn gates(job: &Job) -> String {
    let Some(pods) = commands::on_pods("kubectl get pods", job) else {
        return "Check the controller that removes them.".to_owned();
    };
    let patch = Command::within("kubectl patch", job.namespace());
    let patch = patch.words("--type=merge").flag("-p", r#"{"spec":{"schedulingGates":null}}"#);
    format!("Remove them from each Pod: {}.", pods.words("-o name | xargs").words(patch.line()))
}

/// The size of the Job's gang, if several Pods must start together.
pub(super) fn gang_size(job: &Job) -> Option<i32> {
    job_gang::min_count(job.spec.as_ref()?).filter(|pods| *pods > 1)
}

pub(super) fn placement(job: &Job, why: &Diagnosis) -> String {
    if let Some(other_nodes) = why.count(Reservation) {
        let nodes = if other_nodes > 0 { "nodes" } else { "node" };
        return format!("It starts when the Pods on its reserved {nodes} have ended. To start it sooner, add a node.");
    }
    if why.has(Nominated) {
        return "It starts when the preempted Pods have ended, which can take their grace period.".to_owned();
    }
    let step = scheduling(job, why);
    match gang_size(job).filter(|_| running(job) == 0) {
        Some(_) if why.has(NeverFits) && !why.has(DeviceUnusable) => {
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

fn scheduling(job: &Job, why: &Diagnosis) -> String {
    if let Some(step) = volumes(job, why) {
        step
    } else if why.has(NoNodes) {
        "Add a node: start an agent on a machine, as `raftsman agent --help` shows. `raftsman node list` shows it when it has joined.".to_owned()
    } else {
        let steps = node_steps(job, why);
        let steps = steps.into_iter().flatten().take(STEPS_MAX).collect::<Vec<_>>().join(" For other nodes: ");
        match steps.as_str() {
            "" if why.has(NodeSelector) => {
                "Have an administrator give a node the flavor's nodeLabels: `kubectl describe resourceflavors`."
                    .to_owned()
            }
            "" => "Check the nodes: `raftsman node list -o wide`.".to_owned(),
            _ => steps,
        }
    }
}

/// The remedy, if claims or volumes are what keeps the Pod from every node.
fn volumes(job: &Job, why: &Diagnosis) -> Option<String> {
    let namespace = job.namespace();
    // The other nodes cannot reach the volume, but what matters is why its own node refuses.
    let is_node_at_fault = || why.has(VolumeAffinity) && node_steps(job, why).iter().any(Option::is_some);
    Some(if let Some(claim) = why.name(ClaimMissing) {
        format!("Create the PersistentVolumeClaim {claim} in the namespace {namespace}.")
    } else if let Some(class) = why.name(StorageClassMissing) {
        format!(
            "Create the StorageClass: {}.",
            Command::new("raftsman storage-class create").arg(class).words("--local")
        )
    } else if why.has(ClaimsApart) {
        format!("Copy the data into claims on one node, or into claims of a shared storage class, {RESUBMIT}.")
    } else if why.has(TemporaryNode) && why.has(ClaimUnusable) {
        permanent_node("Add a permanent node")
    } else if let Some(node) = why.name(VolumeNodeCordoned) {
        format!("The Pod must run where its volume is: {}.", Command::new("raftsman node uncordon").arg(node))
    } else if why.has(QuotaExceeded) {
        format!(
            "It starts when other claims are released. Delete those that you no longer need ({}), or have an \
             administrator raise the ResourceQuota.",
            Command::within("kubectl get pvc", namespace)
        )
    } else if why.has(VolumeDiskFull) {
        "Free disk space on that node. Delete the claims that you no longer need, and the data of those with the \
         reclaim policy Retain: see `kubectl get pv`."
            .to_owned()
    } else if why.has_any(&[VolumeAffinity, VolumeUnavailable, ClaimInUse, ClaimAwaited, ClaimUnusable])
        && !is_node_at_fault()
    {
        format!("Check the Pod's claims and their volumes: {}.", Command::within("kubectl describe pvc", namespace))
    } else {
        return None;
    })
}

/// The remedies for a claim whose local volume must not go on a temporary node, after the `first`.
fn permanent_node(first: &str) -> String {
    let annotate = Command::new("kubectl annotate storageclass CLASS").arg(format!("{ALLOW_TEMPORARY_NODES}=true"));
    format!(
        "{first} (an agent without --temporary), or use a claim of a shared storage class. If the data may be lost with \
         its node: {annotate}."
    )
}

/// The scheduler reports each node's first objection. Those of the nodes that came closest to fitting are first here.
fn node_steps(job: &Job, why: &Diagnosis) -> [Option<String>; 12] {
    let scarcest = why.all(Insufficient).max_by_key(|cause| cause.count);
    let troubled = TROUBLES.iter().filter_map(|trouble| why.count(trouble.cause)).fold(0, i64::saturating_add);
    let trouble = TROUBLES.iter().filter(|it| why.has(it.cause)).max_by_key(|trouble| why.count(trouble.cause));
    // Unless the Pod never fits, some node matches it. The labels and taints of the others are then beside the point.
    let has_match = !why.has(NeverFits);
    // A queue stores no node conditions, but they are the only taints that it waits out.
    let is_down = has_match && super::refusal(job).is_some() && why.has(UntoleratedTaint) && !why.has(Cordoned);
    let trouble = trouble.map(|trouble| trouble.next_step).or(is_down.then_some(OUT_OF_SERVICE));
    let is_closed = trouble.is_some() || why.has_any(&[Cordoned, AgentOutdated, AvoidedNode, ReservedForOthers]);
    let is_pinned = has_match && why.has(NodeSelector) && is_closed;
    // The other nodes may be full only because of the gang itself.
    let needs_repair = has_match && why.has(IncompleteGang);
    [
        trouble.filter(|_| needs_repair).map(str::to_owned),
        why.has(TemporaryNode).then(|| permanent_node("Its new volume needs a permanent node. Add one")),
        why.has(AvoidedNode).then(|| {
            let mut shared = job.status.iter().flat_map(|status| &status.avoidance).flat_map(|memory| &memory.shared);
            if shared.any(|node| node.excluded) {
                "The Job avoids the nodes or devices on which its creator's other Jobs keep failing. It starts when another \
                 has room, or the avoidance expires. Jobs with --no-avoid-failed-nodes do not wait."
            } else {
                "The Job avoids the nodes on which it has failed. It starts when another node has room, or the avoidance expires."
            }
            .to_owned()
        }),
        why.has(PodAffinity).then(|| {
            format!("Add a node that satisfies the Pod's affinity and spread rules, or relax them {RESUBMIT}.")
        }),
        why.has(ReservedForOthers).then(|| {
            "Nodes are kept free for Pods that have waited longer. If time limits determine when those start, a new Job may \
             use the nodes if its --timeout (activeDeadlineSeconds) ends it before then."
                .to_owned()
        }),
        device_step(why).or_else(|| scarcest.map(|resource| resource_step(job, &resource.name, why.has(NeverFits)))),
        why.has_any(&[TooManyPods, PortsInUse])
            .then(|| "It starts when other Pods finish. To start it sooner, add a node.".to_owned()),
        trouble.filter(|_| !needs_repair).map(str::to_owned),
        why.has(AgentOutdated).then(|| {
            format!(
                "Upgrade the agents: those older than {} get no new Pods. `raftsman status` names their nodes.",
                proto::BASELINE_RELEASE
            )
        }),
        (why.has(Cordoned) && (has_match || !why.has_any(&[NodeSelector, UntoleratedTaint]))).then(|| {
            "Find the nodes with a current or planned cordon with `raftsman node list`. Wait until their maintenance is \
             over, or uncordon one: see `raftsman node uncordon --help`."
                .to_owned()
        }),
        selector_step(job).filter(|_| why.has(NodeSelector) && !is_pinned),
        (why.count(UntoleratedTaint) > Some(troubled) && !is_pinned && !is_down).then(|| {
            format!(
                "Find the taint with `kubectl describe nodes`. Remove it (`kubectl taint node NODE KEY-`), or add a \
                 toleration (--tolerate KEY) {RESUBMIT}."
            )
        }),
    ]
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
    let label = Command::new("kubectl label node NODE").words(&labels);
    Some(format!("Label {node} ({label}), or correct nodeSelector or affinity {RESUBMIT}."))
}

/// The remedy for an outdated CDI spec. The scheduler's message names the node, the spec and the missing file.
fn device_step(why: &Diagnosis) -> Option<String> {
    let is_nvidia = why.name(DeviceUnusable)?.starts_with("nvidia.com/");
    let command = if is_nvidia { " (`sudo nvidia-ctk cdi generate --output=SPEC`)" } else { "" };
    let wait = if why.has(NeverFits) { "" } else { " The Pod also starts when enough other devices are free." };
    Some(format!(
        "Regenerate the CDI spec on that node{command}, as is needed after a driver update, or restore the file. \
         `raftsman node list` shows all nodes with missing devices.{wait}"
    ))
}

fn resource_step(job: &Job, resource: &str, never_fits: bool) -> String {
    let requested = crate::job_demand::pod_spec(job).and_then(|spec| {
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
        let devices = if resource.contains('/') {
            " If a node has these devices but does not offer them, check that it has a CDI spec. The agent logs specs \
             that it cannot read."
        } else {
            ""
        };
        return format!(
            "No suitable node is large enough for the Pod's request for {resource}{requested}; see `kubectl describe \
             nodes`. Add a larger node, or lower the request {RESUBMIT}.{devices}"
        );
    }
    format!(
        "Compare the Pod's request for {resource}{requested} with `kubectl describe nodes`. If a node has that much, \
         the Pod starts when others finish. Otherwise add such a node, or lower the request {RESUBMIT}."
    )
}

pub(super) fn creation(job: &Job, why: &Diagnosis) -> String {
    let (name, namespace) = (job.name(), job.namespace());
    let quota = Command::within("kubectl describe quota", namespace);
    if let Some(account) = why.name(ServiceAccountMissing) {
        format!("Create the ServiceAccount: {}.", Command::on("kubectl create serviceaccount", account, namespace))
    } else if why.has(QuotaTooSmallForGang) {
        format!(
            "The gang is larger than the whole ResourceQuota. Have an administrator raise it (see {quota}), or make the \
             gang or its requests smaller {RESUBMIT}."
        )
    } else if why.has(QuotaExceeded) {
        format!(
            "It continues when other Pods of the namespace end, or an administrator raises the ResourceQuota. If it \
             needs more than the whole quota, lower its requests {RESUBMIT}. See {quota}."
        )
    } else if why.has(QuotaUnspecified) {
        format!("Add the requests or limits that the ResourceQuota requires to every container {RESUBMIT}.")
    } else if why.has(LimitRange) {
        let limits = Command::within("kubectl describe limitrange", namespace);
        format!("Keep the requests and limits within {limits} {RESUBMIT}.")
    } else if why.has(PodSecurity) {
        format!(
            "Remove what the policy forbids from the Pod template {RESUBMIT}, or have an administrator change the \
             label pod-security.kubernetes.io/enforce of the namespace {namespace}."
        )
    } else if JobState::of(job).is_finished() {
        "Remove the cause.".to_owned()
    } else {
        format!("Remove the cause; the Job keeps trying. See {}.", Command::on("kubectl describe job", name, namespace))
    }
}

pub(super) fn image() -> String {
    "Check the image's name and tag, and the Pod's imagePullSecrets. On a node without access to the registry, import it: \
     see `raftsman image import --help`."
        .to_owned()
}

/// For a node that cannot start a container.
pub(super) fn container(job: &Job, why: &Diagnosis) -> String {
    let create = |words, name| Command::on(words, name, job.namespace()).words("--from-literal=KEY=VALUE");
    if let Some(name) = why.name(SecretMissing) {
        format!("Create the Secret: {}.", create("kubectl create secret generic", name))
    } else if let Some(name) = why.name(ConfigMapMissing) {
        format!("Create the ConfigMap: {}.", create("kubectl create configmap", name))
    } else if why.has(KeyMissing) {
        "Add the key to the Secret or ConfigMap.".to_owned()
    } else if why.has(RootlessUser) {
        "Submit the Job again with --user 0:0, or for a node whose agent runs as root.".to_owned()
    } else if why.has(TemporaryNode) {
        permanent_node("Submit the Job again for a permanent node")
    } else if why.has(MountPath) {
        format!("The Pod starts when that path is usable in the volume. Otherwise correct the mount {RESUBMIT}.")
    } else if why.has(FetchingFiles) {
        format!("Allow more time to fetch the files: raise startDeadlineSeconds {RESUBMIT}.")
    } else if why.has(ImageUnavailable) {
        image()
    } else {
        format!("Fix the cause on the node, or correct the Pod template {RESUBMIT}.{}", commands::see_events(job))
    }
}
