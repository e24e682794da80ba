//! Holds back the end of a Pod that has not succeeded until its `files.checkpoint` is sealed. Its Job replaces it only then.

use api::cause::{CauseType, Diagnosis};
use api::checkpoint::{self, CONDITION, CONTINUATIONS_DEFAULT, Outcome};
use api::condition;
use api::files::{STORED_CONDITION, STORING};
use api::why::reason;
use chrono::{TimeDelta, Utc};
use futures::FutureExt;
use proto::core_v1::{FilesCheckpoint, PodCondition};
use shim::record::SYNC_FAILED;

use super::life::Life;
use super::transfers::{MESSAGE_MAX, TICK, Throttled, shortened};
use super::{Worker, decide, status};
use crate::files::{AttemptEnd, Ending, Error, Saved};
use crate::runtime::simulated::storing;
use crate::types::{Exit, Role, members, spec};

/// A resumed attempt that fails within this time may have been unable to load its checkpoint.
const EARLY_FAILURE: TimeDelta = TimeDelta::minutes(10);
const KILLED: i32 = 128 + libc::SIGKILL;

impl Worker {
    pub(super) async fn store_task_checkpoint(&mut self) {
        let Some(checkpoint) = checkpoint::of_pod(spec(&self.pod)).filter(|_| self.needs_task_checkpoint()).cloned()
        else {
            if api::checkpoint::of_pod(spec(&self.pod)).is_some() && !self.has_concluded(CONDITION) {
                self.shared.containers.sandboxes.files.discard_copy(&self.name.uid);
            }
            return;
        };
        let main = members(spec(&self.pod)).filter(|member| member.role == Role::Main);
        let ending = Ending::of(main.filter_map(|member| Some(self.lives[member.index].exit()?.code)), &checkpoint);
        let (outcome, why) = match self.await_task_checkpoint(self.attempt_end(ending, &checkpoint)).await {
            Ok(saved) => {
                if let Some(omission) = &saved.omission {
                    let message = format!("not all collected files continue with the checkpoint: {omission}");
                    self.shared.teller.of_pod(&self.pod, "CollectWarning", &api::text::line(&message, MESSAGE_MAX));
                }
                // A stall uses a retry, whatever the program answers to its stop signal.
                outcome(&checkpoint, &saved, ending == Ending::AsksToContinue && !self.is_stalled())
            }
            Err(error) => {
                self.keep_files(&error);
                (Outcome::Failed, self.with_disk_cause(shortened(error.diagnosis())))
            }
        };
        // The Job decides about a rank without anything new, because another rank may have saved.
        let is_excusable = outcome == Outcome::NothingToContinue && checkpoint.attempt != 0;
        if [checkpoint::FAILED, checkpoint::NOT_CONTINUED, checkpoint::BAD].contains(&outcome.reason()) && !is_excusable
        {
            self.shared.teller.of_pod(&self.pod, outcome.reason(), &why.message);
        }
        let causes = if outcome == Outcome::Failed { why.stored() } else { Vec::new() };
        self.set_checkpoint_condition(outcome.has_saved(), outcome.reason(), Diagnosis { causes, ..why });
    }

    fn attempt_end(&self, ending: Ending, checkpoint: &FilesCheckpoint) -> AttemptEnd {
        let main = members(spec(&self.pod)).filter(|member| member.role == Role::Main);
        let exits = main.filter_map(|member| self.lives[member.index].exit());
        let failures: Vec<&Exit> =
            exits.filter(|exit| exit.code != 0 && Some(exit.code) != checkpoint.exit_code).collect();
        let has_reason = self.pod.status.as_ref().is_some_and(|status| !status.reason.is_empty());
        let circumstances = self.circumstances(self.shared.renewals.standing());
        let is_overdue = decide::overdue(&self.pod, &self.lives, circumstances).is_some();
        let is_warned = self.lives.iter().any(|life| life.is_warned);
        let was_stopped = self.is_ending() || has_reason || is_overdue || is_warned;
        let is_early = |exit: &&Exit| {
            exit.reason == reason::ERROR && exit.code != KILLED && exit.finished_at - exit.started_at < EARLY_FAILURE
        };
        let has_crashed = ending == Ending::Crashed && !was_stopped;
        AttemptEnd {
            ending,
            has_crashed,
            // A launcher such as torchrun exits with 1 when it has killed its workers.
            is_killed: failures.iter().any(|exit| was_stopped || exit.code > 128),
            has_failed_early: has_crashed && failures.iter().all(is_early),
            messages: self.message_files(),
        }
    }

