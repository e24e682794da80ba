//! The bounded queue of events, and the thread that writes them.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use pacing::{Rate, TokenBucket};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Serialize;
use tokio::sync::oneshot;

/// Events that may wait for the disk.
const QUEUE: usize = 10_000;
/// Bytes after which no further event is added to a write.
const BATCH: usize = 16 << 10;
/// How long a stopping server waits for the disk.
const FLUSH: Duration = Duration::from_secs(2);
/// Lost events are reported at most this often.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Failed requests without a valid credential that are logged per second, and at once. Anybody can send these, and could
/// otherwise rotate all other events out of the log within minutes.
const UNAUTHENTICATED: Rate = Rate { per_second: 20.0, burst: 1000.0 };

/// Where lines go. It is used by the writer thread only, and may block.
pub(super) trait Sink: Send + 'static {
    /// Appends all of `lines`, or nothing. Empty `lines` test whether the sink can be opened.
    fn append(&mut self, lines: &[u8]) -> io::Result<()>;
}

pub(super) struct Stderr;

impl Sink for Stderr {
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        io::stderr().write_all(lines)
    }
}

#[derive(Clone, Default)]
pub(super) struct Metrics {
    written: Counter,
    queue_full: Counter,
    write_failed: Counter,
    rate_limited: Counter,
}

impl Metrics {
    pub fn register(registry: &mut Registry) -> Metrics {
        let dropped = Family::<[(&str, &str); 1], Counter>::default();
        let because = |reason| dropped.get_or_create_owned(&[("reason", reason)]);
        let metrics = Metrics {
            written: Counter::default(),
            queue_full: because("queue-full"),
            write_failed: because("write-failed"),
            rate_limited: because("rate-limited"),
        };
        registry.register("apiserver_audit_event", "Events written to the audit log", metrics.written.clone());
        registry.register("apiserver_audit_error", "Audit events that were dropped, by reason", dropped);
        metrics
    }

    fn dropped(&self) -> u64 {
        self.queue_full.get() + self.write_failed.get() + self.rate_limited.get()
    }
}

enum Message {
    Line(Vec<u8>),
    /// Dropped when all earlier lines have been handled.
    Flush(oneshot::Sender<()>),
}

/// The thread ends when this is dropped.
pub(super) struct Writer {
    queue: SyncSender<Message>,
    metrics: Metrics,
    unauthenticated: Mutex<TokenBucket>,
}

impl Writer {
    pub fn start(sink: impl Sink, metrics: Metrics) -> Arc<Writer> {
        let (queue, messages) = mpsc::sync_channel(QUEUE);
        let counters = metrics.clone();
        if let Err(error) = threads::start("audit", move || run(sink, &messages, &counters)) {
            tracing::error!(%error, "cannot start the audit log's thread; all audit events will be dropped");
        }
        Arc::new(Writer { queue, metrics, unauthenticated: Mutex::default() })
    }

    /// Never blocks.
    pub fn send(&self, event: &impl Serialize) {
        let mut line = Vec::with_capacity(1024);
        serde_json::to_writer(&mut line, event).expect("an event has only strings as keys");
        line.push(b'\n');
        if self.queue.try_send(Message::Line(line)).is_err() {
            self.metrics.queue_full.inc();
        }
    }

    /// Whether one more failed request without a valid credential may be logged. If not, it counts as dropped.
    pub fn admits_unauthenticated(&self) -> bool {
        let admitted = self.unauthenticated.lock().take(UNAUTHENTICATED, 1.0, Instant::now());
        if !admitted {
            self.metrics.rate_limited.inc();
        }
        admitted
    }

    pub async fn flush(&self) {
        let flushed = async {
            loop {
                let (done, is_done) = oneshot::channel();
                match self.queue.try_send(Message::Flush(done)) {
                    Ok(()) => return drop(is_done.await),
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        if tokio::time::timeout(FLUSH, flushed).await.is_err() {
            tracing::warn!("the audit log's disk does not respond; the queued events are lost");
        }
    }
}

fn run(mut sink: impl Sink, messages: &Receiver<Message>, metrics: &Metrics) {
    let mut health = Health::default();
    health.note(sink.append(&[]));
    loop {
        let mut next = match messages.recv_timeout(WARN_EVERY) {
            Ok(message) => Some(message),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let (mut lines, mut count, mut flushes) = (Vec::new(), 0, Vec::new());
        while let Some(message) = next {
            match message {
                Message::Line(line) => {
                    lines.extend(line);
                    count += 1;
                }
                Message::Flush(done) => flushes.push(done),
            }
            next = if lines.len() < BATCH { messages.try_recv().ok() } else { None };
        }
        if count > 0 {
            let result = sink.append(&lines);
            if result.is_ok() { &metrics.written } else { &metrics.write_failed }.inc_by(count);
            health.note(result);
        }
        health.report(metrics.dropped());
    }
}

/// Reports problems in the server's log without flooding it.
#[derive(Default)]
struct Health {
    /// When the last error was logged, and whether a write has succeeded since.
    error: Option<(Instant, bool)>,
    reported_drops: u64,
    reported_at: Option<Instant>,
}

impl Health {
    fn note(&mut self, result: io::Result<()>) {
        match (result, &mut self.error) {
            (Ok(()), Some((_, recovered @ false))) => {
                *recovered = true;
                tracing::info!("the audit log can be written again");
            }
            (Ok(()), _) => {}
            (Err(_), Some((at, _))) if at.elapsed() < WARN_EVERY => {}
            (Err(error), _) => {
                self.error = Some((Instant::now(), false));
                tracing::error!(
                    "cannot write the audit log: {error}; events are dropped until this is fixed (--audit-log-path)"
                );
            }
        }
    }

    fn report(&mut self, dropped: u64) {
        if dropped > self.reported_drops && self.reported_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            let count = dropped - self.reported_drops;
            tracing::warn!(count, "dropped audit events; apiserver_audit_error_total has the reasons");
            (self.reported_drops, self.reported_at) = (dropped, Some(Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk that hangs until the sender is dropped.
    struct Hanging(Receiver<()>, Arc<Mutex<Vec<u8>>>);

    impl Sink for Hanging {
        fn append(&mut self, lines: &[u8]) -> io::Result<()> {
            self.0.recv().ok();
            self.1.lock().extend(lines);
            Ok(())
        }
    }

    #[test]
    fn a_hanging_disk_drops_what_exceeds_the_queue_and_keeps_the_rest_in_order() {
        let ((release, hangs), disk, metrics) = (mpsc::channel(), Arc::<Mutex<Vec<u8>>>::default(), Metrics::default());
        let writer = Writer::start(Hanging(hangs, disk.clone()), metrics.clone());
        (0..QUEUE + 7).for_each(|number| writer.send(&number));
        assert_eq!((metrics.written.get(), metrics.queue_full.get()), (0, 7));
        drop(release);
        let (done, is_done) = oneshot::channel();
        writer.queue.send(Message::Flush(done)).expect("the thread runs");
        is_done.blocking_recv().ok();
        let expected: String = (0..QUEUE).map(|number| format!("{number}\n")).collect();
        assert!(*disk.lock() == expected.as_bytes());
        assert_eq!(metrics.written.get(), QUEUE as u64);
    }
}
