//! `raftsman job logs`: the output of a Job's Pods, oldest Pod first.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{Duration, Instant};

use api::job_state::JobState;
use api::meta::Object;
use bytes::Bytes;
use chrono::Utc;
use clap::Args;
use client::{Client, ListOptions};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::batch_v1::Job;
use proto::core_v1::{Container, Pod, PodSpec};
use proto::meta_v1::Time;
use proto::raftsman_v1::OutputRequest;

use super::Target;
use super::log_cursor::Cursor;
use super::progress::Progress;
use crate::command::connection::Session;
use crate::failure::Failure;

/// How often `--follow` looks for new Pods.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long `--follow` retries while no server responds, or none reaches the Pod's node.
const OUTAGE_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct LogsArgs {
    #[command(flatten)]
    target: Target,
    /// Go on until the Job has ended
    #[arg(short, long)]
    follow: bool,
    /// Only the container of this name
    #[arg(short, long, default_value = "")]
    container: String,
    /// Only the last lines of each Pod
    #[arg(long, value_name = "LINES")]
    tail: Option<u32>,
    /// Begin each line with its time
    #[arg(long)]
    timestamps: bool,
    /// Begin each line with its Pod's name [default: when the Job has more than one Pod]
    #[arg(long)]
    prefix: bool,
}

pub async fn run(args: LogsArgs) -> Result<(), Failure> {
    let session = args.target.connection.open()?;
    let job: Job = session.client.get(&session.namespace, &args.target.name).await?;
    require_container(&job, &args.container)?;
    match args.follow {
        true => follow(&session, &args, &job).await,
        false => print_all(&session, &args).await,
    }
}

/// A name that no container has would print nothing, as a container does that is silent.
fn require_container(job: &Job, name: &str) -> Result<(), Failure> {
    let pod = job.spec.iter().filter_map(|spec| spec.template.as_ref()?.spec.as_ref());
    let names: Vec<&str> = pod.flat_map(containers).map(|container| container.name.as_str()).collect();
    match name.is_empty() || names.contains(&name) {
        true => Ok(()),
        false => {
            let job = job.name();
            Err(Failure::Failed(format!("the Job {job} has no container {name:?}; it has: {}", names.join(", "))))
        }
    }
}

/// All containers, in the order in which they start.
fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().chain(&spec.containers)
}

async fn print_all(session: &Session, args: &LogsArgs) -> Result<(), Failure> {
    let pods = pods(session, args).await?;
    if pods.is_empty() {
        eprintln!("The Job {} has no Pods.", args.target.name);
    }
    let prefix = args.prefix || pods.len() > 1;
    for pod in &pods {
        for request in requests(pod, args) {
            let mut printer = Printer::new(pod.name(), prefix);
            read(&session.client, request, &mut printer).await?;
        }
    }
    Ok(())
}

