//! After a rank of a gang has failed, its Job asks the nodes of the others for a health check. The ping is answered with its result.

use std::sync::Arc;

use api::meta::Object;
use api::requeue::{CHECK_NODE, PING};
use proto::core_v1::Pod;
use tokio_util::task::AbortOnDropHandle;

use crate::node::fitness::{Finding, Fitness};

/// The check for the latest such ping.
#[derive(Default)]
pub(super) struct NodeCheck {
    ping: String,
    running: Option<AbortOnDropHandle<Option<Finding>>>,
}

impl NodeCheck {
    /// Whether the Pod's ping must not be answered yet.
    pub(super) fn holds_answer(&self, pod: &Pod) -> bool {
        unanswered(pod).is_some_and(|ping| ping != self.ping || self.running.is_some())
    }

    /// Cancel-safe.
    pub(super) async fn result(&mut self) -> Option<Finding> {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        let finding = running.await.ok().flatten();
        self.running = None;
        finding
    }

    /// Starts a check for a new ping. Unless the result `matters` to the Pod's Job, the ping is answered without one.
    pub(super) fn begin(&mut self, pod: &Pod, fitness: &Arc<Fitness>, matters: bool) {
        let Some(ping) = unanswered(pod).filter(|ping| *ping != self.ping) else { return };
        ping.clone_into(&mut self.ping);
        self.running = matters.then(|| examine(fitness));
    }

    /// Starts a check without a ping. It replaces one that is under way, which may have begun before the node broke.
    pub(super) fn begin_unasked(&mut self, fitness: &Arc<Fitness>) {
        self.running = Some(examine(fitness));
    }
}

fn examine(fitness: &Arc<Fitness>) -> AbortOnDropHandle<Option<Finding>> {
    let fitness = fitness.clone();
    AbortOnDropHandle::new(threads::spawn(async move { fitness.examine().await }))
}

fn unanswered(pod: &Pod) -> Option<&str> {
    let ping = pod.annotation(CHECK_NODE).filter(|ping| pod.annotation(PING) == Some(ping))?;
    pod.status.as_ref().is_none_or(|status| status.observed_ping != ping).then_some(ping)
}
