//! The table of parameters that a container's `envUpload` names. Row N is the environment of completion index N.
//!
//! ```text
//!  0.jsonl   {"LR":"0.1","SEED":"1"}     indexes 0 to 999, one line each
//!            {"LR":"0.1","SEED":"2"}
//!  1.jsonl   ...                         indexes 1000 to 1999
//! ```

use std::fmt;
use std::io::{self, BufRead, Read};

use proto::core_v1::{PodSpec, PodTemplateSpec};
use serde::de::{MapAccess, Visitor};
use serde::{Deserializer, Serializer};

use crate::{meta, names, text};

/// The annotation of a Pod template that lists the table's columns, separated by commas.
pub const ANNOTATION: &str = "raftsman.io/parameters";
/// The rows of each file but the last.
pub const ROWS_PER_FILE: usize = 1000;
/// The rows of a table.
pub const ROWS_MAX: usize = 100_000;
/// The columns of a table.
pub const COLUMNS_MAX: usize = 256;
/// An encoded row, with its newline.
pub const ROW_BYTES_MAX: usize = 64 << 10;
/// An encoded table.
pub const TABLE_BYTES_MAX: usize = 256 << 20;

const DESCRIBED_VALUE_BYTES: usize = 60;
const DESCRIPTION_BYTES: usize = 160;

/// Names and values, in the order of the columns.
pub type Row = Vec<(String, String)>;
/// The names and contents of a table's files.
pub type Files = Vec<(String, Vec<u8>)>;

/// Why a row cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The table ends before the row.
    #[error("the table has no such row")]
    Missing,
    /// See [`ROW_BYTES_MAX`].
    #[error("a row is longer than {} KiB", ROW_BYTES_MAX >> 10)]
    RowTooLong,
    /// See [`COLUMNS_MAX`].
    #[error("the row has more than {COLUMNS_MAX} columns")]
    TooManyColumns,
    /// See [`ROWS_MAX`] and [`TABLE_BYTES_MAX`].
    #[error("the table has more than {ROWS_MAX} rows or {} MiB", TABLE_BYTES_MAX >> 20)]
    TableTooLarge,
    /// No variable can have this column's name.
    #[error("the column \"{}\" is repeated or is not a valid variable name", text::line(.0, 100))]
    Name(String),
    /// No variable can have this column's value.
    #[error("the value of {0:.100} contains a NUL byte")]
    Nul(String),
    /// The position in the line at which parsing failed.
    #[error("the row is not a JSON object whose values are strings (at byte {0})")]
    Syntax(usize),
    /// The file is unreadable.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The digest of the Pod's table: that of the first container with one.
pub fn upload(spec: &PodSpec) -> Option<&str> {
    uploads(spec).next()
}

/// The digests of the tables of all containers.
pub(crate) fn uploads(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let containers = spec.containers.iter().chain(&spec.init_containers);
    containers.map(|container| container.env_upload.as_str()).filter(|digest| !digest.is_empty())
}

