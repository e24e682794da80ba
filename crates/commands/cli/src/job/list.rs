//! `raftsman job list`

use api::advice::Command;
use api::cron_run::SCHEDULED_TIMESTAMP;
use api::duration;
use api::meta::Object;
use chrono::Utc;
use exit_code::Failure;
use proto::batch_v1::Job;

use super::progress::Progress;
use super::tries;
use crate::connection::Session;
use crate::failures::Failures;
use crate::listing::ListArgs;
use crate::print::Table;

pub async fn run(args: ListArgs<Job>) -> Result<(), Failure> {
    let (session, mut failures) = (args.filter.connection.open()?, Failures::default());
    let jobs = args
        .filter
        .find_with(&session, &mut failures, async |name: &str| find(&session, name, args.is_table()).await)
        .await?;
    if !failures.is_empty() && args.filter.selector.is_none() {
        let is_found = |name: &str| jobs.iter().any(|job| job.name() == name || api::retry::known_as(job) == name);
        for name in args.filter.names.iter().filter(|name| !is_found(name)) {
            point_to_history(&session, name).await;
        }
    }
    args.print(jobs, failures, table)
}

/// A retired Job comes from its record. One that somebody deleted is not found.
async fn find(session: &Session, name: &str, with_retries: bool) -> Result<Vec<Job>, client::Error> {
    let Session { client, namespace, .. } = session;
    let live = if with_retries {
        tries::all(session, name).await
    } else {
        client.get(namespace, name).await.map(|job| vec![job])
    };
    let not_found = match live {
        Err(error) if error.is_not_found() => error,
        live => return live,
    };
    let record = tries::if_recorded(client.job_record(namespace, name, "").await)?;
    let record = record.filter(|record| record.retired).ok_or(not_found)?;
    eprintln!("raftsman: Job {name} was retired; showing its record");
    let records = if with_retries { tries::records(session, name).await? } else { vec![record] };
    Ok(records.into_iter().rev().filter(|record| record.retired).filter_map(|record| record.job).collect())
}

async fn point_to_history(Session { client, namespace, .. }: &Session, name: &str) {
    if let Ok(record) = client.job_record(namespace, name, "").await {
        let [history, why] = ["raftsman job history", "raftsman job why"].map(|it| Command::on(it, name, namespace));
        eprintln!("Job {name} was deleted ({}). See {history} or {why}.", record.result);
    }
}

fn table(jobs: &[Job], wide: bool) -> Table {
    let now = Utc::now();
    let mut header = vec!["NAME", "STATUS", "COMPLETIONS", "DURATION", "AGE"];
    let progress: Vec<Progress> = jobs.iter().map(Progress::of).collect();
    let has_messages = wide || progress.iter().any(|progress| !progress.message.is_empty());
    if wide {
        header.extend(["RUNNING", "FAILED"]);
    }
    header.extend(has_messages.then_some("MESSAGE"));
    let has_times = wide && jobs.iter().any(|job| job.annotation(SCHEDULED_TIMESTAMP).is_some());
    header.extend(has_times.then_some("SCHEDULED"));
    let mut table = Table::new(&header);
    for (job, progress) in jobs.iter().zip(progress) {
        let mut row = vec![
            job.name().to_owned(),
            progress.word().to_owned(),
            progress.completions,
            api::job_state::run_time(job, now).map_or_else(String::new, duration::human),
            job.created_at().map_or_else(|| "<unknown>".to_owned(), |at| duration::human(now - at)),
        ];
        if wide {
            row.extend([progress.running.to_string(), progress.failed.to_string()]);
        }
        if has_messages {
            row.push(progress.warning.filter(|_| progress.message.is_empty()).unwrap_or(progress.message));
        }
        row.extend(job.annotation(SCHEDULED_TIMESTAMP).filter(|_| has_times).map(str::to_owned));
        table.row(row);
    }
    table
}