/// Follows every Pod that the Job has or gets, side by side, until the Job has finished and all have been read.
async fn follow(session: &Session, args: &LogsArgs, job: &Job) -> Result<(), Failure> {
    let prefix = args.prefix || Progress::of(job).wanted > 1;
    let mut followed = BTreeSet::new();
    let mut reading = FuturesUnordered::new();
    let (mut outage, mut incomplete) = (Outage::default(), 0);
    loop {
        // The order matters: a Pod that is listed after its Job has finished cannot be missed.
        let listed = async {
            let job: Job = session.client.get(&session.namespace, &args.target.name).await?;
            Ok((JobState::of(&job).is_finished(), pods(session, args).await?))
        };
        let (finished, pods) = match listed.await {
            Ok(listed) => {
                outage.end();
                listed
            }
            Err(error) if outage.tolerates(&error) => (false, Vec::new()),
            Err(error) => return Err(error.into()),
        };
        for pod in pods {
            if phase(&pod) == "Pending" || !followed.insert(pod.uid().to_owned()) {
                continue;
            }
            for request in requests(&pod, args) {
                reading.push(follow_container(&session.client, request, Printer::new(pod.name(), prefix)));
            }
        }
        if reading.is_empty() && finished {
            return match incomplete {
                0 => Ok(()),
                count => Err(Failure::Failed(format!("the logs of {count} container(s) are incomplete"))),
            };
        }
        tokio::select! {
            Some(is_whole) = reading.next() => incomplete += usize::from(!is_whole?),
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

/// Since when requests have been failing in a way that another server, or a later attempt, may cure.
#[derive(Default)]
struct Outage(Option<Instant>);

impl Outage {
    fn tolerates(&mut self, error: &client::Error) -> bool {
        (error.is_unreachable() || error.is_servers_fault())
            && self.0.get_or_insert_with(Instant::now).elapsed() < OUTAGE_MAX
    }

    fn end(&mut self) {
        self.0 = None;
    }
}

/// Follows one container, at another server if its own fails. Returns false if a part of its log is missing.
async fn follow_container(client: &Client, mut request: OutputRequest, mut printer: Printer) -> Result<bool, Failure> {
    let mut cursor = Cursor::new(std::mem::replace(&mut request.timestamps, true));
    let (mut outage, mut first_opened) = (Outage::default(), None);
    let error = loop {
        cursor.rewind();
        let attempt = Utc::now();
        let error = match client.read_output(request.clone()).await {
            Err(error) => Some(error),
            Ok(mut output) => {
                first_opened.get_or_insert(attempt);
                outage.end();
                loop {
                    match output.next().await {
                        Ok(Some(bytes)) => printer.print(&cursor.feed(&bytes).into())?,
                        end => break end.err(),
                    }
                }
            }
        };
        match error {
            Some(error) if outage.tolerates(&error) => tokio::time::sleep(LOOK_EVERY).await,
            error => break error,
        }
        // --tail would skip what was written during the outage.
        if let Some(at) = first_opened
            && request.tail_lines.take() == Some(0)
            && cursor.is_at_start()
        {
            let nanos = i32::try_from(at.timestamp_subsec_nanos()).ok();
            request.since_time = Some(Time { nanos, ..api::time::to_time(at) });
        }
    };
    printer.end()?;
    if let Some(error) = error {
        let is_whole = cursor.is_at_start() && !error.is_servers_fault();
        return unread(error).map(|()| is_whole);
    }
    if cursor.has_gap() {
        eprintln!("raftsman: lines of pod/{} may be missing: its log was rotated or restarted", request.pod);
    }
    Ok(!cursor.has_gap())
}

/// The Job's Pods, oldest first.
async fn pods(session: &Session, args: &LogsArgs) -> Result<Vec<Pod>, client::Error> {
    let options = ListOptions {
        namespace: session.namespace.clone(),
        label_selector: format!("batch.kubernetes.io/job-name={}", args.target.name),
        ..Default::default()
    };
    let mut pods = session.client.list::<Pod>(options).await?.items;
    pods.sort_by_key(|pod| (pod.created_at(), pod.name().to_owned()));
    Ok(pods)
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().map_or("Pending", |status| status.phase.as_str())
}

/// One request for each container whose output is wanted.
fn requests(pod: &Pod, args: &LogsArgs) -> Vec<OutputRequest> {
    let wanted: Vec<&Container> = match args.container.as_str() {
        "" => pod.spec.iter().flat_map(|spec| &spec.containers).collect(),
        name => pod.spec.iter().flat_map(containers).filter(|container| container.name == name).collect(),
    };
    wanted
        .into_iter()
        .map(|container| OutputRequest {
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            container: container.name.clone(),
            follow: args.follow,
            timestamps: args.timestamps,
            tail_lines: args.tail.map(i64::from),
            ..Default::default()
        })
        .collect()
}

async fn read(client: &Client, request: OutputRequest, printer: &mut Printer) -> Result<(), Failure> {
    let mut output = match client.read_output(request).await {
        Ok(output) => output,
        Err(error) => return unread(error),
    };
    loop {
        match output.next().await {
            Ok(Some(bytes)) => printer.print(&bytes)?,
            Ok(None) => return printer.end(),
            Err(error) => return unread(error),
        }
    }
}

/// A container may not have started, and its Pod or node may be gone. That is told, and the others are still read.
fn unread(error: client::Error) -> Result<(), Failure> {
    if error.is_unreachable() || error.is_unauthorized() {
        return Err(error.into());
    }
    eprintln!("raftsman: {error}");
    Ok(())
}

/// Writes output to stdout, whole lines at a time where several Pods share it.
struct Printer {
    prefix: Option<String>,
    /// A line that has begun and not ended.
    line: Vec<u8>,
}

impl Printer {
    fn new(pod: &str, prefix: bool) -> Printer {
        Printer { prefix: prefix.then(|| format!("[{pod}] ")), line: Vec::new() }
    }

    fn print(&mut self, bytes: &Bytes) -> Result<(), Failure> {
        let Some(prefix) = &self.prefix else {
            return write(bytes);
        };
        let mut text = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                text.extend_from_slice(prefix.as_bytes());
                text.append(&mut self.line);
            }
        }
        write(&text)
    }

    /// Ends a last line that had no end.
    fn end(&mut self) -> Result<(), Failure> {
        match self.line.is_empty() {
            true => Ok(()),
            false => self.print(&Bytes::from_static(b"\n")),
        }
    }
}

fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        // `raftsman job logs x | head` has seen enough.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Err(Failure::Failed(String::new())),
        done => done.map_err(Failure::failed),
    }
}

#[cfg(test)]
mod tests {
    use proto::batch_v1::JobSpec;
    use proto::core_v1::PodTemplateSpec;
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
