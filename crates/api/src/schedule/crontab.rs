//! The five fields of crontab(5), and their translation for the `cron` crate, which matches wall-clock times.
//!
//! ```text
//! crontab    0 9 1 * mon            minute hour day-of-month month day-of-week (0-7, 0 and 7 are Sunday)
//! cron       0 0 9 1 * *            a second in front, days of week 1-7 from Sunday, and both day fields must match:
//!            0 0 9 * * 2            so where crontab means either, two schedules are asked and the earlier time counts
//!
//! beyond     0 9 L * *              the last day of the month: the last of 28 to 31
//! crontab    H H(1-5) * * *         a minute, and an hour from 1 to 5, that follow from the CronJob's name: so many spread by themselves
//! ```
//!
//! Fields are expanded to sets here, so nothing of the other dialect's grammar matters. Errors are worded as the parser
//! of Kubernetes words them; it refuses 7 for Sunday, `L` and `H`.

use std::str::FromStr;

use chrono::{Datelike, NaiveDateTime, TimeDelta};

use super::spread::spread;

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// The bit that stands for the last day in a set of days of the month.
const LAST_DAY: u64 = 1;

/// A field's bounds and the names of its values.
struct Bounds {
    min: u32,
    max: u32,
    names: &'static [&'static str],
    /// Up to where `H` goes: each month has these days.
    hash_max: u32,
    /// Sets the hashes of the fields apart.
    name: &'static str,
}

const MINUTE: Bounds = Bounds { min: 0, max: 59, names: &[], hash_max: 59, name: "minute" };
const HOUR: Bounds = Bounds { min: 0, max: 23, names: &[], hash_max: 23, name: "hour" };
const DAY_OF_MONTH: Bounds = Bounds { min: 1, max: 31, names: &[], hash_max: 28, name: "day of month" };
const MONTH: Bounds = Bounds { min: 1, max: 12, names: &MONTHS, hash_max: 12, name: "month" };
const DAY_OF_WEEK: Bounds = Bounds { min: 0, max: 7, names: &DAYS, hash_max: 6, name: "day of week" };

/// Wall-clock times, as crontab(5) names them: those of all its parts.
#[derive(Clone, Debug)]
pub(super) struct Crontab {
    parts: Vec<Part>,
    real_time: bool,
    times_per_day: usize,
    differs_from_kubernetes: bool,
}

#[derive(Clone, Debug)]
struct Part {
    schedule: cron::Schedule,
    /// Only on the last day of a month.
    last_day: bool,
}

impl Crontab {
    /// Reads five fields or a macro. `key`: whose schedule it is, for `H`.
    pub(super) fn parse(text: &str, key: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("empty spec string".to_string());
        }
        let text = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            other if other.starts_with('@') => return Err(format!("unrecognized descriptor: {other}")),
            other => other,
        };
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            let shown = fields.join(" ");
            return Err(format!("expected exactly 5 fields, found {}: [{shown}]", fields.len()));
        };
        let (minutes, hours) = (set(minute, &MINUTE, key)?, set(hour, &HOUR, key)?);
        let head = format!("0 {} {}", list(minutes, 60), list(hours, 24));
        let days = set(day, &DAY_OF_MONTH, key)?;
        let months = list(set(month, &MONTH, key)?, 12);
        let weekdays = set(weekday, &DAY_OF_WEEK, key)?;
        // The crate counts from Sunday = 1, and 7 is Sunday, too.
        let weekdays = list(((weekdays | (weekdays >> 7)) & 0x7f) << 1, 7);

        let star = |field: &str| field.contains(['*', '?']);
        let either = !star(day) && !star(weekday);
        let beside = if either { "*" } else { weekdays.as_str() };
        let mut parts = Vec::new();
        if days != LAST_DAY {
            parts.push(Part::new(&format!("{head} {} {months} {beside}", list(days & !LAST_DAY, 31)), false)?);
        }
        if days & LAST_DAY != 0 {
            parts.push(Part::new(&format!("{head} 28-31 {months} {beside}"), true)?);
        }
        if either {
            parts.push(Part::new(&format!("{head} * {months} {weekdays}"), false)?);
        }
        // For Kubernetes a star with a step is a restriction like any other, so either day field may match.
        let unrestricted = |field: &str| field.split(',').any(|part| ["*", "?", "*/1", "?/1"].contains(&part));
        let is_every_day = list(days & !LAST_DAY, 31) == "*" && weekdays == "*";
        Ok(Crontab {
            parts,
            real_time: minute.starts_with(['*', '?']) || hour.starts_with(['*', '?']),
            times_per_day: (minutes.count_ones() * hours.count_ones()) as usize,
            differs_from_kubernetes: !either && !unrestricted(day) && !unrestricted(weekday) && !is_every_day,
        })
    }

    /// How often it fires on a matching day without a clock change.
    pub(super) fn times_per_day(&self) -> usize {
        self.times_per_day
    }

    /// Whether Kubernetes would pick other days.
    pub(super) fn differs_from_kubernetes(&self) -> bool {
        self.differs_from_kubernetes
    }

    /// Whether it runs by real time through clock changes, rather than at fixed times of the day.
    pub(super) fn follows_real_time(&self) -> bool {
        self.real_time
    }

    /// The first wall-clock time after `wall`.
    pub(super) fn next_after(&self, wall: NaiveDateTime) -> Option<NaiveDateTime> {
        self.parts.iter().filter_map(|part| part.next_after(wall)).min()
    }
}

