//! Translates cron's time fields into a CronJob schedule that fires at the same times.
//!
//! | crontab | CronJob | Reason |
//! |---|---|---|
//! | `1,*/5` | `1,1-31/5` | Cron requires both day fields to match only if one *starts* with `*`; a CronJob, if one contains it |
//! | `fri-sun` | `fri-7` | Sunday is 0, which is less than Friday |
//! | `10~20` | `H(10-20)` | cronie picks a random value; `H` derives one from the CronJob's name |

use api::schedule::Schedule;

const MACROS: [&str; 7] = ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

struct Field {
    name: &'static str,
    min: u32,
    max: u32,
    /// The names of the values from `min` on.
    names: &'static str,
}

const FIELDS: [Field; 5] = [
    Field { name: "minute", min: 0, max: 59, names: "" },
    Field { name: "hour", min: 0, max: 23, names: "" },
    Field { name: "day of month", min: 1, max: 31, names: "" },
    Field {
        name: "month",
        min: 1,
        max: 12,
        names: "january february march april may june july august september october november december",
    },
    Field {
        name: "day of week",
        min: 0,
        max: SUNDAY,
        names: "sunday monday tuesday wednesday thursday friday saturday",
    },
];
const SUNDAY: u32 = 7;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("unknown macro {0:?}; expected one of {macros}", macros = MACROS.join(", "))]
    Macro(String),
    #[error(
        "invalid {name} {text:?}: expected *, a value from {min} to {max}, a rising range such as {min}-{max}/2, or a list"
    )]
    Field { name: &'static str, text: String, min: u32, max: u32 },
}

pub fn of_macro(text: &str) -> Result<String, Error> {
    MACROS.contains(&text).then(|| text.to_owned()).ok_or_else(|| Error::Macro(text.to_owned()))
}

pub fn of_fields(texts: [&str; 5]) -> Result<String, Error> {
    let translate = |(text, field): (&str, &Field)| {
        let parts: Option<Vec<String>> = text.split(',').map(|part| field.part(part, text.starts_with('*'))).collect();
        let invalid = || Error::Field { name: field.name, text: text.to_owned(), min: field.min, max: field.max };
        parts.map(|parts| parts.join(",")).ok_or_else(invalid)
    };
    Ok(texts.into_iter().zip(&FIELDS).map(translate).collect::<Result<Vec<_>, _>>()?.join(" "))
}

fn split(text: &str) -> Option<[&str; 5]> {
    text.split_whitespace().collect::<Vec<_>>().try_into().ok()
}

/// The value of `--schedule`, translated only if a crontab accepts it and the API does not.
pub fn of_flag(text: &str) -> String {
    let fields = split(text).filter(|_| Schedule::parse(text, None).is_err());
    let Some(Ok(translated)) = fields.map(of_fields) else { return text.to_owned() };
    eprintln!("In a CronJob, this schedule is written as {translated:?}.");
    translated
}

/// The schedule of valid time fields under BusyBox. It counts the days of the month from 0, and either day field may match
/// unless one of them has all values. `None` for a macro.
pub fn of_busybox(times: &str) -> Option<String> {
    let [minute, hour, day, month, weekday] = split(times)?;
    let from_zero = |part: &str| match part.strip_prefix("*/").and_then(number) {
        Some(step) => format!("{step}-31/{step}"),
        None => part.to_owned(),
    };
    let every_day = day.split(',').any(|part| ["*", "*/1"].contains(&part));
    let day = if every_day { "*".to_owned() } else { day.split(',').map(from_zero).collect::<Vec<_>>().join(",") };
    let weekday = weekday.replace('*', "0-6");
    let weekly = Schedule::parse(&of_fields(["0", "0", "*", "*", &weekday]).ok()?, None).ok()?;
    let start = api::time::Instant::UNIX_EPOCH;
    let every_weekday = (weekly.times_after(start).nth(6)? - start).num_days() == 7;
    of_fields([minute, hour, &day, month, if every_weekday { "*" } else { &weekday }]).ok()
}

/// Whether the first word of a command looks like a day of the week or a year.
pub fn is_sixth_field(word: &str) -> bool {
    let is_value = |part: &str| number(part.trim_end_matches('L')).is_some() || FIELDS[4].value(part).is_some();
    word.split([',', '-', '/', '#']).all(is_value)
}

impl Field {
    /// One element of a list. `None` if cron would reject it, or would never run it.
    fn part(&self, text: &str, keep_star: bool) -> Option<String> {
        let (span, step) = match text.split_once('/') {
            Some((span, step)) => (span, format!("/{}", number(step).filter(|step| *step > 0)?)),
            None => (text, String::new()),
        };
        if span == "*" {
            return Some(if keep_star { format!("*{step}") } else { format!("{}-{}{step}", self.min, self.max) });
        }
        if let Some((low, high)) = span.split_once('-') {
            let ((start, low), (end, high)) = (self.value(low)?, self.value(high)?);
            let wraps = self.max == SUNDAY && end == 0 && start > 0;
            let (end, high) = if wraps { (SUNDAY, SUNDAY.to_string()) } else { (end, high) };
            return (start <= end).then(|| format!("{low}-{high}{step}"));
        }
        if !step.is_empty() {
            return None;
        }
        let Some((low, high)) = span.split_once('~') else { return Some(self.value(span)?.1) };
        let bound = |text: &str, default| if text.is_empty() { Some(default) } else { Some(self.value(text)?.0) };
        let (start, end) = (bound(low, self.min)?, bound(high, self.max)?);
        (start <= end).then(|| format!("H({start}-{end})"))
    }

    /// A value and its spelling in a CronJob, where names have three letters.
    fn value(&self, text: &str) -> Option<(u32, String)> {
        if let Some(value) = number(text) {
            return (self.min..=self.max).contains(&value).then(|| (value, text.to_owned()));
        }
        let (short, lowercase) = (text.get(..3)?, text.to_ascii_lowercase());
        let (value, _) = (self.min..).zip(self.names.split(' ')).find(|(_, name)| name.starts_with(&lowercase))?;
        Some((value, short.to_owned()))
    }
}

fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}
