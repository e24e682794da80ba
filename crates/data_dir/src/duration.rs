//! Durations on the command line: Go's syntax, as kubectl accepts it, plus days and plain seconds.

use std::time::Duration;

const DAY: f64 = 86_400.0;
const DAYS_MAX: f64 = 3650.0;
const UNITS: [(&str, f64); 8] =
    [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", DAY)];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("expected a duration such as 90s, 10m, 1h30m or 7d")]
    Syntax,
    #[error("the maximum is {DAYS_MAX} days")]
    TooLong,
}

pub fn parse(text: &str) -> Result<Duration, Error> {
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let with_unit = if text.chars().all(is_numeric) { format!("{text}s") } else { text.to_owned() };
    let (mut rest, mut seconds) = (with_unit.as_str(), 0.0);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|character| !is_numeric(character)).ok_or(Error::Syntax)?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let (_, factor) = UNITS.iter().find(|(name, _)| *name == unit).ok_or(Error::Syntax)?;
        seconds += number.parse::<f64>().map_err(|_| Error::Syntax)? * factor;
        rest = tail;
    }
    if seconds > DAYS_MAX * DAY { Err(Error::TooLong) } else { Ok(Duration::from_secs_f64(seconds)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_forms_of_kubectl() {
        let cases = [("0", 0), ("90", 90_000), ("1h30m", 5_400_000), ("1.5h", 5_400_000), (".5s", 500), ("250ms", 250)];
        for (text, milliseconds) in cases {
            assert_eq!(parse(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "s", ".", "-1s", "1h30", "1 h", "1e3s", "1.2.3s", "1w", "inf"] {
            assert_eq!(parse(text), Err(Error::Syntax), "{text}");
        }
        assert_eq!(parse("3651d"), Err(Error::TooLong));
        assert_eq!(parse(&"9".repeat(400)), Err(Error::TooLong));
    }
}
