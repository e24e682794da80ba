//! Turns what tasks have written to their termination message into columns.

use std::collections::BTreeMap;
use std::fmt;

use proto::batch_v1::Job;
use proto::raftsman_v1::TaskValue;
use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

/// The column of outputs that are not flat JSON objects.
pub const TEXT_COLUMN: &str = "output";
/// The output columns of one Job.
pub const COLUMNS_MAX: usize = 64;

/// The outputs of all tasks of a Job.
#[derive(Clone, Debug, Default)]
pub struct Outputs {
    names: Vec<String>,
    by_index: BTreeMap<u32, Vec<TaskValue>>,
    warnings: Vec<String>,
}

impl Outputs {
    /// Parses `status.outputs`, which has at most 64 KiB.
    pub fn of(job: &Job) -> Outputs {
        let mut all = Outputs::default();
        let Some(status) = &job.status else { return all };
        let mut sorted = Vec::from_iter(status.outputs.iter().filter(|output| !output.text.is_empty()));
        sorted.sort_by_key(|output| output.index);
        let mut texts = Vec::new();
        let mut has_more_columns = false;
        for output in sorted {
            let index = output.index().cast_unsigned();
            let mut values = members(&output.text).unwrap_or_else(|| {
                texts.push(index);
                vec![TaskValue { name: TEXT_COLUMN.to_owned(), value: output.text.clone(), is_literal: false }]
            });
            for value in &values {
                if !all.names.contains(&value.name) {
                    has_more_columns |= all.names.len() == COLUMNS_MAX;
                    all.names.extend((all.names.len() < COLUMNS_MAX).then(|| value.name.clone()));
                }
            }
            values.retain(|value| all.names.contains(&value.name));
            all.by_index.insert(index, values);
        }
        if let Some(first) = texts.first() {
            all.warnings.push(format!(
                "the output of {} task(s), such as index {first}, is not a flat JSON object, so it is shown as text in the \
                 column \"{TEXT_COLUMN}\"; for a column per key, write an object such as {{\"loss\": 0.2}} to /dev/termination-log",
                texts.len()
            ));
        }
        if has_more_columns {
            all.warnings
                .push(format!("the outputs have more than {COLUMNS_MAX} keys; only the first {COLUMNS_MAX} are shown"));
        }
        if status.outputs_left_out > 0 {
            all.warnings.push(format!(
                "{} task(s) lack their output: a Job keeps 64 KiB of outputs, each UTF-8 text shorter than 4 KiB; collect larger \
                 results as files",
                status.outputs_left_out
            ));
        }
        all
    }

    /// In the order in which they first appear.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Empty if the task has no output.
    pub fn get(&self, index: u32) -> &[TaskValue] {
        self.by_index.get(&index).map_or(&[], Vec::as_slice)
    }

    /// Which outputs are missing or are not shown as columns.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// The members of a flat JSON object, without those that are null. Of a repeated key, the last counts.
fn members(text: &str) -> Option<Vec<TaskValue>> {
    let text = quote_non_finite(text);
    let mut json = serde_json::Deserializer::from_str(&text);
    let members = json.deserialize_map(Members).ok()?;
    json.end().ok()?;
    let mut values: Vec<TaskValue> = Vec::new();
    for (name, raw) in members {
        values.retain(|earlier| earlier.name != name);
        let value = match raw.get().as_bytes().first()? {
            b'{' | b'[' => return None,
            b'n' => continue,
            b'"' => serde_json::from_str(raw.get()).ok()?,
            _ => raw.get().to_owned(),
        };
        values.push(TaskValue { name, value, is_literal: !raw.get().starts_with('"') });
    }
    Some(values)
}

/// Python writes these numbers as bare words, which JSON does not allow. A diverged run must not lose its other columns.
fn quote_non_finite(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len());
    let mut rest = text;
    let mut is_in_string = false;
    let mut is_escaped = false;
    while let Some(character) = rest.chars().next() {
        let word = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| !is_in_string && rest.starts_with(word));
        match word {
            Some(word) => quoted.extend(["\"", word, "\""]),
            None => quoted.push(character),
        }
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        rest = &rest[word.map_or(character.len_utf8(), str::len)..];
    }
    quoted
}

/// Keeps the order of keys and the spelling of numbers, which `serde_json::Value` loses.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
