//! Holds back a Pod's containers until its files are fetched, and its success until its results are sealed.

use std::ops::ControlFlow::{self, Break, Continue};

use api::cause::{CauseType, Diagnosis};
use api::condition;
use api::files::{COLLECT_FAILED, FETCHING, STORED_CONDITION, STORING, UNAVAILABLE};
use chrono::{DateTime, TimeDelta, Utc};
use images::Image;
use proto::core_v1::{PodCondition, PodStatus};
use tokio_util::task::AbortOnDropHandle;

use super::decide::{Plan, finished_in_time, overdue};
use super::life::{Blocked, Life};
use super::transfers::{Fetch, MESSAGE_MAX, TICK, Throttled, shortened};
use super::{Worker, status};
use crate::files::{Error, Owner};
use crate::launch::user_of;
use crate::types::{EVICTED, spec};

const LONG_RUN: TimeDelta = TimeDelta::seconds(60);

impl Worker {
    /// Starts the fetch, once. It follows the first image pull, because the image may name the user who owns the files.
    pub(super) fn start_fetch(&mut self, image: &Image) {
        let (containers, spec) = (&self.shared.containers, spec(&self.pod));
        let has_files = api::files::is_used(spec) || spec.volumes.iter().any(api::files::is_node_cache);
        if !matches!(self.fetch, Fetch::NotStarted) || containers.runtime.is_simulated() || !has_files {
            return;
        }
        let user = spec.containers.first().and_then(|main| user_of(spec, main, image).ok()).unwrap_or_default();
        let fs_group = spec.security_context.as_ref().and_then(|context| u32::try_from(context.fs_group?).ok());
        let owner = Owner { uid: user.uid, gid: fs_group.unwrap_or(user.gid), is_fs_group: fs_group.is_some() };
        let (has_started, progress) = (self.lives.iter().any(|life| life.starts > 0), Throttled::default());
        let (sandboxes, pod, status) = (containers.sandboxes.clone(), self.pod.clone(), progress.status.clone());
        let task = threads::spawn(async move { sandboxes.files.set_up(&pod, owner, has_started, &status).await });
        self.fetch = Fetch::Running(Box::new((AbortOnDropHandle::new(task), progress)));
    }

    /// Waits for a running fetch. `Break`: it has failed, or the plan may be outdated.
    pub(super) async fn await_fetch(&mut self, plan: &Plan) -> ControlFlow<()> {
        let mut running = match std::mem::replace(&mut self.fetch, Fetch::Done) {
            Fetch::Running(running) => running,
            other => {
                self.fetch = other;
                return Continue(());
            }
        };
        let result = loop {
            tokio::select! {
                result = &mut running.0 => break result.expect("fetching files does not panic"),
                () = self.sleep(plan) => {
                    self.fetch = Fetch::Running(running);
                    return Break(());
                }
                () = tokio::time::sleep(TICK) => {
                    if self.shared.fitness.disk.fault().is_some() {
                        self.fetch = Fetch::Running(running);
                        return Break(());
                    }
                    self.set_waiting(Some((FETCHING, running.1.message())));
                    self.report(false);
                }
            }
        };
        self.set_waiting(None);
        let Err(error) = result else { return Continue(()) };
        let why = shortened(error.diagnosis());
        self.set_waiting(Some((UNAVAILABLE, why.clone())));
        self.fail(UNAVAILABLE, why);
        Break(())
    }

    fn set_waiting(&mut self, why: Option<(&str, Diagnosis)>) {
        let until = DateTime::UNIX_EPOCH;
        let blocked = why.map(|(reason, why)| Blocked { reason: reason.to_owned(), why, until });
        self.lives.iter_mut().filter(|life| !life.is_running()).for_each(|life| life.blocked.clone_from(&blocked));
    }

    /// All containers have exited for good. Frees the files ahead of the drain, unless results or a checkpoint are to be stored.
    pub(super) async fn release_files(&mut self) {
        if let Fetch::Running(running) = std::mem::take(&mut self.fetch) {
            running.0.abort();
            // It must not add a volume after the release.
            let _ = running.0.await;
        }
        self.shared.containers.sandboxes.files.node_caches.unpin(&self.name.uid);
        let has_succeeded = status::have_containers_succeeded(&self.pod, &self.lives);
        let has_checkpoint = api::checkpoint::of_pod(spec(&self.pod)).is_some();
        // After any other end, the checkpoint is stored.
        if (has_succeeded || !has_checkpoint) && !self.is_evicted() {
            Box::pin(self.shared.containers.sandboxes.files.keep_written(&self.pod)).await;
        }
        if !has_succeeded && !has_checkpoint {
            if let Some(path) = self.mistyped_path() {
                self.shared.containers.sandboxes.files.keep(&self.name.uid);
                let message = format!(
                    "the collected path {path:?} has no files; `job download --rescue` gets the Pod's other files"
                );
                self.shared.teller.of_pod(&self.pod, "CollectWarning", &message);
            }
            // The teardown tries again, and reports a failure.
            let _ = self.shared.containers.sandboxes.files.release(&self.name.uid);
        }
    }

