//! `raftsman job why`: what a Job waits for or why it failed, and what to do next.

mod tasks;

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use api::quantity::Quantity;
use api::runs::Wanted;
use api::text::printable;
use api::time;
use api::verdict::Verdict;
use api::why::usage::mebibytes;
use api::why::{commands, explanation, queue_text};
use chrono::{TimeDelta, Utc};
use exit_code::Failure;
use proto::batch_v1::{CronJob, Job, JobUsage};
use proto::raftsman_v1::{FailureGroup, JobExplanation, LiveContainer, LiveUsage, QueueEntry, QueuePlace};

use super::command;
use crate::connection::{Connection, Session};
use crate::files::parameters::find_job;
use crate::print::{self, Format};
use crate::runs::{self, CronRuns};
use tasks::Tasks;

const AFTER_HELP: &str = "\
Also explains a Job that has been deleted, from its record. Log lines are shown only if you may read logs. For a Job in \
a queue, it shows the flavor, the nodes, earlier preemptions, the position, what is ahead, who holds the quota, \
and an expected start if deadlines or earlier runs allow one. It also shows \
what the Job uses, and a size that earlier runs suggest. For a sweep, it lists the failed tasks with their parameters. \
While tasks run, it names stragglers and estimates the time left. \
Exits with 0 if the Job could be explained, whatever its state.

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
    /// The Job's name, as NAME or job/NAME, or cronjob/NAME for the latest unfinished run, or else the latest run
    #[arg(value_parser = crate::name::job_or_run)]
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
    let session = args.connection.open()?;
    let mut name = args.name;
    let mut uid = args.uid.unwrap_or_default();
    if let Some(cron_job) = crate::name::cron_job_in(&name) {
        let job = CronRuns::read(&session, cron_job, false).await?.select(&uid, Wanted::Unfinished).await?;
        name = job.name().to_owned();
        uid = job.uid().to_owned();
    }
    let mut explained = match session.client.explain_job(&session.namespace, &name, &uid).await {
        Err(error) if error.is_not_found() => return Err(not_found(&session, &name, &uid, error).await),
        explained => explained?,
    };
    // The explanation is useful without the template and the other attempts.
    let job = find_job(&session, &explained.name, &explained.uid).await.unwrap_or_default();
    let run = if JobState::of(&job).is_finished() { runs::of_job(&session, &job).await.ok() } else { None };
    let retry = run.as_ref().and_then(|run| run.latest_after(&job));
    if let Some(step) = retry.and_then(|retry| step_after_retry(&explained, retry)) {
        explained.next_step = step;
    }
    let success = run.as_ref().and_then(runs::earlier_success_note);
    explained.notes.extend(success.map(|note| exit_code::output::advice(&note).into_owned()));
    // The message of a failure may quote the program's output, which must stay as it is.
    let message = explained.failures.is_empty().then_some(&mut explained.message);
    let steps = explained.failures.iter_mut().map(|group| &mut group.next_step);
    for text in steps.chain([&mut explained.next_step, &mut explained.log_notice]).chain(message) {
        *text = exit_code::output::advice(text).into_owned();
    }
    let limit = if args.output.is_some() { tasks::JSON_MAX } else { tasks::TEXT_MAX };
    let tasks = Tasks::read(&session, &job, &explained, limit).await;
    let mut json = explanation::to_json(&explained);
    command::add_to_json(&mut json, &job);
    tasks.iter().for_each(|tasks| tasks.add_to_json(&mut json));
    match args.output {
        Some(WhyFormat::Json) => print::value(&json, Format::Json),
        Some(WhyFormat::Yaml) => print::value(&json, Format::Yaml),
        None => {
            print!("{}", text(&explained, &job, retry, tasks.as_ref()));
            Ok(())
        }
    }
}

async fn not_found(session: &Session, name: &str, uid: &str, error: client::Error) -> Failure {
    let (failure, namespace) = (Failure::from(error), &session.namespace);
    if !uid.is_empty() {
        let history = Command::on("raftsman job history", name, namespace).words("-o wide");
        failure.and(&format!("no Job of that name has the UID {uid}; {history} lists the UIDs of finished ones"))
    } else if session.client.get::<CronJob>(namespace, name).await.is_ok() {
        let history = Command::on("raftsman job history --cron", name, namespace);
        failure.and(&format!("that is a CronJob; {history} lists its runs"))
    } else {
        failure
    }
}

/// The next step for a Job that has a later attempt. `None`: its own next step holds.
fn step_after_retry(explained: &JobExplanation, retry: &Job) -> Option<String> {
    let name = retry.name();
    match (JobState::of(retry), &explained.outdated) {
        (JobState::Complete, Some(outdated)) => Some(api::lineage::next_step(outdated)),
        (JobState::Complete, None) => Some(format!("None: its retry {name} has succeeded.")),
        (JobState::Failed, Some(_)) if Verdict::ended(retry) == Some(Verdict::Cancelled) => None,
        _ => Some(format!("See its retry: {}.", commands::for_job("why", retry.namespace(), (name, retry.uid()), ""))),
    }
}

