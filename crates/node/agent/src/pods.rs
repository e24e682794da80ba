//! The Pods of this process's nodes: one watch for all of them, one worker for each Pod.
//!
//! Finished Pods keep no worker and, where nothing is on disk for them, no memory either.

mod cleanup;
pub mod fallback;
mod follow;
mod ports;
mod reconnect;

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use cleanup::clear_away;
use client::watch::{Batch, Event, WatchOptions};
use client::{Client, Error, EventDraft};
use futures::FutureExt;
use pacing::Throttle;
use ports::Ports;
use proto::core_v1::Pod;
use tokio::task::JoinSet;

use crate::report::PodName;
use crate::shared::Shared;
use crate::silence::Standing;
use crate::types::{NodeFacts, is_terminal, spec};
use crate::worker::mailbox::{Mailbox, News};
use crate::worker::{self, Finished};

/// A shorter wait for a port is normal when one Pod follows another, and gets no event.
const PORT_EVENT_AFTER: Duration = Duration::from_secs(2);

/// What is known of one Pod.
enum Entry {
    Working(Mailbox),
    /// Its last status is stored; its records are kept until its object is gone.
    Finished,
}

/// What a worker begins with.
enum Origin {
    Event(Box<Pod>),
    /// The Pod as the previous agent last knew it.
    Checkpoint(Box<Pod>),
    /// An earlier worker has finished the Pod, so an event could be stale and run it again. The Pod is read from the API.
    Read(Name),
}

/// Namespace and name.
type Name = (String, String);

/// Owns the workers.
pub struct Pods {
    client: Client,
    shared: Arc<Shared>,
    nodes: HashMap<String, Arc<NodeFacts>>,
    entries: HashMap<String, Entry>,
    workers: JoinSet<(String, Finished)>,
    /// The uids of the list that is being received.
    listed: Option<HashSet<String>>,
    /// Pods that a list showed while their worker ran. A restore may have undone what that worker finishes with, and no further
    /// event would say so.
    relisted: HashMap<String, (Arc<NodeFacts>, Name)>,
    /// The state of the Lease when the last list was requested.
    standing: Standing,
    warnings: Throttle,
    ports: Ports,
    /// See [`cleanup::idle`]. Empty after the first list.
    idle: HashSet<String>,
}

impl Pods {
    pub fn new(client: Client, shared: Arc<Shared>, nodes: HashMap<String, Arc<NodeFacts>>) -> Pods {
        let (entries, relisted, warnings, ports) = Default::default();
        Pods {
            client,
            shared,
            nodes,
            entries,
            workers: JoinSet::new(),
            listed: None,
            relisted,
            standing: Standing::default(),
            warnings,
            ports,
            idle: HashSet::new(),
        }
    }

    /// Starts a worker for each Pod that has a checkpoint. Returns the UIDs of the other Pods that have left something here.
    pub async fn resume(&mut self) -> Vec<String> {
        let (shared, mut unknown) = (self.shared.clone(), Vec::new());
        let containers = &shared.containers;
        // The first list reads them again, and reports an error.
        for uid in
            containers.recorded().await.unwrap_or_else(|_| containers.sandboxes.network.pods().into_iter().collect())
        {
            let pod = containers.runtime.checkpoint(&uid);
            match pod.and_then(|pod| Some((self.nodes.get(&spec(&pod).node_name)?.clone(), pod))) {
                Some((node, pod)) => {
                    containers.sandboxes.observe(&pod);
                    self.spawn(uid, node, Origin::Checkpoint(Box::new(pod)));
                }
                None => unknown.push(uid),
            }
        }
        if !self.entries.is_empty() {
            tracing::info!(pods = self.entries.len(), "supervising Pods from their checkpoints");
        }
        self.idle = cleanup::idle(&shared, unknown.clone()).await;
        unknown
    }

    /// A process with several simulated nodes keeps nothing for Pods that have ended, and does not watch them.
    fn ignores_finished(&self) -> bool {
        self.nodes.len() > 1
    }

