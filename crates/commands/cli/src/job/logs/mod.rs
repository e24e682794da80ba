//! `raftsman job logs`: the logs of a Job's Pods, oldest Pod first, from their nodes or the log archive. Notes and warnings go to stderr.

mod archive;
mod console;
mod earlier;
mod follow;
mod labels;
pub(super) mod read;
mod schedule;
mod select;

use std::collections::HashSet;
use std::time::Duration;

use api::advice::Command;
use api::job_state::JobState;
use api::meta::Object;
use api::runs::Wanted;
use api::time::{self, Instant};
use clap::Args;
use client::ListOptions;
use exit_code::Failure;
use futures::StreamExt;
use pacing::duration;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::raftsman_v1::OutputRequest;

use super::tries;
use crate::connection::Session;
use crate::failures::Failures;
use crate::select::Selection;
use crate::{name, runs};
use archive::Inventory;
use console::Console;
use labels::Labels;
use read::{Outcome, read};
use select::{Filter, Selected};

/// Each followed Job needs a watch and a stream for each of its running containers.
const FOLLOWED_JOBS_MAX: usize = 50;

const NAMES_HELP: &str = "Job names, each as NAME or job/NAME, or cronjob/NAME for the latest run that has started";

#[derive(Debug, Args)]
#[command(mut_arg("names", |names| names.value_parser(name::job_or_run).help(NAMES_HELP)))]
pub struct LogsArgs {
    #[command(flatten)]
    selection: Selection<Job>,
    #[command(flatten)]
    options: Options,
    /// Read the named Job itself instead of its latest retry, and without the tasks of earlier attempts
    #[arg(long)]
    exact: bool,
    /// Read the Job with this UID, such as an earlier Job of the same name; `job history -o wide` shows UIDs
    #[arg(long, value_name = "UID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    uid: Option<String>,
}

#[derive(Debug, Default, Args)]
pub struct Options {
    /// Stream the logs until the Jobs finish. This continues through restarts and replacement Pods; at most 50 Jobs at a time
    #[arg(short, long)]
    pub follow: bool,
    /// Print only the logs of this container
    #[arg(short, long, default_value = "", hide_default_value = true)]
    container: String,
    /// Include init containers and sidecars, and prefix each line with POD/CONTAINER
    #[arg(long, conflicts_with = "container")]
    all_containers: bool,
    /// Print only the logs of the Pods with this completion index
    #[arg(long)]
    index: Option<u32>,
    /// Print the logs from before the latest restart of each container
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
    /// Print only this many recent lines of each container [default: all lines, also selected by -1]
    #[arg(long, value_name = "LINES", allow_negative_numbers = true)]
    #[arg(value_parser = clap::value_parser!(i64).range(-1..=i64::from(u32::MAX)))]
    tail: Option<i64>,
    /// Print only lines newer than this, such as 90s or 1h30m; 0 means all lines
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    since: Option<Duration>,
    /// Print only lines written at or after this RFC 3339 time, such as 2026-12-01T08:30:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "since")]
    since_time: Option<Instant>,
    /// Prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// Prefix each line with the name of its Pod. In a sweep, add its parameters [default: when there is more than one Pod or
    /// Job]
    #[arg(long)]
    prefix: bool,
    /// Print the containers' stderr on stderr, and their stdout unchanged [default: both on stdout, line by line]
    #[arg(long, conflicts_with = "timestamps")]
    separate_streams: bool,
    #[arg(skip)]
    shows_namespace: bool,
    /// The caller says why the Job waits.
    #[arg(skip)]
    omits_obstacles: bool,
    /// Also read the tasks that a retry has kept from earlier attempts.
    #[arg(skip)]
    spans_attempts: bool,
}

fn parse_time(text: &str) -> Result<Instant, &'static str> {
    time::parse_rfc3339(text).ok_or("expected an RFC 3339 time, such as 2026-12-01T08:30:00Z")
}

impl Options {
    /// Which run of a CronJob to read. A waiting run has no logs yet, but can be followed.
    pub fn wanted_run(&self) -> Wanted {
        if self.follow { Wanted::Unfinished } else { Wanted::Started }
    }

