//! `GET /ui/rows/tasks`: a window of a Job's task table. `GET /ui/api/task`: one task in full.
//!
//! The rows on screen are read again for each update. Any order but that of the indexes comes from `task_scan.rs`.

use std::collections::{BTreeMap, HashMap};

use api::indexes::Indexes;
use api::meta::Object;
use api::status::{self, StatusError};
use api::tasks::attempts;
use api::tasks::columns::{Column, Filter, named};
use api::tasks::states::{self, State};
use proto::raftsman_v1::{Task, TaskAttempt, TaskValue};

use super::call::{Call, Subject, non_empty};
use super::contract::{responses, words};
use super::params::invalid;
use super::results::{self, ResultRow};
use super::task_scan::{Outcome, Query, Scan, Scans};
use crate::services::tasks::{Detail, Table};

/// Of a value in a window, which is sent again with every change.
const CELL_BYTES_MAX: usize = 100;
/// The parameters in a window.
const PARAMETERS_MAX: usize = 32;
/// The attempts of one task.
const ATTEMPTS_MAX: usize = 100;

words!(
    pub(super) enum TaskState {
        Failed,
        Unfinished,
        Running,
        Waiting,
        Succeeded,
        Skipped,
        Unknown,
    }
);

responses!(
    /// `GET /ui/rows/tasks?ns=&name=&uid=&state=&q=&sort=&x=&y=&from=&rows=`. A column is a built-in name, `parameter.NAME` or
    /// `output.NAME`. `sort` is a column, after `-` for descending order. `x` and `y` are the columns to plot.
    pub(super) struct TasksWindow {
        /// The number of tasks that match all filters.
        total: usize,
        from: usize,
        rows: Vec<TaskRow>,
        /// The number of tasks in each state, with `q` applied. A missing state has none.
        counts: BTreeMap<TaskState, usize>,
        /// The names of the first 32 parameters.
        parameters: Vec<String>,
        outputs: Vec<String>,
        /// What is missing, and why.
        warnings: Vec<String>,
        /// Whether rows can have a result: the Job collects files, and the caller may read them.
        has_results: bool,
        /// Present until all tasks have been read for `sort`, `q` or the plot: how many have been. There are no rows yet.
        pub scanned: Option<usize>,
        plot: Option<TaskPlot>,
    }

    struct TaskRow {
        index: u32,
        state: TaskState,
        cause: String,
        /// Absent if no attempt is known.
        attempts: Option<usize>,
        /// The attempt whose figures the row shows.
        current: Option<TaskAttemptRow>,
        /// A value for each name in the window's `parameters`, shortened to 100 bytes. A missing one is empty.
        parameters: Vec<String>,
        outputs: Vec<String>,
        result: Option<ResultRow>,
    }

    struct TaskAttemptRow {
        /// The Job or retry that ran it.
        job: String,
        uid: String,
        pod: String,
        node: Option<String>,
        state: TaskState,
        cause: String,
        seconds: Option<i64>,
        cpu_percent: Option<i64>,
        peak_memory_bytes: Option<i64>,
        memory_request_bytes: Option<i64>,
        silent_seconds: Option<i64>,
    }

    /// `GET /ui/api/task?ns=&name=&uid=&indexes=INDEX`
    pub(super) struct TaskDetails {
        state: TaskState,
        cause: String,
        /// The last 100, oldest first.
        attempts: Vec<TaskAttemptRow>,
        parameters: Vec<NamedValue>,
        outputs: Vec<NamedValue>,
        result: Option<ResultRow>,
        /// The task has succeeded, and the caller could read its result, but that has expired or was deleted.
        expired: bool,
    }

    struct NamedValue {
        name: String,
        value: String,
    }

    /// The tasks that match the filters and have a value for `x` and a finite number for `y`.
    pub(super) struct TaskPlot {
        /// At most 2,000.
        pub points: Vec<TaskPoint>,
        /// The number of such tasks. If it is higher, the points are an even sample.
        pub total: usize,
        /// Present if `x` is not numeric: the labels of its positions 0, 1, and so on.
        pub categories: Option<Vec<String>>,
    }

    #[derive(Clone, Copy, Debug, PartialEq)]
    pub(super) struct TaskPoint {
        pub index: u32,
        pub x: f64,
        pub y: f64,
    }
);

