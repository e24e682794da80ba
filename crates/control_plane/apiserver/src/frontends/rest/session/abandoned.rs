//! What becomes of an exec command whose client has disconnected.
//!
//! Before protocol v5 a WebSocket client can end stdin only by closing the connection, so a disconnect does not mean that the
//! command is unwanted. Kubernetes lets such a command run forever. Here it runs within limits, and a kill is recorded.
//!
//! A connection that is reset before the end of stdin may have lost input: a closed socket responds to our next write with a
//! reset, and drops what it has not sent. So its command never gets an EOF.

use std::sync::Arc;
use std::time::Duration;

use api::status::StatusError;
use api::time::to_time;
use apiserver_core::model::context::RequestContext;
use apiserver_core::model::resource::Target;
use proto::core_v1::{Event, EventSource, ObjectReference};
use proto::meta_v1::ObjectMeta;

use super::wire::End;
use crate::registry::Registry;

/// How long any session outlives its client.
pub const RUN_MAX: Duration = Duration::from_secs(3600);
/// How long a command runs on that has nobody left to work for.
pub const GRACE: Duration = Duration::from_secs(5);
/// How many bytes of output are discarded after a disconnect. It is more than the input that can be buffered, so `tee` finishes.
pub const DISCARD_MAX: usize = 64 << 20;

/// Whether a command whose input was not cut short may run to its end, or only for [`GRACE`].
pub fn may_finish(has_stdin: bool, has_terminal: bool, end: End) -> bool {
    // A terminal has no end of input, so its shell would wait forever. Without stdin, a lost connection is most often Ctrl-C.
    !has_terminal && (has_stdin || end == End::Closed)
}

/// Why a command was killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Killed {
    #[error("it was still running {} seconds after its client disconnected", .0.as_secs())]
    Time(Duration),
    #[error("it wrote more than {} MiB of output after its client disconnected", DISCARD_MAX >> 20)]
    Output,
    #[error("its client disconnected before the end of stdin")]
    Input,
}

/// Records kills and incomplete input as Warning events of a Pod.
pub struct Recorder {
    registry: Arc<Registry>,
    pod: ObjectReference,
    user: String,
}

impl Recorder {
    pub fn new(registry: Arc<Registry>, ctx: &RequestContext, pod: Target<'_>) -> Recorder {
        let pod = ObjectReference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            namespace: pod.namespace.to_owned(),
            name: pod.name.to_owned(),
            uid: registry.cached(pod).map(|pod| pod.uid()).unwrap_or_default(),
            ..ObjectReference::default()
        };
        Recorder { registry, pod, user: ctx.identity.name.clone() }
    }

    pub async fn record(self, killed: Killed) {
        let (namespace, pod, user) = (&self.pod.namespace, &self.pod.name, &self.user);
        tracing::warn!(namespace, pod, user, reason = %killed, "killed an exec command");
        self.warn("ExecKilled", format!("Killed an exec command of user {user}: {killed}")).await;
    }

    /// For a container with `stdinOnce`, which now waits for the rest of its input.
    pub async fn record_open_stdin(self) {
        let message = format!(
            "The attach session of user {} disconnected before the end of stdin, which stays open; attach again or delete the Pod",
            self.user
        );
        self.warn("StdinInterrupted", message).await;
    }

    async fn warn(&self, reason: &str, message: String) {
        if let Err(error) = self.create_event(reason, message).await {
            tracing::warn!(namespace = self.pod.namespace, pod = self.pod.name, %error, "cannot record an event");
        }
    }

    async fn create_event(&self, reason: &str, message: String) -> Result<(), StatusError> {
        let (namespace, now) = (self.pod.namespace.as_str(), self.registry.now());
        let metadata =
            ObjectMeta { namespace: namespace.to_owned(), generate_name: "exec-".to_owned(), ..ObjectMeta::default() };
        let event = Event {
            metadata: Some(metadata),
            involved_object: Some(self.pod.clone()),
            r#type: "Warning".to_owned(),
            reason: reason.to_owned(),
            message,
            source: Some(EventSource { component: "apiserver".to_owned(), ..EventSource::default() }),
            first_timestamp: Some(to_time(now)),
            last_timestamp: Some(to_time(now)),
            count: 1,
            ..Event::default()
        };
        self.registry.create_if_missing(namespace, Box::new(event)).await
    }
}
