//! Waits for API objects by list and watch. Failed requests are repeated until the limit, so a server may restart meanwhile.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::Client;
use crate::objects::{Selector, without_managed_fields};
use crate::patience::{eventually, scaled};

/// How long a Pod or a deletion may take, on a machine that is busy with other tests.
const LIMIT: Duration = Duration::from_secs(60);

/// Applies a watch event to a list that is sorted by name. Returns false if the watch has failed.
fn apply(objects: &mut Vec<Value>, line: &[u8]) -> bool {
    let mut event: Value = serde_json::from_slice(line).expect("a watch event is JSON");
    let object = without_managed_fields(event["object"].take());
    let position = objects.binary_search_by_key(&name(&object), name);
    match (event["type"].as_str(), position) {
        (Some("ADDED" | "MODIFIED"), Ok(index)) => objects[index] = object,
        (Some("ADDED" | "MODIFIED"), Err(index)) => objects.insert(index, object),
        (Some("DELETED"), Ok(index)) => drop(objects.remove(index)),
        _ => return false,
    }
    true
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// One line for each event: its type, reason, object and message.
fn describe(events: &[Value]) -> String {
    let line = |event: &Value| {
        let object = &event["involvedObject"];
        let [kind, name, r#type, reason, message] =
            [&object["kind"], &object["name"], &event["type"], &event["reason"], &event["message"]]
                .map(|field| field.as_str().unwrap_or_default());
        format!("{type} {reason} {kind}/{name} {message}\n")
    };
    events.iter().map(line).collect()
}

fn about(kind: &str, name: &str) -> String {
    format!("involvedObject.kind={kind},involvedObject.name={name}")
}

impl Client {
    /// Calls `check` with the selected objects whenever they change, until it returns Ok. After `limit`, panics with its
    /// last error and the namespace's events. `check` must depend on these objects alone; otherwise use `eventually`.
    #[track_caller]
    pub fn wait_for_all<'a, T>(
        &self,
        kind: &str,
        selector: impl Into<Selector<'a>>,
        limit: Duration,
        mut check: impl FnMut(&[Value]) -> Result<T, String>,
    ) -> T {
        let (selector, deadline) = (selector.into(), Instant::now() + scaled(limit));
        eventually(limit, || {
            let seen = match self.watch_until(kind, selector, deadline, &mut check) {
                Err(seen) if Instant::now() >= deadline => seen,
                result => return result,
            };
            let events = self.try_list("events", "").map_or_else(String::from, |events| describe(&events));
            let newest: Vec<&str> = events.lines().rev().take(40).collect();
            Err(format!("{kind} {selector:?}: {seen}\nevents:\n{}", newest.join("\n")))
        })
    }

    /// One list and one watch. Fails at the deadline, or when the watch ends.
    fn watch_until<T>(
        &self,
        kind: &str,
        selector: Selector,
        deadline: Instant,
        check: &mut impl FnMut(&[Value]) -> Result<T, String>,
    ) -> Result<T, String> {
        let (mut objects, request) = self.list_for_watch(kind, selector)?;
        objects.sort_by(|a, b| name(a).cmp(name(b)));
        let mut watch = None;
        loop {
            let seen = match check(&objects) {
                Ok(value) => return Ok(value),
                Err(seen) => seen,
            };
            let events = &watch.get_or_insert_with(|| request.clone().stream(self.kubeconfig().as_ref())).receiver;
            let next = deadline.checked_duration_since(Instant::now()).and_then(|left| events.recv_timeout(left).ok());
            // A check of many objects runs once for a burst of events. That of one object sees each of its states.
            let burst = events.try_iter().take(objects.len().saturating_sub(1));
            if !next.is_some_and(|next| [next].into_iter().chain(burst).all(|line| apply(&mut objects, &line))) {
                return Err(seen);
            }
        }
    }

    /// Waits until an object exists and `holds`, and returns it.
    #[track_caller]
    pub fn wait_for(&self, kind: &str, name: &str, limit: Duration, mut holds: impl FnMut(&Value) -> bool) -> Value {
        self.wait_for_all(kind, Selector::Fields(&format!("metadata.name={name}")), limit, |found| match found {
            [object] if holds(object) => Ok(object.clone()),
            [object] => Err(object.to_string()),
            _ => Err("not found".to_owned()),
        })
    }

    #[track_caller]
    pub fn wait_for_condition(&self, kind: &str, name: &str, condition: &str, limit: Duration) -> Value {
        self.wait_for(kind, name, limit, |object| {
            let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            conditions.any(|found| found["type"] == condition && found["status"] == "True")
        })
    }

    /// Waits until a Job has this condition, and returns it.
    #[track_caller]
    pub fn wait_for_job(&self, name: &str, condition: &str, limit: Duration) -> Value {
        self.wait_for_condition("job", name, condition, limit)
    }

    /// Waits until a Pod is in this phase, and returns it.
    #[track_caller]
    pub fn wait_for_pod(&self, name: &str, phase: &str) -> Value {
        self.wait_for("pod", name, LIMIT, |pod| pod["status"]["phase"] == phase)
    }

    /// Waits until `holds` is true of the Pods of a Job, and returns them.
    #[track_caller]
    pub fn wait_for_pods(&self, job: &str, limit: Duration, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        self.wait_for_all("pods", &format!("job-name={job}"), limit, |pods| {
            if holds(pods) { Ok(pods.to_vec()) } else { Err(Value::from(pods).to_string()) }
        })
    }

    /// What a Pod has printed once it has succeeded.
    #[track_caller]
    pub fn output(&self, pod: &str) -> String {
        self.wait_for_pod(pod, "Succeeded");
        self.logs(pod, None).expect("the Pod has a log")
    }

    #[track_caller]
    pub fn wait_until_gone(&self, kind: &str, name: &str, limit: Duration) {
        self.wait_for_all(kind, Selector::Fields(&format!("metadata.name={name}")), limit, |found| {
            found.first().map_or(Ok(()), |object| Err(object.to_string()))
        });
    }

    /// Deletes an object as `kubectl delete` does: waits until it is gone, but not for its dependents.
    #[track_caller]
    pub fn delete(&self, kind: &str, name: &str) {
        let uid = self.get(kind, name)["metadata"]["uid"].take();
        self.start_delete(kind, name);
        self.wait_for_all(kind, Selector::Fields(&format!("metadata.name={name}")), 2 * LIMIT, |found| match found {
            [object] if object["metadata"]["uid"] == uid => Err(object.to_string()),
            _ => Ok(()),
        });
    }

    /// The events of a Pod, as lines of the form `Warning BackOff Pod/name message`.
    #[track_caller]
    pub fn events(&self, pod: &str) -> String {
        describe(&self.list("events", Selector::Fields(&about("Pod", pod))))
    }

    /// Waits until the lines of [`Client::events`] contain these words.
    #[track_caller]
    pub fn wait_for_event(&self, pod: &str, words: &str) {
        self.wait_for_event_of("Pod", pod, words);
    }

    /// The same for an object of any kind, such as `Job`. Returns the lines.
    #[track_caller]
    pub fn wait_for_event_of(&self, kind: &str, name: &str, words: &str) -> String {
        self.wait_for_events(&about(kind, name), LIMIT, words)
    }

    /// The same for the events that match a field selector.
    #[track_caller]
    pub fn wait_for_events(&self, fields: &str, limit: Duration, words: &str) -> String {
        self.wait_for_all("events", Selector::Fields(fields), limit, |events| match describe(events) {
            lines if lines.contains(words) => Ok(lines),
            _ => Err(format!("none has {words:?}")),
        })
    }
}
