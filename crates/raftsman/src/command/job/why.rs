//! `raftsman job why`: what a Job waits for or why it failed, and what to do next.

use api::meta::Object;
use api::text::printable;
use api::time;
use api::why::explanation;
use chrono::Utc;
use proto::batch_v1::{Job, JobUsage};
use proto::raftsman_v1::{FailureGroup, JobExplanation};

use super::tries;
use crate::command::connection::{Connection, Session};
use crate::command::print::{self, Format};
use crate::failure::Failure;

const AFTER_HELP: &str = "\
Also explains a Job that has been deleted, from its record. Log lines are shown only if you may read logs. Exits with 0 \
if the Job could be explained, whatever its state.

Examples:
  raftsman job why report
  raftsman job why report -o json | jq -r .nextStep";

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum WhyFormat {
    Json,
    Yaml,
}

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct WhyArgs {
    /// The Job's name, as NAME or job/NAME
    #[arg(value_parser = crate::command::name::job)]
    name: String,
    /// Select one of the Jobs that have had this name [default: the existing Job, else the latest deleted one]
    #[arg(long)]
    uid: Option<String>,
    /// Print the explanation in this format instead of as text
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<WhyFormat>,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(args: WhyArgs) -> Result<(), Failure> {
    if args.uid.as_deref() == Some("") {
        return Err(Failure::Usage("--uid is empty; give a UID from `raftsman job history`, or omit it".to_owned()));
    }
    let (session, uid) = (args.connection.open()?, args.uid.unwrap_or_default());
    let explained = match session.client.explain_job(&session.namespace, &args.name, &uid).await {
        Err(error) if error.is_unimplemented() => from_job_alone(&session, &args.name, &uid).await?,
        explained => explained?,
    };
    match args.output {
        Some(WhyFormat::Json) => print::value(&explanation::to_json(&explained), Format::Json),
        Some(WhyFormat::Yaml) => print::value(&explanation::to_json(&explained), Format::Yaml),
        None => {
            print!("{}", text(&explained, later_retry(&session, &explained).await.as_ref()));
            Ok(())
        }
    }
}

/// For a server that has no ExplainService.
async fn from_job_alone(session: &Session, name: &str, uid: &str) -> Result<JobExplanation, Failure> {
    let job: Job = session.client.get(&session.namespace, name).await?;
    if !uid.is_empty() && uid != job.uid() {
        return Err(Failure::Failed(format!("Job {name} has another UID, and this server keeps no deleted Jobs")));
    }
    let log_notice = format!(
        "this server is too old to report on Pods and logs; see `kubectl describe pods -l job-name={name} -n {}`",
        session.namespace
    );
    Ok(JobExplanation { log_notice, ..explanation::of(&job, Utc::now(), explanation::evidence(&job)) })
}

/// This is only a hint, so the caller need not be allowed to list Jobs.
async fn later_retry(session: &Session, explained: &JobExplanation) -> Option<Job> {
    if explained.condition_reason.is_empty() || explained.deleted {
        return None;
    }
    tries::all(session, &explained.name).await.ok()?.pop().filter(|latest| latest.uid() != explained.uid)
}

fn text(explained: &JobExplanation, retry: Option<&Job>) -> String {
    let JobExplanation { namespace, name, state, condition_reason, .. } = explained;
    let deleted = if explained.deleted { format!(" (deleted; UID {})", explained.uid) } else { String::new() };
    let has_detail = !condition_reason.is_empty() && condition_reason != state;
    let state = if has_detail { format!("{state} ({condition_reason})") } else { state.clone() };
    let retry = retry.map(|job| format!("{} ({})", job.name(), api::why::state(job, Utc::now()).word()));
    let fields = [
        ("Job:", format!("{namespace}/{name}{deleted}")),
        ("State:", state),
        ("Reason:", explained.reason.clone()),
        ("Why:", explained.message.clone()),
        ("Next step:", explained.next_step.clone()),
        ("Retried:", retry.unwrap_or_default()),
        ("Used:", explained.usage.map(usage).unwrap_or_default()),
        ("Note:", explained.log_notice.clone()),
    ];
    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    let mut lines: Vec<String> = fields.map(|(label, value)| format!("{label:11}{value}")).collect();
    if !explained.failures.is_empty() {
        lines.extend([String::new(), "Failed Pods:".to_owned()]);
    }
    for group in &explained.failures {
        lines.extend(group_lines(group, &explained.next_step));
    }
    lines.iter().map(|line| format!("{}\n", printable(line).trim_end())).collect()
}

/// `overall`: the next step for the whole Job, which is not repeated.
fn group_lines(group: &FailureGroup, overall: &str) -> Vec<String> {
    let failure = group.failure.clone().unwrap_or_default();
    let ignored = if failure.ignored { " (ignored by the podFailurePolicy)" } else { "" };
    let part = |label: &str, value: &str| if value.is_empty() { String::new() } else { format!("{label}{value}") };
    let at = time::opt(&failure.last_time).map(time::rfc3339).unwrap_or_default();
    let place = [part(", container ", &failure.container), part(", on node ", &failure.last_node), part(", at ", &at)];
    let mut lines = vec![
        format!("  {}{ignored}", group.summary),
        format!("    Latest: Pod {}{}", failure.last_pod, place.concat()),
    ];
    if !overall.contains(&group.next_step) && failure.reason != api::why::reason::DEADLINE_EXCEEDED {
        lines.push(format!("    Next step: {}", group.next_step));
    }
    if !group.log_lines.is_empty() {
        lines.push(format!("    Last log lines of {}:", group.log_pod));
        lines.extend(group.log_lines.iter().map(|line| format!("    | {line}")));
    }
    lines
}

fn usage(usage: JobUsage) -> String {
    let (mebibytes, seconds) =
        (usage.peak_memory_bytes as f64 / f64::from(1 << 20), usage.cpu_milliseconds as f64 / 1e3);
    format!("{seconds:.2}s of CPU time, {mebibytes:.1} MiB of RAM at the peak (without the page cache)")
}