impl From<State> for TaskState {
    fn from(state: State) -> TaskState {
        match state {
            State::Failed => TaskState::Failed,
            State::Unfinished => TaskState::Unfinished,
            State::Running => TaskState::Running,
            State::Waiting => TaskState::Waiting,
            State::Succeeded => TaskState::Succeeded,
            State::Skipped => TaskState::Skipped,
            State::Unknown => TaskState::Unknown,
        }
    }
}

fn state(word: &str) -> TaskState {
    word.parse().unwrap_or(State::Unknown).into()
}

fn column(parameter: &str, name: &str) -> Result<Option<Column>, StatusError> {
    let unknown = || invalid(parameter, name, "a column, such as duration, parameter.NAME or output.NAME");
    Some(name).filter(|name| !name.is_empty()).map(|name| Column::qualified(name).ok_or_else(unknown)).transpose()
}

pub(super) async fn window(call: &Call, scans: &Scans) -> Result<TasksWindow, StatusError> {
    let params = &call.params;
    let Subject { job, cut } = call.subject().await?;
    params.require_states(&State::ALL.map(TaskState::from))?;
    let states: Vec<State> = params.states.iter().filter_map(|word| word.parse().ok()).collect();
    let is_descending = params.sort.starts_with('-');
    let query = Query {
        sort: column("sort", params.sort.strip_prefix('-').unwrap_or(&params.sort))?.unwrap_or(Column::Index),
        filter: Filter::new(&params.words),
        axes: column("x", &params.x)?.zip(column("y", &params.y)?),
    };
    let mut table = call.sources.tasks.open(&call.ctx, job).await?;
    let selection = if query.is_plain() {
        Selection::by_index(&table, &states, is_descending, call)
    } else {
        match scans.get(call, &table, query).await? {
            Outcome::Done(scan) => Selection::scanned(&scan, &table, &states, is_descending, call),
            Outcome::Reading(count) => Selection { scanned: Some(count), ..Selection::default() },
        }
    };
    let mut tasks = read(&mut table, &selection.indexes).await;
    if selection.indexes.is_empty() {
        // An empty table still has its columns.
        table.read(&[0], Detail { parameters: true, attempts: false }).await;
    }
    let mut warnings = table.warnings();
    warnings.extend(selection.warnings.into_iter().filter(|warning| !table.warnings().contains(warning)));
    let lacking = tasks.values().filter(|task| table.reads_archive() && attempts::lacks_figures(task)).count();
    warnings.extend(attempts::missing_figures_warning(lacking as u64).map(|text| format!("of the rows shown, {text}")));
    warnings.extend(cut.and_then(|cut| states::cut_record_warning(&cut)));
    let mut results = results::of_tasks(call, table.job(), &selection.indexes).await.unwrap_or_else(|error| {
        warnings.push(format!("cannot list the results of tasks: {}", error.message()));
        None
    });
    let parameters = Vec::from_iter(table.parameter_names().iter().take(PARAMETERS_MAX).cloned());
    let outputs = table.output_names().to_vec();
    let row = |task: Task| TaskRow {
        index: task.index,
        state: state(&task.state),
        attempts: Some(task.attempts.len()).filter(|count| *count > 0),
        current: attempts::current(&task).map(attempt_row),
        parameters: cells(&parameters, &task.parameters),
        outputs: cells(&outputs, &task.outputs),
        result: results.as_mut().and_then(|results| results.remove(&task.index)),
        cause: task.cause,
    };
    let rows = selection.indexes.iter().filter_map(|index| tasks.remove(index)).map(row).collect();
    Ok(TasksWindow {
        total: selection.total,
        from: params.from.min(selection.total),
        rows,
        counts: selection.counts,
        parameters,
        outputs,
        warnings,
        has_results: results.is_some(),
        scanned: selection.scanned,
        plot: selection.plot,
    })
}

/// Which tasks a window shows.
#[derive(Default)]
struct Selection {
    indexes: Vec<u32>,
    total: usize,
    counts: BTreeMap<TaskState, usize>,
    warnings: Vec<String>,
    scanned: Option<usize>,
    plot: Option<TaskPlot>,
}

