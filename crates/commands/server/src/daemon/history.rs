//! Flags for the retention of Job records.

use std::time::Duration;

use apiserver::job_record::Config;
use clap::Args;
use pacing::duration;

/// Shared by `dev`, `server` and `apiserver`.
#[derive(Clone, Copy, Debug, Args)]
pub struct HistoryFlags {
    /// Delete the record of a Job this long after its end, from 1s to 3650d [default: keep it until its space is needed]
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_HISTORY_RETENTION", value_parser = retention)]
    history_retention: Option<Duration>,
    /// Size above which Job records are pruned, from 64Ki to 1Ti; at most an eighth of the store's quota is used
    #[arg(long, value_name = "SIZE", env = "RAFTSMAN_HISTORY_MAX_SIZE", default_value = "256Mi", value_parser = super::sizes::size)]
    history_max_size: u64,
}

impl HistoryFlags {
    pub fn config(self) -> Config {
        Config { retention: self.history_retention, max_size: self.history_max_size }
    }
}

/// A bare number would mean seconds, and delete the history of someone who meant days.
fn retention(text: &str) -> Result<Duration, &'static str> {
    let is_valid = |retention: &Duration| retention.as_secs() > 0 && text.ends_with(char::is_alphabetic);
    duration::parse(text)
        .ok()
        .filter(is_valid)
        .ok_or("expected a duration with a unit, from 1s to 3650d, such as 12h or 30d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_needs_a_unit() {
        assert_eq!(retention("30d"), Ok(Duration::from_secs(30 * 86_400)));
        for text in ["", "30", "0s", "-1d", "3651d", "forever"] {
            assert!(retention(text).is_err(), "{text}");
        }
    }
}
