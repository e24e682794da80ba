//! Hedged requests: trying several servers without waiting out the timeout of each.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// Returns the first success. Each attempt starts when an earlier one has failed, or `delay` after the previous one.
pub async fn first_success<T, F: Future<Output = Option<T>>>(attempts: Vec<F>, delay: Duration) -> Option<T> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(delay, running.next()).await {
            Ok(None) => return None,
            Ok(Some(Some(success))) => return Some(success),
            Ok(Some(None)) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn attempts_that_fail_or_hang_are_passed_over() {
        let attempts = vec![ready(None).boxed(), pending().boxed(), ready(Some(3)).boxed(), ready(Some(4)).boxed()];
        assert_eq!(first_success(attempts, Duration::from_millis(1)).await, Some(3));
        assert_eq!(first_success(vec![ready(None::<u8>), ready(None)], Duration::from_secs(600)).await, None);
    }
}
