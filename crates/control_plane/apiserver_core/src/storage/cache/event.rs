//! What a watch delivers.

use std::sync::Arc;

use proto::meta_v1::Status;

use super::CachedObject;

/// What happened to an object, as the watcher's selectors see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    /// The object is new to the watcher.
    Added,
    /// The object changed.
    Modified,
    /// The object is gone or matches no more; it carries its last state and the revision of that change.
    Deleted,
}

impl EventType {
    /// The word on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            EventType::Added => "ADDED",
            EventType::Modified => "MODIFIED",
            EventType::Deleted => "DELETED",
        }
    }
}

/// One event of a watch.
#[derive(Clone, Debug)]
pub struct WatchEvent {
    /// What happened.
    pub event_type: EventType,
    /// The object's state, shared with the cache and all other watchers.
    pub object: Arc<CachedObject>,
}

/// One item of a watch stream.
#[derive(Clone, Debug)]
pub enum WatchItem {
    /// Part of the initial state; never empty. More may follow before [`WatchItem::InitialEnd`] (always sent).
    Initial(Vec<WatchEvent>),
    /// The initial state is complete and is that of `revision`. A face shows it as a bookmark annotated
    /// `k8s.io/initial-events-end` only where `mark_initial_end` was asked for.
    InitialEnd {
        /// The revision of the initial state.
        revision: i64,
    },
    /// All matching events of one or more whole revisions, in order; never empty.
    Events {
        /// The last revision in it.
        revision: i64,
        /// The events.
        events: Vec<WatchEvent>,
    },
    /// Everything up to `revision` has been sent.
    Bookmark {
        /// That revision.
        revision: i64,
    },
    /// The watch ends with this error (410 Expired: list again).
    Error(Box<Status>),
}
