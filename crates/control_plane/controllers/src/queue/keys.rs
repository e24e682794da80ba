//! The keys of the queue controller's work queue, which holds objects of three kinds.

use std::fmt;

/// Each has the object's key: `namespace/name`, or its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    Pod(&'a str),
    ClusterQueue(&'a str),
    LocalQueue(&'a str),
}

impl<'a> Key<'a> {
    pub fn parse(text: &'a str) -> Option<Key<'a>> {
        match text.split_once(':')? {
            ("pod", key) => Some(Key::Pod(key)),
            ("clusterqueue", key) => Some(Key::ClusterQueue(key)),
            ("localqueue", key) => Some(Key::LocalQueue(key)),
            _ => None,
        }
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Pod(key) => write!(f, "pod:{key}"),
            Key::ClusterQueue(key) => write!(f, "clusterqueue:{key}"),
            Key::LocalQueue(key) => write!(f, "localqueue:{key}"),
        }
    }
}
