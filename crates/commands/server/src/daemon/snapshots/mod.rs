//! Scheduled snapshots. Every server runs the schedule, and for each time and destination one of them does the work:
//!
//! ```text
//!   due? --> claim (a lease in the store) --> write a temporary file --> verify --> copy its files --> rename or upload
//!        --> delete expired snapshots and unused files --> record the outcome --> release the claim
//! ```
//!
//! A server that fails or dies leaves the time to the others. No failure stops the server. A snapshot whose files
//! cannot be copied is kept, and its server tries the files again.

mod announcement;
mod coordination;
mod files;
mod flags;
mod metrics;
mod retention;
mod schedule;
mod take;

use std::convert::Infallible;
use std::time::Duration;

use exit_code::Failure;
use tokio::sync::oneshot;
use transport::Line;

use super::components::Components;

pub use announcement::announce;
pub use files::Files;
pub use flags::{Settings, SnapshotFlags};

/// How often a server without a schedule checks whether `pki adopt` has made it a managed server.
const ADOPTION_POLL: Duration = Duration::from_secs(5);

/// Starts the schedule on the server `name`, whose own store is behind `store`.
pub async fn start(
    components: &mut Components,
    settings: Settings,
    files: Files,
    name: &str,
    store: Line,
    clock: apiserver::ClusterClock,
    registry: &apiserver::SharedRegistry,
) -> Result<(), Failure> {
    let (server, registry) = (name.to_owned(), registry.clone());
    let work = async move {
        while !settings.is_enabled() {
            tokio::time::sleep(ADOPTION_POLL).await;
        }
        let metrics = metrics::Metrics::register(&mut registry.lock());
        schedule::Schedule::new(settings, files, server, store, clock, metrics).run().await;
    };
    let run = |started: oneshot::Sender<()>, stop| async move {
        let _heard = started.send(());
        tokio::select! {
            () = work => {}
            () = stop => {}
        }
        Ok::<_, Infallible>(())
    };
    components.start("snapshots", run).await
}
