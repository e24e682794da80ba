//! The keys that come before and after a current one.

use serde::{Deserialize, Serialize};

/// Each key is a PEM text or a fingerprint.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    pub next: Option<String>,
    /// The newest first.
    pub previous: Vec<Replaced>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    pub key: String,
    /// In Unix seconds.
    pub at: i64,
}

impl Succession {
    /// Returns the next key, if there is one. It replaces `current`.
    pub(crate) fn advance(&mut self, current: String, at: i64) -> Option<String> {
        let next = self.next.take()?;
        self.previous.insert(0, Replaced { key: current, at });
        Some(next)
    }
}
