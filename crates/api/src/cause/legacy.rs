//! Reads causes from the messages of releases up to 0.3.0, and of clusters below version 4.
//!
//! The phrases are copies on purpose: they must stay as those releases wrote them. Each has a space, so no name can contain one.

use super::CauseType::{self, *};
use super::{Cause, missing_key};
use crate::files::{COLLECT_FAILED, FETCHING, STORING, UNAVAILABLE};
use crate::quantity::Quantity;
use crate::why::{reason, unsent_data};
use crate::{job_record, time};

/// Each follows a count of nodes.
const NODE_PHRASES: [(&str, CauseType); 24] = [
    ("node(s) were unschedulable", Cordoned),
    ("node(s) had untolerated taint", UntoleratedTaint),
    ("node(s) didn't match Pod's node affinity/selector", NodeSelector),
    ("node(s) didn't match Pod's required features", NodeFeature),
    ("node(s) have not reported their capacity", NodeNotReported),
    ("node(s) didn't have free ports", PortsInUse),
    ("Too many pods", TooManyPods),
    ("node(s) didn't match pod affinity rules", PodAffinity),
    ("node(s) didn't match pod anti-affinity rules", PodAffinity),
    ("node(s) didn't satisfy existing pods anti-affinity rules", PodAffinity),
    ("node(s) didn't match pod topology spread", PodAffinity),
    ("node(s) were reserved for other pods", ReservedForOthers),
    ("node(s) were avoided after failures of this job", CauseType::AvoidedNode),
    ("node(s) didn't match PersistentVolume's node affinity", VolumeAffinity),
    ("node(s) didn't find available persistent volumes", VolumeUnavailable),
    ("node(s) need an agent upgrade to mount persistent volumes", VolumeUnavailable),
    ("node(s) unavailable due to PersistentVolumeClaim", ClaimInUse),
    ("node(s) are unreachable", NodeUnreachable),
    ("node(s) are not ready", NodeNotReady),
    ("node(s) have no working Pod network", NetworkUnavailable),
    ("node(s) have disk pressure", DiskPressure),
    ("node(s) have memory pressure", MemoryPressure),
    ("node(s) have PID pressure", PIDPressure),
    ("Insufficient ", Insufficient),
];

/// The types whose phrases occur in the message.
fn phrases(message: &str, table: &[(&str, CauseType)]) -> Vec<Cause> {
    let mut causes: Vec<Cause> = table.iter().filter(|it| message.contains(it.0)).map(|it| it.1.into()).collect();
    causes.dedup();
    causes
}

/// The text between `before` and the next of `ends`.
fn after<'a>(message: &'a str, before: &str, ends: &[char]) -> Option<&'a str> {
    message.split_once(before)?.1.split(ends).next()
}

/// The word in front of `phrase`.
fn before<'a>(message: &'a str, phrase: &str) -> Option<&'a str> {
    message.split_once(phrase)?.0.rsplit(' ').next()
}

/// The name in `KIND "NAME" not found`.
fn missing<'a>(message: &'a str, kind: &str) -> Option<&'a str> {
    let (name, rest) = message.split_once(&format!("{kind} \""))?.1.split_once('"')?;
    rest.starts_with(" not found").then_some(name)
}

/// For a Pod or a Job that waits.
pub(super) fn wait(reason: &str, message: &str) -> Vec<Cause> {
    match reason {
        reason::UNSCHEDULABLE | reason::WAITING_FOR_NODES => unschedulable(message),
        reason::FAILED_CREATE => rejection(message),
        reason::NODE_NOT_FOUND | reason::NODE_UNREACHABLE | reason::NOT_STARTED => vec![Node.named(message)],
        reason::IMAGE_PULL => vec![ImageUnavailable.named(after(message, "\"", &['"']).unwrap_or_default())],
        reason::BACK_OFF => Vec::from_iter((!message.is_empty()).then(|| IndexBackOff.into())),
        reason::PODS_READY_TIMEOUT => match message.split_once(": ") {
            Some((inner, message)) if inner != reason => [vec![Unstarted.named(inner)], wait(inner, message)].concat(),
            _ => container(message),
        },
        reason::WAITING_FOR_PREEMPTED => phrases(message, &[("is unreachable, so the Pods", NodeUnreachable)]),
        reason::MISCONFIGURED => {
            let flavor = after(message, "a ResourceFlavor that does not exist: ", &[',']);
            let queue = after(message, "namespaceSelector of ClusterQueue ", &[' ']);
            flavor
                .map(|it| FlavorMissing.named(it))
                .into_iter()
                .chain(queue.map(|it| NamespaceNotSelected.named(it)))
                .collect()
        }
        FETCHING | STORING if message.starts_with("retrying: ") => {
            [vec![TransferRetrying.into()], files(message)].concat()
        }
        FETCHING | STORING | reason::CRASH_LOOP | reason::CONTAINER_CREATING | "" => Vec::new(),
        _ => container(message),
    }
}

