//! `raftsman job list`

use api::duration;
use api::meta::Object;
use chrono::Utc;
use client::ListOptions;
use proto::batch_v1::Job;

use super::progress::{self, Progress};
use super::{ListArgs, tries};
use crate::command::print::{self, Format, Table};
use crate::failure::Failure;

pub async fn run(args: ListArgs) -> Result<(), Failure> {
    let session = args.connection.open()?;
    let mut jobs = match &args.name {
        Some(name) if matches!(args.output.output, Format::Table | Format::Wide) => tries::all(&session, name).await?,
        Some(name) => vec![session.client.get::<Job>(&session.namespace, name).await?],
        None => {
            let namespace = match args.all_namespaces {
                true => String::new(),
                false => session.namespace.clone(),
            };
            let options = ListOptions { namespace, label_selector: args.selector, ..Default::default() };
            session.client.list::<Job>(options).await?.items
        }
    };
    jobs.sort_by(|a, b| (a.namespace(), a.name()).cmp(&(b.namespace(), b.name())));
    match args.output.output {
        Format::Json | Format::Yaml => print::list(&jobs, args.output.output)?,
        Format::Name => jobs.iter().for_each(|job| println!("job.batch/{}", job.name())),
        Format::Table | Format::Wide if jobs.is_empty() => eprintln!("No Jobs found."),
        format => print!("{}", table(&jobs, args.all_namespaces, format == Format::Wide)),
    }
    Ok(())
}

fn table(jobs: &[Job], namespaces: bool, wide: bool) -> String {
    let now = Utc::now();
    let mut header = vec!["NAME", "STATUS", "COMPLETIONS", "DURATION", "AGE"];
    if namespaces {
        header.insert(0, "NAMESPACE");
    }
    if wide {
        header.extend(["RUNNING", "FAILED", "MESSAGE"]);
    }
    let mut table = Table::new(&header);
    for job in jobs {
        let progress = Progress::of(job);
        let mut row = vec![
            job.name().to_owned(),
            progress.state.word().to_owned(),
            progress.completions,
            progress::duration(job, now).map_or_else(String::new, duration::human),
            job.created_at().map_or_else(|| "<unknown>".to_owned(), |at| duration::human(now - at)),
        ];
        if namespaces {
            row.insert(0, job.namespace().to_owned());
        }
        if wide {
            let message = progress.warning.filter(|_| progress.message.is_empty()).unwrap_or(progress.message);
            row.extend([progress.running.to_string(), progress.failed.to_string(), message]);
        }
        table.row(row);
    }
    table.render()
}
