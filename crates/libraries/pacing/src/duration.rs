//! Durations in flags and configuration: Go's syntax, as kubectl and etcd accept it, plus days and bare numbers.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
const DAY: u128 = 86_400 * SECOND;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("expected a duration such as 90s, 10m, 1h30m or 7d")]
    Syntax,
    #[error("the maximum is {days} days")]
    TooLong { days: u128 },
}

/// A bare number is seconds. The result is at most ten years, so it can be added to any time.
pub fn parse(text: &str) -> Result<Duration, Error> {
    parse_within(text, "s", 3650)
}

/// A bare number has `bare_unit`, such as `ms`; with `""` it is an error. The limit is that of 64 bits of milliseconds.
pub fn parse_with_unit(text: &str, bare_unit: &str) -> Result<Duration, Error> {
    parse_within(text, bare_unit, u128::from(u64::MAX) / 86_400_000)
}

fn parse_within(text: &str, bare_unit: &str, days: u128) -> Result<Duration, Error> {
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let text = text.strip_prefix('+').unwrap_or(text);
    let text = format!("{text}{}", if text.chars().all(is_numeric) { bare_unit } else { "" });
    let (mut rest, mut nanos) = (text.as_str(), 0_u128);
    loop {
        let (number, tail) = rest.split_at(rest.find(|character| !is_numeric(character)).ok_or(Error::Syntax)?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit = match unit {
            "ns" => 1,
            "us" | "µs" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3600 * SECOND,
            "d" => DAY,
            _ => return Err(Error::Syntax),
        };
        let number: f64 = number.parse().map_err(|_| Error::Syntax)?;
        // The whole part is multiplied as an integer, to stay exact. The casts saturate.
        let fraction = (number.fract() * unit as f64).round() as u128;
        nanos = nanos.saturating_add((number as u128).saturating_mul(unit)).saturating_add(fraction);
        match tail {
            "" if nanos > days * DAY => return Err(Error::TooLong { days }),
            "" => return Ok(Duration::from_nanos_u128(nanos)),
            _ => rest = tail,
        }
    }
}

/// As Go and Kubernetes print a duration, in whole milliseconds: `977ms`, `1.2s`, `2m3.5s`.
pub fn format(duration: Duration) -> String {
    let ms = duration.as_millis();
    if ms < 1000 {
        return if ms == 0 { "0s".to_owned() } else { format!("{ms}ms") };
    }
    let (minutes, ms) = (ms / 60_000, ms % 60_000);
    let seconds = format!("{}.{:03}", ms / 1000, ms % 1000);
    let seconds = seconds.trim_end_matches('0').trim_end_matches('.');
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_the_forms_of_kubectl_and_etcd() {
        let cases = [("0", 0), ("+90", 90_000), ("1h30m", 5_400_000), ("1.1h", 3_960_000), (".5s", 500), ("1000µs", 1)];
        for (text, milliseconds) in cases {
            assert_eq!(parse(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "+", "s", ".", "-1s", "1h30", "1 h", "1e3s", "1.2.3s", "1w", "inf"] {
            assert_eq!(parse(text), Err(Error::Syntax), "{text}");
        }
        for text in ["3650d1ns", "18446744073709551615h", &"9".repeat(400)] {
            assert_eq!(parse(text), Err(Error::TooLong { days: 3650 }), "{text}");
        }
        assert_eq!(parse_with_unit("100000", "h"), Ok(Duration::from_hours(100_000)));
        assert_eq!(["5", ""].map(|text| parse_with_unit(text, "")), [Err(Error::Syntax), Err(Error::Syntax)]);
    }

    #[test]
    fn formats_as_go_does() {
        for text in ["0s", "977ms", "1s", "2.028s", "10.5s", "1m0s", "2m3.5s", "1h0m0s"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
    }
}
