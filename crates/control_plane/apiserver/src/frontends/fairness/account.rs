//! What each caller has in use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use pacing::{Rate, TokenBucket};
use parking_lot::Mutex;

use super::seats::{Key, Width};
use crate::frontends::intake::Usage;

/// Events of up to 1 KiB that a caller may write per second.
pub(super) const EVENTS_PER_SECOND: u32 = 50;
/// An unused account is kept for this long, so that a pause does not refill its bucket early.
const KEPT: Duration = Duration::from_secs(60);

pub(super) struct Account {
    pub key: Key,
    pub width: Width,
    pub watches: Usage,
    pub sessions: Usage,
    pub logs: Usage,
    pub body_bytes: Usage,
    pub response_bytes: Usage,
    pub events: Mutex<TokenBucket>,
    pub event_rate: Rate,
}

impl Account {
    fn is_in_use(self: &Arc<Self>) -> bool {
        let usages = [&self.watches, &self.sessions, &self.logs, &self.body_bytes, &self.response_bytes];
        Arc::strong_count(self) > 1 || usages.iter().any(|usage| usage.get() > 0)
    }
}

/// The accounts of one priority level's callers.
pub(super) struct Accounts {
    event_burst: u32,
    first_width: usize,
    state: Mutex<State>,
}

struct State {
    /// Each with the time of its last request.
    accounts: HashMap<Key, (Arc<Account>, Instant)>,
    swept: Instant,
}

impl Accounts {
    pub fn new(event_burst: u32, first_width: usize, now: Instant) -> Accounts {
        Accounts { event_burst, first_width, state: Mutex::new(State { accounts: HashMap::new(), swept: now }) }
    }

    pub fn of(&self, name: &str, now: Instant) -> Arc<Account> {
        let mut state = self.state.lock();
        if now.saturating_duration_since(state.swept) >= KEPT {
            state.swept = now;
            let is_recent = |used: Instant| now.saturating_duration_since(used) < KEPT;
            state.accounts.retain(|_, (account, used)| is_recent(*used) || account.is_in_use());
        }
        if let Some((account, used)) = state.accounts.get_mut(name) {
            *used = now;
            return account.clone();
        }
        let account = Arc::new(Account {
            key: name.into(),
            width: Arc::new(AtomicUsize::new(self.first_width)),
            watches: Usage::default(),
            sessions: Usage::default(),
            logs: Usage::default(),
            body_bytes: Usage::default(),
            response_bytes: Usage::default(),
            events: Mutex::default(),
            event_rate: Rate { per_second: EVENTS_PER_SECOND.into(), burst: self.event_burst.into() },
        });
        state.accounts.insert(account.key.clone(), (account.clone(), now));
        account
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_forgotten_only_when_nothing_of_it_is_in_use() {
        let start = Instant::now();
        let accounts = Accounts::new(1, 1, start);
        let _watch = accounts.of("watching", start).watches.add(1);
        accounts.of("gone", start);
        assert_eq!(accounts.of("watching", start + KEPT * 2).watches.get(), 1);
        assert_eq!(accounts.state.lock().accounts.len(), 1);
    }
}
