//! Formats tasks as a table, as CSV and as JSON.

use api::tasks::attempts;
use api::tasks::columns::named;
use api::{text, time};
use chrono::TimeDelta;
use proto::raftsman_v1::{ListTasksResponse, Task, TaskAttempt, TaskValue};
use serde_json::{Map, Value, json};

use crate::files::task_list::cell;
use crate::print::Table;

const UNKNOWN: &str = "-";
/// Of a parameter or an output in the table. CSV and JSON have the whole value.
const CELL_BYTES_MAX: usize = 60;
/// The fields of CSV, each with its key in JSON.
const FIELDS: [(&str, &str); 18] = [
    ("index", "index"),
    ("state", "state"),
    ("cause", "cause"),
    ("attempts", "attempts"),
    ("job", "job"),
    ("pod", "pod"),
    ("node", "node"),
    ("exit_code", "exitCode"),
    ("restarts", "restarts"),
    ("started_at", "startedAt"),
    ("finished_at", "finishedAt"),
    ("duration_seconds", "durationSeconds"),
    ("cpu_milliseconds", "cpuMilliseconds"),
    ("cpu_request_millicores", "cpuRequestMillicores"),
    ("cpu_percent", "cpuPercent"),
    ("peak_memory_bytes", "peakMemoryBytes"),
    ("memory_request_bytes", "memoryRequestBytes"),
    ("silent_seconds", "silentSeconds"),
];

#[derive(Default)]
pub struct Sheet {
    pub rows: Vec<Task>,
    pub parameters: Vec<String>,
    pub outputs: Vec<String>,
    is_per_attempt: bool,
    /// The header that was printed last.
    header: Vec<String>,
}

impl Sheet {
    pub fn new(is_per_attempt: bool) -> Sheet {
        Sheet { is_per_attempt, ..Sheet::default() }
    }

    pub fn add(&mut self, page: ListTasksResponse) {
        for (known, names) in [(&mut self.parameters, page.parameter_names), (&mut self.outputs, page.output_names)] {
            let new = Vec::from_iter(names.into_iter().filter(|name| !known.contains(name)));
            known.extend(new);
        }
        if self.is_per_attempt {
            self.rows.extend(page.tasks.into_iter().flat_map(attempts::split));
        } else {
            self.rows.extend(page.tasks);
        }
    }

    pub fn has_printed(&self) -> bool {
        !self.header.is_empty()
    }

    /// The parameters and then the outputs of a row, by column.
    fn values<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a str> {
        let parameters = self.parameters.iter().map(|name| named(&task.parameters, name));
        parameters.chain(self.outputs.iter().map(|name| named(&task.outputs, name))).map(Option::unwrap_or_default)
    }

    /// Removes the rows and renders them. The header is repeated only if the columns have changed.
    pub fn take_table(&mut self) -> String {
        let rows = std::mem::take(&mut self.rows);
        if rows.is_empty() {
            return String::new();
        }
        let own: &[&str] = if self.is_per_attempt {
            &["INDEX", "STATE", "POD", "NODE", "DURATION", "CPU", "MEMORY", "REQUEST", "SILENT"]
        } else {
            &["INDEX", "STATE", "ATTEMPTS", "NODE", "DURATION", "CPU", "MEMORY", "SILENT"]
        };
        let names = self.parameters.iter().chain(&self.outputs).map(|name| shown(name));
        let mut header = Vec::from_iter(own.iter().map(|title| (*title).to_owned()).chain(names));
        let has_causes = rows.iter().any(|task| !task.cause.is_empty()) || self.header.len() > header.len();
        header.extend(has_causes.then(|| "CAUSE".to_owned()));
        let mut table = Table::new(&Vec::from_iter(header.iter().map(String::as_str)));
        for task in &rows {
            let cause = has_causes.then(|| if task.cause.is_empty() { UNKNOWN.to_owned() } else { task.cause.clone() });
            table.row(self.own_cells(task).into_iter().chain(self.values(task).map(shown)).chain(cause));
        }
        let text = table.render();
        let is_repeated = header == self.header;
        self.header = header;
        text.split_once('\n').filter(|_| is_repeated).map_or(text.as_str(), |(_, rows)| rows).to_owned()
    }

