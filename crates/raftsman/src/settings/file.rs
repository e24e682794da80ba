//! Reads a TOML configuration file into settings that know their lines.

use std::io::Read;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

const MAX_BYTES: usize = 1 << 20;

/// One `key = value`.
#[derive(Debug, PartialEq)]
pub struct Setting {
    /// `None` at the top of the file.
    pub section: Option<String>,
    pub key: String,
    /// The text that the flag would be given, once for each item of a list.
    pub values: Vec<String>,
    pub line: usize,
}

#[derive(Debug, Default, PartialEq)]
pub struct File {
    /// The name and the line of each section, including empty ones.
    pub sections: Vec<(String, usize)>,
    /// In the order of their lines.
    pub settings: Vec<Setting>,
}

/// A problem at a line of the file.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Error {
    pub line: usize,
    pub message: String,
}

pub fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_BYTES {
        return Err(std::io::Error::other(format!("it is larger than {} MiB", MAX_BYTES >> 20)));
    }
    Ok(bytes)
}

pub fn parse(bytes: &[u8]) -> Result<File, Error> {
    let parsed = text_file::decode(bytes).parse(parse_text);
    parsed.map_err(|error| Error { line: error.line, message: error.problem.to_string() })?
}

fn parse_text(text: &str) -> Result<File, Error> {
    let newlines: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line_at = |offset: usize| newlines.partition_point(|newline| *newline < offset) + 1;
    let table = DeTable::parse(text).map_err(|error| Error {
        line: line_at(error.span().map_or(0, |span| span.start)),
        message: format!("{}; correct the file", error.message()),
    })?;
    let setting = |section: Option<&str>, key: &Spanned<_>, value: &Spanned<DeValue<'_>>| {
        let line = line_at(key.span().start);
        let key = ToString::to_string(key.get_ref());
        let mut values = Vec::new();
        match texts(value.get_ref(), &mut values) {
            Ok(()) => Ok(Setting { section: section.map(str::to_owned), key, values, line }),
            Err(found) => {
                let message =
                    format!("{key} must be a string, an integer, a boolean or a list of these, not a {found}");
                Err(Error { line, message })
            }
        }
    };
    let mut file = File::default();
    for (name, value) in table.get_ref() {
        let Some(section) = value.get_ref().as_table() else {
            file.settings.push(setting(None, name, value)?);
            continue;
        };
        file.sections.push((name.get_ref().to_string(), line_at(name.span().start)));
        for (key, value) in section {
            file.settings.push(setting(Some(name.get_ref()), key, value)?);
        }
    }
    file.settings.sort_by_key(|setting| setting.line);
    Ok(file)
}

/// Appends the texts of `value`, or returns the name of a type that no flag takes.
fn texts(value: &DeValue<'_>, values: &mut Vec<String>) -> Result<(), &'static str> {
    match value {
        DeValue::String(text) => values.push(text.to_string()),
        DeValue::Boolean(flag) => values.push(flag.to_string()),
        DeValue::Integer(integer) => {
            let number = i64::from_str_radix(integer.as_str(), integer.radix()).map_err(|_| "number beyond 64 bits")?;
            values.push(number.to_string());
        }
        DeValue::Array(items) => items.iter().try_for_each(|item| texts(item.get_ref(), values))?,
        other => return Err(other.type_str()),
    }
    Ok(())
}
