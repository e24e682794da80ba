//! Runs the task that stores a running Pod's checkpoint, and passes its reports on to the Pod's status.

use api::checkpoint;
use api::checkpoint_set::Request;
use api::meta::Object;
use proto::core_v1::PodCheckpointCopy;
use shim::output::LAST_WORDS;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::Worker;
use super::copying::Running;
use crate::files::{CopyInput, MessageFiles};
use crate::types::{Role, members, spec};

impl Worker {
    /// Starts the task once a main container runs, and tells it what has changed.
    pub(super) fn keep_copying(&mut self) {
        if checkpoint::of_pod(spec(&self.pod)).is_none() || self.shared.containers.runtime.is_simulated() {
            return;
        }
        let input = CopyInput { request: Request::of(self.pod.meta()), messages: self.message_files() };
        if let Some(running) = &self.copying.0 {
            running.input.send_if_modified(|known| std::mem::replace(known, input.clone()) != input);
        } else if members(spec(&self.pod))
            .any(|member| member.role == Role::Main && self.lives[member.index].is_running())
        {
            let (input, inputs) = watch::channel(input);
            let (reports, report) = watch::channel(PodCheckpointCopy::default());
            let files = self.shared.containers.sandboxes.files.clone();
            let pod = self.pod.clone();
            let task = threads::spawn(async move { Box::pin(files.keep_copying(&pod, inputs, reports)).await });
            self.copying.0 = Some(Box::new(Running { task: AbortOnDropHandle::new(task), input, report }));
        }
    }

    /// The termination message files of the main containers' latest starts.
    pub(super) fn message_files(&self) -> MessageFiles {
        let main = members(spec(&self.pod)).filter(|member| member.role == Role::Main);
        let files = main.filter_map(|member| {
            let id = self.start_id(member.index, self.lives[member.index].starts.checked_sub(1)?);
            let file = self.shared.containers.runtime.output(&id)?.join(LAST_WORDS);
            Some((id.container, file))
        });
        MessageFiles(files.collect())
    }

    /// The termination message that has continued with the Pod's checkpoint.
    pub(super) fn restored_message(&self, container: &str) -> Vec<u8> {
        let files = &self.shared.containers.sandboxes.files;
        let message = checkpoint::of_pod(spec(&self.pod)).and_then(|_| files.restored_message(&self.pod));
        message.filter(|message| message.container == container).map(|message| message.text).unwrap_or_default()
    }
}
