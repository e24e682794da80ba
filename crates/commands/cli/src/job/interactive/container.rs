//! One run of one container, and what has become of it. A restart or a replacement Pod is another run.

use std::time::Duration;

use api::job_state::JobState;
use api::meta::Object;
use api::why::reason::{EVICTED, NODE_FAILURE, OOM_KILLED, PREEMPTED};
use api::{condition, queue, time};
use exit_code::Failure;
use proto::batch_v1::{Job, JobStatus};
use proto::core_v1::{ContainerState, ContainerStatus, Pod};

use super::task::{self, End, Task};
use crate::connection::Session;
use crate::job::logs::read::Outage;
use crate::job::run::outcome::{self, Code};

const POLL_EVERY: Duration = Duration::from_millis(200);

/// Why a container no longer runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    Exited(u8),
    OutOfMemory,
    /// Its node has ended the Pod, as at a time limit.
    Failed {
        code: u8,
        cause: String,
    },
    /// The Pod is being removed or is gone, so its exit code says nothing. The cause is known if the Pod still has it.
    Removed(Option<String>),
}

#[derive(Clone)]
pub struct Container {
    pod: Pod,
    name: String,
    restarts: i32,
}

impl Container {
    /// `None` unless it runs, and its Pod is not being removed.
    pub fn running(pod: Pod, name: &str) -> Option<Container> {
        let status = status_of(&pod, name)?;
        status.state.as_ref()?.running.as_ref()?;
        let container = Container { name: name.to_owned(), restarts: status.restart_count, pod };
        container.fate_in(Some(&container.pod)).is_none().then_some(container)
    }

    pub fn pod(&self) -> &Pod {
        &self.pod
    }

    pub fn restarts(&self) -> i32 {
        self.restarts
    }

    /// `None`: it still runs.
    pub async fn fate(&self, session: &Session) -> Result<Option<Fate>, client::Error> {
        match session.client.get::<Pod>(self.pod.namespace(), self.pod.name()).await {
            Err(error) if !error.is_not_found() => Err(error),
            pod => Ok(self.fate_in(pod.ok().as_ref())),
        }
    }

    fn fate_in(&self, pod: Option<&Pod>) -> Option<Fate> {
        let Some(pod) = pod.filter(|pod| pod.uid() == self.pod.uid()) else { return Some(Fate::Removed(None)) };
        let pod_status = pod.status.as_ref()?;
        let disruption = condition::find(&pod_status.conditions, "DisruptionTarget");
        let disruption = disruption.filter(|condition| condition.status == "True");
        let disruption = disruption.map(|condition| format!("{}: {}", condition.reason, condition.message));
        if pod.is_deleting() {
            return Some(Fate::Removed(disruption));
        }
        let status = status_of(pod, &self.name);
        let current = status.filter(|status| status.restart_count == self.restarts).and_then(|it| it.state.as_ref());
        let is_running = current.is_some_and(|state| state.running.is_some());
        // The phase is still Running while the node stores a checkpoint or stops sidecars.
        if !pod_status.reason.is_empty() && (pod_status.phase == "Failed" || !is_running) {
            let (code, cause) = outcome::of_pod(pod, false);
            return Some(Fate::Failed { code, cause });
        }
        let status = status.filter(|_| !is_running)?;
        let terminated = |state: &ContainerState| state.terminated.clone();
        Some(match current.and_then(terminated).or_else(|| status.last_state.as_ref().and_then(terminated)) {
            Some(ended) if ended.reason == OOM_KILLED => Fate::OutOfMemory,
            Some(ended) if disruption.is_none() => {
                u8::try_from(ended.exit_code).map_or(Fate::Removed(None), Fate::Exited)
            }
            _ => Fate::Removed(disruption),
        })
    }