fn text(explained: &JobExplanation, job: &Job, retry: Option<&Job>, tasks: Option<&Tasks>) -> String {
    let JobExplanation { namespace, name, state, condition_reason, .. } = explained;
    let removal = if explained.retired { "retired" } else { "deleted" };
    let deleted = if explained.deleted { format!(" ({removal}; UID {})", explained.uid) } else { String::new() };
    let has_detail = !condition_reason.is_empty() && condition_reason != state;
    let state = if has_detail { format!("{state} ({condition_reason})") } else { state.clone() };
    let retry = retry.map(|job| format!("{} ({})", job.name(), api::why::state(job, Utc::now()).word()));
    let verdict = explained.verdict.clone().unwrap_or_default();
    let scheduled = time::opt(&verdict.scheduled_time).map(time::rfc3339);
    let run_time = explained.run_seconds.and_then(TimeDelta::try_seconds).map(api::duration::human);
    let root = match (&explained.root_causes[..], &explained.root_cause) {
        (all @ [_, _, ..], _) => {
            format!(" (root causes: {})", Vec::from_iter(all.iter().map(|it| &*it.job)).join(", "))
        }
        (_, root) => root.as_ref().map(|root| format!(" (root cause: {})", root.job)).unwrap_or_default(),
    };
    // The verdict is shown where it says more than the state.
    let is_obvious = ["", "Succeeded", "Failed", "Waiting", "Running"].contains(&verdict.verdict.as_str());
    let mut fields = vec![
        ("Job:", format!("{namespace}/{name}{deleted}")),
        ("Image:", command::images(job)),
        ("Code:", command::code(job)),
        ("Command:", command::line(job, command::LINE_BYTES_MAX)),
        ("Scheduled:", scheduled.map(|at| format!("{at} (CronJob {})", verdict.cron_job)).unwrap_or_default()),
        ("Changes:", explained.changes.join(", ")),
        ("State:", state),
        ("Verdict:", if is_obvious { String::new() } else { format!("{}{root}", verdict.verdict) }),
        ("Reason:", explained.reason.clone()),
        ("Why:", explained.message.clone()),
        ("Outdated:", explained.outdated.as_ref().map(|it| it.message.clone()).unwrap_or_default()),
        ("Next step:", explained.next_step.clone()),
        ("Retried:", retry.unwrap_or_default()),
    ];
    fields.extend(explained.notes.iter().map(|note| ("Also:", note.clone())));
    fields.push(("Duration:", run_time.unwrap_or_default()));
    fields.extend(explained.pace.as_ref().and_then(api::tasks::pace::time_left).map(|left| ("Time left:", left)));
    fields.push(("Used:", explained.usage.map(usage).unwrap_or_default()));
    fields.extend(explained.live.iter().flat_map(live_lines).map(|line| ("Using:", line)));
    fields.extend(explained.suggestion.iter().map(|size| ("Suggested:", size.message.clone())));
    fields.push(("Note:", explained.log_notice.clone()));
    fields.extend(tasks.map(|tasks| ("Note:", tasks.notice.clone())));
    let fields = fields.iter().filter(|(_, value)| !value.is_empty());
    let mut lines: Vec<String> = fields.map(|(label, value)| format!("{label:11}{value}")).collect();
    lines.extend(explained.queue.iter().flat_map(|place| queue_lines(place, namespace)));
    lines.extend(tasks.into_iter().flat_map(Tasks::lines));
    if !explained.failures.is_empty() {
        lines.extend([String::new(), "Failed Pods:".to_owned()]);
    }
    for group in &explained.failures {
        lines.extend(group_lines(group, &explained.next_step, tasks));
    }
    lines.iter().map(|line| format!("{}\n", printable(line).trim_end())).collect()
}