    fn filter(&self) -> Filter<'_> {
        Filter { container: &self.container, all_containers: self.all_containers, index: self.index }
    }

    /// A fixed time, by the server's clock, selects the same lines after a reconnect.
    fn fix_since(&mut self, session: &Session) {
        if let Some(age) = self.since.filter(|age| !age.is_zero()) {
            self.since_time = Some(session.client.now() - age);
        }
    }

    fn tail(&self) -> Option<u32> {
        self.tail.and_then(|lines| u32::try_from(lines).ok())
    }

    /// Adds the options that are the same for all containers.
    fn complete(&self, request: OutputRequest) -> OutputRequest {
        OutputRequest {
            timestamps: self.timestamps,
            separate_streams: self.separate_streams,
            since_time: self.since_time.map(read::precise),
            ..request
        }
    }

    /// What the prefix of each line names, if there is a prefix.
    fn source(&self, has_several_pods: bool, request: &OutputRequest) -> Option<String> {
        let OutputRequest { namespace, pod, container, .. } = request;
        let namespace = if self.shows_namespace { format!("{namespace}/") } else { String::new() };
        if self.all_containers {
            Some(format!("{namespace}{pod}/{container}"))
        } else {
            (self.prefix || has_several_pods).then(|| format!("{namespace}{pod}"))
        }
    }
}

pub async fn run(LogsArgs { selection, options: mut args, exact, uid }: LogsArgs) -> Result<(), Failure> {
    let names_cron_job = selection.filter.names.iter().any(|word| name::cron_job_in(word).is_some());
    if uid.is_some() && (!selection.is_single_name() || names_cron_job) {
        return Err(Failure::Usage("--uid requires exactly one Job name".to_owned()));
    }
    let mut targets = crate::select::required(super::retired::targets(&selection).await?)?;
    runs::resolve_cron_jobs(&mut targets, args.wanted_run()).await?;
    let mut failures = Failures::default();
    let session = targets[0].session.clone();
    if !exact {
        tries::drop_superseded(&mut targets);
    }
    let (mut jobs, mut seen) = (Vec::new(), HashSet::new());
    for target in &targets {
        let job = failures.check(archive::find_job(target, exact, uid.as_deref()).await)?;
        jobs.extend(job.filter(|job| seen.insert(job.uid().to_owned())));
    }
    args.spans_attempts = !exact && uid.is_none();
    args.prefix |= !selection.is_single_name();
    args.shows_namespace = selection.filter.spans_namespaces();
    args.fix_since(&session);
    if args.follow && jobs.len() > FOLLOWED_JOBS_MAX {
        eprintln!("raftsman: following {FOLLOWED_JOBS_MAX} of {} Jobs at a time", jobs.len());
    }
    let console = Console::default();
    let prints =
        futures::stream::iter(jobs).map(|job| print(session.in_namespace(job.namespace()), &args, job, &console));
    let mut results = prints.buffer_unordered(if args.follow { FOLLOWED_JOBS_MAX } else { 1 });
    while let Some(result) = results.next().await {
        failures.check(result)?;
    }
    failures.finish()
}

/// Like `job logs --follow` for exactly this Job, which is in the session's namespace.
/// With `separate_streams`, also returns the Pods that have written to stdout.
pub async fn follow_job(
    session: &Session,
    job: &Job,
    separate_streams: bool,
) -> (Result<(), Failure>, std::collections::BTreeSet<String>) {
    let mut console = if separate_streams { Console::default() } else { Console::warning_of_binary() };
    console.excuses_lost_attempts = api::requeue::limit(job).is_some();
    let options = Options { follow: true, separate_streams, omits_obstacles: true, ..Options::default() };
    (follow::follow(session, &options, job.clone(), &console).await, console.printed.take())
}

/// Like `job logs` for this attempt, which is in the session's namespace and may come from a list of records.
pub async fn print_job(session: Session, mut options: Options, job: Job) -> Result<(), Failure> {
    options.fix_since(&session);
    options.spans_attempts = true;
    let job = archive::with_template(&session, job).await?;
    print(session, &options, job, &Console::default()).await
}

async fn print(session: Session, args: &Options, job: Job, console: &Console) -> Result<(), Failure> {
    require_container(&job, &args.container)?;
    if args.index.is_some() && !job.spec.as_ref().is_some_and(api::indexes::is_indexed) {
        return Err(Failure::Failed(format!("--index requires an Indexed Job, but Job {} is not indexed", job.name())));
    }
    if args.follow {
        follow::follow(&session, args, job, console).await
    } else {
        print_all(&session, args, &job, console).await
    }
}