    /// Such a Pod must free its space.
    fn is_evicted(&self) -> bool {
        self.pod.status.as_ref().is_some_and(|status| status.reason == EVICTED)
    }

    /// A path that is still empty after a long run, so the program may have written elsewhere.
    pub(super) fn mistyped_path(&self) -> Option<String> {
        let is_long =
            self.lives.iter().filter_map(Life::exit).any(|exit| exit.finished_at - exit.started_at >= LONG_RUN);
        (is_long && !self.is_evicted()).then(|| self.shared.containers.sandboxes.files.unwritten_path(&self.pod))?
    }

    /// Stores what must be durable before the Pod's end is reported.
    pub(super) async fn store_files(&mut self) {
        if api::files::collected(spec(&self.pod)).is_some() {
            self.store_results().await;
        }
        self.store_task_checkpoint().await;
        let files = &self.shared.containers.sandboxes.files;
        // Until a success is reported, the next agent would need the directory in its place, to store the results again.
        let may_succeed = !self.has_ended() && status::have_containers_succeeded(&self.pod, &self.lives);
        if files.is_kept(&self.name.uid) && !may_succeed {
            // A rescue may follow the report at once. The teardown tries again.
            let _ = files.release(&self.name.uid);
        }
    }

    /// Keeps the directory for a rescue, if the node has it.
    pub(super) fn keep_files(&self, error: &Error) {
        if !matches!(error, Error::Lost | Error::Simulated) {
            self.shared.containers.sandboxes.files.keep(&self.name.uid);
        }
    }

    /// Stores the results of a Pod that would otherwise succeed. Unless this sets the condition to True, the Pod fails.
    async fn store_results(&mut self) {
        match self.await_seal().await {
            None => {}
            Some(Ok(warnings)) => {
                let warnings = api::text::line(&warnings, MESSAGE_MAX);
                if !warnings.is_empty() {
                    self.shared.teller.of_pod(&self.pod, "CollectWarning", &warnings);
                }
                self.set_stored("True", "", warnings.into());
            }
            Some(Err(error)) => {
                self.keep_files(&error);
                let mut why = error.diagnosis();
                if error.is_rejection() {
                    why.message.push_str("; `job download --rescue` gets the files");
                }
                let why = self.with_disk_cause(shortened(why));
                self.set_stored("False", COLLECT_FAILED, why.clone());
                self.fail(COLLECT_FAILED, why);
            }
        }
    }

    /// `None`: the Pod has ended, or fails for another reason.
    async fn await_seal(&mut self) -> Option<Result<String, Error>> {
        let (shared, pod, mut progress) = (self.shared.clone(), self.pod.clone(), Throttled::default());
        let status = progress.status.clone();
        let mut storing = Box::pin(shared.containers.sandboxes.files.store(&pod, &status));
        let mut is_waiting = false;
        while !self.has_ended() && !self.is_ending() && status::have_containers_succeeded(&self.pod, &self.lives) {
            let circumstances = self.circumstances(shared.renewals.standing());
            let is_late = finished_in_time(&self.pod, &self.lives, circumstances).is_none();
            if is_late && overdue(&self.pod, &self.lives, circumstances).is_some() {
                self.exited_at = Some(circumstances.now);
                break;
            }
            if shared.containers.runtime.is_simulated() {
                return Some(Err(Error::Simulated));
            }
            tokio::select! {
                result = &mut storing => return Some(result),
                news = self.mailbox.take() => self.hear(news),
                () = tokio::time::sleep(TICK) => {
                    let why = progress.message();
                    let begins_waiting = !is_waiting && why.has(CauseType::TransferRetrying);
                    self.set_stored("False", STORING, why);
                    if begins_waiting {
                        is_waiting = true;
                        self.begin_waiting();
                    }
                    self.report(false);
                }
            }
        }
        None
    }

    pub(super) fn set_stored(&mut self, status: &str, reason: &str, why: Diagnosis) {
        let causes = if reason.is_empty() { Vec::new() } else { why.stored() };
        let (r#type, status, reason) = (STORED_CONDITION.to_owned(), status.to_owned(), reason.to_owned());
        let stored = PodCondition { r#type, status, reason, message: why.message, causes, ..PodCondition::default() };
        condition::set(&mut self.pod.status.get_or_insert_default().conditions, stored, Utc::now());
    }

    pub(super) fn fail(&mut self, reason: &str, why: Diagnosis) {
        self.shared.teller.of_pod(&self.pod, reason, &why.message);
        self.conclude(PodStatus {
            phase: "Failed".to_owned(),
            reason: reason.to_owned(),
            causes: why.stored(),
            message: why.message,
            ..Default::default()
        });
    }
}
