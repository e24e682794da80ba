//! Flags that tune the scheduler.

use std::time::Duration;

use chrono::TimeDelta;
use clap::{Args, ValueEnum};
use scheduler::{Settings, Strategy};

const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
const EXPECTED: &str = "a duration from 1s to 168h, such as 90s, 5m or 1h";

/// Shared by `dev`, `server` and `scheduler`.
#[derive(Clone, Copy, Debug, Args)]
pub struct SchedulerFlags {
    /// How the scheduler chooses among the nodes that fit a Pod
    #[arg(long, value_name = "STRATEGY", env = "RAFTSMAN_SCORING_STRATEGY", value_enum, ignore_case = true,
        default_value_t = ScoringStrategy::LeastAllocated)]
    scoring_strategy: ScoringStrategy,
    /// How long a Pod or gang waits before it may reserve nodes. `never` turns reservations off
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_RESERVE_AFTER", default_value = "1m", value_parser = delay)]
    reserve_after: Delay,
    /// How long a reservation without progress may block Pods; it then yields. It grows for a Pod that waits behind long-running
    /// Pods
    #[arg(long, value_name = "DURATION", env = "RAFTSMAN_RESERVATION_TIMEOUT", default_value = "1m", value_parser = timeout)]
    reservation_timeout: TimeDelta,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "verbatim")]
enum ScoringStrategy {
    /// Spread Pods over the nodes
    LeastAllocated,
    /// Pack Pods onto few nodes, to leave whole nodes and GPUs free
    MostAllocated,
}

/// `None` means never.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Delay(Option<TimeDelta>);

impl SchedulerFlags {
    pub fn settings(&self) -> Settings {
        let strategy = match self.scoring_strategy {
            ScoringStrategy::LeastAllocated => Strategy::LeastAllocated,
            ScoringStrategy::MostAllocated => Strategy::MostAllocated,
        };
        Settings { strategy, reserve_after: self.reserve_after.0, reservation_timeout: self.reservation_timeout }
    }
}

fn delay(text: &str) -> Result<Delay, String> {
    if text == "never" {
        return Ok(Delay(None));
    }
    duration(text).map(|delay| Delay(Some(delay))).ok_or_else(|| format!("expected `never`, or {EXPECTED}"))
}

fn timeout(text: &str) -> Result<TimeDelta, String> {
    duration(text).ok_or_else(|| format!("expected {EXPECTED}"))
}

/// A bare number is seconds.
fn duration(text: &str) -> Option<TimeDelta> {
    let duration = pacing::duration::parse(text).ok()?;
    TimeDelta::from_std(duration).ok().filter(|_| (Duration::from_secs(1)..=DURATION_MAX).contains(&duration))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_a_bounded_duration_or_never() {
        for (text, seconds) in [("90", 90), ("1m", 60), ("168h", 604_800)] {
            assert_eq!(delay(text), Ok(Delay(Some(TimeDelta::seconds(seconds)))));
        }
        assert_eq!(delay("never"), Ok(Delay(None)));
        for text in ["", "0", "-5", "500ms", "169h", "off", "99999999999999999999"] {
            assert!(delay(text).is_err(), "{text}");
        }
        assert!(timeout("never").is_err());
    }
}
