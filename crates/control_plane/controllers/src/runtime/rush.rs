//! Who has the right of way. Thousands of CronJobs may be due in the same second. While their Jobs are being created, the
//! controllers begin little else: each new Job is work for several of them, and that would make the next Jobs late. Informers
//! wait, too, for to read of the new Jobs is work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use client::informer::Turn;
use client::{Client, Fence};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// What takes longer has no right of way any more. The API server may not answer.
const RUSH_MAX: Duration = Duration::from_secs(2);
/// How long a process that does not lead leaves unread what its informers get.
const STANDBY_UNREAD_MAX: Duration = Duration::from_secs(2);

/// The Commits that wait for their time, or whose time has come.
#[derive(Default)]
pub struct Rush {
    due: Mutex<BTreeMap<DateTime<Utc>, usize>>,
    over: Notify,
}

/// One of them; dropped when it is done.
pub struct Due<'a> {
    rush: &'a Rush,
    at: DateTime<Utc>,
}

impl Rush {
    pub fn begin(&self, at: DateTime<Utc>) -> Due<'_> {
        *self.due.lock().entry(at).or_default() += 1;
        Due { rush: self, at }
    }

    /// When informers may read what has come.
    pub fn turn(self: &Arc<Self>, client: &Client, fence: &watch::Receiver<Option<Fence>>) -> Turn {
        let (rush, client, fence) = (self.clone(), client.clone(), fence.clone());
        Arc::new(move || {
            let (rush, client, fence) = (rush.clone(), client.clone(), fence.clone());
            async move {
                stand_by(fence).await;
                rush.give_way(client.now()).await;
            }
            .boxed()
        })
    }

    /// Waits while something is being done that has just become due.
    pub async fn give_way(&self, now: DateTime<Utc>) {
        let is_over = async {
            loop {
                let over = self.over.notified();
                if self.due.lock().range(now - RUSH_MAX..=now).next().is_none() {
                    return;
                }
                over.await;
            }
        };
        let _late = tokio::time::timeout(RUSH_MAX, is_over).await;
    }
}

/// A process that does not lead reads late, for the leader may be on the same machine, and busy. Once it is elected, it reads at once.
async fn stand_by(mut fence: watch::Receiver<Option<Fence>>) {
    let leads = async { drop(fence.wait_for(Option::is_some).await) };
    let _late = tokio::time::timeout(STANDBY_UNREAD_MAX, leads).await;
}

impl Drop for Due<'_> {
    fn drop(&mut self) {
        let mut due = self.rush.due.lock();
        if let Some(count) = due.get_mut(&self.at) {
            *count -= 1;
            if *count == 0 {
                due.remove(&self.at);
                self.rush.over.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn others_wait_for_what_is_due() {
        let (rush, noon) = (Rush::default(), DateTime::UNIX_EPOCH);
        let due = [rush.begin(noon), rush.begin(noon), rush.begin(noon + TimeDelta::minutes(1))];
        assert!(rush.give_way(noon - TimeDelta::seconds(1)).now_or_never().is_some(), "its time has not come");
        let [first, second, later] = due;
        drop(first);
        let mut waiting = Box::pin(rush.give_way(noon));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(second);
        assert!(waiting.now_or_never().is_some());
        let long_after = noon + TimeDelta::minutes(2);
        assert!(rush.give_way(long_after).now_or_never().is_some(), "it takes too long");
        drop(later);
        assert!(rush.due.lock().is_empty());
    }

    #[tokio::test]
    async fn who_does_not_lead_reads_late_and_at_once_when_he_does() {
        let (elect, fence) = watch::channel(None);
        let mut waiting = Box::pin(stand_by(fence));
        assert!(waiting.as_mut().now_or_never().is_none());
        elect.send_replace(Some(Fence { claim: "c".to_owned(), epoch: 1 }));
        assert!(waiting.now_or_never().is_some());
    }
}