fn unschedulable(message: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (phrase, r#type) in NODE_PHRASES {
        for (at, _) in message.match_indices(phrase) {
            let count = message[..at].split_whitespace().next_back().and_then(|word| word.parse().ok());
            let resource = message[at + phrase.len()..].split([',', ' ']).next().filter(|_| r#type == Insufficient);
            let name = resource.unwrap_or_default().trim_end_matches('.');
            causes.push(Cause { count: count.unwrap_or_default(), ..r#type.named(name) });
        }
    }
    let claim = after(message, "persistentvolumeclaim \"", &['"']);
    let claim = match missing(message, "persistentvolumeclaim") {
        Some(name) => Some(ClaimMissing.named(name)),
        None if message.contains("waiting for ephemeral volume controller") => claim.map(|it| ClaimAwaited.named(it)),
        None if message.contains("unbound immediate PersistentVolumeClaims") => {
            Some(ClaimUnusable.named(claim.unwrap_or_default()))
        }
        None => claim.map(|name| ClaimUnusable.named(name)),
    };
    let named = [
        claim,
        missing(message, "storageclass.storage.k8s.io").map(|class| StorageClassMissing.named(class)),
        before(message, ", which is cordoned").map(|node| VolumeNodeCordoned.named(node)),
        before(message, " is short of disk space and holds the volumes of").map(|node| VolumeDiskFull.named(node)),
        after(message, "exceeded quota: ", &[',']).map(|quota| QuotaExceeded.named(quota)),
        after(message, " Only ", &[' ']).and_then(|pods| Some(IncompleteGang.counted(pods.parse::<i64>().ok()?))),
        reservation(message),
        message.ends_with("It would not fit even if the nodes were empty.").then(|| NeverFits.into()),
    ];
    causes.extend(named.into_iter().flatten());
    let others = [
        ("no nodes available", NoNodes),
        ("No node reaches all of its claims", ClaimsApart),
        ("persistentvolume \"", VolumeUnavailable),
        ("persistentvolumeclaims \"", ClaimUnusable),
        ("PersistentVolumeClaim \"", ClaimUnusable),
        ("the scheduler has chosen a node, and is making room there", Nominated),
    ];
    [causes, phrases(message, &others)].concat()
}

fn reservation(message: &str) -> Option<Cause> {
    let (nodes, start) = message.rsplit_once("Reserved node ")?.1.strip_suffix('.')?.split_once("; ")?;
    let (name, count) = match nodes.split_once(" and ") {
        Some((node, more)) => (node, more.strip_suffix(" more")?.parse().ok()?),
        None => (nodes, 0),
    };
    let time = start.strip_prefix("expected to start by ").and_then(time::parse_rfc3339).map(time::to_time);
    Some(Cause { count, time, ..Reservation.named(name) })
}

/// For an object that the API server rejects.
pub(super) fn rejection(message: &str) -> Vec<Cause> {
    let amounts = |label: &str| {
        let list = message.split_once(label).and_then(|(_, rest)| rest.split(", ").next()).unwrap_or_default();
        list.split(',').filter_map(|pair| Quantity::parse(pair.split_once('=')?.1).ok())
    };
    let is_too_small = amounts("requested: ").zip(amounts("limited: ")).any(|(requested, limit)| requested > limit);
    let named = [
        missing(message, "serviceaccount").map(|account| ServiceAccountMissing.named(account)),
        after(message, "exceeded quota: ", &[',']).map(|quota| QuotaExceeded.named(quota)),
        is_too_small.then(|| QuotaTooSmall.into()),
    ];
    let others = [
        ("requested by the whole gang", QuotaTooSmallForGang),
        ("failed quota", QuotaUnspecified),
        ("usage per ", LimitRange),
        ("limit to request ratio", LimitRange),
        ("violates PodSecurity", PodSecurity),
    ];
    named.into_iter().flatten().chain(phrases(message, &others)).collect()
}

/// For a node that cannot start a container.
fn container(message: &str) -> Vec<Cause> {
    let named = [
        missing(message, "secret").map(|name| SecretMissing.named(name)),
        missing(message, "configmap").map(|name| ConfigMapMissing.named(name)),
        after(message, "couldn't find key ", &[]).map(|rest| {
            missing_key(after(rest, "/", &[' ', ';']).unwrap_or_default(), rest.split(' ').next().unwrap_or_default())
        }),
        message
            .contains("references non-existent")
            .then(|| KeyMissing.named(after(message, "key: ", &[' ']).unwrap_or_default())),
    ];
    let others = [
        ("failed to prepare subPath", MountPath),
        ("in a read-only volume", MountPath),
        (": FetchingFiles", FetchingFiles),
        (": ErrImage", ImageUnavailable),
        (": ImagePullBackOff", ImageUnavailable),
    ];
    named.into_iter().flatten().chain(phrases(message, &others)).collect()
}

fn files(message: &str) -> Vec<Cause> {
    let table = [
        ("node's disk", NodeDiskFull),
        ("disk is nearly full", NodeDiskFull),
        ("os error 28", NodeDiskFull),
        ("has no result", ResultMissing),
        ("node no longer has", FilesLost),
        ("the collected path", CollectPath),
        ("simulated node", SimulatedNode),
        ("could be stored", TransferStalled),
    ];
    phrases(message, &table)
}

/// For a Pod or a container that has failed.
pub(super) fn failure(reason: &str, message: &str) -> Vec<Cause> {
    match reason {
        reason::OOM_KILLED => {
            let limit = after(message, "limit ", &[' ', ';', ')']).and_then(|limit| Quantity::parse(limit).ok());
            Vec::from_iter(
                limit.map(|limit| limit.value()).filter(|bytes| *bytes > 0).map(|it| MemoryLimit.counted(it)),
            )
        }
        reason::DEADLINE_EXCEEDED => vec![if message.is_empty() { JobDeadline } else { PodDeadline }.into()],
        reason::UNHEALTHY if message.ends_with(" failed") => vec![FailedCheck.into()],
        reason::START_ERROR => match message.split_once("exec") {
            Some((_, why)) if why.contains("executable file not found") || why.contains("no such file") => {
                vec![CommandNotFound.into()]
            }
            Some(_) => vec![CommandNotExecutable.into()],
            None => Vec::new(),
        },
        reason::EVICTED => {
            let table = [
                (": preempting ", Preemption),
                ("Preempted ", Preemption),
                ("exceeds the limit", StorageLimit),
                ("exceeds the total limit", StorageLimit),
                ("storage limit", StorageLimit),
            ];
            phrases(message, &table)
        }
        reason::START_DEADLINE_EXCEEDED => container(message),
        UNAVAILABLE | COLLECT_FAILED => files(message),
        _ => Vec::new(),
    }
}

pub(super) fn job_condition(reason: &str, message: &str) -> Vec<Cause> {
    let number = |before: &str| after(message, before, &[' '])?.parse::<i64>().ok();
    let note = |note: &str| after(message, &format!("; {note}: "), &[',', ';', ' ']);
    let causes = match reason {
        reason::DEADLINE_EXCEEDED => return phrases(message, &[("the run time limit of its queue", QueueRunLimit)]),
        job_record::CANCELLED => return phrases(message, &[("was deleted before it finished", Deleted)]),
        reason::POD_FAILURE_POLICY => vec![
            number(" rule at index ").map(|rule| PolicyRule.counted(rule)),
            after(message, "/", &[' ']).map(|pod| Pod.named(pod)),
            number(" exit code ").map(|code| ExitCode.counted(code)),
        ],
        reason::DEPENDENCY_FAILED => vec![
            message.ends_with("but the dependency requires it to fail").then(|| DependencySucceeded.into()),
            before(message, " that this one depends on failed").map(|job| DependencyFailed.named(job)),
        ],
        reason::WAITING_FOR_DEPENDENCIES => vec![
            note("not found").map(|job| DependencyMissing.named(job)),
            note("failed").map(|job| DependencyFailed.named(job)),
        ],
        unsent_data::LOST | unsent_data::UNCONFIRMED => {
            vec![Some(AffectedPods.counted(number("; affected Pods: ").unwrap_or(1)))]
        }
        _ => return wait(reason, message),
    };
    causes.into_iter().flatten().collect()
}

/// For a verdict, whose message is a line of `job why`.
pub(super) fn verdict(reason: &str, line: &str) -> Vec<Cause> {
    let seconds = || {
        let rest = line.strip_prefix("exceeded its deadline of ")?;
        rest.split_once("s (activeDeadlineSeconds)")?.0.parse::<i64>().ok()
    };
    match reason {
        reason::OOM_KILLED => failure(reason, line),
        reason::DEADLINE_EXCEEDED => Vec::from_iter(seconds().map(|seconds| JobDeadline.counted(seconds))),
        _ => Vec::new(),
    }
}
