//! `--each-row`: a table as people type it and spreadsheets save it.
//!
//! ```text
//! sep=;          optional; otherwise the delimiter is inferred
//! March run;;    a title has fewer values than the header
//! sample;lr;     the header
//! a;0.1;
//! ;;
//! ```

use super::header::{self, NUMBER_SIGNS};
use super::list::is_numeric;
use super::problem::{Problem, excerpt};
use super::records::{Record, records};
use super::{Axis, is_name};

/// How many records decide the delimiter and the header.
const SAMPLE_RECORDS: usize = 30;

/// How well a delimiter fits. The fields are compared in this order.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Fit {
    /// The first record is one name, which the command uses. So it is not a title, whatever follows.
    is_used_column: bool,
    has_several_names: bool,
    median_width: usize,
    starts_with_one_name: bool,
    /// The number of records above the header.
    titles: usize,
}

fn fit(text: &str, delimiter: char, used: &[&str]) -> Fit {
    let sample = Vec::from_iter(records(text, delimiter).map_while(Result::ok).take(SAMPLE_RECORDS));
    let Some(first) = sample.first() else { return Fit::default() };
    let starts_with_one_name = first.width() == 1 && first.filled().all(is_name);
    if starts_with_one_name && first.filled().all(|name| used.contains(&name)) {
        return Fit { is_used_column: true, ..Fit::default() };
    }
    let widths = Vec::from_iter(sample.iter().map(Record::width));
    let median_width = *widths.clone().select_nth_unstable(widths.len() / 2).1;
    // The search ends at a record as wide as most, or a row could take the place of an invalid header.
    let latest = widths.iter().position(|width| *width >= median_width).unwrap_or_default();
    let is_title = |it: &&Record| it.width() == 1 && (it.line == first.line || !it.filled().all(is_name));
    let latest = latest.max(sample.iter().take_while(is_title).count());
    let header = sample.iter().take(latest + 1).position(|it| it.width() > 1 && it.filled().all(is_name));
    let titles = header.unwrap_or(if starts_with_one_name || median_width == 1 { 0 } else { latest });
    Fit { is_used_column: false, has_several_names: header.is_some(), median_width, starts_with_one_name, titles }
}

/// Excel's `sep=;`, and the text from the end of that line.
fn declared_delimiter(text: &str) -> Option<(char, &str)> {
    let (first, rest) = text.split_at(text.find('\n')?);
    let mut after = first.trim_start_matches('"').strip_prefix("sep=")?.chars();
    let delimiter = after.next()?;
    after.all(|c| [delimiter, '"', ' '].contains(&c)).then_some((delimiter, rest))
}

/// `used`: the variables that the command refers to.
pub fn parse(text: &str, used: &[&str]) -> Result<Axis, Problem> {
    if text.chars().all(|c| c.is_whitespace() || ",;".contains(c)) {
        return Err(Problem::Empty);
    }
    // The last of equals wins.
    let infer = || ['\t', ';', ','].into_iter().max_by_key(|delimiter| fit(text, *delimiter, used)).unwrap_or(',');
    let (delimiter, text) = declared_delimiter(text).unwrap_or_else(|| (infer(), text));
    let titles = fit(text, delimiter, used).titles;
    let mut rest = records(text, delimiter).skip(titles);
    let header = rest.next().ok_or(Problem::Empty)??;
    let mut axis = Axis::new(header.filled()).map_err(|problem| Problem::Header(Box::new(problem)).at(header.line))?;
    let mut lines = Vec::new();
    for record in rest {
        let record = record?;
        let line = record.line;
        axis.push(row(record, &header, delimiter).map_err(|problem| problem.at(line))?)?;
        lines.push(line);
    }
    let place = format!("line {} is the header ({})", header.line, excerpt(&axis.columns.join(", ")));
    let first = *lines.first().ok_or(Problem::OnlyHeader.at(header.line))?;
    if titles > 0 {
        axis.warnings.push(format!("{place}; the text above it is skipped as a title"));
    }
    let remedy = "make the column names the first line";
    if let Some(at) = header::heading_row(&axis, first > header.line + 1, used) {
        axis.warnings.push(format!("{place}, and line {} becomes a task; remove any title or row of units", lines[at]));
    } else if !header::is_confirmed(&axis, used) {
        if header::resembles_rows(&axis) {
            axis.warnings.push(format!("{place} and gets no task, but looks like the rows; if it is one, {remedy}"));
        } else {
            axis.unconfirmed = Some(format!("{place}; if that is a title or a row, {remedy}"));
        }
    }
    axis.warnings.extend(suspicious_rows(&axis.rows, &lines));
    Ok(axis)
}

fn row(record: Record, header: &Record, delimiter: char) -> Result<Vec<String>, Problem> {
    if record.filled().eq(header.filled()) {
        return Err(Problem::RepeatedHeader);
    }
    let (found, expected) = (record.fields.len(), header.fields.len());
    let is_named = |column: usize| !header.fields[column].text.trim().is_empty();
    if found > expected || (found..expected).any(is_named) {
        return Err(Problem::Ragged { found, expected, header: header.line, delimiter });
    }
    let mut values = Vec::new();
    for (column, field) in record.fields.into_iter().enumerate() {
        if is_named(column) {
            values.push(field.text);
        } else if !field.text.trim().is_empty() {
            return Err(Problem::Unnamed { column: column + 1, header: header.line });
        }
    }
    Ok(values)
}

/// Warns of the first decimal comma and the first row that may not be data. Changing either would be a guess.
fn suspicious_rows(rows: &[Vec<String>], lines: &[usize]) -> Vec<String> {
    let comma = rows.iter().zip(lines).find_map(|(row, line)| {
        let value = row.iter().find(|value| value.matches(',').count() == 1 && is_numeric(value, NUMBER_SIGNS))?;
        Some(format!("line {line}: {:?} is passed as text; if that is a decimal comma, write a point", excerpt(value)))
    });
    let is_note = |row: &[String]| row.len() > 1 && row[0].contains(' ') && row[1..].iter().all(String::is_empty);
    let is_total = |row: &[String]| ["total", "totals", "grand total"].contains(&row[0].to_lowercase().as_str());
    let footer = rows.iter().rposition(|row| !is_note(row) && !is_total(row)).map(|last| last + 1);
    let note = rows.iter().position(|row| row[0].starts_with('#') || is_total(row)).or(footer);
    let note = note.and_then(|at| lines.get(at));
    let note = note.map(|line| format!("line {line} becomes a task; remove it if it is a note or a total"));
    comma.into_iter().chain(note).collect()
}
