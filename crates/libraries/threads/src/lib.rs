//! The one place where the product starts threads and blocking work. `clippy.toml` forbids the direct calls.
//!
//! The work is boxed, because tokio and std compile their task machinery again for each type of closure or future.

#![allow(clippy::disallowed_methods, reason = "these are the wrappers")]

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Builder, JoinHandle};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Starts a thread. Linux shows the first 15 bytes of its name.
pub fn start<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}

/// Runs `work` on a new thread and waits for it, so it may borrow. A panic propagates to the caller.
pub fn scoped<T: Send>(name: &str, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = Builder::new().name(name.to_owned()).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

static USES_BLOCKING_POOL: AtomicBool = AtomicBool::new(true);

/// From now on, [`blocking`] runs its work in an ordinary task. A deterministic simulation must have only one thread.
pub fn disable_blocking_pool() {
    USES_BLOCKING_POOL.store(false, Ordering::Relaxed);
}

/// Runs `work` in the current runtime's blocking pool. Dropping the handle does not cancel it.
#[track_caller]
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> tokio::task::JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    if USES_BLOCKING_POOL.load(Ordering::Relaxed) {
        tokio::task::spawn_blocking(work)
    } else {
        spawn(async move { work() })
    }
}

/// Like `tokio::spawn`, and quicker to compile.
#[track_caller]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> tokio::task::JoinHandle<T> {
    tokio::spawn(Box::pin(task) as Pin<Box<dyn Future<Output = T> + Send>>)
}

/// Runs `work` on this thread. A multi-threaded runtime moves the thread's other tasks away first.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// The CPU time that this thread has used. Unlike the wall clock, it does not depend on how busy the host is.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn in_place_works_on_a_single_threaded_runtime() {
        assert_eq!(in_place(|| thread::current().id()), thread::current().id());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn in_place_lets_the_other_tasks_of_a_worker_run() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let waiting = tokio::spawn(async move {
            tokio::spawn(async move { sender.send(()) });
            in_place(|| receiver.recv_timeout(Duration::from_secs(10)))
        });
        assert_eq!(waiting.await.unwrap(), Ok(()));
    }
}
