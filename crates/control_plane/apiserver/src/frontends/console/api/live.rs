//! Streams a view as JSON lines: its value, and again whenever that has changed.
//!
//! A view is computed only when the client has read the previous line, and the pause in between grows with its cost. Each
//! computation is authorized again, so the stream ends when a permission is removed.

use std::convert::Infallible;
use std::future::poll_fn;
use std::time::{Duration, Instant};

use api::status::StatusError;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use serde::Serialize;
use serde_json::Value;
use threads::cpu_time;

use super::call::Call;

/// An idle stream sends an empty line this often. A view is also computed this often, because it shows times.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Streams share a snapshot that is at most this old. It is shorter than any pause.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_millis(250);

pub(super) trait View: Send + 'static {
    /// Returns a [`line`].
    fn compute(&mut self, call: &Call) -> impl Future<Output = Result<Bytes, StatusError>> + Send;

    /// Whether the last line waits for work in the background, so that the next is computed at once.
    fn is_incomplete(&self) -> bool {
        false
    }
}

struct Live<V> {
    call: Call,
    view: V,
    last_line: Bytes,
    last_sent: Instant,
    /// The last line has all changes up to this revision.
    seen: i64,
    pause: Duration,
}

/// Computes the first line before the response begins, so that an error has a status code.
pub(super) async fn serve<V: View>(call: Call, mut view: V) -> Result<Response, StatusError> {
    let first = measured(Box::pin(view.compute(&call))).await.0?;
    if !call.params.follow {
        return Ok(response(Body::from(first)));
    }
    let draining = call.registry().caches.draining.clone().cancelled_owned();
    // The first computation has filled the summaries, so its cost says nothing about later ones.
    let live = Live { call, view, last_line: first.clone(), last_sent: Instant::now(), seen: 0, pause: PAUSE_MIN };
    let later = stream::unfold(live, |mut live| async move { live.next().await.map(|line| (line, live)) });
    let lines = stream::iter([first]).chain(later.take_until(draining));
    Ok(response(Body::from_stream(lines.map(Ok::<_, Infallible>))))
}

impl<V: View> Live<V> {
    /// `None` after an error. The page reconnects, and then gets that error as a response.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let before = self.call.registry().caches.revision();
            let is_incomplete = self.view.is_incomplete();
            tokio::time::sleep(if is_incomplete { PAUSE_MIN } else { self.pause }).await;
            let is_due = self.last_sent.elapsed() >= HEARTBEAT;
            if !is_due && !is_incomplete && self.call.registry().caches.revision() == self.seen {
                continue;
            }
            let begun = Instant::now();
            self.call.ctx.now = self.call.registry().now();
            self.call.as_of = begun.checked_sub(SNAPSHOT_AGE_MAX).unwrap_or(begun);
            let (line, cpu) = measured(Box::pin(self.view.compute(&self.call))).await;
            (self.seen, self.pause) = (before, pause_after(cpu, begun.elapsed()));
            let line = line.inspect_err(|error| tracing::debug!(%error, "a console stream has ended")).ok()?;
            let has_changed = line != self.last_line;
            if has_changed || is_due {
                (self.last_line, self.last_sent) = (line.clone(), Instant::now());
                return Some(if has_changed { line } else { Bytes::from_static(b"\n") });
            }
        }
    }
}

/// Limits a stream to 0.2 % of a core, and to 5 % of the time in requests to the store, unless that needs a longer pause than
/// the heartbeat allows.
fn pause_after(cpu: Duration, elapsed: Duration) -> Duration {
    (cpu * 500).max(elapsed * 20).clamp(PAUSE_MIN, HEARTBEAT)
}

/// Runs `work` outside the runtime's worker threads, where it would delay Raft, and returns its CPU time.
/// It is boxed, because each enclosing future and stream would otherwise copy it on the stack.
async fn measured<T>(mut work: BoxFuture<'_, T>) -> (T, Duration) {
    let mut spent = Duration::ZERO;
    let output = poll_fn(|context| {
        threads::in_place(|| {
            let before = cpu_time();
            let polled = work.as_mut().poll(context);
            spent += cpu_time().saturating_sub(before);
            polled
        })
    })
    .await;
    (output, spent)
}

/// Encodes a value as one line. Fields that are `null` are left out.
pub(super) fn line(value: impl Serialize) -> Bytes {
    fn remove_nulls(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, field| !field.is_null());
                fields.values_mut().for_each(remove_nulls);
            }
            Value::Array(items) => items.iter_mut().for_each(remove_nulls),
            _ => {}
        }
    }
    let mut value = serde_json::to_value(value).expect("the keys of a response are strings");
    remove_nulls(&mut value);
    let mut bytes = serde_json::to_vec(&value).expect("a Value can be encoded");
    bytes.push(b'\n');
    bytes.into()
}

pub(super) fn response(lines: Body) -> Response {
    // The second header stops nginx from buffering the stream.
    ([("content-type", "application/x-ndjson"), ("x-accel-buffering", "no")], lines).into_response()
}

/// A response that is one JSON value.
pub(super) fn single(value: impl Serialize) -> Response {
    ([(CONTENT_TYPE, "application/json")], line(value)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_cost() {
        let pause = |cpu, elapsed| pause_after(Duration::from_micros(cpu), Duration::from_micros(elapsed)).as_millis();
        assert_eq!(
            [pause(100, 100), pause(4_000, 4_000), pause(100, 50_000), pause(90_000, 90_000)],
            [500, 2000, 1000, 5000]
        );
    }

    #[test]
    fn a_line_has_no_nulls_and_no_line_breaks() {
        let value = serde_json::json!({"a": null, "rows": [{"b": null, "c": "x\ny"}]});
        assert_eq!(line(value), "{\"rows\":[{\"c\":\"x\\ny\"}]}\n");
    }
}
