//! The time that counts: what most members of the store say.
//!
//! A machine whose clock runs ahead must not start CronJobs early, and one that is behind must not start them late. So every member is
//! asked for its time now and then, and the median counts. Of two clocks, the slower one counts. A store that is not Raftsman's tells
//! no time. Then this machine's clock counts.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::clock::{Clock, ahead};
use chrono::{DateTime, Utc};
use futures::future::join_all;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::cluster_client::ClusterClient;
use tokio::time::timeout;

use super::{Storage, StoreServer, is_away};

/// Time between two questions; until most members have answered, they are asked more often.
const EVERY: Duration = Duration::from_secs(5);
const SOON: Duration = Duration::from_millis(200);
/// An answer that takes longer says little about the time.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long somebody waits for the first answers.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);

/// The cluster's time, for other components in the API server's process.
#[derive(Clone, Debug)]
pub struct ClusterClock(Weak<Storage>);

impl From<&Arc<Storage>> for ClusterClock {
    fn from(storage: &Arc<Storage>) -> Self {
        ClusterClock(Arc::downgrade(storage))
    }
}

impl ClusterClock {
    /// This machine's time, until most members have responded.
    pub fn now(&self) -> DateTime<Utc> {
        self.0.upgrade().and_then(|storage| storage.told_time()).unwrap_or_else(Utc::now)
    }

    /// Waits briefly for those responses.
    pub async fn known(&self) {
        if let Some(storage) = self.0.upgrade() {
            known(&storage).await;
        }
    }
}

/// Asks for ever.
pub async fn run(storage: Arc<Storage>) {
    // By its URL, how far each member's clock is ahead. One that is silent for a while is still counted.
    let mut known: HashMap<Arc<str>, i64> = HashMap::new();
    loop {
        let members = storage.endpoints.all();
        known.retain(|url, _| members.iter().any(|member| member.url == *url));
        let believed = |member: &StoreServer| known.get(&member.url).copied().unwrap_or_default();
        let answers = join_all(members.iter().map(|member| ask(&storage.clock, member, believed(member)))).await;
        let told = members.iter().zip(answers).filter_map(|(member, ahead)| Some((member.url.clone(), ahead?)));
        known.extend(told.collect::<Vec<_>>());
        let is_most = storage.endpoints.are_told() && known.len() * 2 > members.len();
        if is_most {
            storage.clock.set(median(known.values().copied().collect()));
            storage.clock_is_known.send_replace(true);
        }
        tokio::time::sleep(if is_most { EVERY } else { SOON }).await;
    }
}

/// Waits until the clock goes by what most members say.
pub async fn known(storage: &Storage) {
    let mut is_known = storage.clock_is_known.subscribe();
    // Where most members are silent the store takes no writes, and whoever waits here fails soon.
    let _ = timeout(KNOWN_WITHIN, is_known.wait_for(|is_known| *is_known)).await;
}

/// By how many seconds a member's clock is ahead of the cluster's.
pub(super) async fn offset(storage: &Storage, member: &StoreServer) -> Option<i64> {
    let cluster = (storage.clock.now() - storage.clock.own()).num_microseconds()?;
    Some((ask(&storage.clock, member, cluster).await? - cluster) / 1_000_000)
}

/// By how many microseconds a member's clock is ahead.
async fn ask(clock: &Clock, member: &StoreServer, believed: i64) -> Option<i64> {
    let asked = clock.own();
    let mut cluster = ClusterClient::new(member.line.clone());
    let question = cluster.member_list(pb::MemberListRequest { linearizable: false });
    let told = match timeout(ANSWER_MAX, question).await.ok()? {
        Ok(answer) => answer.metadata().get(proto::TIME_HEADER).and_then(|told| told.to_str().ok()?.parse().ok()),
        Err(status) if is_away(&status) => return None,
        // Another store may not tell who its members are.
        Err(_) => None,
    };
    match told {
        Some(told) => Some(ahead(believed, told, asked, clock.own())),
        None => (Utc::now() - clock.own()).num_microseconds(),
    }
}

/// Of an even number it is the smaller one: rather late than early.
fn median(mut values: Vec<i64>) -> i64 {
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_clocks_are_right_and_of_two_the_slower_one() {
        assert_eq!(median(vec![0, -3_600_000_000]), -3_600_000_000);
        assert_eq!(median(vec![0, 10, 60_000_000]), 10);
        assert_eq!(median(vec![0, -60_000_000, -60_000_010]), -60_000_000, "it is we who run ahead");
    }
}
