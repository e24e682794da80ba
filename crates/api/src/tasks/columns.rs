//! The columns of the task table: how they are named, and how their values sort and match.

use std::cmp::Ordering;

use proto::raftsman_v1::{Task, TaskValue};

use super::attempts::current;
use super::states::State;
use crate::text;

/// The prefix that selects a parameter whose name is also that of another column.
pub const PARAMETER: &str = "parameter.";
/// The same for an output.
pub const OUTPUT: &str = "output.";

const BUILT_IN: [(&str, Column); 9] = [
    ("index", Column::Index),
    ("state", Column::State),
    ("attempts", Column::Attempts),
    ("node", Column::Node),
    ("duration", Column::Duration),
    ("cpu", Column::Cpu),
    ("memory", Column::Memory),
    ("silent", Column::Silent),
    ("cause", Column::Cause),
];

/// A column by which tasks can be sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Column {
    /// The completion index.
    Index,
    /// In the order of [`State::ALL`].
    State,
    /// The number of attempts.
    Attempts,
    /// The node of the current attempt.
    Node,
    /// Its run time.
    Duration,
    /// Its share of the CPU request.
    Cpu,
    /// Its peak memory.
    Memory,
    /// The time since its last output.
    Silent,
    /// Why the task has not succeeded.
    Cause,
    /// The parameter of this name.
    Parameter(String),
    /// The output of this name.
    Output(String),
}

/// A name that no column has.
#[derive(Debug, thiserror::Error)]
#[error("there is no column \"{}\"; choose one of: {}", text::line(.name, 100), text::line(&.known.join(", "), 1000))]
pub struct UnknownColumn {
    name: String,
    known: Vec<String>,
}

impl Column {
    /// A built-in column in lower case, or a parameter or output with its prefix.
    pub fn qualified(name: &str) -> Option<Column> {
        let built_in = BUILT_IN.into_iter().find(|(known, _)| *known == name).map(|(_, column)| column);
        built_in
            .or_else(|| Some(Column::Parameter(name.strip_prefix(PARAMETER)?.to_owned())))
            .or_else(|| Some(Column::Output(name.strip_prefix(OUTPUT)?.to_owned())))
    }

    /// The column that a user means, given the names of the Job's parameters and outputs.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(name: &str, parameters: &[String], outputs: &[String]) -> Result<Column, UnknownColumn> {
        let exists = |column: &Column| match column {
            Column::Parameter(name) => parameters.contains(name),
            Column::Output(name) => outputs.contains(name),
            _ => true,
        };
        let candidates = [
            Column::qualified(name),
            Some(Column::Parameter(name.to_owned())),
            Some(Column::Output(name.to_owned())),
            Column::qualified(&name.to_lowercase()),
        ];
        candidates.into_iter().flatten().find(exists).ok_or_else(|| {
            let built_in = BUILT_IN.into_iter().map(|(name, _)| name.to_owned());
            UnknownColumn { name: name.to_owned(), known: built_in.chain([parameters, outputs].concat()).collect() }
        })
    }

    /// Whether its values come from the attempts of tasks.
    pub fn needs_attempts(&self) -> bool {
        !matches!(self, Column::Index | Column::State | Column::Parameter(_) | Column::Output(_))
    }

    /// The value of a task in this column.
    pub fn value(&self, task: &Task) -> Value {
        let number = |number: Option<i64>| number.map_or(Value::Missing, |number| Value::Number(number as f64));
        let words = |text: &str| if text.is_empty() { Value::Missing } else { Value::Text(text.to_owned()) };
        let attempt = current(task);
        match self {
            Column::Index => number(Some(task.index.into())),
            Column::State => number(task.state.parse::<State>().ok().map(|state| state as i64)),
            Column::Attempts => number(i64::try_from(task.attempts.len()).ok().filter(|count| *count > 0)),
            Column::Node => words(attempt.map_or("", |attempt| &attempt.node)),
            Column::Duration => number(attempt.and_then(|attempt| attempt.duration_seconds)),
            Column::Cpu => number(attempt.and_then(|attempt| attempt.cpu_percent)),
            Column::Memory => number(attempt.and_then(|attempt| attempt.peak_memory_bytes)),
            Column::Silent => number(attempt.and_then(|attempt| attempt.silent_seconds)),
            Column::Cause => words(&task.cause),
            Column::Parameter(name) => Value::parse(named(&task.parameters, name).unwrap_or_default()),
            Column::Output(name) => Value::parse(named(&task.outputs, name).unwrap_or_default()),
        }
    }
}

