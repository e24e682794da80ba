//! `raftsman usage`

use api::accounting::{self, GROUPS};
use chrono::NaiveDate;
use clap::{Args, ValueEnum};
use exit_code::Failure;
use proto::raftsman_v1::{UsageReport, UsageReportRequest, UsageRow};

use crate::connection::Connection;
use crate::print::Table;

#[derive(Debug, Args)]
pub struct UsageArgs {
    /// First day, in UTC [default: 29 days before the last]
    #[arg(long, value_name = "YYYY-MM-DD")]
    from: Option<NaiveDate>,
    /// Last day, inclusive [default: today]
    #[arg(long, value_name = "YYYY-MM-DD")]
    to: Option<NaiveDate>,
    /// Group and sort by these comma-separated fields [default: namespace,queue,user]
    #[arg(long, value_name = "FIELDS", value_delimiter = ',', value_parser = GROUPS)]
    by: Vec<String>,
    /// Cover all namespaces in which you may get Jobs
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: UsageFormat,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum UsageFormat {
    Table,
    Json,
    Csv,
}

pub async fn run(args: UsageArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let [from, to] = [args.from, args.to].map(|day| day.map(|day| day.to_string()).unwrap_or_default());
    let (namespace, all_namespaces) = (session.namespace.clone(), args.all_namespaces);
    let request = UsageReportRequest { namespace, all_namespaces, from, to, group_by: args.by };
    let report = session.client.usage(request).await?;
    let scope = if all_namespaces { String::new() } else { format!(" in namespace {}", session.namespace) };
    let range = format!("{scope} from {} to {} (UTC)", report.from, report.to);
    match args.output {
        UsageFormat::Json => println!("{:#}", accounting::json(&report)),
        UsageFormat::Csv => print!("{}", accounting::csv(&report)),
        UsageFormat::Table if report.rows.is_empty() => eprintln!("No usage{range}. Recording takes up to a minute."),
        UsageFormat::Table => {
            print!("{}", table(&report).render());
            eprintln!("Requested resources{range}.");
        }
    }
    Ok(())
}

fn table(report: &UsageReport) -> Table {
    let header = format!("{} POD-HOURS CPU-HOURS MEMORY-GIB-HOURS GPU-HOURS", report.group_by.join(" ").to_uppercase());
    let mut table = Table::new(&header.split(' ').collect::<Vec<_>>());
    let amounts = |row: &UsageRow| {
        accounting::hours(row).map(|it| if it > 0.0 && it < 0.001 { "<0.001".to_owned() } else { format!("{it:.3}") })
    };
    for row in &report.rows {
        let labels = accounting::labels(row, &report.group_by).map(|it| if it.is_empty() { "<none>" } else { it });
        table.row(labels.map(str::to_owned).chain(amounts(row)));
    }
    let labels = (0..report.group_by.len()).map(|at| if at == 0 { "TOTAL" } else { "" }.to_owned());
    table.row(labels.chain(amounts(&accounting::total(report))));
    table
}