    fn selector(&self) -> String {
        let nodes = self.node_selector();
        if self.ignores_finished() {
            return format!("{nodes},status.phase!=Succeeded,status.phase!=Failed");
        }
        nodes
    }

    /// A single node selects its own Pods, which is all that a node's credentials allow. A process with several simulated nodes
    /// selects all bound Pods and picks its own.
    fn node_selector(&self) -> String {
        match self.nodes.keys().next() {
            Some(name) if self.nodes.len() == 1 => format!("spec.nodeName={name}"),
            _ => "spec.nodeName!=".to_owned(),
        }
    }

    async fn take(&mut self, batch: Batch<Pod>) {
        for event in batch.events {
            match event {
                Event::Modified(pod) if self.is_outdated(&pod) => {
                    if let Some(node) = self.nodes.get(&spec(&pod).node_name).cloned() {
                        self.spawn(uid(&pod), node, Origin::Read(name(&pod)));
                    }
                }
                Event::Added(pod) | Event::Modified(pod) => self.changed(*pod),
                Event::Deleted(pod) => {
                    if self.entries.contains_key(&uid(&pod)) {
                        self.note_end(&pod);
                    }
                    self.finish_unselected(&pod);
                    self.gone(&uid(&pod));
                }
                Event::Bookmark { initial_end } => {
                    if initial_end && let Some(listed) = self.listed.take() {
                        self.drop_unlisted(&listed).await;
                        self.shared.allocation.set_listed(true);
                        self.shared.renewals.listed(&self.standing);
                        self.ports.listed();
                        self.shared.containers.sandboxes.all_observed();
                    }
                }
            }
        }
    }

    /// Whether a change shows a Pod as unfinished after its worker has found it deleted. A resumed watch replays such changes.
    fn is_outdated(&self, pod: &Pod) -> bool {
        !self.ignores_finished() && !has_ended(pod) && !self.entries.contains_key(&uid(pod))
    }

    fn changed(&mut self, mut pod: Pod) {
        let uid = uid(&pod);
        let node = pod.spec.as_ref().map_or("", |spec| spec.node_name.as_str());
        let Some(node) = self.nodes.get(node).cloned() else { return };
        if let Some(listed) = &mut self.listed {
            listed.insert(uid.clone());
        }
        if let Some(metadata) = &mut pod.metadata {
            // Nobody here reads them, and they are a third of a Pod.
            metadata.managed_fields = Vec::new();
        }
        self.shared.containers.sandboxes.observe(&pod);
        self.note_end(&pod);
        if has_ended(&pod) || api::meta::Object::is_deleting(&pod) {
            self.shared.allocation.leave(&uid);
        }
        if pod.status.as_ref().is_some_and(api::files::has_only_files_left) {
            self.ports.release_unmapped(&uid);
        }
        let is_listed = self.listed.is_some();
        match self.entries.get(&uid) {
            Some(Entry::Working(mailbox)) if is_listed => {
                self.relisted.insert(uid, (node, name(&pod)));
                mailbox.put_relisted(pod);
            }
            Some(Entry::Working(mailbox)) => mailbox.put(News::Changed(Box::new(pod))),
            Some(Entry::Finished) if !has_ended(&pod) && (is_listed || may_be_removed(&pod)) => {
                self.spawn(uid, node, Origin::Read(name(&pod)));
            }
            Some(Entry::Finished) if !may_be_removed(&pod) => {}
            None if self.idle.remove(&uid) && has_ended(&pod) && !api::meta::Object::is_deleting(&pod) => {
                self.entries.insert(uid, Entry::Finished);
            }
            Some(Entry::Finished) | None => self.spawn(uid, node, Origin::Event(Box::new(pod))),
        }
    }

    /// The archive outlives the Pod, so it needs the reason too.
    fn note_end(&self, pod: &Pod) {
        if !self.shared.containers.runtime.is_simulated()
            && let Some(reason) = api::pod_end::EndReason::of_pod(pod)
        {
            self.shared.logs.spool.note_end(&uid(pod), reason);
        }
    }

