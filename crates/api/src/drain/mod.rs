//! Draining a node without ending any work for good.
//!
//! ```text
//!  Drain::begin    cordon the node, so that no replacement is scheduled there
//!  Drain::round    list its unfinished Pods, and evict those that can run again
//! ```
//!
//! The other Pods run on, unless the drain is forced. A caller that waits repeats rounds until one finds no Pod. All I/O is behind
//! [`NodeClient`].

mod hazard;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

pub use hazard::Hazard;
use proto::batch_v1::Job;
use proto::core_v1::{Node, Pod};
use proto::meta_v1::{DeleteOptions, Preconditions};

use crate::meta::Object;
use crate::pod_phase::Phase;
use crate::status::{self, StatusError};
use crate::time::Instant;

/// The reason of the `DisruptionTarget` condition of an evicted Pod.
pub const EVICTION: &str = "EvictionByEvictionAPI";

/// Whether a Pod in this phase holds resources of the node that it is bound to. One that has ended stays, with its logs.
pub fn occupies_node(phase: &str) -> bool {
    !Phase::of(phase).has_ended()
}

/// The field selector for the Pods that [occupy](occupies_node) `node`.
pub fn pod_selector(node: &str) -> String {
    let ended = Phase::ALL.into_iter().filter(|phase| phase.has_ended()).map(Phase::word);
    ended.fold(format!("spec.nodeName={node}"), |selector, phase| format!("{selector},status.phase!={phase}"))
}

/// Cordons or uncordons a node. Either replaces a planned cordon. Returns whether it changed.
pub fn set_cordoned(node: &mut Node, is_cordoned: bool) -> bool {
    if is_cordoned {
        return crate::maintenance::cordon(node, None, None);
    }
    let spec = node.spec.get_or_insert_default();
    let was_planned = spec.cordon.take().is_some();
    std::mem::take(&mut spec.unschedulable) || was_planned
}

/// Displayed as `namespace/name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodRef {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl PodRef {
    fn of(pod: &Pod) -> PodRef {
        PodRef { namespace: pod.namespace().to_owned(), name: pod.name().to_owned(), uid: pod.uid().to_owned() }
    }
}

impl fmt::Display for PodRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

/// A Job, or a Pod without one, that a drain lets finish.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Awaited {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    pub hazard: Hazard,
}

impl fmt::Display for Awaited {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An owner reference can have any name.
        let name = crate::text::printable(&self.name);
        write!(formatter, "{} {}/{name} {}", self.kind, self.namespace, self.hazard)
    }
}

/// How a drain evicts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Without one, or with a negative one, each Pod gets its own.
    pub grace_period_seconds: Option<i64>,
    /// Also evict the Pods that would not run again.
    pub force: bool,
}

/// The requests of a drain, for one node.
pub trait NodeClient {
    /// A failure that ends the drain.
    type Error;

    /// Applies [`set_cordoned`] to the node.
    fn cordon(&mut self) -> impl Future<Output = Result<(), Self::Error>>;

    /// The Pods that occupy the node, from a consistent read.
    fn pods(&self) -> impl Future<Output = Result<Vec<Pod>, Self::Error>>;

    /// Reads these Jobs by namespace and name, and returns the results in the same order.
    fn jobs(&self, names: &[(&str, &str)]) -> impl Future<Output = Vec<Result<Job, StatusError>>>;

    /// Attempts every eviction, and returns the results in the same order. An unknown result is a [`status::timeout`].
    fn evict(
        &self,
        evictions: Vec<(&PodRef, DeleteOptions)>,
    ) -> impl Future<Output = Result<Vec<Result<(), StatusError>>, Self::Error>>;
}

/// The drain of a node that has been cordoned.
pub struct Drain<C> {
    client: C,
    options: Options,
    /// The UIDs of the Pods that need no further eviction.
    done: HashSet<String>,
}

impl<C: NodeClient> Drain<C> {
    /// Cordons the node.
    pub async fn begin(mut client: C, options: Options) -> Result<Drain<C>, C::Error> {
        client.cordon().await?;
        Ok(Drain { client, options, done: HashSet::new() })
    }

    pub fn client(&self) -> &C {
        &self.client
    }

