//! The Pod network below the firewall: a network namespace and an address per Pod, and routes between nodes.
//!
//! ```text
//!  network view --> reconciler --> overlay: VXLAN device, gateway, routes to other nodes
//!                       |
//!  sandbox ------> attachments --> ipam, namespace, veth
//! ```
//!
//! Packets never pass through the agent, so the network keeps working while it is stopped.

mod attachments;
mod error;
mod host;
mod ipam;
mod namespace;
mod overlap;
mod overlay;
mod owner;
mod preflight;
mod probe_link;
mod reconciler;
mod repairs;
mod rtnetlink;
mod state;
mod sysctl;
mod veth;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster_view::{ClusterView, View};
pub use crate::types::{Attachment, NodeNetwork};
use attachments::Attachments;
pub use error::Error;
pub use host::{check_host, check_kernel, reset, settings_in_place};
pub use owner::{address_in_use, kept_journal};
pub use probe_link::ProbeLink;
use reconciler::Reconciler;
pub use state::{Config, Mode, Options, State};

/// The longest time between two checks of the VXLAN device.
const TICK: Duration = Duration::from_secs(1);
/// The shortest time between two passes, which coalesces the changes of a growing cluster.
const PACE: Duration = Duration::from_millis(50);
/// How long a Pod waits for a node that is still setting its network up.
const READY_WITHIN: Duration = Duration::from_secs(10);

pub struct Network {
    options: Options,
    attachments: Arc<Attachments>,
    reconciler: Mutex<Reconciler>,
    state: watch::Sender<State>,
    problems: Mutex<Problems>,
    /// The links and routes follow a restored view, whose subnet may no longer be this node's.
    is_restored: AtomicBool,
}

#[derive(Default)]
struct Problems {
    own: Option<String>,
    reported: Option<String>,
}

impl Network {
    /// Reads what an earlier agent has left. It changes nothing on the host.
    pub fn open(config: Config) -> io::Result<Arc<Network>> {
        let options = config.options;
        let attachments = Arc::new(Attachments::open(&config.data_dir.join(owner::DIRECTORY))?);
        let reconciler = Reconciler::open(config, attachments.clone()).map_err(io::Error::other)?;
        let (mode, node) = (options.enabled.map(Mode::of), reconciler.node);
        let state = watch::Sender::new(State { mode, node, problem: None });
        Ok(Arc::new(Network {
            options,
            attachments,
            reconciler: Mutex::new(reconciler),
            state,
            problems: Mutex::default(),
            is_restored: AtomicBool::new(false),
        }))
    }