    /// Waits until the node has reported its end.
    pub async fn await_fate(&self, session: &Session) -> Result<Fate, client::Error> {
        let mut outage = Outage::default();
        loop {
            match self.fate(session).await {
                Ok(Some(fate)) => return Ok(fate),
                Ok(None) => outage.end(),
                Err(error) if outage.tolerates(&error) => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Waits for its end, and returns that as the result of a command.
    pub async fn ending(&self, task: &Task) -> Result<(), Failure> {
        let fate = self.await_fate(&task.session).await?;
        self.conclude(fate, task).await
    }

    pub async fn conclude(&self, fate: Fate, task: &Task) -> Result<(), Failure> {
        let label = task.label();
        match fate {
            Fate::Exited(0) => Ok(()),
            Fate::Exited(code) => Err(Failure::Exit(code, format!("{label} exited with code {code}"))),
            Fate::OutOfMemory => {
                let grows = task.job.spec.as_ref().is_some_and(|spec| spec.memory_retry.is_some());
                let advice = if grows { "it runs again with more memory, up to its maximum" } else { "raise --memory" };
                let text =
                    format!("{label} ran out of memory (OOMKilled), so its whole container was killed; {advice}");
                Err(Failure::Exit(137, text))
            }
            Fate::Failed { code, cause } => Err(Failure::Exit(code, format!("{label} was stopped: {cause}"))),
            Fate::Removed(cause) => self.conclude_removal(cause, task).await,
        }
    }

    /// Only the Job knows why a Pod was deleted.
    async fn conclude_removal(&self, cause: Option<String>, task: &Task) -> Result<(), Failure> {
        let cause = match task.current_job().await {
            Ok(job) => cause.or_else(|| cause_in(&job, &self.pod)),
            Err(task::Error::Ended { end: End::Succeeded, .. }) if cause.is_none() => return Ok(()),
            Err(task::Error::Ended { end: End::Failed, job: Some(job), .. }) if cause.is_none() => {
                return Err(outcome::of_failed(&job, &[], None));
            }
            Err(task::Error::Ended { .. }) if cause.is_some() => cause,
            Err(error) => return Err(error.into()),
        };
        let cause = cause.unwrap_or_else(|| "it was deleted".to_owned());
        Err(Code::Other.failure(format!(
            "Pod {} of {} was stopped ({cause}); a replacement starts with new processes and files",
            self.pod.name(),
            task.label()
        )))
    }
}

fn status_of<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    status.container_statuses.iter().chain(&status.init_container_statuses).find(|container| container.name == name)
}

/// Why an unfinished Job has lost this Pod.
fn cause_in(job: &Job, pod: &Pod) -> Option<String> {
    let status = job.status.as_ref()?;
    if let Some(eviction) = queue::of_job(job).and_then(|place| place.eviction.as_ref()) {
        return Some(format!("{}: {}", eviction.reason, eviction.message));
    }
    match JobState::of(job) {
        _ if job.spec.as_ref()?.suspend == Some(true) => Some("the Job was suspended".to_owned()),
        JobState::Failing => JobState::Failing.condition(status).map(|condition| condition.message.clone()),
        _ => match status.failures.iter().find(|failure| failure.last_pod == pod.name()) {
            Some(failure) => Some(api::why::describe(failure)),
            None => interruption_in(status, pod),
        },
    }
}

/// The latest interruption on the Pod's node since it was created. These use no retry, so they are not among the failures.
fn interruption_in(status: &JobStatus, pod: &Pod) -> Option<String> {
    let node = &pod.spec.as_ref()?.node_name;
    let created = time::opt(&pod.meta().creation_timestamp);
    let of_queue = status.queue.iter().flat_map(|queue| &queue.interruptions);
    let of_queue = of_queue.filter(|interruption| interruption.nodes.contains(node)).map(|interruption| {
        (time::opt(&interruption.time), format!("{}: {}", interruption.reason, interruption.message))
    });
    let of_job = status
        .incidents
        .iter()
        .filter(|incident| [EVICTED, NODE_FAILURE, PREEMPTED].contains(&incident.reason.as_str()))
        // The preemption of a whole Job names no node.
        .filter(|incident| incident.last_node.is_empty() || incident.last_node == *node)
        .map(|incident| (time::opt(&incident.last_time), api::why::describe(incident)));
    let (_, cause) = of_job.chain(of_queue).filter(|(at, _)| *at >= created).max_by_key(|(at, _)| *at)?;
    Some(cause)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(metadata: &Value, mut container: Value, conditions: &Value) -> Pod {
        container["name"] = json!("main");
        let pod = json!({"metadata": metadata, "status": {"containerStatuses": [container], "conditions": conditions}});
        proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value
    }

    #[test]
    fn the_job_says_why_a_pod_that_is_already_gone_was_interrupted() {
        let pod =
            json!({"metadata": {"name": "a", "creationTimestamp": "2026-01-02T00:00:00Z"}, "spec": {"nodeName": "n1"}});
        let pod = proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value;
        let cause = |status: Value| {
            let job = json!({"spec": {}, "status": status}).to_string();
            cause_in(&proto::json::decode::<Job>(job.as_bytes()).unwrap().value, &pod)
        };
        let incident = |reason: &str, node: &str, time: &str| json!({"incidents": [{"reason": reason, "message": "drained", "lastPod": "b", "lastNode": node, "lastTime": time}]});
        let before = "2026-01-01T00:00:00Z";
        let after = "2026-01-03T00:00:00Z";
        assert_eq!(cause(incident("Evicted", "n1", after)).unwrap(), "evicted: drained");
        assert_eq!(cause(incident("Evicted", "n1", before)), None);
        assert_eq!(cause(incident("Evicted", "n2", after)), None);
        assert_eq!(cause(incident("OOMKilled", "n1", after)), None);
        let drain = json!({"reason": "EvictionByEvictionAPI", "message": "drained", "time": after, "nodes": ["n1"]});
        assert_eq!(cause(json!({"queue": {"interruptions": [drain]}})).unwrap(), "EvictionByEvictionAPI: drained");
    }

    #[test]
    fn only_the_same_run_counts_as_running_and_only_its_own_exit_as_a_result() {
        let same = json!({"uid": "a"});
        let deleting = json!({"uid": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"});
        let running = json!({"state": {"running": {}}});
        let exited = json!({"state": {"terminated": {"exitCode": 0}}});
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        let restarted = json!({"state": {"running": {}}, "restartCount": 1, "lastState": killed});
        let calm = json!([]);
        let drained = json!([{"type": "DisruptionTarget", "status": "True", "reason": "Evicted", "message": "drain"}]);
        let container = Container::running(pod(&same, running.clone(), &calm), "main").unwrap();
        for (now, fate) in [
            (pod(&same, running.clone(), &calm), None),
            (pod(&json!({"uid": "b"}), running.clone(), &calm), Some(Fate::Removed(None))),
            (pod(&same, exited.clone(), &calm), Some(Fate::Exited(0))),
            (pod(&deleting, exited.clone(), &calm), Some(Fate::Removed(None))),
            (pod(&same, exited, &drained), Some(Fate::Removed(Some("Evicted: drain".to_owned())))),
            (pod(&same, restarted, &calm), Some(Fate::OutOfMemory)),
        ] {
            assert_eq!(container.fate_in(Some(&now)), fate);
        }
        let mut stalled = pod(&same, json!({"state": {"terminated": {"exitCode": 0}}}), &calm);
        stalled.status.as_mut().unwrap().reason = "Stalled".to_owned();
        assert!(matches!(container.fate_in(Some(&stalled)), Some(Fate::Failed { code: 124, .. })));
        assert!(Container::running(pod(&deleting, running, &calm), "main").is_none());
    }
}
