//! `DIR/tasks.csv`: the index, state and parameters of each task of a downloaded sweep.
//!
//! It has a receipt like a result, so uploads skip it, and a download replaces only a list that it has written and nobody has
//! edited. If anything else has its name, it becomes `tasks-2.csv`. The receipt's `digest` holds the listed indexes.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use api::indexes::Indexes;
use api::meta::Object;
use api::parameters::{self, COLUMNS_MAX, ROWS_MAX, Row};
use api::tasks::states::{State, States};
use exit_code::Failure;
use file_tree::Error as Io;
use proto::batch_v1::Job;

use super::item::file_name;
use super::parameters::{Error, Table};
use super::receipt::{Receipt, stamp};
use super::remote;
use crate::workload::delivery::report;

const NAME: &str = "tasks.csv";
const UNFINISHED: &str = ".raftsman-download/list";
/// Starts the name of a list's receipt.
const RECEIPT: &str = "list-";

/// Lists the `selected` indexes, or all, and those of earlier downloads of this run. `directory` is canonical and locked, and
/// `name` is the Job or CronJob as the user has named it. Returns the file's name, unless the table is unreadable.
pub async fn write(
    directory: &Path,
    name: &str,
    job: &Job,
    mut table: Table,
    selected: &Indexes,
) -> Result<Option<PathBuf>, Failure> {
    let run = api::files::results_id(job).or(api::checkpoint::id(job)).unwrap_or(job.uid());
    let slot = format!("{RECEIPT}{}", file_name(run));
    let earlier = Receipt::read(directory, &slot);
    let listed = Indexes::known(earlier.as_ref().map_or("", |it| &it.digest), i32::MAX).union(selected);
    let all =
        Indexes::between(0, job.spec.as_ref().and_then(|spec| spec.completions).unwrap_or(1).min(ROWS_MAX as i32));
    let indexes = if selected.is_empty() { all } else { all.common(&listed) };
    let text = match read(&mut table, job, &indexes).await {
        Ok(sheet) => sheet.finish(),
        Err(Error::Transfer(error @ transfer::Error::Stalled { .. })) => return Err(remote::failure(error)),
        Err(error) => {
            report("Warning", &format!("{NAME} was not written: cannot read the parameters of tasks: {error}"));
            return Ok(None);
        }
    };
    earlier.map(|it| it.remove(directory, &slot)).transpose().map_err(Failure::failed)?;
    remove_stale(directory, name, run).map_err(Failure::failed)?;
    let mut names = std::iter::once(NAME.to_owned()).chain((2..).map(|number| format!("tasks-{number}.csv")));
    let file = PathBuf::from(names.find(|it| stamp(&directory.join(it)).is_empty()).expect("the names never end"));
    let path = directory.join(&file);
    std::fs::write(directory.join(UNFINISHED), text).map_err(Io::writing(&path)).map_err(Failure::failed)?;
    let entries = vec![(stamp(&directory.join(UNFINISHED)), file.clone())];
    let receipt = Receipt {
        generation: run.to_owned(),
        digest: indexes.to_string(),
        pod: String::new(),
        job: name.to_owned(),
        entries,
    };
    receipt.write(directory, &slot).map_err(Failure::failed)?;
    std::fs::rename(directory.join(UNFINISHED), &path).map_err(Io::writing(&path)).map_err(Failure::failed)?;
    if file != Path::new(NAME) {
        report("Warning", &format!("another or an edited {NAME} is kept, so this list of tasks is {}", file.display()));
    }
    Ok(Some(file))
}

fn lists(directory: &Path) -> impl Iterator<Item = (String, Receipt)> {
    let slots = file_tree::children(&directory.join(super::receipt::TASKS)).unwrap_or_default();
    let slots = slots.into_iter().filter_map(|it| it.into_string().ok()).filter(|it| it.starts_with(RECEIPT));
    slots.filter_map(|slot| Receipt::read(directory, &slot).map(|receipt| (slot, receipt)))
}

/// Deletes the lists of other runs of this name whose results are gone, because they would mislabel those of `run`.
pub fn remove_stale(directory: &Path, name: &str, run: &str) -> Result<(), Io> {
    for (slot, list) in lists(directory).filter(|(_, list)| list.job == name && list.generation != run) {
        let results = Receipt::all(directory)
            .filter(|(slot, it)| slot.contains('@') && it.generation.starts_with(&list.generation));
        if !results.flat_map(|(_, it)| it.entries).any(|(_, file)| directory.join(file).is_file()) {
            list.remove(directory, &slot)?;
        }
    }
    Ok(())
}