    /// Decides the mode, and keeps the node's links and routes as the view says. `warn` records an event on the Node.
    pub async fn run(self: Arc<Self>, view: ClusterView, warn: impl Fn(&'static str, &str)) -> Infallible {
        let mut views = view.subscribe();
        loop {
            let current = view.reached(0).await;
            let mode = Mode::of(self.options.enabled.unwrap_or(current.settings.pod_network));
            // A restored view is for repairs only, and decides nothing for new Pods.
            let is_restored = current.is_restored();
            if is_restored {
                self.is_restored.store(true, Ordering::SeqCst);
            } else {
                self.publish(|state| state.mode = Some(mode));
            }
            let wanted = current.clone();
            let outcome = self.reconcile(move |reconciler| reconciler.step(mode, wanted)).await;
            self.note(outcome.err().map(|error| error.to_string()));
            self.is_restored.store(is_restored, Ordering::SeqCst);
            let warnings = std::mem::take(&mut self.reconciler.lock().warnings);
            for (reason, message) in warnings {
                tracing::warn!(reason, "{message}");
                warn(reason, &message);
            }
            sleep(PACE).await;
            let differs = |next: &Option<Arc<View>>| {
                next.as_ref()
                    .is_some_and(|next| is_restored != next.is_restored() || !reconciler::is_same(&current, next))
            };
            if timeout(TICK, views.wait_for(differs)).await.is_ok_and(|changed| changed.is_err()) {
                sleep(TICK).await;
            }
        }
    }

    pub fn state(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// The mode for new sandboxes. A node that follows the cluster's default waits for its first view.
    pub async fn mode(&self) -> Mode {
        let mode = self.state().wait_for(|state| state.mode.is_some()).await.ok().and_then(|state| state.mode);
        mode.expect("the sender is in self")
    }

    /// Gives the Pod a namespace and an address, or returns those that it has.
    pub async fn set_up(self: &Arc<Self>, uid: &str) -> Result<Attachment, Error> {
        let deadline = Instant::now() + READY_WITHIN;
        loop {
            let outcome = match self.is_restored.load(Ordering::SeqCst) {
                true => Err(Error::NotReady(None)),
                false => self.for_pod(uid, Attachments::attach).await,
            };
            if !matches!(outcome, Err(Error::NotReady(_))) {
                return outcome;
            }
            let problem = self.problems.lock().own.clone();
            if problem.is_some() || Instant::now() >= deadline {
                return Err(Error::NotReady(problem));
            }
            sleep(PACE).await;
        }
    }

    /// What an earlier agent has set up for the Pod, if that is complete. `pid` is a running container of the Pod.
    pub async fn recover(self: &Arc<Self>, uid: &str, pid: Option<u32>) -> Result<Option<Attachment>, Error> {
        if self.attachment(uid).is_none() {
            return Ok(None);
        }
        self.for_pod(uid, move |attachments, uid| attachments.recover(uid, pid)).await
    }

    /// The Pod's lease, from memory. A Pod loses it when the node gets another podCIDR.
    pub fn attachment(&self, uid: &str) -> Option<Attachment> {
        self.attachments.get(uid)
    }

    /// Frees the Pod's namespace, link and address, if it has any.
    pub async fn tear_down(self: &Arc<Self>, uid: &str) -> Result<(), Error> {
        if self.attachment(uid).is_none() {
            return Ok(());
        }
        self.for_pod(uid, Attachments::detach).await
    }

    /// The UIDs of the Pods that have a lease.
    pub fn pods(&self) -> Vec<String> {
        self.attachments.uids()
    }

    /// Sets or clears a failure of the firewall, which makes the node's network unavailable too.
    pub fn report(&self, problem: Option<String>) {
        let mut problems = self.problems.lock();
        problems.reported = problem;
        self.publish_problem(&problems);
    }

    /// The next pass moves the VXLAN device to this address.
    pub async fn set_node_ip(self: &Arc<Self>, address: std::net::IpAddr) {
        let network = self.clone();
        blocking(move || network.reconciler.lock().set_node_ip(address)).await;
    }

    /// Removes everything that this agent has set up, for good.
    pub async fn remove(self: &Arc<Self>) -> Result<(), Error> {
        self.reconcile(Reconciler::shut_down).await
    }

    fn note(&self, problem: Option<String>) {
        let mut problems = self.problems.lock();
        match &problem {
            _ if problem == problems.own => return,
            Some(problem) => tracing::error!("the Pod network is unavailable: {problem}"),
            None => tracing::info!("the problem with the Pod network is resolved"),
        }
        problems.own = problem;
        self.publish_problem(&problems);
    }

    fn publish_problem(&self, problems: &Problems) {
        self.publish(|state| state.problem = problems.own.clone().or_else(|| problems.reported.clone()));
    }

    fn publish(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            *state != before
        });
    }

    async fn reconcile(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Reconciler) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let network = self.clone();
        blocking(move || {
            let mut reconciler = network.reconciler.lock();
            let outcome = work(&mut reconciler);
            network.publish(|state| state.node = reconciler.node);
            outcome
        })
        .await
    }

    async fn for_pod<T: Send + 'static>(
        &self,
        uid: &str,
        work: impl FnOnce(&Attachments, &str) -> T + Send + 'static,
    ) -> T {
        let (attachments, uid) = (self.attachments.clone(), uid.to_owned());
        blocking(move || tracing::debug_span!("network", pod = uid).in_scope(|| work(&attachments, &uid))).await
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match threads::blocking(work).await {
        Ok(value) => value,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}