    fn spawn(&mut self, uid: String, node: Arc<NodeFacts>, origin: Origin) {
        let mailbox = Mailbox::default();
        self.entries.insert(uid.clone(), Entry::Working(mailbox.clone()));
        let (shared, client, ports) = (self.shared.clone(), self.client.clone(), self.ports.clone());
        let is_checkpoint = matches!(origin, Origin::Checkpoint(_));
        let (name, first) = match origin {
            Origin::Read(name) => (name, None),
            Origin::Event(pod) | Origin::Checkpoint(pod) => {
                if !shared.containers.runtime.is_simulated() && is_new(&pod) {
                    shared.teller.unsupported(&pod, &api::warnings::ignored(spec(&pod)));
                }
                // At once, and not when the worker begins: when the list has been read, all Pods in it have their seats.
                let seat = shared.seat(&uid, &pod);
                shared.allocation.add(&pod);
                if !is_new(&pod) && !has_ended(&pod) {
                    ports.hold(&pod, shared.containers.sandboxes.is_attached(&uid));
                }
                (name(&pod), Some((pod, seat, is_checkpoint)))
            }
        };
        self.workers.spawn(async move {
            // Boxed: the task's memory is that of its largest moment otherwise.
            let run = |(pod, seat, is_checkpoint): (Box<Pod>, _, _)| {
                Box::pin(worker::run(shared.clone(), node.clone(), *pod, mailbox.clone(), seat, is_checkpoint))
            };
            let again = || {
                Box::pin(async {
                    let pod = as_it_is(&client, &name, &uid).await?;
                    let seat = shared.seat(&uid, &pod);
                    shared.allocation.add(&pod);
                    Some((Box::new(pod), seat, false))
                })
            };
            let first = if first.is_some() { first } else { again().await };
            let first = match first {
                Some((pod, seat, _)) => {
                    Box::pin(admit(pod, &ports, &mailbox, &shared)).await.map(|pod| (pod, seat, is_checkpoint))
                }
                None => None,
            };
            let finished = match first {
                Some(first) => unbroken(first, AFTER_PANIC, run, again).await.unwrap_or(Finished::Gone),
                None => Finished::Gone,
            };
            shared.allocation.release(&uid);
            if finished == Finished::Gone {
                Box::pin(clear_away(&shared, &uid)).await;
            }
            ports.release(&uid);
            (uid, finished)
        });
    }

    /// A simulated Pod that was being deleted leaves the selection when it ends, just as if it were removed; the event has its
    /// state before that. Whether its removal is still to be done can't be told here, so it is asked for in any case.
    fn finish_unselected(&self, pod: &Pod) {
        let metadata = pod.metadata.clone().unwrap_or_default();
        let ours = pod.spec.as_ref().is_some_and(|spec| self.nodes.contains_key(&spec.node_name));
        if ours && metadata.deletion_timestamp.is_some() && self.ignores_finished() {
            let name = PodName { namespace: metadata.namespace, name: metadata.name, uid: metadata.uid };
            // Nobody waits for the answer.
            drop(self.shared.reporter.delete(&name));
        }
    }

    fn gone(&mut self, uid: &str) {
        self.relisted.remove(uid);
        self.shared.allocation.leave(uid);
        match self.entries.get(uid) {
            Some(Entry::Working(mailbox)) => mailbox.put(News::Gone),
            // In a task of its own, because a volume may hang.
            Some(Entry::Finished) => self.remove_later(uid.to_owned()),
            None => {}
        }
    }