impl Selection {
    fn by_index(table: &Table, states: &[State], is_descending: bool, call: &Call) -> Selection {
        let selected = table.states().select(states);
        let total = selected.len() as usize;
        let from = call.params.from.min(total);
        let count = call.params.rows.min(total - from);
        let first = if is_descending { total - from - count } else { from };
        let mut indexes = Vec::from_iter(selected.iter().skip(first).take(count).map(i32::cast_unsigned));
        if is_descending {
            indexes.reverse();
        }
        let counts = State::ALL.map(|state| (TaskState::from(state), table.states().select(&[state]).len() as usize));
        let counts = counts.into_iter().filter(|(_, count)| *count > 0).collect();
        Selection { indexes, total, counts, ..Selection::default() }
    }

    fn scanned(scan: &Scan, table: &Table, states: &[State], is_descending: bool, call: &Call) -> Selection {
        let is_wanted = |state: State| states.is_empty() || states.contains(&state);
        let mut selection = Selection { warnings: scan.warnings().to_vec(), ..Selection::default() };
        let mut counts = [0; State::ALL.len()];
        let window = call.params.from..call.params.from + call.params.rows;
        for &index in scan.order(is_descending) {
            let state = table.states().get(index);
            counts[state as usize] += 1;
            if is_wanted(state) {
                if window.contains(&selection.total) {
                    selection.indexes.push(index);
                }
                selection.total += 1;
            }
        }
        let counts = State::ALL.map(|state| (TaskState::from(state), counts[state as usize]));
        selection.counts = counts.into_iter().filter(|(_, count)| *count > 0).collect();
        selection.plot = scan.plot(|index| is_wanted(table.states().get(index)));
        selection
    }
}

/// The tasks of these indexes, which may be in any order.
async fn read(table: &mut Table, indexes: &[u32]) -> HashMap<u32, Task> {
    let mut sorted = indexes.to_vec();
    sorted.sort_unstable();
    let mut tasks = Vec::new();
    while tasks.len() < sorted.len() {
        let page = table.read(&sorted[tasks.len()..], Detail::ALL).await;
        tasks.extend(page);
    }
    tasks.into_iter().map(|task| (task.index, task)).collect()
}

fn cells(names: &[String], values: &[TaskValue]) -> Vec<String> {
    let cell = |name: &String| {
        let value = named(values, name).unwrap_or_default();
        let kept = api::meta::cut(value, CELL_BYTES_MAX);
        if kept.len() < value.len() { format!("{kept}...") } else { value.to_owned() }
    };
    names.iter().map(cell).collect()
}

fn attempt_row(attempt: &TaskAttempt) -> TaskAttemptRow {
    TaskAttemptRow {
        job: attempt.job.clone(),
        uid: attempt.job_uid.clone(),
        pod: attempt.pod.clone(),
        node: non_empty(&attempt.node),
        state: state(&attempt.state),
        cause: attempt.cause.clone(),
        seconds: attempt.duration_seconds,
        cpu_percent: attempt.cpu_percent,
        peak_memory_bytes: attempt.peak_memory_bytes,
        memory_request_bytes: attempt.memory_request_bytes,
        silent_seconds: attempt.silent_seconds,
    }
}

pub(super) async fn details(call: &Call) -> Result<TaskDetails, StatusError> {
    let job = call.subject().await?.job;
    let index: u32 = call.params.indexes.parse().map_err(|_| invalid("indexes", &call.params.indexes, "one index"))?;
    if !Indexes::between(0, states::count(&job)).contains(index.cast_signed()) {
        return Err(status::failure(404, "NotFound", format!("Job {} has no index {index}", job.name())));
    }
    let mut table = call.sources.tasks.open(&call.ctx, job).await?;
    let task = table.read(&[index], Detail::ALL).await.pop().unwrap_or_default();
    let results = results::of_tasks(call, table.job(), &[index]).await?;
    let values = |values: Vec<TaskValue>| {
        values.into_iter().map(|TaskValue { name, value, .. }| NamedValue { name, value }).collect()
    };
    let earlier = task.attempts.len().saturating_sub(ATTEMPTS_MAX);
    Ok(TaskDetails {
        state: state(&task.state),
        expired: state(&task.state) == TaskState::Succeeded && results.as_ref().is_some_and(HashMap::is_empty),
        cause: task.cause,
        attempts: task.attempts[earlier..].iter().map(attempt_row).collect(),
        parameters: values(task.parameters),
        outputs: values(task.outputs),
        result: results.and_then(|mut results| results.remove(&index)),
    })
}