/// Deletes each unedited list whose name a result needs. Its receipt stays, for the indexes.
pub fn make_way(directory: &Path, is_needed: impl Fn(&Path) -> bool) -> Result<(), Io> {
    lists(directory).filter(|(_, list)| list.entries.iter().any(|(_, file)| is_needed(file))).try_for_each(
        |(slot, list)| {
            list.clone()
                .remove(directory, &slot)
                .and_then(|_| Receipt { entries: Vec::new(), ..list }.write(directory, &slot))
        },
    )
}

async fn read(table: &mut Table, job: &Job, indexes: &Indexes) -> Result<Sheet, Error> {
    let states = States::of(job, &Indexes::default());
    let mut sheet = Sheet::default();
    for index in indexes.iter() {
        let state = match states.get(index.cast_unsigned()) {
            State::Waiting => State::Unfinished.word(),
            state => state.word(),
        };
        match table.read(index).await {
            // The Job may have been scaled beyond its table.
            Err(Error::Row(_, parameters::Error::Missing)) if state != "succeeded" => {
                sheet.add(index, state, &Row::new())
            }
            row => sheet.add(index, state, &row?),
        }
        if sheet.columns.len() > COLUMNS_MAX {
            return Err(Error::Row(index as usize, parameters::Error::TooManyColumns));
        }
    }
    Ok(sheet)
}

#[derive(Default)]
struct Sheet {
    columns: Vec<String>,
    /// Each line, and its number of parameters. In a table that a program has uploaded, later rows can add columns.
    lines: Vec<(String, usize)>,
}

impl Sheet {
    fn add(&mut self, index: i32, state: &str, row: &Row) {
        let mut cells = vec![Cow::Borrowed(""); self.columns.len()];
        for (name, value) in row {
            match self.columns.iter().position(|column| column == name) {
                Some(at) => cells[at] = cell(value),
                None => {
                    self.columns.push(name.clone());
                    cells.push(cell(value));
                }
            }
        }
        self.lines.push((cells.iter().fold(format!("{index},{state}"), |line, cell| line + "," + cell), cells.len()));
    }

    /// The user's columns keep their names. Ours avoid them in any case, because SQL and spreadsheets ignore case.
    fn finish(self) -> String {
        let mut own = ["index", "state"].map(str::to_owned);
        for name in &mut own {
            while self.columns.iter().any(|column| column.eq_ignore_ascii_case(name)) {
                name.insert_str(0, "task_");
            }
        }
        let header = Vec::from_iter(own.iter().chain(&self.columns).map(|name| cell(name))).join(",") + "\n";
        let width = self.columns.len();
        self.lines.into_iter().fold(header, |text, (line, cells)| text + &line + &",".repeat(width - cells) + "\n")
    }
}

/// A number with a sign is not a formula.
pub(crate) fn cell(value: &str) -> Cow<'_, str> {
    if value.parse::<f64>().is_ok() { value.into() } else { api::text::csv_cell(value).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_unchanged_unless_they_are_formulas() {
        for value in ["-1", "007", "1e-3", "-1e-3", "+.5", "", " a ", "a,\"b\"", "a;b", "a\r\nb\tc", "é", "$(HOME)"] {
            let line = format!("0,{}\n", cell(value));
            assert_eq!(&csv::Reader::from_reader(line.as_bytes()).headers().unwrap()[1], value);
        }
        assert_eq!(
            ["=1+1", "-1+A1", "@x", "a\n=1", "-1\n*2"].map(cell),
            ["'=1+1", "'-1+A1", "'@x", "\"a\n'=1\"", "\"'-1\n*2\""]
        );
    }

    #[test]
    fn columns_are_matched_by_name_and_never_repeated() {
        let mut sheet = Sheet::default();
        for (index, row) in (0..).zip([&[("State", "NY")][..], &[("task_state", "x"), ("State", "CA")], &[]]) {
            sheet.add(
                index,
                "failed",
                &row.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            );
        }
        assert_eq!(sheet.finish(), "index,task_task_state,State,task_state\n0,failed,NY,\n1,failed,CA,x\n2,failed,,\n");
    }
}
