//! How much work the loss of a node would cost a running Job: the age of its stored checkpoint, and what holds up a newer one.

use proto::core_v1::{Pod, PodCheckpointCopy};

use super::TEXT_MAX;
use crate::checkpoint_set::Offer;
use crate::meta::Object;
use crate::time::{self, Instant};
use crate::{checkpoint, text};

const OBSTACLES_MAX: usize = 3;

/// A running Pod with a checkpoint.
struct Task<'a> {
    pod: &'a str,
    copy: &'a PodCheckpointCopy,
    is_rank: bool,
}

impl<'a> Task<'a> {
    fn of(pod: &'a Pod) -> Option<Task<'a>> {
        let status = pod.status.as_ref().filter(|status| status.phase == "Running")?;
        let is_rank = checkpoint::of_pod(pod.spec.as_ref()?)?.attempt != 0;
        Some(Task { pod: pod.name(), copy: status.checkpoint_copy.as_ref()?, is_rank })
    }
}

/// The notes for a Job's active Pods.
pub fn notes(pods: &[Pod], now: Instant) -> Vec<String> {
    let tasks: Vec<Task<'_>> = pods.iter().filter_map(Task::of).collect();
    let blocked = tasks.iter().filter(|task| !task.copy.obstacle.is_empty()).take(OBSTACLES_MAX);
    let obstacles =
        blocked.map(|task| format!("the checkpoint of Pod {} is not up to date: {}", task.pod, task.copy.obstacle));
    let notes = age(&tasks, now).into_iter().chain(obstacles).chain(awaited_rank(&tasks));
    notes.map(|note| text::line(&note, TEXT_MAX)).collect()
}

/// Of the task that has the most to lose. An idle rank's part counts, because its gang's set is not whole without it.
fn age(tasks: &[Task<'_>], now: Instant) -> Option<String> {
    let taken = |task: &Task<'_>| time::opt(&task.copy.time).or(time::opt(&task.copy.resumed_time));
    let oldest = tasks.iter().min_by_key(|task| taken(task))?;
    let Some(taken) = taken(oldest) else {
        return Some(format!("Pod {} has stored no checkpoint yet", oldest.pod));
    };
    let age = std::time::Duration::from_secs((now - taken).num_seconds().max(0).cast_unsigned());
    let age = pacing::duration::format(age);
    if oldest.copy.time.is_none() {
        return Some(format!(
            "Pod {} has resumed from a checkpoint that is {age} old, and stored no newer one",
            oldest.pod
        ));
    }
    let which = if tasks.len() > 1 { "oldest stored" } else { "stored" };
    let torn = if oldest.copy.unsettled { ", and was copied while the program may have been writing" } else { "" };
    Some(format!("the {which} checkpoint, of Pod {}, is {age} old{torn}", oldest.pod))
}

/// The rank for which the new copy of another one waits.
fn awaited_rank(tasks: &[Task<'_>]) -> Option<String> {
    let savers: Vec<&Task<'_>> =
        tasks.iter().filter(|task| task.is_rank && Offer::of(task.copy) != Some(Offer::Idle)).collect();
    savers.iter().find(|task| Offer::of(task.copy).is_some()).filter(|_| savers.len() > 1)?;
    let awaited = savers.iter().find(|task| Offer::of(task.copy) != Some(Offer::Settled))?;
    Some(format!(
        "the gang's next checkpoint waits for Pod {} to save and close its files; ranks must save together",
        awaited.pod
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn notes_of(copies: &[Value]) -> Vec<String> {
        let pod = |(index, copy): (usize, &Value)| {
            let spec = json!({"volumes": [{"name": "work", "files": {"checkpoint": {"path": "state", "attempt": 1}}}]});
            let status = json!({"phase": "Running", "checkpointCopy": copy});
            let pod = json!({"metadata": {"name": format!("p{index}")}, "spec": spec, "status": status});
            proto::json::decode::<Pod>(pod.to_string().as_bytes()).unwrap().value
        };
        let pods: Vec<Pod> = copies.iter().enumerate().map(pod).collect();
        notes(&pods, time::parse_rfc3339("2026-03-02T00:05:00Z").unwrap())
    }

    #[test]
    fn the_oldest_copy_and_each_obstacle_are_named() {
        assert_eq!(notes_of(&[json!({"offer": "Idle"})]), ["Pod p0 has stored no checkpoint yet"]);
        let resumed = notes_of(&[json!({"resumedTime": "2026-03-02T00:04:00Z"})]);
        assert_eq!(resumed, ["Pod p0 has resumed from a checkpoint that is 1m0s old, and stored no newer one"]);
        let copies = [
            json!({"time": "2026-03-02T00:04:00Z", "offer": "Settled"}),
            json!({"time": "2026-03-02T00:00:00Z", "obstacle": "no room"}),
        ];
        let expected = [
            "the oldest stored checkpoint, of Pod p1, is 5m0s old",
            "the checkpoint of Pod p1 is not up to date: no room",
            "the gang's next checkpoint waits for Pod p1 to save and close its files; ranks must save together",
        ];
        assert_eq!(notes_of(&copies), expected);
    }
}
