//! `--each`, `--each-line` and `--each-row`. Each flag is an axis, and row N of their product is the environment of index N.
//!
//! ```text
//! --each LR=0.1,0.01 --each SEED=1..2      0: LR=0.1 SEED=1     2: LR=0.01 SEED=1
//!                                          1: LR=0.1 SEED=2     3: LR=0.01 SEED=2
//! ```

mod flags;
mod header;
mod input;
mod list;
mod mistakes;
mod problem;
mod records;
mod table;

use api::job_changes::{EXPANDED, defaults};
use api::parameters::{self, COLUMNS_MAX, ROWS_MAX, Row};
use exit_code::Failure;
use proto::batch_v1::JobSpec;

use super::delivery::{DryRun, report};
use flags::Source;
pub use flags::{CorrectionArgs, SweepArgs, TASKS};
use problem::{Problem, excerpt};

/// Variables that a container needs, or that a shell overwrites.
const RESERVED: [&str; 13] =
    ["PATH", "HOME", "HOSTNAME", "PWD", "IFS", "PPID", "RANDOM", "SECONDS", "LINENO", "OLDPWD", "OPTIND", "SHLVL", "_"];
const DRY_RUN_ROWS: usize = 10;

/// What one flag contributes.
#[derive(Debug)]
struct Axis {
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
    warnings: Vec<String>,
    /// The warning for a header that nothing confirms or contradicts, in case the command misses a variable.
    unconfirmed: Option<String>,
}

impl Axis {
    fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Axis, Problem> {
        let columns = Vec::from_iter(names.into_iter().map(|name| name.trim().to_owned()));
        check_columns(&columns)?;
        Ok(Axis { columns, rows: Vec::new(), warnings: Vec::new(), unconfirmed: None })
    }

    fn push(&mut self, row: Vec<String>) -> Result<(), Problem> {
        self.rows.push(row);
        check_size(self.rows.len() as u128)
    }
}

pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn is_built_in(name: &str) -> bool {
    EXPANDED.contains(&name) || name == defaults::COMPLETIONS
}

fn check_columns(columns: &[String]) -> Result<(), Problem> {
    columns.iter().enumerate().try_for_each(|(at, name)| match name.as_str() {
        _ if at == COLUMNS_MAX => Err(Problem::TooManyColumns),
        _ if columns[..at].contains(name) => Err(Problem::RepeatedName(excerpt(name))),
        name if !is_name(name) => Err(Problem::Name(excerpt(name))),
        name if RESERVED.contains(&name) || is_built_in(name) => Err(Problem::Reserved(name.to_owned())),
        _ => Ok(()),
    })
}

fn check_size(tasks: u128) -> Result<(), Problem> {
    if tasks > ROWS_MAX as u128 { Err(Problem::TooManyTasks(tasks)) } else { Ok(()) }
}

/// The parameters of all tasks. It has no axes if no flag was given.
#[derive(Debug, Default)]
pub struct Sweep {
    axes: Vec<Axis>,
    /// By a flag of the sweep, or by `-i`.
    pub is_stdin_taken: bool,
}

impl Sweep {
    pub fn read(args: &SweepArgs, command: &[String], is_stdin_taken: bool) -> Result<Sweep, Failure> {
        let used = Vec::from_iter(command.iter().flat_map(|word| mistakes::references(word)).map(|(name, _)| name));
        let mut sweep = Sweep { axes: Vec::new(), is_stdin_taken };
        for (source, argument) in &args.0 {
            let flag = format!("--{} {}", source.flag(), excerpt(argument));
            let warnings = sweep.add(*source, argument, &used).map_err(|it| Failure::Usage(format!("{flag}: {it}")))?;
            warnings.iter().for_each(|warning| report("Warning", &format!("{flag}: {warning}")));
        }
        Ok(sweep)
    }

