//! Says on stderr why a Job's command is not running. A Job that starts promptly prints nothing.

use std::time::Duration;

use api::cause::{CauseType, Diagnosed};
use api::job_state::{CONTROLLER_UID, JobState};
use api::meta::Object;
use api::why::{self, obstacle, reason};
use chrono::Utc;
use client::ListOptions;
use exit_code::output::advice;
use proto::batch_v1::{Job, JobWaiting};
use proto::core_v1::{Event, Pod};

use super::outcome::container_state;
use crate::connection::Session;
use crate::job::logs::read::Outage;
use crate::job::progress::Progress;
use crate::job::refusal::Stalled;
use crate::job::{bar, obstacles};
use crate::workload::delivery::report;
use crate::workload::status_line;

const POLL_EVERY: Duration = Duration::from_secs(1);
/// How many polls in a row must find an ordinary step, such as a pull, before it is reported.
const ROUTINE_POLLS: u32 = 3;

#[derive(Debug, PartialEq, Eq)]
enum Wait {
    Reason(String),
    /// Worth a message only if it lasts.
    Routine(String),
    /// No container has started, and all that a node has tried have failed to.
    Hopeless(String),
}

/// Selects the Job's Pods that are in this phase.
pub fn pods_of(job: &Job, phase: &str) -> ListOptions {
    ListOptions {
        label_selector: format!("{CONTROLLER_UID}={}", job.uid()),
        field_selector: format!("status.phase={phase}"),
        ..ListOptions::namespace(job.namespace())
    }
}

/// Waits until a Pod of the Job runs. `None`: the Job has ended or is gone.
pub async fn running_pod(session: &Session, job: &Job) -> Result<Option<Pod>, client::Error> {
    let mut outage = Outage::default();
    loop {
        match poll_for_pod(session, job, &mut outage).await {
            Err(error) if outage.tolerates(&error) => tokio::time::sleep(POLL_EVERY).await,
            outcome => return outcome,
        }
    }
}

async fn poll_for_pod(session: &Session, job: &Job, outage: &mut Outage) -> Result<Option<Pod>, client::Error> {
    let mut pause = POLL_EVERY / 20;
    loop {
        let running = session.client.list::<Pod>(pods_of(job, "Running")).await?.items;
        if let Some(pod) = running.into_iter().find(|pod| container_state(pod).is_some_and(|it| it.running.is_some())) {
            return Ok(Some(pod));
        }
        match session.client.get::<Job>(job.namespace(), job.name()).await {
            Ok(current) if current.uid() == job.uid() && !JobState::of(&current).is_finished() => {}
            Err(error) if !error.is_not_found() => return Err(error),
            _ => return Ok(None),
        }
        outage.end();
        tokio::time::sleep(pause).await;
        pause = POLL_EVERY.min(pause * 5 / 4);
    }
}

/// Reports each new reason. Returns only if the Job cannot start, with the cause.
pub async fn explain(session: &Session, job: &Job) -> String {
    let (mut reported, mut last, mut polls) = (String::new(), None, 0);
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        // The log reader reports an outage.
        let wait = observe(session, job).await.unwrap_or_default();
        polls = if wait == last { polls + 1 } else { 1 };
        match &wait {
            Some(Wait::Hopeless(cause)) => return cause.clone(),
            Some(Wait::Routine(_)) if polls < ROUTINE_POLLS => {}
            Some(Wait::Reason(reason) | Wait::Routine(reason)) if *reason != reported => {
                report("raftsman", &format!("Job {} {reason}", job.name()));
                reported.clone_from(reason);
            }
            _ => {}
        }
        last = wait;
    }
}