fn queue_lines(place: &QueuePlace, namespace: &str) -> Vec<String> {
    let QueuePlace { local_queue, cluster_queue, position, waiting, .. } = place;
    let is_distinct = !cluster_queue.is_empty() && cluster_queue != local_queue;
    let behind = if is_distinct { format!(" (ClusterQueue {cluster_queue})") } else { String::new() };
    let mut lines = vec![format!("{:11}{local_queue}{behind}", "Queue:")];
    if let Some(entry) = &place.entry {
        let label = if *position == 0 { "Nodes:" } else { "Reserved:" };
        let fields =
            [("Flavor:", entry.flavors.join(", ")), (label, queue_text::names(&entry.nodes, entry.node_count))];
        lines.extend(
            fields.iter().filter(|(_, value)| !value.is_empty()).map(|(label, value)| format!("{label:11}{value}")),
        );
    }
    if *position == 0 {
        return lines;
    }
    let start = place.expected_start.as_ref().map(|start| queue_text::estimate(start, Utc::now()));
    let start = start.unwrap_or_else(|| format!("unknown: {}", place.no_estimate));
    lines.push(format!("{:11}{position} of {waiting}, with {} ahead", "Position:", position - 1));
    for (index, shortage) in place.shortages.iter().enumerate() {
        lines.push(format!("{:11}{}", if index == 0 { "Missing:" } else { "" }, queue_text::shortage(shortage)));
    }
    lines.push(format!("{:11}expected start {start}", "Estimate:"));
    lines.extend(entry_lines("Ahead in the queue", &place.ahead, position - 1, namespace));
    lines.extend(entry_lines("Holding the quota", &place.holders, place.admitted, namespace));
    lines.extend(entry_lines(
        "Holding quota elsewhere in the cohort",
        &place.cohort_holders,
        place.cohort_admitted,
        namespace,
    ));
    lines
}

/// `total` includes the entries that the server has left out, or that the user may not see.
fn entry_lines(title: &str, entries: &[QueueEntry], total: i32, namespace: &str) -> Vec<String> {
    if total == 0 {
        return Vec::new();
    }
    let mut lines = vec![String::new(), format!("{title} ({total}):")];
    for entry in entries {
        let position = if entry.position > 0 { format!("{}. ", entry.position) } else { String::new() };
        let place = if entry.namespace == namespace { String::new() } else { format!("{}/", entry.namespace) };
        let when = |verb, estimate| format!("{verb} {}", queue_text::when(estimate, Utc::now()));
        let facts = [
            (!entry.cluster_queue.is_empty()).then(|| format!("queue {}", entry.cluster_queue)),
            Some(queue_text::pods(entry.pods)),
            (!entry.requests.is_empty()).then(|| queue_text::amounts(&entry.requests)),
            (entry.priority != 0).then(|| format!("priority {}", entry.priority)),
            entry.expected_start.as_ref().map(|start| when("starts", start)),
            entry.expected_end.as_ref().map(|end| when("ends", end)),
            Some(queue_text::site(&entry.flavors, &entry.nodes, entry.node_count)).filter(|site| !site.is_empty()),
            (entry.position == 0 && !entry.message.is_empty()).then(|| entry.message.clone()),
        ];
        let facts: Vec<String> = facts.into_iter().flatten().collect();
        lines.push(format!("  {position}{} {place}{}: {}", entry.kind, entry.name, facts.join(", ")));
    }
    match usize::try_from(total).unwrap_or(0).saturating_sub(entries.len()) {
        0 => {}
        more if entries.is_empty() => lines.push(format!("  {more} that you may not see")),
        more => lines.push(format!("  and {more} more")),
    }
    lines
}

/// `overall`: the next step for the whole Job, which is not repeated.
fn group_lines(group: &FailureGroup, overall: &str, tasks: Option<&Tasks>) -> Vec<String> {
    let pod = |name: &str| match tasks.and_then(|tasks| tasks.of_pod(name)) {
        Some(row) => format!("{name} ({})", api::parameters::describe(row)),
        None => name.to_owned(),
    };
    let failure = group.failure.clone().unwrap_or_default();
    let ignored = if failure.ignored { " (ignored by the podFailurePolicy)" } else { "" };
    let part = |label: &str, value: &str| if value.is_empty() { String::new() } else { format!("{label}{value}") };
    let at = time::opt(&failure.last_time).map(time::rfc3339).unwrap_or_default();
    let place = [part(", container ", &failure.container), part(", on node ", &failure.last_node), part(", at ", &at)];
    let mut lines = vec![
        format!("  {}{ignored}", group.summary),
        format!("    Latest: Pod {}{}", pod(&failure.last_pod), place.concat()),
    ];
    if !overall.contains(&group.next_step) && failure.reason != api::why::reason::DEADLINE_EXCEEDED {
        lines.push(format!("    Next step: {}", group.next_step));
    }
    if !group.log_lines.is_empty() {
        lines.push(format!("    Last log lines of {}:", pod(&group.log_pod)));
        lines.extend(group.log_lines.iter().map(|line| format!("    | {line}")));
    }
    lines
}

fn usage(usage: JobUsage) -> String {
    let (peak, seconds) = (mebibytes(usage.peak_memory_bytes), usage.cpu_milliseconds as f64 / 1e3);
    match (usage.incomplete, usage.peak_memory_bytes) {
        (false, _) => format!("{seconds:.2}s of CPU time, {peak} of RAM at the peak (without the page cache)"),
        (true, 0) => "unknown: no container was measured to its end".to_owned(),
        (true, _) => format!(
            "at least {seconds:.2}s of CPU time and at least {peak} of RAM (some runs were not measured in full)"
        ),
    }
}