    fn own_cells(&self, task: &Task) -> Vec<String> {
        let unknown = TaskAttempt::default();
        let attempt = attempts::current(task).unwrap_or(&unknown);
        let duration = |seconds: Option<i64>| seconds.and_then(TimeDelta::try_seconds).map(api::duration::human);
        let count = Some(task.attempts.len()).filter(|count| *count > 0).map(|count| count.to_string());
        let mut cells = vec![
            Some(task.index.to_string()),
            Some(task.state.clone()),
            if self.is_per_attempt { Some(attempt.pod.clone()) } else { count },
            Some(attempt.node.clone()),
            duration(attempt.duration_seconds),
            attempt.cpu_percent.map(|percent| format!("{percent}%")),
            attempt.peak_memory_bytes.map(memory),
        ];
        cells.extend(self.is_per_attempt.then(|| attempt.memory_request_bytes.map(memory)));
        cells.push(duration(attempt.silent_seconds));
        cells
            .into_iter()
            .map(|cell| cell.filter(|cell| !cell.is_empty()).unwrap_or_else(|| UNKNOWN.to_owned()))
            .collect()
    }

    /// The parameters keep their names. Other columns avoid them in any case, because SQL and spreadsheets ignore case.
    pub fn csv(&self) -> String {
        let mut taken = self.parameters.clone();
        let mut distinct = |name: &str, prefix: &str| {
            let mut name = name.to_owned();
            while taken.iter().any(|other| other.eq_ignore_ascii_case(&name)) {
                name.insert_str(0, prefix);
            }
            taken.push(name.clone());
            name
        };
        let outputs = Vec::from_iter(self.outputs.iter().map(|name| distinct(name, "output_")));
        let own = FIELDS.map(|(name, _)| distinct(name, "task_"));
        let header = own.iter().chain(&self.parameters).chain(&outputs);
        let mut text = Vec::from_iter(header.map(|name| cell(name))).join(",") + "\n";
        for task in &self.rows {
            let own = fields(task).map(|value| match value {
                Value::Null => String::new(),
                Value::String(text) => text,
                number => number.to_string(),
            });
            text += &Vec::from_iter(own.iter().map(String::as_str).chain(self.values(task)).map(cell)).join(",");
            text.push('\n');
        }
        text
    }

    /// An array of objects in which every key is present.
    pub fn json(&self) -> Value {
        let object =
            |values: &[TaskValue]| values.iter().map(|value| (value.name.clone(), scalar(value))).collect::<Value>();
        let row = |task: &Task| {
            let mut row: Map<String, Value> =
                FIELDS.iter().map(|(_, key)| (*key).to_owned()).zip(fields(task)).collect();
            row.insert("parameters".to_owned(), object(&task.parameters));
            row.insert("outputs".to_owned(), object(&task.outputs));
            Value::Object(row)
        };
        self.rows.iter().map(row).collect()
    }
}

/// The values of [`FIELDS`].
fn fields(task: &Task) -> [Value; 18] {
    let attempt = attempts::current(task);
    let of = |field: fn(&TaskAttempt) -> Value| attempt.map_or(Value::Null, field);
    [
        json!(task.index),
        json!(task.state),
        json!(task.cause),
        json!(Some(task.attempts.len()).filter(|count| *count > 0)),
        of(|attempt| json!(attempt.job)),
        of(|attempt| json!(attempt.pod)),
        of(|attempt| json!(attempt.node)),
        of(|attempt| json!(attempt.exit_code)),
        of(|attempt| json!(attempt.restarts)),
        of(|attempt| json!(time::opt(&attempt.started_at).map(time::rfc3339))),
        of(|attempt| json!(time::opt(&attempt.finished_at).map(time::rfc3339))),
        of(|attempt| json!(attempt.duration_seconds)),
        of(|attempt| json!(attempt.cpu_milliseconds)),
        of(|attempt| json!(attempt.cpu_request_millicores)),
        of(|attempt| json!(attempt.cpu_percent)),
        of(|attempt| json!(attempt.peak_memory_bytes)),
        of(|attempt| json!(attempt.memory_request_bytes)),
        of(|attempt| json!(attempt.silent_seconds)),
    ]
}

