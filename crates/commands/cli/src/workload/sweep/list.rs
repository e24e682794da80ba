//! The values of one variable: `--each` and `--each-line`.

use super::problem::{Problem, excerpt};
use super::records::{Field, take_record};
use super::{Axis, check_size};

/// Keeps a range's arithmetic within `i128`.
const DIGITS_MAX: usize = 18;

pub fn lines(name: &str, text: &str) -> Result<Axis, Problem> {
    let mut axis = Axis::new([name])?;
    for (value, line) in text.lines().zip(1..).filter(|(value, _)| !value.trim().is_empty()) {
        if axis.warnings.is_empty() && (value != value.trim() || value.starts_with('#')) {
            axis.warnings.push(format!("line {line} is a value as it is, with any '#' and surrounding whitespace"));
        }
        axis.push(vec![value.to_owned()])?;
    }
    if axis.rows.is_empty() { Err(Problem::Empty) } else { Ok(axis) }
}

pub fn values(name: &str, mut list: &str) -> Result<Axis, Problem> {
    let mut axis = Axis::new([name])?;
    let fields = take_record(&mut list, ',')?;
    if !list.is_empty() {
        return Err(Problem::Form("commas between the values; for one value per line, use --each-line NAME=FILE"));
    }
    if matches!(&fields[..], [only] if !only.is_quoted && looks_like_several(&only.text)) {
        axis.warnings.push("this is one value; for several, write 1,2,3 or 1..3, or use --each-line".to_owned());
    }
    for Field { text, is_quoted } in fields {
        let values = match text {
            text if is_quoted => vec![text],
            text if text.is_empty() => return Err(Problem::EmptyValue),
            text if looks_cut(&text) => return Err(Problem::CutValue(excerpt(&text))),
            text if text.contains("..") && is_numeric(&text, "+-.eE=:_{} ") => {
                Range::parse(&text).ok_or_else(|| Problem::Range(excerpt(&text)))?.values()?
            }
            text => vec![text],
        };
        values.into_iter().try_for_each(|value| axis.push(vec![value]))?;
    }
    Ok(axis)
}

/// Whether `text` has digits, and otherwise only `punctuation`.
pub fn is_numeric(text: &str, punctuation: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit()) && text.chars().all(|c| c.is_ascii_digit() || punctuation.contains(c))
}

/// Such as `*.wav`, `1-5`, `1 2 3` or `a..z`.
fn looks_like_several(text: &str) -> bool {
    match text.contains("..") && !text.contains('/') {
        true => Range::parse(text).is_none(),
        false => text.contains('*') || (is_numeric(text, "-:;. ") && text.parse::<f64>().is_err()),
    }
}

/// The first part of `[1,2]`, `'a,b'` or `a\,b`.
fn looks_cut(text: &str) -> bool {
    text.matches(['(', '[', '{']).count() > text.matches([')', ']', '}']).count()
        || (text.starts_with('\'') && !text.ends_with('\''))
        || text.ends_with('\\')
}

/// The numbers are in units of the last decimal, so that nothing is rounded.
struct Range {
    first: i128,
    last: i128,
    step: u128,
    whole_digits: usize,
    decimals: usize,
}

impl Range {
    fn parse(text: &str) -> Option<Range> {
        let parts = Vec::from_iter(text.split("..").map(|part| part.split_once('.').unwrap_or((part, ""))));
        let decimals = parts.iter().map(|(_, fraction)| fraction.len()).max().filter(|most| *most < DIGITS_MAX)?;
        let number = |(whole, fraction): &(&str, &str)| {
            let is_valid = is_numeric(whole, "-") && whole.trim_start_matches('-').len() + fraction.len() <= DIGITS_MAX;
            format!("{whole}{fraction:0<decimals$}").parse::<i128>().ok().filter(|_| is_valid)
        };
        let (first, last, step) = match parts.iter().map(number).collect::<Option<Vec<_>>>()?[..] {
            [first, last] if decimals == 0 => (first, last, 1),
            [first, last, step] if step > 0 || (step < 0 && first > last) => (first, last, step.unsigned_abs()),
            _ => return None,
        };
        let bounds = parts[..2].iter().map(|(whole, _)| whole.trim_start_matches('-'));
        let whole_digits = bounds.filter(|whole| whole.starts_with('0')).map(str::len).max().unwrap_or(1);
        Some(Range { first, last, step, whole_digits, decimals })
    }

    fn values(self) -> Result<Vec<String>, Problem> {
        let Range { first, last, step, whole_digits, decimals } = self;
        let count = first.abs_diff(last) / step + 1;
        check_size(count)?;
        let value = |position: u128| {
            let number = first + (last - first).signum() * (position * step).cast_signed();
            let mut digits = format!("{:01$}", number.abs(), whole_digits + decimals);
            if decimals > 0 {
                digits.insert(digits.len() - decimals, '.');
            }
            if number < 0 { format!("-{digits}") } else { digits }
        };
        Ok((0..count).map(value).collect())
    }
}
