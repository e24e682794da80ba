//! The record `run/freezes`: whether a running container is frozen, and for how long it has been. Times are on the boot clock.

use std::io;
use std::path::Path;
use std::time::Duration;

use atomic_file::{DEFAULT_MODE, Durability, write_atomic};

use crate::record::{self, Pause};

const FILE: &str = "freezes";

/// The freezes of one start of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Freezes {
    /// When the current one began. `None`: the container is not frozen.
    pub frozen_at: Option<Duration>,
    /// The kernel has reported that all its processes are frozen.
    pub is_confirmed: bool,
    /// When the last one ended.
    pub thawed_at: Option<Duration>,
    /// The length of those that have ended.
    pub total: Duration,
}

impl Freezes {
    pub const NONE: Freezes = Freezes { frozen_at: None, is_confirmed: false, thawed_at: None, total: Duration::ZERO };

    /// Ends the current freeze.
    #[must_use]
    pub fn thawed(self, now: Duration) -> Freezes {
        let Some(frozen_at) = self.frozen_at else { return self };
        Freezes { thawed_at: Some(now), total: self.total + now.saturating_sub(frozen_at), ..Freezes::NONE }
    }

    /// What the exit of a container that ends `now` says of them.
    pub fn at_exit(self, now: Duration) -> Option<Pause> {
        let ended = self.thawed(now);
        Some(Pause { total: ended.total, since_thaw: now.saturating_sub(ended.thawed_at?) })
    }

    /// `run` is the container's directory in memory.
    pub fn write(&self, run: &Path) -> io::Result<()> {
        let times = [("frozen_ns", self.frozen_at), ("thawed_ns", self.thawed_at), ("total_ns", Some(self.total))];
        let mut text = format!("confirmed={}\n", self.is_confirmed);
        text.extend(times.into_iter().filter_map(|(key, time)| Some(format!("{key}={}\n", time?.as_nanos()))));
        write_atomic(&run.join(FILE), &text, DEFAULT_MODE, Durability::Unsynced)
    }

    /// `None`: it was never frozen.
    pub fn read(run: &Path) -> io::Result<Option<Freezes>> {
        record::read(run, FILE, |record| {
            let time = |key: &str| record.number(key).map(Duration::from_nanos);
            Some(Freezes {
                frozen_at: time("frozen_ns"),
                is_confirmed: record.number("confirmed")?,
                thawed_at: time("thawed_ns"),
                total: time("total_ns")?,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_has_the_length_of_all_freezes_and_the_time_since_the_last() {
        let at = Duration::from_secs;
        assert_eq!(Freezes::NONE.at_exit(at(9)), None);
        let once = Freezes { frozen_at: Some(at(10)), ..Freezes::NONE }.thawed(at(14));
        assert_eq!(once.at_exit(at(20)), Some(Pause { total: at(4), since_thaw: at(6) }));
        let again = Freezes { frozen_at: Some(at(30)), ..once };
        assert_eq!(again.at_exit(at(31)), Some(Pause { total: at(5), since_thaw: at(0) }));
    }
}