async fn observe(session: &Session, job: &Job) -> Result<Option<Wait>, client::Error> {
    let pending = session.client.list::<Pod>(pods_of(job, "Pending")).await?.items;
    let job: Job = session.client.get(job.namespace(), job.name()).await?;
    if let Some(shown) = status_line::current() {
        bar::update(shown, &Progress::of(&job));
    }
    if let Some(stalled) = Stalled::of(&job, job.name())
        && let Some(cause) = stalled.cause(&session.client).await
    {
        // Other rejections, such as a full store or a missing ServiceAccount, may pass without a change of policy.
        let has_run = job.status.as_ref().is_some_and(|status| status.succeeded + status.failed > 0);
        let waiting = job.status.as_ref().and_then(|status| status.waiting.clone());
        let waiting = waiting.filter(|it| it.reason == reason::FAILED_CREATE);
        // The event comes before the status.
        let event =
            || JobWaiting { reason: reason::FAILED_CREATE.to_owned(), message: cause.clone(), ..Default::default() };
        let is_hopeless = !has_run && waiting.unwrap_or_else(event).diagnosis().has(CauseType::PodSecurity);
        return Ok(Some(if is_hopeless {
            Wait::Hopeless(cause)
        } else {
            Wait::Reason(format!("cannot create Pods: {cause}"))
        }));
    }
    let mut wait = diagnose(&job, &pending);
    if let Some(Wait::Routine(reason)) = &mut wait {
        let field_selector = format!("involvedObject.uid={}", pending.first().map_or(job.uid(), Object::uid));
        let options = ListOptions { field_selector, ..ListOptions::namespace(job.namespace()) };
        let events = session.client.list::<Event>(options).await.map(|page| page.items).unwrap_or_default();
        let telling = events.iter().filter(|event| event.reason == "Pulling" || event.r#type == "Warning");
        if let Some(event) = telling.max_by_key(|event| event.resource_version().parse::<u64>().ok()) {
            *reason += &format!(": {}", event.message);
        }
    }
    Ok(wait)
}

/// `pending`: the Job's Pods that have not started.
fn diagnose(job: &Job, pending: &[Pod]) -> Option<Wait> {
    let (spec, status) = (job.spec.as_ref()?, job.status.as_ref()?);
    let (state, why) = (JobState::of(job), why::of(job, Utc::now()));
    match state {
        JobState::Waiting => return Some(Wait::Reason(why.line)),
        JobState::Suspended => return Some(Wait::Reason("is suspended".to_owned())),
        JobState::Failing => return Some(Wait::Routine(format!("is stopping ({})", state.condition(status)?.reason))),
        JobState::Running => {}
        _ => return None,
    }
    let is_idle = usize::try_from(status.active).is_ok_and(|active| active <= pending.len());
    let waiting = pending.iter().filter_map(|pod| container_state(pod)?.waiting.as_ref());
    let (blocked, starting): (Vec<_>, Vec<_>) = waiting.partition(|container| obstacle::is_failed_start(container));
    let notice = obstacle::notice(job).map(|notice| Wait::Reason(obstacles::describe(&notice)));
    if blocked.iter().any(|container| obstacle::may_move(job, container)) {
        return notice;
    }
    if let Some(blocked) = blocked.first() {
        let cause = format!("{}: {}", blocked.reason, blocked.message);
        // With --start-timeout the node decides when to give up.
        let is_hopeless = is_idle
            && starting.is_empty()
            && status.succeeded + status.failed == 0
            && spec.start_deadline_seconds.is_none();
        return Some(if is_hopeless {
            // Only the Job's status names the node and its remedy.
            let on_node = obstacle::notice(job).filter(|_| api::relocation::is_node_specific(&blocked.diagnosis()));
            Wait::Hopeless(match on_node {
                Some(notice) => format!("{cause}. {}", advice(notice.next_step.trim_end_matches('.'))),
                None => cause,
            })
        } else {
            Wait::Reason(format!("cannot start a Pod: {cause}"))
        });
    }
    // A Pod that stores its results is still Running.
    if why.reason == api::files::STORING && why.running == 0 {
        return Some(Wait::Reason(why.line));
    }
    if !is_idle {
        return notice;
    }
    // The events that `observe` adds say more about a container that is being created.
    if why.state == JobState::Waiting && why.reason != reason::CONTAINER_CREATING {
        return Some(Wait::Reason(why.line));
    }
    // The Pods say why they wait before the Job's status does.
    let mut conditions = pending.iter().flat_map(|pod| &pod.status).flat_map(|status| &status.conditions);
    if let Some(unscheduled) = conditions.find(|it| it.r#type == "PodScheduled" && it.status == "False") {
        return Some(Wait::Reason(format!("waits for a node: {}", unscheduled.message)));
    }
    Some(match pending.first() {
        Some(pod) => Wait::Routine(format!("waits for Pod {} to start", pod.name())),
        None => Wait::Routine("waits for a Pod to be created".to_owned()),
    })
}
