//! `raftsman job logs`: the logs of a Job's Pods, oldest Pod first. Notes and warnings go to stderr.

mod console;
mod follow;
mod read;
mod schedule;
mod select;

use api::job_state::JobState;
use api::meta::Object;
use clap::Args;
use client::ListOptions;
use proto::batch_v1::Job;
use proto::core_v1::Pod;
use proto::raftsman_v1::OutputRequest;

use super::Target;
use crate::command::connection::Session;
use crate::failure::Failure;
use console::Console;
use read::{Outcome, read};
use select::Filter;

#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    target: Target,
    /// Follow the logs through restarts and replacement Pods until the Job has ended
    #[arg(short, long)]
    follow: bool,
    /// Only the container of this name
    #[arg(short, long, default_value = "")]
    container: String,
    /// Include init containers and sidecars, and begin each line with POD/CONTAINER
    #[arg(long, conflicts_with = "container")]
    all_containers: bool,
    /// Only the Pods of this completion index
    #[arg(long)]
    index: Option<u32>,
    /// Print the run before the latest restart of each container
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
    /// Read the Job of this name even if it has been retried
    #[arg(long)]
    exact: bool,
    /// Only the last lines of each container
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Begin each line with its time
    #[arg(long)]
    timestamps: bool,
    /// Begin each line with its Pod's name [default: when the Job has more than one Pod]
    #[arg(long)]
    prefix: bool,
}

impl LogsArgs {
    fn filter(&self) -> Filter<'_> {
        Filter { container: &self.container, all_containers: self.all_containers, index: self.index }
    }

    fn prefix(&self, has_several_pods: bool, request: &OutputRequest) -> String {
        if self.all_containers {
            format!("[{}/{}] ", request.pod, request.container)
        } else if self.prefix || has_several_pods {
            format!("[{}] ", request.pod)
        } else {
            String::new()
        }
    }
}

pub async fn run(args: LogsArgs) -> Result<(), Failure> {
    let session = args.target.connection.open()?;
    let job = resolve(&session, &args).await?;
    require_container(&job, &args.container)?;
    if args.index.is_some() && !job.spec.as_ref().is_some_and(api::indexes::is_indexed) {
        return Err(Failure::Failed(format!("--index needs an Indexed Job, and {} is not one", job.name())));
    }
    if args.follow { follow::follow(&session, &args, job).await } else { print_all(&session, &args, &job).await }
}

/// The Job that the name means: its latest retry, if it has one.
async fn resolve(session: &Session, args: &LogsArgs) -> Result<Job, client::Error> {
    let name = args.target.name.as_str();
    if args.exact {
        session.client.get(&session.namespace, name).await
    } else {
        super::tries::latest(session, name).await
    }
}

/// A name that no container has would print nothing, as a container does that is silent.
fn require_container(job: &Job, name: &str) -> Result<(), Failure> {
    let pod = job.spec.iter().filter_map(|spec| spec.template.as_ref()?.spec.as_ref());
    let names: Vec<&str> = pod.flat_map(select::containers).map(|container| container.name.as_str()).collect();
    match name.is_empty() || names.contains(&name) {
        true => Ok(()),
        false => {
            let job = job.name();
            Err(Failure::Failed(format!("the Job {job} has no container {name:?}; it has: {}", names.join(", "))))
        }
    }
}

async fn print_all(session: &Session, args: &LogsArgs, job: &Job) -> Result<(), Failure> {
    let mut pods = list_pods(session, job).await?;
    let mut tally = Tally { pods: pods.len(), ..Tally::default() };
    pods.retain(|pod| args.filter().admits(pod));
    let console = Console::default();
    for pod in &pods {
        for container in args.filter().containers(pod) {
            let restarts = container.latest_run().unwrap_or(0);
            container.note().iter().for_each(|note| eprintln!("raftsman: {note}"));
            if restarts > 0 && !args.previous {
                eprintln!(
                    "raftsman: {container} has restarted {restarts} time(s); --previous shows the run before this one"
                );
            }
            let request = OutputRequest {
                previous: args.previous,
                run: restarts.checked_sub(1).filter(|_| args.previous),
                timestamps: args.timestamps,
                tail_lines: args.tail.map(i64::from),
                ..container.request()
            };
            let writer = console.writer(args.prefix(pods.len() > 1, &request));
            tally.add(read(&session.client, request, writer).await?);
        }
    }
    tally.conclude(job)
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
#[derive(Default)]
struct Tally {
    /// Pods of the Job that were seen, whether wanted or not.
    pods: usize,
    complete: usize,
    incomplete: usize,
}

impl Tally {
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Complete => self.complete += 1,
            Outcome::Incomplete => self.incomplete += 1,
            Outcome::NoRun => {}
        }
    }

    fn conclude(&self, job: &Job) -> Result<(), Failure> {
        let (name, status) = (job.name(), job.status.clone().unwrap_or_default());
        // A retry starts with the successes of the Job that it continues.
        let succeeded = if status.retry_of.is_empty() { status.succeeded } else { 0 };
        let deleted = usize::try_from(succeeded.saturating_add(status.failed)).unwrap_or(0).saturating_sub(self.pods);
        if deleted > 0 {
            eprintln!("raftsman: at least {deleted} Pod(s) of the Job {name} were deleted, and their logs with them");
        }
        let problem = match self {
            Tally { incomplete: count @ 1.., .. } => format!("the logs of {count} container(s) are incomplete"),
            Tally { complete: 1.., .. } => return Ok(()),
            Tally { pods: 0, .. } => format!("the Job {name} has no Pods; it is {}", JobState::of(job).word()),
            Tally { .. } => format!("the Job {name} has no such logs"),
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
        assert_eq!(refused, r#"the Job pi has no container "mian"; it has: fetch, main, side"#);
    }
}
