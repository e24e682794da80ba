//! A time zone: the UTC offset at an instant, and the instants of a local time.

use std::fmt;

use chrono::{DateTime, FixedOffset, MappedLocalTime, NaiveDateTime, Offset, TimeDelta, Utc};
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, TimeZone};

use crate::time::Instant;

/// The rules of one zone. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Zone(TimeZone);

impl Zone {
    pub const UTC: Zone = Zone(TimeZone::UTC);

    /// Reads a TZif file. `None` if it is not one.
    pub(super) fn parse(name: &str, tzif: &[u8]) -> Option<Zone> {
        TimeZone::tzif(name, tzif).ok().map(Zone)
    }

    /// Local time minus UTC.
    pub fn offset(&self, at: Instant) -> TimeDelta {
        TimeDelta::seconds(self.0.to_offset(timestamp(at)).seconds().into())
    }

    /// `at` in local time.
    pub fn local(&self, at: Instant) -> DateTime<FixedOffset> {
        let offset = FixedOffset::east_opt(self.0.to_offset(timestamp(at)).seconds());
        at.with_timezone(&offset.unwrap_or(Utc.fix()))
    }

    /// The instants of a local time: none if a transition skips it, two if one repeats it.
    pub fn instants(&self, local: NaiveDateTime) -> MappedLocalTime<Instant> {
        let at = |offset: jiff::tz::Offset| local.and_utc() - TimeDelta::seconds(offset.seconds().into());
        let civil = TimeZone::UTC.to_datetime(timestamp(local.and_utc()));
        match self.0.to_ambiguous_timestamp(civil).offset() {
            AmbiguousOffset::Unambiguous { offset } => MappedLocalTime::Single(at(offset)),
            AmbiguousOffset::Fold { before, after } => MappedLocalTime::Ambiguous(at(before), at(after)),
            AmbiguousOffset::Gap { .. } => MappedLocalTime::None,
        }
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.iana_name().unwrap_or("UTC"))
    }
}

/// Clamps to the years that the rules cover, -9999 to 9999.
fn timestamp(at: Instant) -> Timestamp {
    let limit = if at.timestamp() < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_second(at.timestamp()).unwrap_or(limit)
}