    /// Returns warnings.
    fn add(&mut self, source: Source, argument: &str, used: &[&str]) -> Result<Vec<String>, Problem> {
        let mut read = |path| match input::is_stdin(path) && std::mem::replace(&mut self.is_stdin_taken, true) {
            true => Err(Problem::SharedStdin),
            false => input::read(path),
        };
        let mut axis = match (source, argument.split_once('=')) {
            (Source::List, Some((name, values))) => list::values(name, values),
            (Source::List, None) => Err(Problem::Form("NAME=VALUES, such as LR=0.1,0.01 or SEED=1..5")),
            (Source::Lines, Some((name, path))) => list::lines(name, &read(path)?),
            (Source::Lines, None) => Err(Problem::Form("NAME=FILE, such as URL=urls.txt, or URL=- for stdin")),
            (Source::Table, _) => table::parse(&read(argument)?, used),
        }?;
        check_size(self.size().unwrap_or(1) as u128 * axis.rows.len() as u128)?;
        let warnings = std::mem::take(&mut axis.warnings);
        self.axes.push(axis);
        check_columns(&self.columns()).map(|()| warnings)
    }

    pub fn size(&self) -> Option<usize> {
        self.axes.iter().map(|axis| axis.rows.len()).reduce(|product, size| product * size)
    }

    pub fn columns(&self) -> Vec<String> {
        self.axes.iter().flat_map(|axis| axis.columns.clone()).collect()
    }

    fn values(&self, column: &str) -> impl Iterator<Item = &str> {
        let found = self.axes.iter().find_map(|axis| Some((axis, axis.columns.iter().position(|it| it == column)?)));
        found.into_iter().flat_map(|(axis, at)| axis.rows.iter().map(move |row| row[at].as_str()))
    }

    pub fn rows(&self) -> impl Iterator<Item = Row> {
        let size = self.size().unwrap_or(0);
        (0..size).map(move |index| {
            let (mut row, mut stride) = (Row::new(), size);
            for Axis { columns, rows, .. } in &self.axes {
                stride /= rows.len();
                row.extend(columns.iter().cloned().zip(rows[index / stride % rows.len()].iter().cloned()));
            }
            row
        })
    }

    /// The names and contents of the files of `envUpload`.
    pub fn encode(&self) -> Result<Vec<(String, Vec<u8>)>, Failure> {
        parameters::encode(self.rows()).map_err(|(index, error)| Failure::Usage(Problem::Row(index, error).to_string()))
    }

    /// Rejects a parameter that another variable of the Job would override, and warns of mistaken references.
    pub fn check(&self, command: &[String], job: &JobSpec) -> Result<(), Failure> {
        let pod = job.template.as_ref().and_then(|template| template.spec.as_ref());
        let Some(pod) = pod.filter(|_| !self.axes.is_empty()) else { return Ok(()) };
        let env = || pod.containers.iter().flat_map(|container| &container.env);
        let outputs = job.depends_on.iter().map(api::dependency::output_variable);
        let (others, columns) = (Vec::from_iter(env().map(|it| it.name.clone()).chain(outputs)), self.columns());
        if let Some(name) = others.iter().find(|name| columns.contains(name)) {
            return Err(Failure::Usage(Problem::AlsoSet(name.clone()).to_string()));
        }
        if let Some(warning) = self.axes.iter().find_map(|axis| axis.unconfirmed.as_ref())
            && let Some(name) = mistakes::undefined(command, &[others, columns].concat())
        {
            report("Warning", &format!("--each-row: the command uses ${name}, but {warning}"));
        }
        let values = Vec::from_iter(env().map(|variable| variable.value.as_str()));
        mistakes::find(self, command, &values).iter().for_each(|warning| report("Warning", warning));
        Ok(())
    }

    /// Prints the count and the first rows. A real run prints one too, because it reveals a missing header.
    pub fn preview(&self, dry_run: DryRun) {
        let Some(size) = self.size() else { return };
        let shown = if dry_run == DryRun::None { 1 } else { DRY_RUN_ROWS };
        let (plural, part) = (if size == 1 { "" } else { "s" }, if size > shown { ", starting with" } else { "" });
        report("raftsman", &format!("the sweep has {size} task{plural}{part}:"));
        for (index, row) in self.rows().take(shown).enumerate() {
            report(&format!("  index {index}"), &parameters::describe(&row));
        }
    }
}

#[cfg(test)]
mod tests;
