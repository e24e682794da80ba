//! What a Job's Pods came to. There are two such ledgers in a turn, made by the same rules:
//!
//! ```text
//!  status --> counted   and each Pod for whose release this group has room   --> the new status
//!         --> all       and each Pod that has ended                          --> the verdict
//! ```

use api::indexes::{Indexes, is_indexed};
use api::pod_end::EndReason;
use api::proto::batch_v1::{JobSpec, JobStatus};

use super::backoff::BackOff;
use super::fate::{Ended, Outcome};

#[derive(Clone, Debug)]
pub(super) struct Ledger {
    successes: Successes,
    /// The indexes that are not tried again; `None`: the Job has no limit by index.
    lost: Option<Indexes>,
    failed: i32,
    back_off: BackOff,
}

/// Of an Indexed Job the indexes that succeeded, of another one how many Pods did.
#[derive(Clone, Debug)]
enum Successes {
    Of(Indexes),
    Count(i32),
}

impl Ledger {
    /// What has been counted so far.
    pub(super) fn of(status: &JobStatus, spec: &JobSpec) -> Ledger {
        let completions = spec.completions.unwrap_or_default();
        let failed_indexes = status.failed_indexes.as_deref().unwrap_or_default();
        Ledger {
            successes: match is_indexed(spec) {
                true => Successes::Of(Indexes::known(&status.completed_indexes, completions)),
                false => Successes::Count(status.succeeded),
            },
            lost: spec.backoff_limit_per_index.map(|_| Indexes::known(failed_indexes, completions)),
            failed: status.failed,
            back_off: BackOff::of(status),
        }
    }

    pub(super) fn add(&mut self, ended: &Ended<'_>) {
        match ended.outcome() {
            Outcome::Excused(EndReason::NoRoom) => self.back_off.pause(ended.at()),
            Outcome::Excused(_) => {}
            Outcome::Succeeded => {
                self.back_off = BackOff::default();
                match (&mut self.successes, ended.pod.index) {
                    (Successes::Count(count), _) => *count = count.saturating_add(1),
                    // What has once failed for good stays so, and the other way round.
                    (Successes::Of(done), Some(index))
                        if !self.lost.as_ref().is_some_and(|lost| lost.contains(index)) =>
                    {
                        done.insert(index);
                    }
                    (Successes::Of(_), _) => {}
                }
            }
            Outcome::Failed(failure) => {
                if !failure.ignored {
                    self.failed = self.failed.saturating_add(1);
                }
                if let Some(index) = ended.pod.index.filter(|_| failure.loses_index) {
                    self.lose(&Indexes::between(index, index + 1));
                }
                if self.lost.is_none() {
                    self.back_off.fail(ended.at());
                }
            }
        }
    }

    pub(super) fn forget_successes(&mut self) {
        match &mut self.successes {
            Successes::Of(done) => *done = Indexes::default(),
            Successes::Count(count) => *count = 0,
        }
    }

    /// These indexes fail without a Pod. Those that succeeded stay so.
    pub(super) fn lose(&mut self, indexes: &Indexes) {
        if let (Some(lost), Successes::Of(done)) = (&mut self.lost, &self.successes) {
            let open = done.missing(i32::MAX).common(indexes);
            *lost = lost.union(&open);
        }
    }

    pub(super) fn write(&self, status: &mut JobStatus) {
        status.succeeded = self.succeeded();
        status.failed = self.failed;
        if let Successes::Of(done) = &self.successes {
            status.completed_indexes = done.to_string();
        }
        status.failed_indexes = self.lost.as_ref().map(ToString::to_string);
        self.back_off.write(status);
    }

    pub(super) fn succeeded(&self) -> i32 {
        match &self.successes {
            Successes::Of(done) => i32::try_from(done.len()).unwrap_or(i32::MAX),
            Successes::Count(count) => *count,
        }
    }

    pub(super) fn failed(&self) -> i32 {
        self.failed
    }

    pub(super) fn back_off(&self) -> &BackOff {
        &self.back_off
    }

    /// The indexes that succeeded; `None`: the Job has none.
    pub(super) fn done(&self) -> Option<&Indexes> {
        match &self.successes {
            Successes::Of(done) => Some(done),
            Successes::Count(_) => None,
        }
    }

    pub(super) fn lost(&self) -> Option<&Indexes> {
        self.lost.as_ref()
    }

    /// The indexes that need no more Pods.
    pub(super) fn settled(&self) -> Indexes {
        let none = Indexes::default();
        self.done().unwrap_or(&none).union(self.lost().unwrap_or(&none))
    }
}