    /// Pods that are already terminating are evicted too, so that a shorter grace period applies to them.
    pub async fn round(&mut self, now: Instant) -> Result<Round, C::Error> {
        let pods = self.client.pods().await?;
        let open: Vec<&Pod> = pods.iter().filter(|pod| !self.done.contains(pod.uid())).collect();
        let mut awaited = BTreeSet::new();
        let mut due = Vec::new();
        let jobs = self.read_jobs(if self.options.force { &[] } else { &open }).await;
        for pod in open {
            match self.obstacle(pod, &jobs, &pods, now) {
                Some(obstacle) => drop(awaited.insert(obstacle)),
                None => due.push(PodRef::of(pod)),
            }
        }
        let results = self.client.evict(due.iter().map(|pod| (pod, self.delete_options(pod))).collect()).await?;
        let (mut evicted, mut errors) = (Vec::new(), Vec::new());
        for (pod, result) in due.into_iter().zip(results) {
            match result {
                Ok(()) => {
                    self.done.insert(pod.uid.clone());
                    evicted.push(pod);
                }
                // It is gone, or another Pod has its name.
                Err(error) if error.is_not_found() || error.is_conflict() => {}
                Err(error) => errors.push(error),
            }
        }
        Ok(Round { pods: pods.iter().map(PodRef::of).collect(), evicted, awaited, errors })
    }

    async fn read_jobs<'a>(&self, pods: &[&'a Pod]) -> Jobs<'a> {
        let names: BTreeSet<_> = pods.iter().filter_map(|pod| job_name(pod)).collect();
        let names: Vec<_> = names.into_iter().collect();
        let jobs = self.client.jobs(&names).await;
        names.into_iter().zip(jobs).collect()
    }

    fn obstacle<'a>(&self, pod: &'a Pod, jobs: &Jobs<'a>, on_node: &[Pod], now: Instant) -> Option<Awaited> {
        if self.options.force {
            return None;
        }
        let namespace = pod.namespace().to_owned();
        Some(match job_name(pod) {
            Some(key) => {
                let hazard = hazard::of_job_pod(pod, &jobs[&key], on_node, now)?;
                Awaited { kind: "Job", namespace, name: key.1.to_owned(), hazard }
            }
            None => Awaited { kind: "Pod", namespace, name: pod.name().to_owned(), hazard: hazard::of_other_pod(pod)? },
        })
    }

    fn delete_options(&self, pod: &PodRef) -> DeleteOptions {
        DeleteOptions {
            grace_period_seconds: self.options.grace_period_seconds.filter(|seconds| *seconds >= 0),
            preconditions: Some(Preconditions { uid: Some(pod.uid.clone()), ..Preconditions::default() }),
            ..DeleteOptions::default()
        }
    }
}

/// By namespace and name.
type Jobs<'a> = HashMap<(&'a str, &'a str), Result<Job, StatusError>>;

fn job_name(pod: &Pod) -> Option<(&str, &str)> {
    hazard::owner(pod).map(|owner| (pod.namespace(), owner.name.as_str()))
}

/// The result of [`Drain::round`].
#[derive(Debug)]
pub struct Round {
    /// The Pods that occupied the node when the round began. Without any, the node is drained.
    pub pods: Vec<PodRef>,
    /// Those that this round has evicted.
    pub evicted: Vec<PodRef>,
    /// What it has left running.
    pub awaited: BTreeSet<Awaited>,
    errors: Vec<StatusError>,
}

/// Whether the caller goes on to another round, which repeats the evictions that were throttled or timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    Repeat,
    Stop,
}

