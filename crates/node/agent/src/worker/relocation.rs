//! Reports the waits that another node may not have, and gives up a Pod whose Job wants to move it. See `api::relocation`.

use std::time::Duration;

use api::cause::{Cause, CauseType, Diagnosis};
use api::meta::Object;
use api::relocation;
use chrono::DateTime;
use images::{Stall, StallKind};
use proto::core_v1::PodSpec;

use super::Worker;
use super::life::Blocked;
use crate::types::spec;

/// A pull that retries its requests for this long is reported as failing.
const STALL_REPORTED_AFTER: Duration = Duration::from_secs(10);

impl Worker {
    /// Names the node in a wait that is specific to it.
    pub(super) fn locate(&self, why: Diagnosis) -> Diagnosis {
        if relocation::is_node_specific(&why) {
            why.with(CauseType::Node.named(&spec(&self.pod).node_name))
        } else {
            why
        }
    }

    pub(super) fn pull_stall(&self, index: usize) -> Option<Stall> {
        self.shared.containers.images.stall(&self.name.uid, &self.member(index).container.image)
    }

    pub(super) fn image_wait(&self, index: usize, message: String, cause: Option<Cause>) -> Diagnosis {
        let why = Diagnosis::new(message, CauseType::ImageUnavailable.named(&self.member(index).container.image));
        self.locate(cause.into_iter().fold(why, Diagnosis::with))
    }

    /// Keeps the wait of a container current while its image is pulled, so that a pull that makes progress does not move.
    pub(super) fn follow_pull(&mut self, index: usize) {
        match self.pull_stall(index) {
            Some(stall)
                if stall.duration() >= stall_reported_after(spec(&self.pod))
                    && is_news(&stall_cause(&stall), self.lives[index].blocked.as_ref().map(|it| &it.why)) =>
            {
                let why = self.image_wait(index, stall.message.clone(), Some(stall_cause(&stall)));
                let reason = api::why::reason::IMAGE_PULL_ERROR.to_owned();
                self.lives[index].blocked = Some(Blocked { reason, why, until: DateTime::UNIX_EPOCH });
            }
            Some(_) => {}
            None => drop(self.lives[index].blocked.take_if(|blocked| relocation::is_node_specific(&blocked.why))),
        }
    }

    /// A Pod that is no longer stuck stays, except under a new worker: the previous agent's confirmation may still be on its way.
    pub(super) async fn leave_if_asked(&mut self, is_new_worker: bool) {
        let is_open = !self.has_started() && !self.has_ended() && !self.is_ending() && !self.is_provisional;
        if !is_open || !relocation::is_requested(self.pod.meta()) || !self.belongs_to_job() {
            return;
        }
        let sandbox = self.lives.iter().flat_map(|life| &life.sandbox_error).map(|(_, why)| why);
        let containers = self.lives.iter().flat_map(|life| &life.blocked).map(|blocked| &blocked.why);
        let wait = sandbox.chain(containers).find(|why| relocation::is_node_specific(why)).cloned();
        let Some(why) = wait.or_else(|| is_new_worker.then(|| "the node could not start it".into())) else { return };
        // A start that has returned an error may have got as far as running the program.
        if self.shared.containers.runtime.recover(&self.pod).await.is_ok_and(|runs| runs.is_empty()) {
            self.reject(why.reworded(|why| format!("Pod was moved to another node: {why}")));
        }
    }
}

/// Whether the cause of a stalled pull replaces the wait that is reported.
fn is_news(cause: &Cause, reported: Option<&Diagnosis>) -> bool {
    reported.is_none_or(|why| relocation::is_node_specific(why) && !why.causes.contains(cause))
}

/// The Job needs time to move the Pod before its start deadline.
fn stall_reported_after(spec: &PodSpec) -> Duration {
    let deadline = spec.start_deadline_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    deadline.map_or(STALL_REPORTED_AFTER, |seconds| STALL_REPORTED_AFTER.min(Duration::from_secs(seconds) / 10))
}

pub(super) fn stall_cause(stall: &Stall) -> Cause {
    match stall.kind {
        StallKind::RateLimit => CauseType::RegistryRateLimit.named(&stall.registry),
        StallKind::Unreachable => CauseType::RegistryUnreachable.named(&stall.registry),
        StallKind::DiskFull => CauseType::NodeSetup.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_that_retries_shows_its_last_cause() {
        let unreachable = || CauseType::RegistryUnreachable.named("registry");
        let reported = Diagnosis::new("connection refused", unreachable());
        assert!(is_news(&unreachable(), None));
        assert!(!is_news(&unreachable(), Some(&reported)));
        assert!(is_news(&CauseType::RegistryRateLimit.named("registry"), Some(&reported)));
        assert!(!is_news(&unreachable(), Some(&"the upload is being fetched".into())));
    }

    #[test]
    fn a_short_start_deadline_makes_a_stalled_pull_known_sooner() {
        let after =
            |start_deadline_seconds| stall_reported_after(&PodSpec { start_deadline_seconds, ..PodSpec::default() });
        assert_eq!([None, Some(600), Some(10)].map(after), [10, 10, 1].map(Duration::from_secs));
    }
}
