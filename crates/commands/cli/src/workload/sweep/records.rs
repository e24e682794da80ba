//! Splits text into fields, with the quoting of RFC 4180.
//!
//! The `csv` crate accepts an unclosed quote, which merges rows, and does not report whether a field was quoted.

use api::parameters::ROWS_MAX;

use super::problem::Problem;

pub struct Field {
    /// Without the whitespace outside of quotes.
    pub text: String,
    pub is_quoted: bool,
}

pub struct Record {
    pub line: usize,
    pub fields: Vec<Field>,
}

impl Record {
    /// The fields that are not blank, trimmed.
    pub fn filled(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| field.text.trim()).filter(|text| !text.is_empty())
    }

    pub fn width(&self) -> usize {
        self.filled().count()
    }
}

/// The records that are not blank. Stop at the first error.
pub fn records(mut text: &str, delimiter: char) -> impl Iterator<Item = Result<Record, Problem>> {
    let mut next_line = 1;
    let all = std::iter::from_fn(move || {
        let (before, line) = (Some(text).filter(|text| !text.is_empty())?, next_line);
        let fields = take_record(&mut text, delimiter);
        next_line += before[..before.len() - text.len()].matches('\n').count();
        Some(fields.map(|fields| Record { line, fields }).map_err(|problem| problem.at(line)))
    });
    all.filter(|record| !record.as_ref().is_ok_and(|record| record.width() == 0))
}

/// Removes the first record from `text`.
pub fn take_record(text: &mut &str, delimiter: char) -> Result<Vec<Field>, Problem> {
    let (mut fields, ends) = (Vec::new(), [delimiter, '\n']);
    let is_padding = |c: char| c.is_whitespace() && !ends.contains(&c);
    // The values of --each are one record.
    while fields.len() < ROWS_MAX {
        let mut rest = text.trim_start_matches(is_padding);
        let mut quoted = Vec::new();
        while let Some(opened) = rest.strip_prefix('"') {
            let (part, after) = opened.split_once('"').ok_or(Problem::Quote)?;
            quoted.push(part);
            rest = after;
        }
        let (plain, rest) = rest.split_at(rest.find(ends).unwrap_or(rest.len()));
        fields.push(match plain.trim_end() {
            plain if quoted.is_empty() => Field { text: plain.to_owned(), is_quoted: false },
            "" => Field { text: quoted.join("\""), is_quoted: true },
            _ => return Err(Problem::Quote),
        });
        *text = rest.strip_prefix(ends).unwrap_or(rest);
        if !rest.starts_with(delimiter) {
            return Ok(fields);
        }
    }
    Err(Problem::TooManyColumns)
}