/// The value as the task wrote it. An integer beyond 64 bits becomes a string, because it would lose digits.
fn scalar(TaskValue { value: text, is_literal, .. }: &TaskValue) -> Value {
    let is_exact = |value: &Value| {
        value.is_boolean() || (value.is_number() && (!value.is_f64() || text.contains(['.', 'e', 'E'])))
    };
    serde_json::from_str(text).ok().filter(|value| *is_literal && is_exact(value)).unwrap_or_else(|| json!(text))
}

fn shown(value: &str) -> String {
    Some(text::line(value, CELL_BYTES_MAX)).filter(|line| !line.is_empty()).unwrap_or_else(|| UNKNOWN.to_owned())
}

/// Such as `436Ki` or `1.2Gi`.
fn memory(bytes: i64) -> String {
    let power = (bytes.max(1).ilog2() / 10).clamp(1, 4);
    let amount = bytes as f64 / f64::from(1024_u32).powi(power.cast_signed());
    let number = format!("{amount:.*}", usize::from(amount < 10.0));
    format!("{}{}", number.strip_suffix(".0").unwrap_or(&number), ["Ki", "Mi", "Gi", "Ti"][power as usize - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sheet() -> Sheet {
        let value = |name: &str, value: &str| TaskValue { name: name.into(), value: value.into(), is_literal: true };
        let attempt = TaskAttempt { state: "succeeded".into(), duration_seconds: Some(250), ..TaskAttempt::default() };
        let task = Task {
            state: "succeeded".into(),
            attempts: vec![attempt],
            parameters: vec![value("NODE", "=1+1"), value("x", "\x1b[2J")],
            outputs: vec![value("x", "-0.5"), value("id", "123456789012345678901234")],
            ..Task::default()
        };
        let mut sheet = Sheet::new(false);
        sheet.add(ListTasksResponse {
            parameter_names: vec!["NODE".into(), "x".into()],
            output_names: vec!["x".into(), "id".into()],
            tasks: vec![task],
            ..ListTasksResponse::default()
        });
        sheet
    }

    #[test]
    fn the_table_escapes_control_characters_and_has_one_header() {
        let mut first = sheet();
        let table = first.take_table();
        let cells = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
        assert_eq!(cells[..11], ["0", "succeeded", "1", "-", "4m10s", "-", "-", "-", "=1+1", "\\x1b[2J", "-0.5"]);
        first.rows = sheet().rows;
        assert_eq!(first.take_table().lines().count(), 1);
        assert_eq!([446_464, 1_288_490_189, 2 << 30].map(memory), ["436Ki", "1.2Gi", "2Gi"]);
    }

    #[test]
    fn csv_has_distinct_columns_and_no_formulas() {
        let csv = sheet().csv();
        let (header, row) = csv.split_once('\n').unwrap();
        assert!(
            header.contains(",pod,task_node,") && header.ends_with(",silent_seconds,NODE,x,output_x,id"),
            "{header}"
        );
        assert!(row.contains(",250,,,,,,,'=1+1,"), "{row}");
    }

    #[test]
    fn json_has_numbers_only_where_they_are_exact() {
        let row = sheet().json()[0].take();
        assert_eq!(row["outputs"], json!({"x": -0.5, "id": "123456789012345678901234"}));
        assert_eq!(scalar(&TaskValue { value: "1.10".into(), ..TaskValue::default() }), "1.10");
        assert_eq!([&row["durationSeconds"], &row["peakMemoryBytes"]], [&json!(250), &Value::Null]);
    }
}
