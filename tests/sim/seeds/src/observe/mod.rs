//! Builds the [`Record`] of a run: follows every member of the store while faults go on, and inspects the cluster at the end.

mod clients;
mod inspect;
mod logs;
mod member;
mod watch;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tests::sim::now;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tonic::Status;

use crate::endpoints::{Endpoints, Server};
use crate::record::{Branch, Event, Journal, Record, Stored, Violation};
pub use logs::LOG_FILTER;
use member::{Member, Shared};

const RETRY: Duration = Duration::from_millis(250);
/// After the last fault, clients have this long to notice dead connections and to end their backoff.
const RECONNECT: Duration = Duration::from_secs(20);
/// How far a connected cache may lag.
const CACHE_LAG: Duration = Duration::from_secs(3);
const INSPECT_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Observer {
    runtime: Runtime,
    endpoints: Endpoints,
    journal: Journal,
    shared: Arc<Shared>,
    /// The tasks of the current branch.
    tasks: Mutex<JoinSet<()>>,
    record: Mutex<Record>,
    /// Of every server that has ever been a member.
    logs: Arc<Mutex<BTreeMap<PathBuf, String>>>,
}

impl Observer {
    /// The cluster must be healthy.
    pub fn start(endpoints: Endpoints, journal: Journal, seed: u64) -> Observer {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime can be built");
        let shared = Arc::new(Shared::new(seed, endpoints.is_store_only()));
        let (tasks, record, logs) = Default::default();
        let observer = Observer { runtime, endpoints, journal, shared, tasks, record, logs };
        observer.open_branch(false);
        observer.retry("the initial state", async || observer.has_reached(1));
        observer
    }

    /// The newest recorded revision. Compacting beyond it would leave a gap.
    pub fn revision(&self) -> i64 {
        self.shared.lock().branch.last_revision()
    }

    /// A key's newest recorded value.
    pub fn value(&self, key: &str) -> Option<Arc<Stored>> {
        self.shared.lock().branch.last.get(key).cloned()
    }

    /// Call it when all old servers have ended.
    pub fn before_restore(&self) {
        // Their last events are still in flight.
        std::thread::sleep(RETRY);
        self.close_branch();
    }

    /// Call it when the endpoints have the restored server.
    pub fn after_restore(&self) {
        self.open_branch(true);
    }

    /// All faults must have ended.
    pub fn finish(self) -> Record {
        let healed = self
            .journal
            .entries()
            .iter()
            .rfind(|entry| matches!(entry.event, Event::Healed | Event::Repaired))
            .map(|entry| entry.at);
        self.shared.lock().is_ending = true;
        std::thread::sleep((healed.unwrap_or_default() + RECONNECT).saturating_sub(now()));
        let (due, servers) = (self.revision(), self.endpoints.servers());
        let mut found = Record::default();
        if !self.endpoints.is_store_only() {
            std::thread::sleep(CACHE_LAG);
            for server in &servers {
                match inspect::watch_cache(server, due) {
                    Ok(samples) => found.caches.extend(samples),
                    Err(error) => self.gap(&server.name, format!("cannot list: {error}")),
                }
            }
            for (log, name) in self.logs.lock().expect("no holder panics").iter() {
                let is_member = servers.iter().any(|server| server.log == *log);
                if !logs::read_server(name, log, if is_member { due } else { 0 }, &mut found) && is_member {
                    self.gap(name, "its log has no informer events".to_owned());
                }
            }
        }
        let contents = self.retry("the members' contents", async || inspect::contents(&servers).await);
        let last = contents.first().map_or(0, |content| content.revision);
        self.retry("the history", async || self.has_reached(last));
        self.shared.lock().branch.contents = contents;
        self.close_branch();
        let Record { branches, gaps, .. } = self.record.into_inner().expect("no holder panics");
        let journal = self.journal.entries();
        Record { branches, gaps, runs: logs::runs(&self.endpoints.nodes(), &journal), journal, ..found }
    }

    /// The stored objects of a kind, also while no server responds.
    pub fn objects(&self, kind: &str) -> Vec<serde_json::Value> {
        let state = self.shared.lock();
        state.branch.last.values().filter(|it| it.kind == kind).map(|it| crate::checkers::json(it).clone()).collect()
    }

    fn open_branch(&self, is_restored: bool) {
        let (shared, endpoints, logs) = (self.shared.clone(), self.endpoints.clone(), self.logs.clone());
        shared.lock().branch.started = now();
        let task = async move {
            while Member::connect(&endpoints.servers()[0], &shared).read_initial(is_restored).await.is_err() {
                tokio::time::sleep(RETRY).await;
            }
            let (mut followed, mut members) = (Vec::new(), JoinSet::new());
            loop {
                for Server { name, log, .. } in endpoints.servers() {
                    if !followed.contains(&name) {
                        followed.push(name.clone());
                        logs.lock().expect("no holder panics").insert(log, name.clone());
                        members.spawn(follow(name, endpoints.clone(), shared.clone()));
                    }
                }
                if let Some(result) = members.try_join_next() {
                    result.expect("following a member does not panic");
                }
                tokio::time::sleep(RETRY).await;
            }
        };
        self.tasks.lock().expect("no holder panics").spawn_on(task, self.runtime.handle());
    }

    fn close_branch(&self) {
        let mut tasks = self.tasks.lock().expect("no holder panics");
        if let Some(Err(error)) = tasks.try_join_next() {
            self.gap("the observer", error.to_string());
        }
        self.runtime.block_on(tasks.shutdown());
        let mut state = self.shared.lock();
        let branch = Branch { ended: now(), ..std::mem::take(&mut state.branch) };
        let (last, skipped) = (branch.last_revision(), std::mem::take(&mut state.skipped));
        if skipped > last || last == 0 {
            self.gap("the history", format!("no watch has delivered revision {}", last + 1));
        }
        self.record.lock().expect("no holder panics").branches.push(branch);
    }

    fn has_reached(&self, revision: i64) -> Result<(), Status> {
        let last = self.revision();
        (last >= revision).then_some(()).ok_or_else(|| Status::unavailable(format!("at revision {last} of {revision}")))
    }

    fn retry<T: Default>(&self, what: &str, attempt: impl AsyncFn() -> Result<T, Status>) -> T {
        let deadline = now() + INSPECT_TIMEOUT;
        loop {
            match self.runtime.block_on(attempt()) {
                Ok(found) => return found,
                Err(_) if now() < deadline => std::thread::sleep(RETRY),
                Err(error) => {
                    self.gap(what, error.to_string());
                    return T::default();
                }
            }
        }
    }

    fn gap(&self, object: &str, message: String) {
        let gap = Violation { checker: "observed".to_owned(), at: now(), object: object.to_owned(), message };
        self.record.lock().expect("no holder panics").gaps.push(gap);
    }
}

/// Watches and uses one member, with a new connection after each break.
async fn follow(name: String, endpoints: Endpoints, shared: Arc<Shared>) {
    let mut next = shared.lock().branch.last_revision() + 1;
    loop {
        if let Some(server) = endpoints.servers().iter().find(|server| server.name == name) {
            let member = Member::connect(server, &shared);
            // A connection is useless once its certificate has expired.
            let lifetime = Duration::from_secs(20 + shared.roll(20));
            tokio::select! {
                _ = member.watch("", &mut next) => {}
                () = member.run_clients() => {}
                () = tokio::time::sleep(lifetime) => continue,
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}