impl Part {
    fn new(text: &str, last_day: bool) -> Result<Part, String> {
        let schedule = cron::Schedule::from_str(text).map_err(|error| error.to_string())?;
        Ok(Part { schedule, last_day })
    }

    fn next_after(&self, wall: NaiveDateTime) -> Option<NaiveDateTime> {
        let is_last = |at: &NaiveDateTime| (*at + TimeDelta::days(1)).day() == 1;
        let mut times = self.schedule.after(&wall.and_utc()).map(|at| at.naive_utc());
        times.find(|at| !self.last_day || is_last(at))
    }
}

/// `text` without the `TZ=` or `CRON_TZ=` that Kubernetes once allowed in front; validation refuses it.
pub(super) fn without_zone(text: &str) -> &str {
    let text = text.trim();
    if text.starts_with("TZ=") || text.starts_with("CRON_TZ=") {
        text.split_once(' ').map_or("", |(_, rest)| rest.trim())
    } else {
        text
    }
}

/// The duration of `@every`: `1h30m`, `90s`, `1.5h`. At least a second, whole seconds.
pub(super) fn period(text: &str) -> Result<TimeDelta, String> {
    let wrong = || format!("failed to parse duration @every {text}: it must be like 1h30m");
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut seconds = 0f64;
    if rest.is_empty() {
        return Err(wrong());
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(wrong)?;
        let number: f64 = rest[..digits].parse().map_err(|_| wrong())?;
        rest = &rest[digits..];
        let units = [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0)];
        let (unit, scale) = *units.iter().find(|(unit, _)| rest.starts_with(unit)).ok_or_else(wrong)?;
        seconds += number * scale;
        rest = &rest[unit.len()..];
    }
    // About 292 years: what 64 bits of nanoseconds hold.
    if seconds > 9.2e9 {
        return Err(wrong());
    }
    Ok(TimeDelta::seconds((seconds as i64).max(1)))
}

/// The values that a field names.
fn set(field: &str, bounds: &Bounds, key: &str) -> Result<u64, String> {
    let mut values = 0;
    // Kubernetes ignores empty parts, as in `9,17,`.
    for part in field.split(',').filter(|part| !part.is_empty()) {
        values |= match part {
            "L" if bounds.name == DAY_OF_MONTH.name => LAST_DAY,
            _ => range(part, bounds, key)?,
        };
    }
    if values == 0 {
        return Err(format!("the {} field has no value: {field}", bounds.name));
    }
    Ok(values)
}

/// The values that one part of a field names: `*`, `7`, `1-5`, `*/2`, `10-20/3`, `5/10` (from 5 to the end), `H`, `H/15`, `H(0-9)`.
fn range(part: &str, bounds: &Bounds, key: &str) -> Result<u64, String> {
    let (span, step) = match part.split('/').collect::<Vec<_>>()[..] {
        [span] => (span, None),
        [span, step] => (span, Some(number(step)?)),
        _ => return Err(format!("too many slashes: {part}")),
    };
    // Sunday is written 7 only alone or at the end of a range: a star or an open range ends at 6.
    let open_end = if bounds.max == 7 { 6 } else { bounds.max };
    let hashed = span.strip_prefix('H').map(|within| within.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')));
    let (start, end) = match hashed.map_or(span, |within| within.unwrap_or(span)).split('-').collect::<Vec<_>>()[..] {
        ["*" | "?"] => (bounds.min, open_end),
        ["H"] => (bounds.min, bounds.hash_max),
        [single] => {
            let start = value(single, bounds)?;
            (start, if step.is_some() { open_end.max(start) } else { start })
        }
        [start, end] => (value(start, bounds)?, value(end, bounds)?),
        _ => return Err(format!("too many hyphens: {part}")),
    };
    if start < bounds.min {
        return Err(format!("beginning of range ({start}) below minimum ({}): {part}", bounds.min));
    }
    if end > bounds.max {
        return Err(format!("end of range ({end}) above maximum ({open_end}): {part}"));
    }
    if start > end {
        return Err(format!("beginning of range ({start}) beyond end of range ({end}): {part}"));
    }
    if step == Some(0) {
        return Err(format!("step of range should be a positive number: {part}"));
    }
    let values = end - start + 1;
    let (start, step) = match (hashed, step) {
        (None, step) => (start, step.unwrap_or(1)),
        // One value, or every `step`th from one of the first.
        (Some(_), step) => {
            (start + spread(&[key, bounds.name], step.unwrap_or(values).min(values)), step.unwrap_or(values))
        }
    };
    Ok((start..=end).step_by(step as usize).fold(0, |set, value| set | (1 << value)))
}

fn value(text: &str, bounds: &Bounds) -> Result<u32, String> {
    let named = bounds.names.iter().position(|name| name.eq_ignore_ascii_case(text));
    named.map_or_else(|| number(text), |at| Ok(at as u32 + bounds.min))
}

fn number(text: &str) -> Result<u32, String> {
    let number: i64 = text.parse().map_err(|_| format!("failed to parse int from {text}"))?;
    if number < 0 {
        return Err(format!("negative number ({number}) not allowed: {text}"));
    }
    // Anything so large is above every maximum, and says so.
    Ok(u32::try_from(number).unwrap_or(u32::MAX))
}

/// A set in the crate's dialect.
fn list(values: u64, all: u32) -> String {
    if values.count_ones() == all {
        return "*".to_string();
    }
    let values = (0..64).filter(|value| (values >> value) & 1 == 1);
    values.map(|value| value.to_string()).collect::<Vec<_>>().join(",")
}
