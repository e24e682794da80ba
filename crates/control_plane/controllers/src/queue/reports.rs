//! The engine's latest reports, for status writes and metrics. Only the leader has any.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use queueing::QueueReport;

use super::keys::Key;

#[derive(Debug, Default)]
pub struct Reports(Mutex<BTreeMap<String, Arc<QueueReport>>>);

impl Reports {
    pub fn get(&self, key: Key<'_>) -> Option<Arc<QueueReport>> {
        self.0.lock().get(&key.to_string()).cloned()
    }

    /// Returns the previous report.
    pub fn set(&self, key: Key<'_>, report: Option<Arc<QueueReport>>) -> Option<Arc<QueueReport>> {
        match report {
            Some(report) => self.0.lock().insert(key.to_string(), report),
            None => self.0.lock().remove(&key.to_string()),
        }
    }

    /// By the text of their keys.
    pub fn all(&self) -> BTreeMap<String, Arc<QueueReport>> {
        self.0.lock().clone()
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
