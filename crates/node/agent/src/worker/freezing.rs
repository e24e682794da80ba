//! The worker's part in freezing. The shims freeze a Pod's containers when the node's Lease expires, and only a worker thaws them.
//!
//! ```text
//!  frozen ──▶ a renewal sent after that ──▶ a list requested after that ──▶ the Pod is unfinished and undeleted: thaw
//!                                                                       └─▶ otherwise: kill
//! ```
//!
//! The control plane gives a Pod up only while the node's Lease is unchanged. So if it has, that list shows it.

use std::time::Duration;

use api::silence::{FROZEN, NODE_UNREACHABLE};
use api::why::reason::{ERROR, STALLED};
use chrono::Utc;
use futures::future::select_all;
use proto::core_v1::PodCondition;
use shim::clock;

use super::Worker;
use super::life::Life;
use crate::silence::Standing;
use crate::types::{Exit, Member, Role, StartId, UNHEALTHY, spec};

/// For this long after a thaw, a failure counts as the node's: timeouts have expired, and peers have closed connections.
const BLAMELESS_FOR: Duration = Duration::from_secs(15 * 60);

impl Worker {
    /// Reads what the shims have frozen and thawed.
    pub(super) fn observe_freezes(&mut self, standing: Standing) {
        let was_frozen = self.is_frozen();
        let thaws_before = standing.thaws_before(clock::boot_ns());
        for (index, id) in self.running_starts() {
            let life = &mut self.lives[index];
            life.freezes = self.shared.containers.runtime.freezes(&id);
            let may_thaw = life.frozen_at().is_some_and(|frozen_at| frozen_at < thaws_before);
            life.thawable_since = may_thaw.then(|| life.thawable_since.unwrap_or_else(clock::boot));
        }
        if let Some(frozen_at) = self.lives.iter().filter_map(Life::frozen_at).max() {
            self.shared.renewals.request_list_after(frozen_at);
        }
        let Some(condition) = condition(&self.lives).filter(|_| !self.has_ended()) else { return };
        if was_frozen != self.is_frozen() {
            tracing::warn!(pod = %self.name.name, "{}", condition.message);
            if was_frozen {
                self.shared.teller.of_pod(&self.pod, &condition.reason, &condition.message);
            }
        }
        api::condition::set(&mut self.pod.status.get_or_insert_default().conditions, condition, Utc::now());
    }

    fn is_frozen(&self) -> bool {
        self.lives.iter().any(|life| life.frozen_at().is_some())
    }

    fn running_starts(&self) -> Vec<(usize, StartId)> {
        let running = self.lives.iter().enumerate().filter(|(_, life)| life.is_running());
        running.map(|(index, life)| (index, self.start_id(index, life.starts - 1))).collect()
    }

    /// Waits until a container is frozen that is not known to be. Cancel-safe.
    pub(super) fn next_freeze(&self) -> impl Future<Output = ()> + use<> {
        let mut starts = self.running_starts();
        starts.retain(|(index, _)| self.lives[*index].frozen_at().is_none());
        let shared = self.shared.clone();
        async move {
            if starts.is_empty() {
                return std::future::pending().await;
            }
            let waits: Vec<_> = starts.iter().map(|(_, id)| shared.containers.runtime.frozen(id)).collect();
            select_all(waits).await;
        }
    }

    pub(super) fn thaw(&self, index: usize, tenure: u64) {
        let life = &self.lives[index];
        if let Some(frozen_at) = life.frozen_at() {
            self.shared.containers.runtime.thaw(&self.start_id(index, life.starts - 1), frozen_at, tenure);
        }
    }

    /// Makes a failure soon after a thaw count as if the node had fenced the container.
    pub(super) fn blame_freeze(&self, index: usize, id: &StartId, exit: &mut Exit) {
        let Some(pause) = exit.pause else { return };
        let interruption = self.shared.containers.runtime.interruption(id);
        let context = Context {
            was_stopped: self.is_ending()
                || (self.stopping_since.is_some() && !self.is_stalled())
                || interruption.is_some_and(|record| ![STALLED, UNHEALTHY].contains(&record.reason.as_str())),
            belongs_to_job: self.belongs_to_job(),
            continue_code: api::checkpoint::of_pod(spec(&self.pod)).and_then(|checkpoint| checkpoint.exit_code),
        };
        if !is_due_to_freeze(self.member(index), exit, context) {
            return;
        }
        let separator = if exit.message.is_empty() { "" } else { ": " };
        exit.message = format!(
            "the container failed {} after it was thawed, having been frozen for {}{separator}{}",
            shown(pause.since_thaw),
            shown(pause.total),
            exit.message
        );
        NODE_UNREACHABLE.clone_into(&mut exit.reason);
    }
}