    fn finished(&mut self, finished: Result<(String, Finished), tokio::task::JoinError>) {
        if let Ok((uid, _)) = &finished
            && let Some((node, name)) = self.relisted.remove(uid)
        {
            return self.spawn(uid.clone(), node, Origin::Read(name));
        }
        match finished {
            Ok((uid, Finished::Reported)) if !self.ignores_finished() => {
                // News that came while it ended are taken up now.
                if let Some(Entry::Working(mailbox)) = self.entries.insert(uid.clone(), Entry::Finished) {
                    match mailbox.try_take() {
                        Some(News::Changed(pod)) => self.changed(*pod),
                        Some(News::Gone) => self.remove_later(uid),
                        None => {}
                    }
                }
            }
            Ok((uid, _)) => {
                self.entries.remove(&uid);
            }
            Err(error) => tracing::error!(%error, "a Pod worker failed"),
        }
    }

    /// The end of a consistent list: whoever is not in it is gone, also those that only the records know.
    async fn drop_unlisted(&mut self, listed: &HashSet<String>) {
        self.idle = HashSet::new();
        let unlisted: Vec<String> = self.entries.keys().filter(|uid| !listed.contains(*uid)).cloned().collect();
        for uid in unlisted {
            if matches!(self.entries.get(&uid), Some(Entry::Working(_)))
                && !self.shared.containers.runtime.is_simulated()
            {
                tracing::warn!(%uid, "stopping a Pod that no longer exists: it was deleted, or is newer than a restored backup");
            }
            self.gone(&uid);
        }
        let recorded = match self.shared.containers.recorded().await {
            Ok(recorded) => recorded,
            Err(error) => {
                tracing::error!(%error, "cannot read the stored state of earlier Pods");
                return;
            }
        };
        for uid in recorded {
            if listed.contains(&uid) || self.entries.contains_key(&uid) {
                continue;
            }
            tracing::info!(%uid, "a Pod was deleted while this agent was not running");
            self.remove_later(uid);
        }
    }

    /// Ends what runs of a Pod that is no more, and forgets it, in a task of its own.
    fn remove_later(&mut self, uid: String) {
        let shared = self.shared.clone();
        // So nobody begins with the same while this takes its time.
        self.entries.insert(uid.clone(), Entry::Working(Mailbox::default()));
        self.workers.spawn(async move {
            clear_away(&shared, &uid).await;
            (uid, Finished::Gone)
        });
    }
}

/// Nothing signals that a host process has closed a port.
const HOST_PORT_RETRY: Duration = Duration::from_secs(2);

/// Waits until a new Pod has its ports or is being deleted. Returns its latest state, or `None` if it is gone.
async fn admit(mut pod: Box<Pod>, ports: &Ports, mailbox: &Mailbox, shared: &Shared) -> Option<Box<Pod>> {
    let mut event_at = Some(tokio::time::Instant::now() + PORT_EVENT_AFTER);
    while is_new(&pod) && pod.metadata.as_ref().is_some_and(|metadata| metadata.deletion_timestamp.is_none()) {
        let changed = ports.changed();
        let mut network = shared.containers.sandboxes.network_state();
        network.mark_unchanged();
        let Err(why) = ports.claim(&pod, shared.containers.sandboxes.will_attach(&pod)) else { break };
        let event_due = tokio::time::sleep_until(event_at.unwrap_or_else(tokio::time::Instant::now));
        tokio::select! {
            () = changed => {}
            _ = network.changed() => {}
            () = tokio::time::sleep(HOST_PORT_RETRY), if matches!(why, ports::Unavailable::BoundOnHost { .. }) => {}
            news = mailbox.take() => match news {
                News::Changed(newer) => pod = newer,
                News::Gone => return None,
            },
            () = event_due, if event_at.is_some() && why != ports::Unavailable::NotListed => {
                event_at = None;
                if let Some(recorder) = &shared.teller.recorder {
                    recorder.record(EventDraft::warning(api::meta::object_reference(&*pod), "WaitingForPort", why.to_string()));
                }
            }
        }
    }
    Some(pod)
}

/// Before a worker that broke is followed by another.
const AFTER_PANIC: Duration = Duration::from_secs(5);