/// The value with this name.
pub fn named<'a>(values: &'a [TaskValue], name: &str) -> Option<&'a str> {
    values.iter().find(|value| value.name == name).map(|value| value.value.as_str())
}

/// What a cell is sorted by.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Never NaN.
    Number(f64),
    /// Anything else that is not empty.
    Text(String),
    /// Unknown, empty or NaN.
    Missing,
}

impl Value {
    /// The value of a parameter or an output.
    pub fn parse(text: &str) -> Value {
        match text.trim().parse::<f64>() {
            Ok(number) if number.is_nan() => Value::Missing,
            Ok(number) => Value::Number(number),
            Err(_) if text.is_empty() => Value::Missing,
            Err(_) => Value::Text(text.to_owned()),
        }
    }

    /// Numbers come before text, and missing values last, in both directions.
    pub fn compare(&self, other: &Value, is_descending: bool) -> Ordering {
        let direction = |order: Ordering| if is_descending { order.reverse() } else { order };
        match (self, other) {
            (Value::Number(one), Value::Number(other)) => direction(one.total_cmp(other)),
            (Value::Text(one), Value::Text(other)) => direction(one.cmp(other)),
            (Value::Missing, Value::Missing) => Ordering::Equal,
            (Value::Number(_), _) | (_, Value::Missing) => Ordering::Less,
            (_, Value::Number(_)) | (Value::Missing, _) => Ordering::Greater,
        }
    }
}

/// Sorts rows by a column. Equal rows keep their order.
pub fn sort(tasks: Vec<Task>, column: &Column, is_descending: bool) -> Vec<Task> {
    let mut keyed: Vec<(Value, Box<Task>)> = tasks.into_iter().map(|task| (column.value(&task), task.into())).collect();
    keyed.sort_by(|(one, _), (other, _)| one.compare(other, is_descending));
    keyed.into_iter().map(|(_, task)| *task).collect()
}

/// Words that a task must all match, ignoring case.
///
/// `NAME=VALUE` matches a parameter or output with that value, and `node=` and `cause=` match a part of those columns. Any other
/// word matches a part of any parameter or output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter(Vec<String>);

impl Filter {
    /// The filter of these words.
    pub fn new(words: &[String]) -> Filter {
        Filter(words.iter().map(|word| word.to_lowercase()).collect())
    }

    /// Whether it matches every task.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it reads columns that come from the attempts of tasks.
    pub fn needs_attempts(&self) -> bool {
        self.0.iter().any(|word| word.starts_with("node=") || word.starts_with("cause="))
    }

    /// Whether the task matches all words.
    pub fn matches(&self, task: &Task) -> bool {
        let values = || task.parameters.iter().chain(&task.outputs);
        let contains = |text: &str, part: &str| text.to_lowercase().contains(part);
        self.0.iter().all(|word| match word.split_once('=') {
            Some(("node", part)) if current(task).is_some_and(|attempt| contains(&attempt.node, part)) => true,
            Some(("cause", part)) if !task.cause.is_empty() && contains(&task.cause, part) => true,
            Some((name, wanted)) => {
                values().any(|value| value.name.to_lowercase() == name && is_same(&value.value, wanted))
            }
            None => values().any(|value| contains(&value.value, word)),
        })
    }
}

/// `0.001` is the same as `1e-3`.
fn is_same(value: &str, wanted: &str) -> bool {
    let number = Value::parse(wanted);
    value.to_lowercase() == wanted || (matches!(number, Value::Number(_)) && number == Value::parse(value))
}