/// What besides its exit decides whose fault a container's failure is.
#[derive(Clone, Copy, Default)]
struct Context {
    /// For a deletion, an eviction or a time limit. A stall or a failed probe is the program's own failure.
    was_stopped: bool,
    belongs_to_job: bool,
    /// The exit code with which the program asks to continue from its checkpoint.
    continue_code: Option<i32>,
}

fn is_due_to_freeze(member: Member, exit: &Exit, context: Context) -> bool {
    let is_recent = exit.pause.is_some_and(|pause| pause.since_thaw <= BLAMELESS_FOR);
    let has_failed =
        [ERROR, STALLED, UNHEALTHY].contains(&exit.reason.as_str()) && context.continue_code != Some(exit.code);
    // Nothing would replace a Pod without a Job, so its restart policy applies.
    let is_final = context.belongs_to_job || !member.restarts_after(exit);
    is_recent && has_failed && is_final && !context.was_stopped && matches!(member.role, Role::Init | Role::Main)
}

/// `None`: none of the containers' latest starts has been frozen.
fn condition(lives: &[Life]) -> Option<PodCondition> {
    const WHY: &str = "because its node could not renew its Lease";
    let total = |life: &Life| match life.exit() {
        Some(exit) => exit.pause.map(|pause| pause.total),
        None => life.freezes.thawed_at.map(|_| life.freezes.total).filter(|_| life.is_running()),
    };
    let was_killed = |life: &Life| life.exit().and_then(|exit| exit.pause).is_some_and(|pause| pause.is_final());
    let (status, reason, message) = if lives.iter().any(|life| life.frozen_at().is_some()) {
        ("True", NODE_UNREACHABLE, format!("The Pod is frozen, {WHY}"))
    } else {
        let reason = if lives.iter().any(was_killed) { "Killed" } else { "Thawed" };
        ("False", reason, format!("The Pod was frozen for {}, {WHY}", shown(lives.iter().filter_map(total).max()?)))
    };
    Some(PodCondition {
        r#type: FROZEN.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        ..PodCondition::default()
    })
}

fn shown(duration: Duration) -> String {
    pacing::duration::format(Duration::from_secs(duration.as_secs()))
}

#[cfg(test)]
mod tests {
    use proto::core_v1::Container;
    use shim::record::Pause;

    use super::*;
    use crate::types::Restart;

    #[test]
    fn only_a_programs_own_failure_soon_after_a_thaw_is_the_nodes() {
        let container = Container::default();
        let main = Member { index: 0, role: Role::Main, restart: Restart::Never, container: &container };
        let exit = |code, reason: &str, seconds| {
            let pause = Pause { total: Duration::from_secs(5), since_thaw: Duration::from_secs(seconds) };
            Exit { code, reason: reason.to_owned(), pause: Some(pause), ..Exit::default() }
        };
        let failure = exit(1, ERROR, 900);
        let plain = Context::default();
        assert!(is_due_to_freeze(main, &failure, plain));
        assert!(is_due_to_freeze(main, &exit(0, STALLED, 1), plain));
        let never_frozen = Exit { pause: None, ..failure.clone() };
        for own in [exit(1, ERROR, 901), exit(0, "Completed", 1), exit(137, "OOMKilled", 1), never_frozen] {
            assert!(!is_due_to_freeze(main, &own, plain), "{own:?}");
        }
        assert!(!is_due_to_freeze(main, &failure, Context { was_stopped: true, ..plain }));
        assert!(!is_due_to_freeze(main, &failure, Context { continue_code: Some(1), ..plain }));
        let of_job = Context { belongs_to_job: true, ..plain };
        assert!(!is_due_to_freeze(Member { role: Role::Sidecar, ..main }, &failure, of_job));
        let restarting = Member { restart: Restart::OnFailure, ..main };
        assert!(is_due_to_freeze(restarting, &failure, of_job) && !is_due_to_freeze(restarting, &failure, plain));
    }
}