    fn set_checkpoint_condition(&mut self, is_true: bool, reason: &str, why: Diagnosis) {
        let stored = PodCondition {
            r#type: CONDITION.to_owned(),
            status: if is_true { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            causes: why.causes,
            message: why.message,
            ..PodCondition::default()
        };
        condition::set(&mut self.pod.status.get_or_insert_default().conditions, stored, Utc::now());
    }

    /// Whether storing has ended, with or without success.
    fn has_concluded(&self, kind: &str) -> bool {
        let mut conditions = self.pod.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|known| known.r#type == kind && known.reason != STORING)
    }

    fn needs_task_checkpoint(&self) -> bool {
        let can_store = !self.shared.containers.runtime.is_simulated() || storing::is_simulated(&self.pod);
        let has_run = self.has_started() && can_store;
        let is_released =
            self.has_ended() && !self.shared.containers.sandboxes.files.recorded().contains(&self.name.uid);
        let mut circumstances = self.circumstances(self.shared.renewals.standing());
        circumstances.now = self.exited_at.unwrap_or(circumstances.now);
        let last = status::status(&self.pod, &self.lives, self.sandbox.status(), circumstances, true, &self.node);
        // A Pod that was told to stop may exit with 0, and a rank of a gang runs again if its peers fail.
        let is_done =
            last.phase == "Succeeded" && (self.has_ended() || (!self.is_ending() && spec(&self.pod).gang.is_none()));
        has_run && !is_released && !is_done && !self.has_concluded(CONDITION)
    }

    async fn await_task_checkpoint(&mut self, end: AttemptEnd) -> Result<Saved, Error> {
        let mut exits = self.lives.iter().filter_map(Life::exit);
        let is_unrecorded = |exit: &Exit| exit.causes.iter().any(|cause| cause.r#type == CauseType::NodeDisk.word());
        // `Unknown` follows a reboot.
        let may_be_torn =
            exits.any(|exit| ["Unknown", SYNC_FAILED].contains(&exit.reason.as_str()) || is_unrecorded(exit));
        if may_be_torn && (self.shared.containers.runtime.is_simulated() || self.shared.fitness.disk.fault().is_some())
        {
            return Err(Error::Unsynced);
        }
        // In a gang, often only one rank saves.
        if let Some(path) = self.mistyped_path().filter(|_| !may_be_torn && spec(&self.pod).gang.is_none()) {
            return Err(Error::Rejected(format!("{path} has no files; check that the program saves there")));
        }
        let (shared, pod, mut progress) = (self.shared.clone(), self.pod.clone(), Throttled::default());
        let status = progress.status.clone();
        let mut storing = if shared.containers.runtime.is_simulated() {
            let falls_back = end.has_failed_early && storing::is_torn(&pod);
            let saved =
                move |has_saved| Ok(Saved { is_progress: has_saved && !falls_back, falls_back, ..Saved::default() });
            storing::store_checkpoint(&pod, |why| status.set(why)).map(saved).boxed()
        } else if may_be_torn {
            shared.containers.sandboxes.files.store_synced_copy(&pod, &status).boxed()
        } else {
            shared.containers.sandboxes.files.store_checkpoint(&pod, &end, &status).boxed()
        };
        let has_results = self.has_concluded(STORED_CONDITION);
        while !self.gone {
            tokio::select! {
                saved = &mut storing => return saved,
                news = self.mailbox.take() => self.hear(news),
                // A report of a final phase would start the next attempt.
                () = tokio::time::sleep(TICK), if !self.has_ended() => {
                    let why = progress.message().reworded(|text| format!("{text} (checkpoint)"));
                    if has_results {
                        self.set_checkpoint_condition(false, STORING, Diagnosis { causes: why.stored(), ..why });
                    } else {
                        self.set_stored("False", STORING, why);
                    }
                    self.report(false);
                }
            }
        }
        Err(Error::Rejected("the Pod was removed before its checkpoint was stored".to_owned()))
    }
}

/// The outcome, and the message of the Pod's condition.
fn outcome(checkpoint: &FilesCheckpoint, saved: &Saved, asks_to_continue: bool) -> (Outcome, Diagnosis) {
    let limit = checkpoint.max_continuations.unwrap_or(CONTINUATIONS_DEFAULT).cast_unsigned();
    if saved.falls_back {
        let path = &checkpoint.path;
        let next = if checkpoint.attempt == 0 { "its task tries" } else { "after two such attempts its gang tries" };
        let message =
            format!("it failed right after resuming, without saving anything in {path}; {next} the one before it");
        (Outcome::Bad, message.into())
    } else if saved.is_behind {
        let path = &checkpoint.path;
        (
            Outcome::Behind,
            format!("it saved nothing new in {path}, so its gang restarts from an earlier attempt").into(),
        )
    } else if !saved.is_progress {
        let outcome = if asks_to_continue { Outcome::NothingToContinue } else { Outcome::NothingNew };
        (outcome, format!("it saved nothing new in {}", checkpoint.path).into())
    } else if !asks_to_continue {
        (Outcome::Stored, Diagnosis::default())
    } else if saved.continuations < limit {
        (Outcome::Continued, Diagnosis::default())
    } else {
        let message = format!("it has reached its limit of {limit} (--max-continuations); its checkpoint is stored");
        (Outcome::BeyondLimit, message.into())
    }
}