/// Runs a worker to its end. One that panics is followed by another, which takes up from the records what runs: without one
/// nobody would stop the Pod or tell how it ended. `None`: the Pod had gone by then.
async fn unbroken<P, W: Future<Output = Finished>, A: Future<Output = Option<P>>>(
    mut pod: P,
    pause: Duration,
    run: impl Fn(P) -> W,
    again: impl Fn() -> A,
) -> Option<Finished> {
    loop {
        match AssertUnwindSafe(run(pod)).catch_unwind().await {
            Ok(finished) => return Some(finished),
            Err(_) => tracing::error!("a Pod worker panicked; restarting it"),
        }
        tokio::time::sleep(pause).await;
        pod = again().await?;
    }
}

/// The Pod as the API has it now; `None`: it is no more.
async fn as_it_is(client: &Client, (namespace, name): &Name, expected: &str) -> Option<Pod> {
    loop {
        match client.get::<Pod>(namespace, name).await {
            Ok(pod) => return Some(pod).filter(|pod| uid(pod) == expected),
            // An agent gets 403 for a Pod that does not exist, as for one of another node.
            Err(error) if error.is_not_found() || error.reason() == "Forbidden" => return None,
            Err(error) => {
                tracing::debug!(pod = name, %error, "cannot read a Pod; retrying");
                tokio::time::sleep(AFTER_PANIC).await;
            }
        }
    }
}

/// The finished Pods whose deletion waits for their node. The watch of simulated nodes does not select them, so it misses those
/// that finished while it was down, or that a restore brought back.
async fn finished_and_deleted(client: &Client, nodes: String) -> Result<Vec<Pod>, Error> {
    let field_selector = format!("{nodes},status.phase!=Pending,status.phase!=Running");
    // A watch, because it streams: there may be too many finished Pods for one response.
    let mut watch = client.watch::<Pod>(WatchOptions { field_selector, ..WatchOptions::default() }).await?;
    let waits = |pod: &Pod| pod.metadata.as_ref().is_some_and(|meta| meta.deletion_grace_period_seconds > Some(0));
    let mut found = Vec::new();
    while let Some(batch) = watch.next().await? {
        for event in batch.events {
            match event {
                Event::Added(pod) if has_ended(&pod) && waits(&pod) => found.push(*pod),
                Event::Bookmark { initial_end: true } => return Ok(found),
                _ => {}
            }
        }
    }
    Ok(found)
}

fn uid(pod: &Pod) -> String {
    pod.metadata.as_ref().map(|metadata| metadata.uid.clone()).unwrap_or_default()
}

fn name(pod: &Pod) -> Name {
    pod.metadata.as_ref().map(|metadata| (metadata.namespace.clone(), metadata.name.clone())).unwrap_or_default()
}

fn has_ended(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| is_terminal(&status.phase))
}

/// Deleted, and no one else has a hand on it.
fn may_be_removed(pod: &Pod) -> bool {
    pod.metadata
        .as_ref()
        .is_some_and(|metadata| metadata.deletion_timestamp.is_some() && metadata.finalizers.is_empty())
}

/// No node has reported anything of it yet.
fn is_new(pod: &Pod) -> bool {
    pod.status.as_ref().is_none_or(|status| status.start_time.is_none() && !is_terminal(&status.phase))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_worker_that_breaks_is_followed_by_another_with_the_pod_as_it_is_then() {
        let runs = Cell::new(0);
        let named = |name: &str| {
            let metadata = proto::meta_v1::ObjectMeta { name: name.to_owned(), ..Default::default() };
            Pod { metadata: Some(metadata), ..Pod::default() }
        };
        let run = |pod: Pod| {
            runs.set(runs.get() + 1);
            async move {
                assert_eq!(pod.metadata.unwrap_or_default().name, "newer", "the first breaks here");
                Finished::Reported
            }
        };
        let newer = || async { Some(named("newer")) };
        let pause = Duration::ZERO;
        assert_eq!(unbroken(named("older"), pause, run, newer).await, Some(Finished::Reported));
        assert_eq!(runs.get(), 2);
        assert_eq!(unbroken(named("older"), pause, run, || async { None }).await, None);
    }
}
