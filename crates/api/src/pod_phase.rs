//! A Pod's `status.phase`.

use proto::core_v1::Pod;

/// Where a Pod is in its lifecycle. The last two phases are terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Pending,
    Running,
    /// Its node has stopped reporting.
    Unknown,
    Succeeded,
    Failed,
}

impl Phase {
    pub const ALL: [Phase; 5] = [Phase::Pending, Phase::Running, Phase::Unknown, Phase::Succeeded, Phase::Failed];

    /// The stored form.
    pub fn word(self) -> &'static str {
        match self {
            Phase::Pending => "Pending",
            Phase::Running => "Running",
            Phase::Unknown => "Unknown",
            Phase::Succeeded => "Succeeded",
            Phase::Failed => "Failed",
        }
    }

    /// An empty or unknown phase counts as Pending.
    pub fn of(word: &str) -> Phase {
        Phase::ALL.into_iter().find(|phase| phase.word() == word).unwrap_or(Phase::Pending)
    }

    /// Whether the phase is terminal.
    pub fn has_ended(self) -> bool {
        matches!(self, Phase::Succeeded | Phase::Failed)
    }
}

/// Whether the Pod is in a terminal phase.
pub fn has_ended(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| Phase::of(&status.phase).has_ended())
}

/// Whether the Pod counts against its node, its queue and its ResourceQuotas: it has not ended, and does more than store files.
pub fn holds_resources(pod: &Pod) -> bool {
    !has_ended(pod) && !pod.status.as_ref().is_some_and(crate::files::has_only_files_left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_succeeded_and_failed_are_terminal() {
        let words = ["", "Pending", "Running", "Unknown", "Succeeded", "Failed", "failed"];
        let ended: Vec<_> = words.into_iter().filter(|word| Phase::of(word).has_ended()).collect();
        assert_eq!(ended, ["Succeeded", "Failed"]);
        assert!(!has_ended(&Pod::default()));
    }
}