impl Round {
    /// # Errors
    /// The number of evictions that have failed for good, with the code, the reason and the message of the first.
    pub fn check(&self, node: &str, then: Then) -> Result<(), StatusError> {
        let is_repeated = |error: &StatusError| then == Then::Repeat && matches!(error.code(), 429 | 504);
        let Some(first) = self.errors.iter().find(|error| !is_repeated(error)) else { return Ok(()) };
        let message = format!(
            "node {node} was cordoned, but {} of its {} Pods could not be evicted; drain it again: {}",
            self.errors.len(),
            self.pods.len(),
            first.message()
        );
        Err(status::failure(first.code(), first.reason(), message))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::convert::Infallible;
    use std::task::{Context, Poll, Waker};

    use serde_json::json;

    use super::*;

    const NOW: Instant = Instant::UNIX_EPOCH;

    /// A node whose Pods never end. Each is named after the reason with which its eviction fails, or `ok`.
    #[derive(Default)]
    struct Fake {
        pods: RefCell<Vec<&'static str>>,
        requests: RefCell<Vec<String>>,
        /// Those of the Pods' Job.
        retries: Cell<i32>,
    }

    impl NodeClient for &Fake {
        type Error = Infallible;

        async fn cordon(&mut self) -> Result<(), Infallible> {
            self.requests.borrow_mut().push("cordon".to_owned());
            Ok(())
        }

        async fn pods(&self) -> Result<Vec<Pod>, Infallible> {
            let pod = |(uid, name): (usize, &&str)| hazard::tests::pod(name, &json!({"uid": uid.to_string()}));
            Ok(self.pods.borrow().iter().enumerate().map(pod).collect())
        }

        async fn jobs(&self, names: &[(&str, &str)]) -> Vec<Result<Job, StatusError>> {
            let spec = json!({"backoffLimit": self.retries.get()});
            names.iter().map(|_| Ok(hazard::tests::job(&spec, &json!({})))).collect()
        }

        async fn evict(
            &self,
            evictions: Vec<(&PodRef, DeleteOptions)>,
        ) -> Result<Vec<Result<(), StatusError>>, Infallible> {
            let evict = |(pod, options): (&PodRef, DeleteOptions)| {
                let uid = options.preconditions.unwrap().uid.unwrap();
                self.requests.borrow_mut().push(format!("{pod} {uid} {:?}", options.grace_period_seconds));
                let code = match pod.name.as_str() {
                    "ok" => return Ok(()),
                    "Forbidden" => 403,
                    "NotFound" => 404,
                    "Conflict" => 409,
                    "TooManyRequests" => 429,
                    _ => 504,
                };
                Err(status::failure(code, &pod.name, "no"))
            };
            Ok(evictions.into_iter().map(evict).collect())
        }
    }

    fn ready<T>(future: impl Future<Output = Result<T, Infallible>>) -> T {
        match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(value)) => value,
            _ => panic!("the fake never waits"),
        }
    }

    fn fake(pods: &[&'static str]) -> Fake {
        Fake { pods: pods.to_vec().into(), retries: 6.into(), ..Fake::default() }
    }

    fn grace(grace_period_seconds: Option<i64>) -> Options {
        Options { grace_period_seconds, force: false }
    }

    fn first_round(pods: &[&'static str]) -> Round {
        ready(ready(Drain::begin(&fake(pods), grace(None))).round(NOW))
    }

    #[test]
    fn the_node_is_cordoned_first_and_each_pod_is_evicted_once() {
        let node = fake(&["ok"]);
        let mut drain = ready(Drain::begin(&node, grace(Some(-1))));
        assert_eq!(ready(drain.round(NOW)).evicted.len(), 1);
        // It was bound just before the cordon.
        node.pods.borrow_mut().push("ok");
        let round = ready(drain.round(NOW));
        assert_eq!((round.pods.len(), round.evicted.len()), (2, 1));
        assert_eq!(node.requests.take(), ["cordon", "n/ok 0 None", "n/ok 1 None"]);
    }

    #[test]
    fn another_drain_applies_its_grace_period_to_pods_that_are_terminating() {
        let node = fake(&["ok"]);
        for seconds in [None, Some(0)] {
            ready(ready(Drain::begin(&node, grace(seconds))).round(NOW));
        }
        assert_eq!(node.requests.take(), ["cordon", "n/ok 0 None", "cordon", "n/ok 0 Some(0)"]);
    }

    #[test]
    fn a_pod_that_is_gone_or_replaced_is_neither_evicted_nor_an_error() {
        let round = first_round(&["NotFound", "Conflict", "ok"]);
        assert!(round.check("a", Then::Stop).is_ok());
        assert_eq!(round.evicted.len(), 1);
    }

    #[test]
    fn a_refusal_fails_the_drain_after_all_other_evictions() {
        let round = first_round(&["Timeout", "Forbidden", "ok"]);
        let error = round.check("a", Then::Repeat).unwrap_err();
        assert_eq!((error.code(), error.reason(), round.evicted.len()), (403, "Forbidden", 1));
        assert_eq!(
            error.message(),
            "node a was cordoned, but 2 of its 3 Pods could not be evicted; drain it again: no"
        );
    }

    #[test]
    fn throttled_and_unconfirmed_evictions_are_repeated_or_else_reported() {
        let node = fake(&["TooManyRequests", "Timeout"]);
        let mut drain = ready(Drain::begin(&node, grace(None)));
        assert!(ready(drain.round(NOW)).check("a", Then::Repeat).is_ok());
        assert_eq!(ready(drain.round(NOW)).check("a", Then::Stop).unwrap_err().code(), 429);
        assert_eq!(node.requests.take().len(), 5);
    }

    #[test]
    fn a_job_without_retries_is_named_once_and_evicted_only_by_force() {
        let node = fake(&["ok", "ok"]);
        node.retries.set(0);
        let round = ready(ready(Drain::begin(&node, Options::default())).round(NOW));
        assert_eq!(node.requests.take(), ["cordon"]);
        let awaited: Vec<_> = round.awaited.iter().map(Awaited::to_string).collect();
        assert_eq!(awaited, ["Job n/j has too few retries left"]);
        let round = ready(ready(Drain::begin(&node, Options { force: true, ..Options::default() })).round(NOW));
        assert_eq!((round.evicted.len(), round.awaited.len()), (2, 0));
    }

    #[test]
    fn finished_pods_stay() {
        assert_eq!(["Pending", "Running", "Succeeded", "Failed"].map(occupies_node), [true, true, false, false]);
        assert_eq!(pod_selector("a"), "spec.nodeName=a,status.phase!=Succeeded,status.phase!=Failed");
    }
}
