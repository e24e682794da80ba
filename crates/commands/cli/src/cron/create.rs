//! `raftsman cron create`: a CronJob from the flags of `job run` and a schedule.

use api::meta::Object;
use api::schedule::Schedule;
use chrono::{SecondsFormat, Utc};
use exit_code::Failure;
use proto::batch_v1::CronJob;

use super::replace::{is_suspended, replace};
use crate::connection::Connection;
use crate::files::flags::{Extra, FileArgs};
use crate::name;
use crate::workload::cron_job::{PolicyArgs, Scheduled};
use crate::workload::delivery::{self, DeliveryArgs, Draft, DryRun};
use crate::workload::heading;
use crate::workload::template::without_unset;
use crate::workload::{BareName, WorkloadArgs};

const AFTER_HELP: &str = "\
Each run gets its scheduled time, also when it is backfilled or retried, as $CRONJOB_SCHEDULED_TIME.

Examples:
  raftsman cron create extract --schedule '0 2 * * *' --time-zone Europe/Berlin --image busybox \\
    -- sh -c 'echo 42 > /dev/termination-log'
  raftsman cron create load --schedule '0 2 * * *' --time-zone Europe/Berlin --image busybox \\
    --after extract -- sh -c 'echo $OUTPUT_EXTRACT'";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct CreateArgs {
    /// The CronJob's name
    #[arg(required_unless_present = "name_flag", value_parser = name::cron_job)]
    name: Option<String>,
    /// The name, written as for `job run`
    #[arg(long = "name", value_name = "NAME", conflicts_with = "name", value_parser = name::cron_job)]
    name_flag: Option<String>,
    /// Five crontab fields such as '0 2 * * *', or a macro such as @daily
    #[arg(long, value_name = "SCHEDULE", help_heading = heading::SCHEDULE)]
    schedule: String,
    /// The time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, alias = "timezone", value_name = "ZONE", help_heading = heading::SCHEDULE)]
    time_zone: Option<String>,
    #[command(flatten)]
    policy: PolicyArgs,
    #[command(flatten)]
    workload: WorkloadArgs,
    #[command(flatten)]
    files: FileArgs,
    /// If the CronJob exists, replace all of its settings and uploads. It keeps its history, and stays paused if it is
    #[arg(long, conflicts_with = "dry_run")]
    replace: bool,
    /// Accepted as in `job run`. This command never waits.
    #[arg(short = 'd', long = "detach", hide = true)]
    _detach: bool,
    #[command(flatten)]
    delivery: DeliveryArgs,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: CreateArgs) -> Result<(), Failure> {
    let CreateArgs { workload, connection, delivery, .. } = &args;
    let sweep = &workload.read_sweep(false)?;
    let scheduled = Scheduled {
        name: args.name.as_deref().or(args.name_flag.as_deref()).unwrap_or_default(),
        schedule: &super::import::schedule::of_flag(&args.schedule),
        time_zone: args.time_zone.as_deref(),
        job_spec: workload.job_spec(sweep, BareName::CronJob),
    };
    let mut manifest = scheduled.manifest(&workload.template, args.policy);
    manifest["spec"]["jobTemplate"]["metadata"] = workload.job_metadata(sweep);
    let draft = Draft::<CronJob>::new(without_unset(manifest), connection)?;
    let spec = draft.object.spec.as_ref().and_then(|spec| spec.job_template.as_ref()?.spec.as_ref());
    workload.check(sweep, spec)?;
    let draft = workload.python.adapt(draft, workload.template.image.is_some(), delivery.dry_run, connection).await?;
    let draft = args
        .files
        .attach(draft, sweep, Extra { with_stdin: false, may_exist: args.replace }, delivery.dry_run, connection)
        .await?;
    if delivery.dry_run != DryRun::None {
        return draft.dry_run(*delivery, connection).await;
    }
    let session = connection.open()?;
    session.client.require_baseline_for(&draft.object).await?;
    let replaced = if args.replace { Some(replace(&session, &draft.object).await) } else { None };
    let (created, verb) = match replaced {
        Some(Ok(replaced)) => (replaced, "replaced"),
        Some(Err(error)) if !error.is_not_found() => return Err(error.into()),
        _ => (draft.create(&session, false).await?, "created"),
    };
    workload.warn_of_mistakes(&session, false).await;
    workload.warn_of_missing_dependencies(&session, BareName::CronJob).await;
    if let Some(format) = delivery.output {
        return delivery::print(&[delivery::to_value(&created)], format);
    }
    println!("cronjob.batch/{} {verb}", created.name());
    // This shows a forgotten --time-zone now instead of at night.
    if let Ok(schedule) = Schedule::of(&created)
        && let Some(next) = schedule.next_after(Utc::now()).filter(|_| !is_suspended(&created))
    {
        let zone = schedule.zone();
        eprintln!("Next run: {} ({zone})", zone.local(next).to_rfc3339_opts(SecondsFormat::Secs, true));
    }
    Ok(())
}
