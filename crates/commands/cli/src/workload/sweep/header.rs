//! Signs that a table's first line is a title or a row, although it is a valid header. None is proof, so they only cause warnings.

use super::list::is_numeric;
use super::{Axis, is_name};

pub const NUMBER_SIGNS: &str = "+-.,eE% \u{a0}\u{202f}";
/// How many rows are searched for the real header.
const HEADING_ROWS: usize = 5;
/// Words that end the name of a column far more often than a value.
const COLUMN_WORDS: &str = "city country dataset file filename id label method model name path sample seed subject url";

/// The row that may hold units, or the real header below a title. `used`: the variables that the command refers to.
pub fn heading_row(axis: &Axis, follows_gap: bool, used: &[&str]) -> Option<usize> {
    let (first, others) = axis.rows.split_first()?;
    let tops = |at: usize, test: &dyn Fn(&str) -> bool| !others.is_empty() && others.iter().all(|row| test(&row[at]));
    let has_units = (0..first.len()).any(|at| !first[at].is_empty() && tops(at, &is_number));
    if has_units && !first.iter().any(|value| is_number(value)) {
        return Some(0);
    }
    let is_column = |name: &str| axis.columns.iter().any(|column| column == name);
    let is_missed = |value: &String| used.iter().any(|name| name.eq_ignore_ascii_case(value) && !is_column(name));
    let may_be_title = !is_confirmed(axis, used);
    let top = &axis.columns[0];
    let may_top_values = may_be_title && first.len() == 1 && !is_column_word(top);
    // `variant` above `baseline`, `v1` and `v2` is a header, but `Cohort` or `samples` above `run`, `s1` and `s2` may not be.
    let reads_as_title = top.ends_with(['s', 'S']) || shape(top).starts_with(&['A', 'a']);
    axis.rows.iter().take(HEADING_ROWS).enumerate().position(|(at, row)| {
        let below = || axis.rows[at + 1..].iter().map(|row| &row[0]);
        let stands_out = |test: fn(&str) -> bool| test(&row[0]) && below().len() > 1 && !below().any(|it| test(it));
        let is_heading = (at == 0 && follows_gap)
            || ((at == 0 || may_be_title) && row.iter().any(is_missed))
            || (may_top_values && at < 2 && stands_out(is_column_word))
            || (may_top_values && reads_as_title && at == 0 && (stands_out(is_word) || stands_out(is_name)));
        is_heading && row.iter().all(|value| is_name(value))
    })
}

/// Whether the command uses a column, or one holds only numbers, or has a name such as `id` that none of its values has.
pub fn is_confirmed(Axis { columns, rows, .. }: &Axis, used: &[&str]) -> bool {
    columns.iter().enumerate().any(|(at, name)| {
        let values = || rows.iter().map(|row| row[at].as_str());
        used.contains(&name.as_str())
            || values().all(is_number)
            || (is_column_word(name) && !values().any(is_column_word))
    })
}

/// Whether a name recurs in its column, or belongs to a series with its values.
pub fn resembles_rows(Axis { columns, rows, .. }: &Axis) -> bool {
    columns.iter().enumerate().any(|(at, name)| {
        let (values, own) = (|| rows.iter().map(|row| row[at].as_str()), shape(name));
        // Such as `sampleA` and `sampleB`. A name is ASCII.
        let stem = &name[..name.len() - 1];
        let is_sibling = |value: &str| !stem.is_empty() && value.len() == name.len() && value.starts_with(stem);
        values().any(|value| value == name || is_sibling(value))
            || (!is_word(name) && values().filter(|value| shape(value) == own).count() * 2 >= rows.len())
    })
}

/// `a0_a` for `run12_left`.
fn shape(text: &str) -> Vec<char> {
    let mut classes = Vec::from_iter(text.chars().map(|c| match c {
        '0'..='9' => '0',
        c if c.is_uppercase() => 'A',
        c if c.is_alphabetic() => 'a',
        c => c,
    }));
    classes.dedup();
    classes
}

fn is_number(text: &str) -> bool {
    is_numeric(text, NUMBER_SIGNS)
}

fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_alphabetic() || c == '_')
}

fn is_column_word(text: &str) -> bool {
    COLUMN_WORDS.split(' ').any(|word| text.rsplit('_').next().is_some_and(|last| last.eq_ignore_ascii_case(word)))
}
