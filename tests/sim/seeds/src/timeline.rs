//! A run as a person reads it: faults, actions, elections, and the last writes of the object in the first violation.
//! A queue or pipeline seed also shows admissions, holds, evictions and Pods.

use serde_json::Value;

use crate::checkers::{Write, json, replay};
use crate::object::Object;
use crate::record::{Event, Record, Violation};

const WRITES_SHOWN: usize = 6;

pub fn lines(record: &Record, violations: &[Violation], shows_queues: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in &record.journal {
        let line = match &entry.event {
            Event::Fault { kind, detail } => (entry.at, format!("fault   {kind}: {}", detail.trim_end())),
            Event::NodeFault { node, fault } => (entry.at, format!("fault   {fault:?} of {node}")),
            Event::NodeRecovered { node, fault } => (entry.at, format!("        {node} has recovered from {fault:?}")),
            Event::PeerLost { pod_uid, node } => (entry.at, format!("fault   Pod {pod_uid} loses a peer on {node}")),
            Event::Healed => (entry.at, "        all temporary faults have ended".to_owned()),
            Event::Repaired => (entry.at, "        the endless fault is repaired".to_owned()),
            Event::Probe(probe) => {
                let command = probe.verb.command();
                let failures = probe.failures.iter();
                lines.extend(failures.map(|it| (it.during.end, format!("probe   {command} fails: {}", it.error))));
                let (outcome, took) = (if probe.is_done { "done" } else { "given up" }, entry.at - probe.started);
                (probe.started, format!("probe   {command} {} ({outcome} after {took:.1?})", probe.jobs.join(" ")))
            }
            Event::Action { verb, object, started, error, .. } => (
                *started,
                format!("user    {verb} {object}{}", error.as_ref().map(|it| format!(" ({it})")).unwrap_or_default()),
            ),
            _ => continue,
        };
        lines.push(line);
    }
    for branch in &record.branches {
        let mut term = 0;
        for status in &branch.members {
            if status.is_leader && status.term > term {
                term = status.term;
                lines.push((status.at, format!("store   {} is seen leading term {term}", status.member)));
            }
        }
    }
    for branch in record.branches.iter().filter(|_| shows_queues) {
        replay(branch, |step| {
            let jobs = step.writes("Job").filter_map(|job| change("job", job, describe_job));
            let pods = step.writes("Pod").filter_map(|pod| change("pod", pod, describe_pod));
            lines.extend(jobs.chain(pods).map(|text| (step.at, text)));
        });
    }
    if let Some(Violation { at, object, .. }) = violations.first() {
        let changes = record.branches.iter().flat_map(|branch| branch.changes());
        let writes: Vec<_> = changes.filter(|(revision, change)| revision.at <= *at && change.key == *object).collect();
        for (revision, change) in &writes[writes.len().saturating_sub(WRITES_SHOWN)..] {
            let text = match &change.after {
                Some(stored) if stored.kind.is_empty() => format!("writes {object}"),
                Some(stored) => format!("writes {object} with status {}", json(stored).at("status")),
                None => format!("deletes {object}"),
            };
            lines.push((revision.at, format!("store   revision {} {text}", revision.number)));
        }
    }
    for Violation { checker, at, object, message } in violations.iter().take(if shows_queues { usize::MAX } else { 1 })
    {
        lines.push((*at, format!("FAILED  {checker}: {object}: {message}")));
    }
    lines.sort_by_key(|(at, _)| *at);
    lines.into_iter().map(|(at, text)| format!("{:9.3}  {text}", at.as_secs_f64())).collect()
}

fn change(kind: &str, write: Write, describe: fn(&Value) -> String) -> Option<String> {
    let (old, new, name) = (describe(write.old), describe(write.new), write.key.rsplit('/').next()?);
    (old != new).then(|| format!("{kind:8}{name}: {new}"))
}

fn describe_job(job: &Value) -> String {
    let refusal = job.list("status.conditions").iter().find(|it| it["type"] == "QuotaReserved");
    let state = match (job.result().and_then(|result| job.condition(result)), job.admitted_pods()) {
        _ if job.is_null() => return "removed".to_owned(),
        (Some(result), _) => result.text("reason").to_owned(),
        (None, 0) => refusal.map_or("created", |it| it.text("reason")).to_owned(),
        (None, _) if job.is_stopping() => format!("stopping {}", job.text("status.queue.eviction.message")),
        (None, pods) => format!("admitted with {pods} in {}", job.flavor()),
    };
    if !job.owner().is_empty() {
        return state;
    }
    let hold = if job.hold().is_null() { String::new() } else { format!(", holds {}", job.hold()) };
    let (pods, cpus) = (job.number("spec.parallelism"), job.at("spec.template").cpus());
    let memory = Some(job.at("spec.template").memory()).filter(|gib| *gib > 0);
    let memory = memory.map(|gib| format!(" and {gib}Gi")).unwrap_or_default();
    format!("{pods} x {cpus} CPUs{memory} in {:?}, {state}{hold}", job.text("status.queue.name"))
}

fn describe_pod(pod: &Value) -> String {
    match pod.node() {
        _ if pod.text("status.phase") == "Failed" => {
            format!("failed with {}", pod.at("status.containerStatuses")[0].at("state.terminated.exitCode"))
        }
        _ if pod.is_null() || !pod.is_live() => "ended".to_owned(),
        _ if pod.is_deleting() => {
            format!("stopping {}", pod.condition("DisruptionTarget").map_or("", |it| it.text("reason")))
        }
        "" => "created".to_owned(),
        node => format!("on {node}"),
    }
}
