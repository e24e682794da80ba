//! The components of one process: started in order, watched together, stopped in the reverse order.

use std::fmt::Display;
use std::fs::File;
use std::future::{Future, poll_fn};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use exit_code::Failure;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// How long a component may take to stop before the process goes without it.
const STOP_MAX: Duration = Duration::from_secs(20);

/// A running component.
struct Running {
    name: &'static str,
    stop: CancellationToken,
    task: JoinHandle<Result<(), String>>,
}

/// All components of this process, in the order in which they were started.
#[derive(Default)]
pub struct Components {
    running: Vec<Running>,
    farewell: Option<BoxFuture<'static, ()>>,
    /// The lock of the data directory. It is given up last.
    data_dir: Option<File>,
    full_disk: Arc<OnceLock<PathBuf>>,
    restart: CancellationToken,
    /// Returns the bytes that the process has allocated.
    pub allocated: Option<fn() -> Option<u64>>,
}

impl Components {
    /// Set to the store's directory when the store ends because its disk is full.
    pub fn full_disk(&self) -> Arc<OnceLock<PathBuf>> {
        self.full_disk.clone()
    }

    /// Cancelling it stops the process gracefully and starts it again.
    pub fn restarter(&self) -> CancellationToken {
        self.restart.clone()
    }

    /// Keeps the lock of the data directory until everything has stopped.
    pub fn hold(&mut self, data_dir: File) {
        self.data_dir = Some(data_dir);
    }

    /// Starts a component and waits until it says that it is ready. `run` gets the sender for that, and the signal that
    /// tells it to stop.
    pub async fn start<T, F, E>(
        &mut self,
        name: &'static str,
        run: impl FnOnce(oneshot::Sender<T>, WaitForCancellationFutureOwned) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + Send + 'static,
    {
        let (said, ready) = oneshot::channel();
        let stop = CancellationToken::new();
        let future = run(said, stop.clone().cancelled_owned());
        // Boxed, so that tokio's task code is compiled once for all components.
        let task = threads::spawn(async move { future.await.map_err(|error| error.to_string()) }.boxed());
        self.running.push(Running { name, stop, task });
        self.until(async {
            match ready.await {
                Ok(value) => value,
                // It has failed, and says why by its end.
                Err(_) => std::future::pending().await,
            }
        })
        .await
    }

    /// What is done first when the process is told to stop, while all components still run.
    pub fn before_stop(&mut self, farewell: impl Future<Output = ()> + Send + 'static) {
        self.farewell = Some(farewell.boxed());
    }

    /// Waits for `event`; a component that ends before it is a failure.
    async fn until<T>(&mut self, event: impl Future<Output = T>) -> Result<T, Failure> {
        let first_end = poll_fn(|context| {
            for (index, running) in self.running.iter_mut().enumerate() {
                if let Poll::Ready(ended) = running.task.poll_unpin(context) {
                    return Poll::Ready((index, ended));
                }
            }
            Poll::Pending
        });
        tokio::select! {
            biased;
            done = event => Ok(done),
            (index, ended) = first_end => Err(ended_early(self.running.remove(index).name, ended)),
        }
    }

    /// Stops all components, the last started first. Each is told alone and waited for, so that what it uses still runs.
    pub async fn stop(mut self) -> Result<(), Failure> {
        let mut outcome = Ok(());
        while let Some(running) = self.running.pop() {
            running.stop.cancel();
            let name = running.name;
            match tokio::time::timeout(STOP_MAX, running.task).await {
                Ok(Ok(Ok(()))) => tracing::debug!("{name} has stopped"),
                Ok(ended) => outcome = Err(ended_early(name, ended)),
                Err(_) => outcome = Err(Failure::Failed(format!("{name} did not stop within {STOP_MAX:?}"))),
            }
        }
        outcome
    }

    /// The whole life after the start: until `shutdown`, or until a component ends by itself; then stops the others.
    pub async fn run(mut self, shutdown: CancellationToken) -> Result<(), Failure> {
        let restart = self.restarter();
        let mut ended = self.until(restart.run_until_cancelled(shutdown.cancelled())).await.map(drop);
        if ended.is_ok()
            && let Some(farewell) = self.farewell.take()
        {
            ended = self.until(farewell).await;
        }
        let stopped = self.stop().await;
        // The first thing that went wrong is the one to tell.
        ended.and(stopped)
    }

    /// Stops what was started when a later step of the start failed, and returns that failure.
    pub async fn abandon(self, failure: Failure) -> Failure {
        if let Err(Failure::Failed(message)) = self.stop().await {
            tracing::debug!("while stopping: {message}");
        }
        failure
    }
}

fn ended_early(name: &str, ended: Result<Result<(), String>, tokio::task::JoinError>) -> Failure {
    match ended {
        Ok(Ok(())) => Failure::Failed(format!("{name} stopped unexpectedly")),
        Ok(Err(message)) => Failure::Failed(message),
        Err(panicked) => Failure::Failed(format!("{name} failed: {panicked}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    #[tokio::test]
    async fn components_stop_in_reverse_order() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut components = Components::default();
        for name in ["store", "apiserver"] {
            let order = order.clone();
            let run = |said: oneshot::Sender<()>, stop: WaitForCancellationFutureOwned| async move {
                said.send(()).unwrap();
                stop.await;
                order.lock().unwrap().push(name);
                Ok::<(), String>(())
            };
            components.start(name, run).await.unwrap();
        }
        let farewell = order.clone();
        components.before_stop(async move { farewell.lock().unwrap().push("farewell") });
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        components.run(shutdown).await.unwrap();
        assert_eq!(*order.lock().unwrap(), ["farewell", "apiserver", "store"]);
    }

    #[tokio::test]
    async fn a_component_that_fails_ends_the_process_with_its_words() {
        let mut components = Components::default();
        let run = |_said: oneshot::Sender<()>, _stop| async { Err("the log is damaged") };
        let Failure::Failed(message) = components.start("store", run).await.unwrap_err() else { panic!() };
        assert_eq!(message, "the log is damaged");
    }
}
