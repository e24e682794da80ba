//! `raftsman job tasks`: a row for each task of a Job. The server builds the rows.

mod format;

use std::io::{IsTerminal, stdout};

use api::indexes::Indexes;
use api::meta::Object;
use api::runs::Wanted;
use api::tasks::attempts;
use api::tasks::columns::{self, Column, UnknownColumn};
use api::tasks::states::State;
use api::text::printable;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use exit_code::Failure;
use format::Sheet;
use proto::raftsman_v1::{ListTasksRequest, ListTasksResponse};

use crate::connection::{Connection, Session};
use crate::runs::CronRuns;

/// The first page is small, so that it appears at once.
const FIRST_PAGE: u32 = 200;
const PAGE: u32 = 2000;

const AFTER_HELP: &str = "\
Prints one row for each index, across the Job's retries, also after the Job has been deleted. The figures are those of the \
task's last attempt, and `-` means that one is not known. CPU is the share of the request, or of one CPU without a request. \
MEMORY is the peak. SILENT is the time since a running task last printed anything. Each parameter is a column, and so is each \
key of a flat JSON object that a successful task has written to /dev/termination-log. Warnings on stderr say what is missing. \
Exits with 0 if the tasks could be listed, whatever their states.

Examples:
  raftsman job tasks train --sort-by loss --limit 10
  raftsman job tasks train --state failed,running --attempts
  raftsman job tasks train -o csv > tasks.csv";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum TasksFormat {
    Table,
    Csv,
    Json,
}

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct TasksArgs {
    /// The Job's name, as NAME or job/NAME, or cronjob/NAME for the latest run that has started
    #[arg(value_parser = crate::name::job_or_run)]
    name: String,
    /// Select one of the Jobs that have had this name, without its later retries
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    uid: Option<String>,
    /// Only tasks in these states
    #[arg(long, value_name = "STATES", value_delimiter = ',', ignore_case = true,
        value_parser = PossibleValuesParser::new(State::ALL.map(State::word)).try_map(|word| word.parse::<State>()))]
    state: Vec<State>,
    /// Only these indexes, such as 3 or 0-9,20
    #[arg(long, value_name = "INDEXES", value_delimiter = ',', value_parser = crate::files::download::indexes)]
    index: Vec<Indexes>,
    /// Print a row for each attempt of the selected tasks
    #[arg(long)]
    attempts: bool,
    /// Sort by a column, such as duration, a parameter or an output. Missing values and NaN come last. Write parameter.NAME
    /// or output.NAME if two columns have one name [default: index]
    #[arg(long, value_name = "COLUMN")]
    sort_by: Option<String>,
    /// Sort in descending order
    #[arg(long)]
    reverse: bool,
    /// Print at most this many rows
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: TasksFormat,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: TasksArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let mut request = first_request(&session, &args).await?;
    let is_sorted = args.sort_by.is_some() || args.reverse;
    let is_streamed = !is_sorted && args.output == TasksFormat::Table;
    let mut room = args.limit.map_or(usize::MAX, |limit| limit as usize);
    let mut sheet = Sheet::new(args.attempts);
    let mut gaps = Gaps::default();
    loop {
        let page = session.client.list_tasks(request.clone()).await?;
        gaps.add(&page);
        request.job.clone_from(&page.job);
        request.uid.clone_from(&page.uid);
        request.page.clone_from(&page.next_page);
        request.limit = PAGE;
        // The first task that succeeds may still bring the column to sort by.
        let awaits_outputs = !page.is_finished && page.output_names.is_empty();
        sheet.add(page);
        // A wrong column is reported before the other pages are read.
        if let Err(unknown) = sort_column(&args, &sheet)
            && !awaits_outputs
        {
            gaps.warn();
            return Err(Failure::Usage(format!("invalid --sort-by: {unknown}")));
        }
        if is_streamed {
            sheet.rows.truncate(room);
            room -= sheet.rows.len();
            print!("{}", sheet.take_table());
            exit_code::output::check()?;
        }
        if request.page.is_empty() || (!is_sorted && sheet.rows.len() >= room) {
            break;
        }
    }
    if is_sorted {
        let column = sort_column(&args, &sheet).unwrap_or_else(|unknown| {
            gaps.warnings.push(format!("sorted by index, because no task has an output yet and {unknown}"));
            Column::Index
        });
        sheet.rows = columns::sort(std::mem::take(&mut sheet.rows), &column, args.reverse);
    }
    sheet.rows.truncate(room);
    match args.output {
        TasksFormat::Table => print!("{}", sheet.take_table()),
        TasksFormat::Csv if stdout().is_terminal() => {
            sheet.csv().lines().for_each(|line| println!("{}", printable(line)))
        }
        TasksFormat::Csv => print!("{}", sheet.csv()),
        TasksFormat::Json => crate::print::value(&sheet.json(), crate::print::Format::Json)?,
    }
    if args.output == TasksFormat::Table && !sheet.has_printed() {
        eprintln!("No tasks of Job {} match.", request.job);
    }
    gaps.warn();
    Ok(())
}

async fn first_request(session: &Session, args: &TasksArgs) -> Result<ListTasksRequest, Failure> {
    let mut request = ListTasksRequest {
        namespace: session.namespace.clone(),
        job: args.name.clone(),
        uid: args.uid.clone().unwrap_or_default(),
        indexes: args.index.iter().fold(Indexes::default(), |all, more| all.union(more)).to_string(),
        states: args.state.iter().map(|state| state.word().to_owned()).collect(),
        limit: args.limit.filter(|_| args.sort_by.is_none() && !args.reverse).unwrap_or(FIRST_PAGE).min(FIRST_PAGE),
        page: String::new(),
    };
    if let Some(cron_job) = crate::name::cron_job_in(&args.name) {
        let job = CronRuns::read(session, cron_job, false).await?.select(&request.uid, Wanted::Started).await?;
        request.job = job.name().to_owned();
        request.uid = job.uid().to_owned();
    }
    Ok(request)
}

fn sort_column(args: &TasksArgs, sheet: &Sheet) -> Result<Column, UnknownColumn> {
    match &args.sort_by {
        // The names of parameters come with the rows.
        Some(name) if !sheet.rows.is_empty() => Column::find(name, &sheet.parameters, &sheet.outputs),
        _ => Ok(Column::Index),
    }
}

/// What the pages that have been read lack.
#[derive(Default)]
struct Gaps {
    warnings: Vec<String>,
    without_figures: u64,
}

impl Gaps {
    fn add(&mut self, page: &ListTasksResponse) {
        for warning in &page.warnings {
            if !self.warnings.contains(warning) {
                self.warnings.push(warning.clone());
            }
        }
        self.without_figures += u64::from(page.tasks_without_figures);
    }

    fn warn(&self) {
        let figures = attempts::missing_figures_warning(self.without_figures);
        for warning in self.warnings.iter().chain(&figures) {
            eprintln!("Warning: {}", printable(warning));
        }
    }
}
