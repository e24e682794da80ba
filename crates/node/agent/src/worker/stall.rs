//! Enforces `spec.stallDeadlineSeconds`. The shims measure the silence, so a restart of the agent neither resets nor adds to it.

use std::time::Duration;

use api::meta::Object;
use api::why::reason::STALLED;
use api::{condition, stall};
use chrono::{DateTime, TimeDelta, Utc};
use proto::core_v1::PodCondition;
use shim::record::OutputActivity;

use super::Worker;
use crate::types::{Role, Run, members, spec};

/// The shims publish a sample at least every five seconds.
const CHECK_MIN: Duration = Duration::from_secs(1);
/// How often a silent rank is checked for new output.
const SILENT_RANK_CHECK: Duration = Duration::from_secs(2);

impl Worker {
    /// Marks a Pod that has been silent for too long. Returns when to check again.
    pub(super) fn check_output(&mut self) -> Option<DateTime<Utc>> {
        let seconds = spec(&self.pod).stall_deadline_seconds?;
        let has_reason = self.pod.status.as_ref().is_some_and(|status| !status.reason.is_empty());
        if has_reason || self.has_ended() || self.is_ending() || self.stopping_since.is_some() {
            return None;
        }
        let now = Utc::now();
        let Some(activity) = self.activity(now) else {
            self.set_silent(false, now);
            return None;
        };
        let left = Duration::from_secs(seconds.unsigned_abs()).saturating_sub(activity.silent_for);
        let is_rank = stall::is_judged_with_gang(spec(&self.pod));
        if stall::is_stop_requested(self.pod.meta()) || (left.is_zero() && !is_rank) {
            // It is normal for a rank never to print.
            self.fail_as_stalled(seconds, activity.has_printed || is_rank);
            return None;
        }
        self.set_silent(left.is_zero(), now);
        let pause = if left.is_zero() { SILENT_RANK_CHECK } else { left.max(CHECK_MIN) };
        now.checked_add_signed(TimeDelta::from_std(pause).ok()?)
    }

    /// Of all main containers together. An exit counts as output. `None` while none of them runs.
    fn activity(&self, now: DateTime<Utc>) -> Option<OutputActivity> {
        let main = || members(spec(&self.pod)).filter(|member| member.role == Role::Main);
        main().find(|member| self.lives[member.index].is_running())?;
        let of_container = |index: usize| {
            let life = &self.lives[index];
            Some(match life.current.as_ref()? {
                Run::Running { .. } => {
                    let id = self.start_id(index, life.starts - 1);
                    self.shared.containers.runtime.output_activity(&id).unwrap_or_default()
                }
                Run::Exited(exit) => OutputActivity {
                    silent_for: (now - exit.finished_at).to_std().unwrap_or_default(),
                    has_printed: true,
                },
            })
        };
        main().filter_map(|member| of_container(member.index)).reduce(|one, other| OutputActivity {
            silent_for: one.silent_for.min(other.silent_for),
            has_printed: one.has_printed || other.has_printed,
        })
    }

    fn set_silent(&mut self, is_silent: bool, now: DateTime<Utc>) {
        let conditions = &mut self.pod.status.get_or_insert_default().conditions;
        if !is_silent {
            return conditions.retain(|known| known.r#type != stall::CONDITION);
        }
        let silent = PodCondition {
            r#type: stall::CONDITION.to_owned(),
            status: "True".to_owned(),
            reason: "NoRecentOutput".to_owned(),
            ..PodCondition::default()
        };
        condition::set(conditions, silent, now);
    }

    /// From now on the Pod is stopped, and fails whatever its exit codes.
    fn fail_as_stalled(&mut self, seconds: i64, has_printed: bool) {
        let why = stall::diagnose(seconds, has_printed);
        self.shared.teller.of_pod(&self.pod, STALLED, &format!("Stopping the Pod, because it {why}"));
        let status = self.pod.status.get_or_insert_default();
        STALLED.clone_into(&mut status.reason);
        status.causes = why.stored();
        status.message = why.message;
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.pod.status.as_ref().is_some_and(|status| status.reason == STALLED)
    }

    /// Goes on with a stop that the previous agent began but did not report.
    pub(super) fn resume_stall(&mut self) {
        let has_reason = self.pod.status.as_ref().is_some_and(|status| !status.reason.is_empty());
        if let Some(seconds) = spec(&self.pod).stall_deadline_seconds.filter(|_| !has_reason)
            && self.recorded_interruption(STALLED).is_some()
        {
            self.fail_as_stalled(seconds, true);
        }
    }
}
