//! Looks after running containers: tells them that they have begun and have to end (hooks), and asks them how they fare (probes).
//!
//! ```text
//!   postStart ──▶ startup probe ──▶ started ──▶ readiness probe ──▶ ready, not ready, ready ...
//!       │               │                   └─▶ liveness probe
//!       ▼               ▼                             ▼
//!    condemned       condemned                    condemned: the worker ends it, and it begins anew by its policy
//! ```

mod check;
mod question;
mod tally;

use std::collections::HashMap;

use proto::core_v1::Container;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::types::{Health, StartId};
pub use check::Check;
use check::Listener;

/// Whether there is anything to do for a container while it runs.
pub fn is_needed(container: &Container) -> bool {
    let probes = [&container.startup_probe, &container.readiness_probe, &container.liveness_probe];
    let post_start = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
    post_start.is_some() || probes.iter().any(|probe| probe.is_some())
}

/// The checks of one Pod's containers. Those that are under way end with it.
#[derive(Default)]
pub struct Checks {
    by_container: HashMap<String, AbortOnDropHandle<()>>,
    news: Option<(Listener, mpsc::Receiver<(StartId, Health)>)>,
}

impl Checks {
    /// Looks after a container from now on. `known` is what a former agent has found out.
    pub fn begin(&mut self, check: Check, known: Option<Health>) {
        let (listener, _) = self.news.get_or_insert_with(|| mpsc::channel(4));
        let (name, listener) = (check.container.name.clone(), listener.clone());
        self.replace(name, async move { check.run(known, listener).await });
    }

    /// Lets a container run its hook and then ends it, in place of all other checks. The stop signal comes after
    /// `delay` at the earliest.
    pub fn take_leave(&mut self, check: Check, grace: std::time::Duration, delay: std::time::Duration) {
        self.replace(check.container.name.clone(), async move { check.take_leave(grace, delay).await });
    }

    /// A container has ended.
    pub fn end(&mut self, container: &str) {
        self.by_container.remove(container);
    }

    /// What is found out next. Cancel-safe.
    pub async fn next(&mut self) -> (StartId, Health) {
        match &mut self.news {
            Some((_, news)) => news.recv().await.expect("the other end is kept beside this one"),
            None => std::future::pending().await,
        }
    }

    fn replace(&mut self, container: String, work: impl Future<Output = ()> + Send + 'static) {
        self.by_container.insert(container, AbortOnDropHandle::new(threads::spawn(work)));
    }
}