/// A name that no container has would print nothing, as a container does that is silent.
pub(super) fn require_container(job: &Job, name: &str) -> Result<(), Failure> {
    let pod = job.spec.iter().filter_map(|spec| spec.template.as_ref()?.spec.as_ref());
    let names: Vec<&str> = pod.flat_map(select::containers).map(|container| container.name.as_str()).collect();
    // A record may lack the template.
    match name.is_empty() || names.is_empty() || names.contains(&name) {
        true => Ok(()),
        false => {
            let job = job.name();
            Err(Failure::Failed(format!("Job {job} has no container {name:?}; choose one of: {}", names.join(", "))))
        }
    }
}

async fn print_all(session: &Session, args: &Options, job: &Job, console: &Console) -> Result<(), Failure> {
    let known = archive::inventory(session, job, args.index).await?;
    let mut tally = Tally::new(args, &known);
    let mut parts = earlier::kept_tasks(session, args, job, &known).await?;
    parts.push(Part::new(job.clone(), known, |pod| args.filter().admits(pod)));
    let has_several_pods = parts.iter().map(|part| part.pods.len()).sum::<usize>() > 1;
    print_parts(session, args, &parts, has_several_pods, console, &mut tally).await?;
    tally.conclude(job)
}

/// The Pods of one attempt that are printed.
struct Part {
    job: Job,
    pods: Vec<Pod>,
    is_doubtful: bool,
}

impl Part {
    fn new(job: Job, known: Inventory, is_wanted: impl Fn(&Pod) -> bool) -> Part {
        Part { job, pods: known.pods.into_iter().filter(is_wanted).collect(), is_doubtful: known.is_doubtful }
    }
}

async fn print_parts(
    session: &Session,
    args: &Options,
    parts: &[Part],
    has_several_pods: bool,
    console: &Console,
    tally: &mut Tally,
) -> Result<(), Failure> {
    for part in parts {
        tally.is_doubtful |= part.is_doubtful;
        let mut labels = Labels::new(session, &part.job);
        for pod in &part.pods {
            for container in args.filter().containers(pod) {
                let source = args.source(has_several_pods, &container.request());
                let writer = console.writer(labels.prefix(source, select::index(pod)).await);
                tally.add(print_container(session, args, container, writer).await?);
            }
        }
    }
    Ok(())
}

async fn print_container(
    session: &Session,
    args: &Options,
    container: Selected<'_>,
    writer: console::Writer<'_>,
) -> Result<Outcome, Failure> {
    if let Some(rejection) = container.rejection() {
        eprintln!("raftsman: {rejection}");
        return Ok(Outcome::NoRun);
    }
    let restarts = container.latest_run().unwrap_or(0);
    container.note().iter().for_each(|note| eprintln!("raftsman: {note}"));
    if restarts > 0 && !args.previous {
        eprintln!("raftsman: {container} has restarted {restarts} time(s); --previous shows the previous run");
    }
    let number = container.latest_run().and_then(|latest| latest.checked_sub(args.previous.into()));
    if number.is_none() && !container.pod_exists() {
        eprintln!("raftsman: no {}run of {container} is archived", if args.previous { "previous " } else { "" });
        return Ok(Outcome::NoRun);
    }
    let request = OutputRequest {
        previous: args.previous,
        run: number.filter(|_| args.previous),
        tail_lines: args.tail().map(i64::from),
        ..args.complete(container.request())
    };
    read(&session.client, request, number.and_then(|number| container.run(number)), writer).await
}

/// The Pods that this Job controls, oldest first. An earlier Job of the same name has another UID.
async fn list_pods(session: &Session, job: &Job) -> Result<Vec<Pod>, client::Error> {
    let options = ListOptions { label_selector: select::selector(job), ..ListOptions::namespace(&session.namespace) };
    let mut pods = session.client.list::<Pod>(options).await?.items;
    pods.retain(|pod| select::is_owned(pod, job));
    pods.sort_by_cached_key(select::order);
    Ok(pods)
}

