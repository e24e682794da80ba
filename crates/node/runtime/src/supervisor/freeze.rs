//! Freezes the container when its node's Lease expires, in place of stopping it.
//!
//! ```text
//!           the Lease expires             the kernel confirms
//!  Running ───────────────────▶ Freezing ─────────────────────▶ Frozen
//!     ▲                            │ 10 s, or a stop              │ │ its timeout, or a stop
//!     │                            └─────────▶ killed ◀───────────┼─┘
//!     └─────────────────────── the agent's order to thaw ─────────┘
//! ```
//!
//! A renewal alone thaws nothing, because the control plane may have replaced the Pod. Only the agent can find that out.

use std::path::{Path, PathBuf};
use std::time::Duration;

use shim::freezer::{CONFIRM_WITHIN, Freezer};
use shim::freezes::Freezes;
use shim::spec::Spec;

use crate::create::RUN;

const CONFIRM_POLL: Duration = Duration::from_millis(20);

pub struct Freeze<'a> {
    freezer: Freezer<'a>,
    timeout: Duration,
    run: PathBuf,
    freezes: Freezes,
}

impl<'a> Freeze<'a> {
    /// `None`: the container is stopped with signals, as on a rootless node, which has no cgroups.
    pub fn open(dir: &Path, spec: &'a Spec, first_pid: i32) -> Option<Freeze<'a>> {
        let freezing = spec.silence.as_ref()?.freezing.as_ref()?;
        let freezer = Freezer(&freezing.freezer);
        let timeout = Duration::from_millis(freezing.timeout_ms);
        freezer.controls(first_pid).then(|| Freeze { freezer, timeout, run: dir.join(RUN), freezes: Freezes::NONE })
    }

    pub fn freezes(&self) -> Freezes {
        self.freezes
    }

    /// Freezes the container, or keeps it frozen. Returns when to call again; the error says why it must be killed instead.
    pub fn hold(&mut self, now: Duration) -> Result<Duration, String> {
        let before = self.freezes;
        let frozen_at = *self.freezes.frozen_at.get_or_insert(now);
        if !self.freezes.is_confirmed {
            self.freezes.is_confirmed =
                self.freezer.freeze().map_err(|error| format!("it could not be frozen: {error}"))?;
        }
        if self.freezes != before {
            // Without the record no agent would ever thaw it.
            self.freezes.write(&self.run).map_err(|error| format!("its freeze could not be recorded: {error}"))?;
        }
        next_check(frozen_at, self.freezes.is_confirmed, self.timeout, now)
    }

    /// Ends the freeze that began at `frozen_at`. The agent repeats its order until the record shows the thaw.
    pub fn thaw(&mut self, frozen_at: Duration, now: Duration) {
        if self.freezes.frozen_at == Some(frozen_at) && self.freezer.thaw().is_ok() {
            self.freezes = self.freezes.thawed(now);
        }
        let _ = self.freezes.write(&self.run);
    }

    /// Kills all processes of a frozen container. The record stays, so that no agent takes it for running.
    pub fn kill(&self) {
        if self.freezes.frozen_at.is_some() {
            self.freezer.kill();
        }
    }
}

fn next_check(frozen_at: Duration, is_confirmed: bool, timeout: Duration, now: Duration) -> Result<Duration, String> {
    let frozen_for = now.saturating_sub(frozen_at);
    if frozen_for >= timeout {
        return Err(format!("it had been frozen for {} s", timeout.as_secs()));
    }
    if is_confirmed {
        return Ok(frozen_at.saturating_add(timeout));
    }
    if frozen_for >= CONFIRM_WITHIN {
        return Err(format!("it did not freeze within {} s", CONFIRM_WITHIN.as_secs()));
    }
    Ok(now + CONFIRM_POLL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_ends_in_a_kill_if_it_is_not_confirmed_or_lasts_too_long() {
        let at = Duration::from_secs;
        let check = |is_confirmed, now| next_check(at(100), is_confirmed, at(60), at(now));
        assert_eq!(check(false, 109), Ok(at(109) + CONFIRM_POLL));
        assert_eq!(check(false, 110).unwrap_err(), "it did not freeze within 10 s");
        assert_eq!(check(true, 159), Ok(at(160)));
        assert_eq!(check(true, 160).unwrap_err(), "it had been frozen for 60 s");
    }
}
