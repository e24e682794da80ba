//! `raftsman cron next`

use api::duration;
use api::schedule::Schedule;
use chrono::{SecondsFormat, Utc};
use clap::Args;
use proto::batch_v1::CronJob;

use crate::command::connection::Connection;
use crate::command::print::Table;
use crate::failure::Failure;

#[derive(Debug, Args)]
pub struct NextArgs {
    #[command(flatten)]
    connection: Connection,
    /// The CronJob's name
    #[arg(required_unless_present = "schedule", value_parser = crate::command::name::cron_job)]
    name: Option<String>,
    /// Another schedule than the CronJob has
    #[arg(long, value_name = "CRONTAB")]
    schedule: Option<String>,
    /// The zone in which the schedule is read, such as Europe/Berlin
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// How many times
    #[arg(short, long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,
}

pub async fn run(args: NextArgs) -> Result<(), Failure> {
    let mut cron_job = match &args.name {
        Some(name) => {
            let session = args.connection.open()?;
            session.client.get::<CronJob>(&session.namespace, name).await?
        }
        None => CronJob::default(),
    };
    let spec = cron_job.spec.get_or_insert_default();
    let is_paused = spec.suspend == Some(true);
    spec.schedule = args.schedule.unwrap_or(std::mem::take(&mut spec.schedule));
    spec.time_zone = args.time_zone.or(spec.time_zone.take());
    if spec.schedule.contains("TZ") {
        return Err(Failure::Usage("cannot use TZ or CRON_TZ in a schedule; use --time-zone instead".to_owned()));
    }
    let schedule = Schedule::of(&cron_job).map_err(Failure::failed)?;
    schedule.day_warning().iter().for_each(|warning| eprintln!("Warning: {warning}"));
    let now = Utc::now();
    let mut table = Table::new(&["TIME", "IN"]);
    for at in schedule.times_after(now).take(args.count.into()) {
        let local = schedule.zone().local(at).to_rfc3339_opts(SecondsFormat::Secs, true);
        table.row([local, duration::human(at - now)]);
    }
    match schedule.next_after(now) {
        Some(_) => print!("{}", table.render()),
        None => eprintln!("No date fits the schedule: it never starts a Job."),
    }
    if let Some(name) = args.name.filter(|_| is_paused) {
        eprintln!("It is paused: nothing is started before `raftsman cron resume {name}`.");
    }
    Ok(())
}
