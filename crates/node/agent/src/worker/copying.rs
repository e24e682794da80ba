//! A worker's handle on the task that stores its Pod's checkpoint.

use proto::core_v1::PodCheckpointCopy;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::files::CopyInput;

#[derive(Default)]
pub(super) struct Copying(pub(super) Option<Box<Running>>);

pub(super) struct Running {
    pub(super) task: AbortOnDropHandle<()>,
    pub(super) input: watch::Sender<CopyInput>,
    pub(super) report: watch::Receiver<PodCheckpointCopy>,
}

impl Copying {
    /// The next change of the report. Cancel-safe.
    pub(super) async fn report(&mut self) -> PodCheckpointCopy {
        if let Some(running) = &mut self.0
            && running.report.changed().await.is_ok()
        {
            return running.report.borrow_and_update().clone();
        }
        std::future::pending().await
    }

    /// No copy is begun after this, so none can overtake the checkpoint of the exit.
    pub(super) async fn stop(&mut self) {
        if let Some(running) = self.0.take() {
            running.task.abort();
            let _ = running.task.await;
        }
    }
}
