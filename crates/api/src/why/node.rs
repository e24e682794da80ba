//! The conditions for which a node is tainted. The scheduler reports only "untolerated taint(s)", and tolerating these is no remedy.

use proto::core_v1::Node;

use crate::condition;

/// A condition that keeps Pods off a node.
pub(super) struct Trouble {
    /// The type and the status of the condition.
    condition: (&'static str, &'static str),
    /// Follows a count in `status.waiting.message`.
    pub words: &'static str,
    pub next_step: &'static str,
}

pub(super) const TROUBLES: [Trouble; 5] = [
    Trouble {
        condition: ("Ready", "Unknown"),
        words: "node(s) are unreachable",
        next_step: "Start the agents of the nodes that `raftsman node list` shows as NotReady.",
    },
    Trouble {
        condition: ("Ready", "False"),
        words: "node(s) are not ready",
        next_step: "Fix what the Ready condition in `kubectl describe nodes` reports.",
    },
    Trouble {
        condition: ("DiskPressure", "True"),
        words: "node(s) have disk pressure",
        next_step: "Free disk space on the nodes with DiskPressure (`kubectl describe nodes`), or lower their agents' \
                    --eviction-hard thresholds.",
    },
    Trouble {
        condition: ("MemoryPressure", "True"),
        words: "node(s) have memory pressure",
        next_step: "Free memory on the nodes with MemoryPressure (`kubectl describe nodes`), or give the Pod a memory \
                    request.",
    },
    Trouble {
        condition: ("PIDPressure", "True"),
        words: "node(s) have PID pressure",
        next_step: "Stop processes on the nodes with PIDPressure (`kubectl describe nodes`).",
    },
];

/// The number of nodes with each trouble. A node counts only for its first.
#[derive(Clone, Copy, Debug, Default)]
pub struct TroubledNodes([usize; TROUBLES.len()]);

impl TroubledNodes {
    /// Counts the change of a node from `old` to `new`.
    pub fn update(&mut self, old: Option<&Node>, new: Option<&Node>) {
        if let Some(at) = old.and_then(trouble) {
            self.0[at] = self.0[at].saturating_sub(1);
        }
        if let Some(at) = new.and_then(trouble) {
            self.0[at] += 1;
        }
    }

    /// Sentences to append to a scheduler's message, each with a leading space.
    pub fn describe(&self) -> String {
        let present = self.0.iter().zip(&TROUBLES).filter(|(count, _)| **count > 0);
        present.map(|(count, trouble)| format!(" {count} {}.", trouble.words)).collect()
    }
}

fn trouble(node: &Node) -> Option<usize> {
    let conditions = &node.status.as_ref()?.conditions;
    let holds = |(kind, status): (&str, &str)| condition::find(conditions, kind).is_some_and(|it| it.status == status);
    TROUBLES.iter().position(|trouble| holds(trouble.condition))
}