/// The columns that [`ANNOTATION`] lists.
pub fn columns(template: &PodTemplateSpec) -> Vec<String> {
    let listed = template.metadata.as_ref().and_then(|metadata| metadata.annotations.get(ANNOTATION));
    listed.iter().flat_map(|list| list.split(',')).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The name of the file that holds the row of an index.
pub fn file_of(index: usize) -> String {
    format!("{}.jsonl", index / ROWS_PER_FILE)
}

/// A row as a line, with its newline.
pub fn encode_row(row: &[(String, String)]) -> Result<Vec<u8>, Error> {
    check(row)?;
    let (mut line, pairs) = (Vec::new(), row.iter().map(|(name, value)| (name, value)));
    serde_json::Serializer::new(&mut line).collect_map(pairs).map_err(io::Error::from)?;
    line.push(b'\n');
    if line.len() > ROW_BYTES_MAX { Err(Error::RowTooLong) } else { Ok(line) }
}

/// Encodes a table. An error comes with the index of its row.
pub fn encode(rows: impl IntoIterator<Item = Row>) -> Result<Files, (usize, Error)> {
    let (mut files, mut bytes) = (Files::new(), 0);
    for (index, row) in rows.into_iter().enumerate() {
        let line = encode_row(&row).map_err(|error| (index, error))?;
        bytes += line.len();
        if index >= ROWS_MAX || bytes > TABLE_BYTES_MAX {
            return Err((index, Error::TableTooLarge));
        }
        match files.get_mut(index / ROWS_PER_FILE) {
            Some((_, contents)) => contents.extend(line),
            None => files.push((file_of(index), line)),
        }
    }
    Ok(files)
}

/// The row of an index, from the file that [`file_of`] names.
pub fn row(file: impl BufRead, index: usize) -> Result<Row, Error> {
    let mut lines = lines(file);
    lines.by_ref().take(index % ROWS_PER_FILE).try_for_each(|line| line.map(drop))?;
    decode_row(&lines.next().ok_or(Error::Missing)??)
}

/// A short printable line such as `LR=0.01 SEED=3`. A long value loses its middle, because paths differ at their end.
pub fn describe(row: &[(String, String)]) -> String {
    let pairs = row.iter().map(|(name, value)| {
        let quote = if value.is_empty() || value.contains(' ') { "\"" } else { "" };
        let mut shown = value.clone();
        if value.len() > DESCRIBED_VALUE_BYTES {
            let [from, to] = [DESCRIBED_VALUE_BYTES / 3, value.len() - DESCRIBED_VALUE_BYTES / 2];
            shown.replace_range(meta::cut(value, from).len()..meta::cut(value, to).len(), "...");
        }
        format!("{name}={quote}{}{quote}", text::printable(&shown))
    });
    text::line(&Vec::from_iter(pairs).join(" "), DESCRIPTION_BYTES)
}

fn lines(mut file: impl BufRead) -> impl Iterator<Item = Result<Vec<u8>, Error>> {
    (0..ROWS_PER_FILE).map_while(move |_| {
        let mut line = Vec::new();
        match file.by_ref().take(ROW_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line) {
            Ok(0) => None,
            Ok(1..=ROW_BYTES_MAX) => Some(Ok(line)),
            Ok(_) => Some(Err(Error::RowTooLong)),
            Err(error) => Some(Err(error.into())),
        }
    })
}

fn decode_row(line: &[u8]) -> Result<Row, Error> {
    let mut json = serde_json::Deserializer::from_slice(line.trim_ascii_end());
    let parsed = json.deserialize_map(Ordered).and_then(|row| json.end().map(|()| row));
    let row = parsed.map_err(|error| Error::Syntax(error.column()))?;
    check(&row).map(|()| row)
}

fn check(row: &[(String, String)]) -> Result<(), Error> {
    if row.len() > COLUMNS_MAX {
        return Err(Error::TooManyColumns);
    }
    let mut seen = std::collections::BTreeSet::new();
    for (name, value) in row {
        if !names::env_var(name).is_empty() || !seen.insert(name) {
            return Err(Error::Name(name.clone()));
        }
        if value.contains('\0') {
            return Err(Error::Nul(name.clone()));
        }
    }
    Ok(())
}

/// Keeps the order of an object's keys, which `serde_json::Map` loses.
struct Ordered;

impl<'de> Visitor<'de> for Ordered {
    type Value = Row;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Row, A::Error> {
        std::iter::from_fn(|| map.next_entry::<String, String>().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(all: &[(&str, &str)]) -> Row {
        all.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn every_index_gets_its_row_back_as_text_and_in_order() {
        let of = |index: usize| pairs(&[("Z", &format!("{index:05}")), ("A", "$$ \"é\"\n$(Z)")]);
        let files = encode((0..=ROWS_PER_FILE).map(of)).unwrap();
        assert_eq!([files[0].0.as_str(), files[1].0.as_str()], ["0.jsonl", "1.jsonl"]);
        assert!(
            files
                .iter()
                .flat_map(|file| lines(&file.1[..]))
                .map(|line| decode_row(&line.unwrap()).unwrap())
                .eq((0..=1000).map(of))
        );
        assert_eq!(row(&files[0].1[..], 999).unwrap(), of(999));
        assert_eq!(row(&files[1].1[..], 1000).unwrap(), of(1000));
        assert!(matches!(row(&files[1].1[..], 1001), Err(Error::Missing)));
        assert!(matches!(encode(std::iter::repeat(Row::new())), Err((ROWS_MAX, Error::TableTooLarge))));
    }

    #[test]
    fn a_malformed_row_is_rejected_and_never_shifts_later_ones() {
        for (line, why) in [
            (r#"{"A":7}"#, "strings"),
            ("\n{}", "JSON object"),
            ("{} {}", "JSON object"),
            (r#"{"A":"","A":""}"#, "repeated"),
            (r#"{"A=B":""}"#, "variable name"),
            (r#"{"A":"\u0000"}"#, "NUL"),
        ] {
            assert!(row(line.as_bytes(), 0).unwrap_err().to_string().contains(why), "{line}");
        }
        assert_eq!(row(&b"\n{\"A\":\"\"}\r\n"[..], 1).unwrap(), pairs(&[("A", "")]));
        assert!(matches!(row((" ".repeat(ROW_BYTES_MAX + 1) + "{}").as_bytes(), 1), Err(Error::RowTooLong)));
        let long = |bytes| encode_row(&pairs(&[("A", &"x".repeat(bytes))]));
        assert!(row(&long(ROW_BYTES_MAX - 9).unwrap()[..], 0).is_ok() && long(ROW_BYTES_MAX - 8).is_err());
    }

    #[test]
    fn a_description_is_short_and_printable() {
        assert_eq!(describe(&pairs(&[("LR", "0.01"), ("B", "a b\n\x1b"), ("C", "")])), r#"LR=0.01 B="a b\n\x1b" C="""#);
        let long = describe(&pairs(&[("FILE", &("日".repeat(500) + "/17.wav")), ("SEED", "3")]));
        assert!(long.len() < 80 && long.ends_with("/17.wav SEED=3"), "{long}");
    }
}
