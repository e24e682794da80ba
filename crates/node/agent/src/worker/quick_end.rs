//! Holds back the status `Running` of a Pod's only container, in case its final status follows anyway.

use std::time::Duration;

use tokio::time::timeout;

/// For the program to end.
const FOR_PROGRAM: Duration = Duration::from_millis(20);
/// For the record of a program that has ended by then. On a busy node, its syncs take longer than a short program.
const FOR_RECORD: Duration = Duration::from_millis(200);

/// `end` completes with the recorded exit, and `has_exited` tells whether the program is gone. `None`: report it as running.
pub(super) async fn wait<T>(mut end: impl Future<Output = T> + Unpin, has_exited: impl FnOnce() -> bool) -> Option<T> {
    match timeout(FOR_PROGRAM, &mut end).await {
        Ok(ended) => Some(ended),
        Err(_) if has_exited() => timeout(FOR_RECORD, end).await.ok(),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn only_the_record_of_a_program_that_has_exited_gets_more_time() {
        for has_exited in [true, false] {
            let (record, end) = oneshot::channel();
            let record_late = || {
                record.send(()).unwrap();
                has_exited
            };
            assert_eq!(wait(end, record_late).await.is_some(), has_exited);
        }
        assert_eq!(wait(std::future::pending::<()>(), || true).await, None, "a sync may hang");
    }
}
