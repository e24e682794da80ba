//! A Job that waits for Pods on a node that is unreachable or has been deleted.

use proto::batch_v1::Job;

use super::{Finding, commands, reason};
use crate::cause::{CauseType, Diagnosed};

/// What becomes of the Job's Pods on `node`, and how to get there sooner.
pub(super) fn step(job: &Job, node: &str) -> String {
    let free =
        if crate::requeue::limit(job) > Some(0) { ", which uses no retry; a time limit waits for that" } else { "" };
    let force = commands::on_pods("kubectl delete pods --force", job).map(|delete| {
        format!(
            " If the machine is certainly down: {}.",
            delete.flag("--field-selector", format!("spec.nodeName={node}"))
        )
    });
    format!("Its Pods are given up after their toleration, by default 5 minutes{free}.{}", force.unwrap_or_default())
}

/// The wait and its remedy, for a Job whose deleted Pods cannot end.
pub(crate) fn describe(job: &Job) -> Option<(String, String)> {
    let status = job.status.as_ref().filter(|status| status.terminating > Some(0))?;
    let waiting = status.waiting.as_ref()?;
    let state = match waiting.reason.as_str() {
        reason::NODE_UNREACHABLE => "is unreachable",
        reason::NODE_NOT_FOUND => "has been deleted",
        _ => return None,
    };
    let why = waiting.diagnosis();
    let node = why.name(CauseType::Node)?;
    Some((format!("waits for a Pod on node {node}, which {state}"), step(job, node)))
}

/// Puts that wait before what else is known of a Job that is failing, suspended or evicted.
pub(super) fn add(job: &Job, found: Finding) -> Finding {
    match describe(job).filter(|_| ![reason::NODE_UNREACHABLE, reason::NODE_NOT_FOUND].contains(&&*found.reason)) {
        Some((line, next_step)) if found.line.is_empty() => Finding::new(reason::NODE_UNREACHABLE, line, next_step),
        Some((line, next_step)) => Finding { line: format!("{line}; {}", found.line), next_step, ..found },
        None => found,
    }
}