fn live_lines(live: &LiveUsage) -> Vec<String> {
    let LiveUsage { containers, running_pods, measured_pods } = live;
    let against = |request: i64, limit: i64, quantity: fn(i64) -> Quantity| {
        let amount =
            |name, amount| if amount > 0 { format!("{name} {}", quantity(amount)) } else { format!("no {name}") };
        format!("({}, {})", amount("request", request), amount("limit", limit))
    };
    let line = |it: &LiveContainer| {
        let pods =
            if it.pods > 1 { format!(" (highest memory and average CPU of {} Pods)", it.pods) } else { String::new() };
        format!(
            "container {}{pods}: {} of RAM, peak {} {}; {}m CPU {}, {:.2}s so far",
            it.name,
            mebibytes(it.memory_bytes),
            mebibytes(it.peak_memory_bytes),
            against(it.memory_request_bytes, it.memory_limit_bytes, Quantity::bytes),
            it.cpu_millicores,
            against(it.cpu_request_millicores, it.cpu_limit_millicores, Quantity::milli),
            it.cpu_milliseconds as f64 / 1e3,
        )
    };
    let partial = format!("incomplete: {measured_pods} of {running_pods} running Pods could be measured in full");
    containers.iter().map(line).chain((measured_pods < running_pods).then_some(partial)).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, Parser)]
    #[expect(clippy::large_enum_variant, reason = "it is parsed and dropped")]
    enum Noun {
        #[command(subcommand)]
        Job(crate::JobCommand),
        #[command(subcommand)]
        Cron(crate::CronCommand),
    }

    fn failed_jobs() -> Vec<Job> {
        let failure = |reason: &str| {
            json!([{"reason": reason, "container": "c", "exitCode": 137, "message": "limit 1Gi", "pods": 1,
                "decisivePods": 1, "lastIndex": 2}])
        };
        let reasons = ["Error", "OOMKilled", "StartError", "Unhealthy", "Deleted", "StartDeadlineExceeded", "Odd"];
        let mut statuses: Vec<Value> = reasons.map(|reason| json!({"failures": failure(reason)})).into();
        for reason in ["ImagePullBackOff", "ContainerCreating", "SchedulingGated", "FailedCreate", "CrashLoopBackOff"] {
            statuses.push(json!({"waiting": {"reason": reason}}));
        }
        for verdict in ["Failed", "Cancelled", "Replaced", "Missed", "Rejected"] {
            let root = json!({"verdict": verdict, "job": "root", "uid": "u", "cronJob": "nightly",
                "scheduledTime": "2026-03-02T00:00:00Z"});
            statuses.push(json!({"rootCause": root}));
        }
        let job = |(reason, status): (&str, &Value)| {
            let mut status = status.clone();
            status["conditions"] = json!([{"type": "Failed", "status": "True", "reason": reason}]);
            let metadata = json!({"name": "j".repeat(63), "namespace": "n".repeat(63), "uid": "u"});
            let job = json!({"metadata": metadata, "spec": {"activeDeadlineSeconds": 45}, "status": status});
            proto::json::decode::<Job>(job.to_string().as_bytes()).unwrap().value
        };
        let ends = ["BackoffLimitExceeded", "DeadlineExceeded", "DependencyFailed", "Replaced", "Cancelled"];
        ends.into_iter().flat_map(|end| statuses.iter().map(move |status| (end, status))).map(job).collect()
    }

    #[test]
    fn each_command_for_a_finished_job_parses_and_selects_that_run() {
        let mut parsed = 0;
        for job in failed_jobs() {
            let step = api::why::of(&job, Utc::now()).next_step;
            assert!(step.matches('`').count().is_multiple_of(2) && !step.contains("describe pods"), "{step}");
            let is_ours =
                |command: &&str| ["raftsman job ", "raftsman cron "].iter().any(|noun| command.starts_with(noun));
            for command in step.split('`').filter(is_ours) {
                Noun::try_parse_from(command.split(' ')).unwrap_or_else(|error| panic!("{command}: {error}"));
                assert!(command.contains(" --uid u") || command.contains(" --from "), "{command}");
                parsed += 1;
            }
        }
        assert!(parsed >= failed_jobs().len(), "{parsed}");
    }

    #[test]
    fn an_incomplete_figure_says_so() {
        let partial = |peak_memory_bytes| usage(JobUsage { peak_memory_bytes, cpu_milliseconds: 0, incomplete: true });
        assert!(partial(1 << 20).contains("at least 1.0 MiB") && partial(0).starts_with("unknown"));
    }
}
