//! The errors that the queue commands share.

use exit_code::Failure;

pub fn no_such_queue(name: &str, namespace: &str) -> Failure {
    Failure::Failed(format!(
        "queue {name} not found in namespace {namespace}; `raftsman queue list -A` lists all queues"
    ))
}