/// What the command has read, which decides its exit code.
struct Tally {
    /// Pods of the Job that were seen, whether wanted or not.
    pods: usize,
    /// Those of `pods` that had not ended, so that the Job had not counted them.
    uncounted: usize,
    complete: usize,
    incomplete: usize,
    /// Deleted Pods were listed for one index only, so `pods` may be too low.
    is_one_index: bool,
    is_doubtful: bool,
}

impl Tally {
    fn new(args: &Options, known: &Inventory) -> Tally {
        let (is_one_index, is_doubtful) = (args.index.is_some(), known.is_doubtful);
        let uncounted = known.pods.iter().filter(|pod| api::log_run::is_uncounted(pod)).count();
        Tally { pods: known.pods.len(), uncounted, complete: 0, incomplete: 0, is_one_index, is_doubtful }
    }

    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Complete => self.complete += 1,
            Outcome::Incomplete => self.incomplete += 1,
            Outcome::NoRun => {}
        }
    }

    /// How many of the Pods that the Job has counted were not seen.
    fn missing(&self, job: &Job) -> usize {
        let uncounted = if JobState::of(job).is_finished() { 0 } else { self.uncounted };
        (api::log_run::counted_pods(job) + uncounted).saturating_sub(self.pods)
    }

    fn conclude(&self, job: &Job) -> Result<(), Failure> {
        let name = job.name();
        let missing = self.missing(job);
        if missing > 0 && !self.is_one_index && !self.is_doubtful {
            eprintln!(
                "raftsman: no logs were found for at least {missing} deleted Pod(s) of Job {name}: they never started, or their \
                 logs were not archived or have expired"
            );
        }
        let first = api::retry::known_as(job);
        let advice = if first == name {
            String::new()
        } else {
            let exact = Command::new("raftsman job logs").arg(first).words("--exact");
            format!("; it is a retry, so try {exact} or another attempt")
        };
        let problem = match self {
            Tally { incomplete: count @ 1.., .. } => {
                format!("the logs of {count} container(s) of Job {name} are incomplete")
            }
            Tally { is_doubtful: true, .. } => format!("some logs of Job {name} could not be listed; try again later"),
            Tally { complete: 1.., .. } => return Ok(()),
            Tally { pods: 0, is_one_index: false, .. } => {
                format!("Job {name} has no Pods; its status is {}{advice}", JobState::of(job).word())
            }
            Tally { .. } => format!("Job {name} has no such logs{advice}"),
        };
        Err(Failure::Failed(problem))
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobSpec;
    use proto::core_v1::{Container, PodSpec, PodTemplateSpec};
    use proto::meta_v1::ObjectMeta;

    use super::*;

    #[test]
    fn a_running_pod_does_not_hide_a_lost_log() {
        let pod = |phase: &str| Pod {
            status: Some(proto::core_v1::PodStatus { phase: phase.into(), ..Default::default() }),
            ..Pod::default()
        };
        let status = Some(proto::batch_v1::JobStatus { failed: 1, active: 1, ..Default::default() });
        let job = Job { status, ..Job::default() };
        let missing = |pods| Tally::new(&Options::default(), &Inventory { pods, ..Inventory::default() }).missing(&job);
        assert_eq!(missing(vec![pod("Running")]), 1);
        assert_eq!(missing(vec![pod("Running"), pod("Failed")]), 0);
    }

    #[test]
    fn who_misspells_a_container_hears_which_there_are() {
        let named = |name: &str| Container { name: name.into(), ..Container::default() };
        let pod = PodSpec {
            init_containers: vec![named("fetch")],
            containers: vec![named("main"), named("side")],
            ..PodSpec::default()
        };
        let template = PodTemplateSpec { spec: Some(pod), ..PodTemplateSpec::default() };
        let metadata = ObjectMeta { name: "pi".into(), ..ObjectMeta::default() };
        let spec = JobSpec { template: Some(template), ..JobSpec::default() };
        let job = Job { metadata: Some(metadata), spec: Some(spec), ..Job::default() };
        for name in ["", "main", "fetch"] {
            assert!(require_container(&job, name).is_ok(), "{name}");
        }
        let refused = require_container(&job, "mian").unwrap_err().to_string();
        assert_eq!(refused, r#"Job pi has no container "mian"; choose one of: fetch, main, side"#);
    }
}
