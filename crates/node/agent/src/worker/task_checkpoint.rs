//! Holds back the end of a Pod that has not succeeded until its `files.checkpoint` is sealed. Its Job replaces it only then.

use api::cause::{CauseType, Diagnosis};
use api::checkpoint::{self, CONDITION, CONTINUATIONS_DEFAULT, CONTINUED, FAILED, NOT_CONTINUED, NOTHING_NEW, STORED};
use api::condition;
use api::files::{STORED_CONDITION, STORING};
use chrono::Utc;
use proto::core_v1::{FilesCheckpoint, PodCondition};
use shim::record::SYNC_FAILED;

use super::life::Life;
use super::transfers::{TICK, Throttled, shortened};
use super::{Worker, status};
use crate::files::{Error, Saved};
use crate::types::{Exit, Role, members, spec};

impl Worker {
    pub(super) async fn store_task_checkpoint(&mut self) {
        let Some(checkpoint) = checkpoint::of_pod(spec(&self.pod)).filter(|_| self.needs_task_checkpoint()).cloned()
        else {
            return;
        };
        let main = members(spec(&self.pod)).filter(|member| member.role == Role::Main);
        let codes = Vec::from_iter(
            main.filter_map(|member| Some(self.lives[member.index].exit()?.code)).filter(|code| *code != 0),
        );
        let asks_to_continue = !codes.is_empty() && codes.iter().all(|code| Some(*code) == checkpoint.exit_code);
        let saved = self.await_task_checkpoint(asks_to_continue).await;
        self.clear_storing();
        let (reason, why) = match &saved {
            Ok(saved) => outcome(&checkpoint, *saved, asks_to_continue),
            Err(error) => {
                self.keep_files(error);
                (FAILED, self.with_disk_cause(shortened(error.diagnosis())))
            }
        };
        if [FAILED, NOT_CONTINUED].contains(&reason) {
            self.shared.teller.of_pod(&self.pod, reason, &why.message);
        }
        let stored = PodCondition {
            r#type: CONDITION.to_owned(),
            status: if matches!(saved, Ok(Saved::New { .. })) { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            causes: if saved.is_err() { why.stored() } else { Vec::new() },
            message: why.message,
            ..PodCondition::default()
        };
        condition::set(&mut self.pod.status.get_or_insert_default().conditions, stored, Utc::now());
    }

    fn has_condition(&self, is_meant: impl Fn(&PodCondition) -> bool) -> bool {
        self.pod.status.iter().flat_map(|status| &status.conditions).any(is_meant)
    }

    fn needs_task_checkpoint(&self) -> bool {
        let has_run = self.lives.iter().any(|life| life.starts > 0) && !self.shared.containers.runtime.is_simulated();
        let is_released =
            self.has_ended() && !self.shared.containers.sandboxes.files.recorded().contains(&self.name.uid);
        let mut circumstances = self.circumstances(self.shared.renewals.standing());
        circumstances.now = self.exited_at.unwrap_or(circumstances.now);
        let last = status::status(&self.pod, &self.lives, self.sandbox.status(), circumstances, true, &self.node);
        // A Pod that was told to stop may exit with 0, and a rank of a gang runs again if its peers fail.
        let is_done =
            last.phase == "Succeeded" && (self.has_ended() || (!self.is_ending() && spec(&self.pod).gang.is_none()));
        has_run && !is_released && !is_done && !self.has_condition(|known| known.r#type == CONDITION)
    }

    async fn await_task_checkpoint(&mut self, asks_to_continue: bool) -> Result<Saved, Error> {
        let mut exits = self.lives.iter().filter_map(Life::exit);
        let is_unrecorded = |exit: &Exit| exit.causes.iter().any(|cause| cause.r#type == CauseType::NodeDisk.word());
        // `Unknown` follows a reboot.
        if exits.any(|exit| ["Unknown", SYNC_FAILED].contains(&exit.reason.as_str()) || is_unrecorded(exit)) {
            return Err(Error::Rejected("its files may be torn, because the node could not sync them".to_owned()));
        }
        // In a gang, often only one rank saves.
        if let Some(path) = self.mistyped_path().filter(|_| spec(&self.pod).gang.is_none()) {
            return Err(Error::Rejected(format!("{path} has no files; check that the program saves there")));
        }
        let (shared, pod, mut progress) = (self.shared.clone(), self.pod.clone(), Throttled::default());
        let status = progress.status.clone();
        let mut storing = Box::pin(shared.containers.sandboxes.files.store_checkpoint(&pod, asks_to_continue, &status));
        let has_results = self.has_condition(|known| known.r#type == STORED_CONDITION && known.reason != STORING);
        while !self.gone {
            tokio::select! {
                saved = &mut storing => return saved,
                news = self.mailbox.take() => self.hear(news),
                // A report of a final phase would start the next attempt.
                () = tokio::time::sleep(TICK), if !self.has_ended() && !has_results => {
                    self.set_stored("False", STORING, progress.message().reworded(|text| format!("{text} (checkpoint)")));
                    self.report(false);
                }
            }
        }
        Err(Error::Rejected("the Pod was removed before its checkpoint was stored".to_owned()))
    }
}

/// The reason and the message of the Pod's condition.
fn outcome(checkpoint: &FilesCheckpoint, saved: Saved, asks_to_continue: bool) -> (&'static str, Diagnosis) {
    let limit = checkpoint.max_continuations.unwrap_or(CONTINUATIONS_DEFAULT).cast_unsigned();
    match saved {
        Saved::Nothing => {
            let reason = if asks_to_continue { NOT_CONTINUED } else { NOTHING_NEW };
            (reason, format!("it saved nothing new in {}", checkpoint.path).into())
        }
        Saved::New { .. } if !asks_to_continue => (STORED, Diagnosis::default()),
        Saved::New { continuations } if continuations < limit => (CONTINUED, Diagnosis::default()),
        Saved::New { .. } => (
            NOT_CONTINUED,
            format!("it has reached its limit of {limit} (--max-continuations); its checkpoint is stored").into(),
        ),
    }
}
