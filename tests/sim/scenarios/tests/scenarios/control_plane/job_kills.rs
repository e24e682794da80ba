//! Many Jobs while all that works on them is killed: members, with their controllers and schedulers, and agents.
//!
//! ```text
//! members  a ---x------  b --x---------x-  c -------x--    one at a time, killed and started again
//! agents   one --x----x-  two ----x------                  three simulated nodes each
//! Jobs     one of four kinds; how each must end is known beforehand
//! ```
//!
//! A watch hears of every Pod in the order in which it was written. So it sees if a Job has too many at any moment.
//! `RAFTSMAN_JOBS=10000` runs as many Jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::api::job_state::JobState;
use client::api::meta::Object;
use client::api::proto::batch_v1::{Job, JobSpec};
use client::api::proto::core_v1::{Container, Pod, PodSpec, PodTemplateSpec};
use client::api::proto::meta_v1::ObjectMeta;
use client::watch::Event;
use client::{Client, ListOptions};
use futures::StreamExt;
use tests::cluster::Daemon;
use tests::dice::{Dice, rounds};
use tests::hearing::{Heard, connect, hear};
use tests::members::{Members, Program};
use tests::patience::{eventually, seconds};
use tests::process::binary;
use tests::sim::scenario;
use tokio::task::JoinHandle;

const AGENTS: [&str; 2] = ["one", "two"];
/// Created a second, so that there is time to kill many times.
const JOBS_PER_SECOND: u64 = 8;
const AT_ONCE: usize = 8;
const JOB_NAME: &str = "job-name";

/// A Job whose end is known beforehand: all its Pods end with the same exit code.
struct Kind {
    completions: i32,
    parallelism: i32,
    /// Failures that an index may have; then the Job is Indexed.
    per_index: Option<i32>,
    exit: i32,
    /// Pods that succeed, and that fail.
    ends: (i32, i32),
}

const KINDS: [Kind; 4] = [
    Kind { completions: 1, parallelism: 1, per_index: None, exit: 0, ends: (1, 0) },
    Kind { completions: 4, parallelism: 2, per_index: None, exit: 0, ends: (4, 0) },
    Kind { completions: 3, parallelism: 2, per_index: Some(0), exit: 1, ends: (0, 3) },
    Kind { completions: 1, parallelism: 1, per_index: None, exit: 1, ends: (0, 1) },
];

fn kind_of(job: &str) -> &'static Kind {
    let number: usize = job.trim_start_matches('j').parse().unwrap();
    &KINDS[number % KINDS.len()]
}

fn job(number: usize) -> Job {
    let name = format!("j{number}");
    let kind = kind_of(&name);
    let simulate = format!("run={}ms,exit={}", 50 + number % 7 * 100, kind.exit);
    let annotations = BTreeMap::from([("raftsman.io/simulate".to_owned(), simulate)]);
    let container = Container { name: "main".into(), image: "any".into(), ..Container::default() };
    let pod = PodSpec { restart_policy: "Never".into(), containers: vec![container], ..PodSpec::default() };
    Job {
        metadata: Some(ObjectMeta { namespace: "default".into(), name, ..ObjectMeta::default() }),
        spec: Some(JobSpec {
            completions: Some(kind.completions),
            parallelism: Some(kind.parallelism),
            completion_mode: kind.per_index.map(|_| "Indexed".to_owned()),
            backoff_limit_per_index: kind.per_index,
            backoff_limit: kind.per_index.is_none().then_some(0),
            template: Some(PodTemplateSpec {
                metadata: Some(ObjectMeta { annotations, ..ObjectMeta::default() }),
                spec: Some(pod),
            }),
            ..JobSpec::default()
        }),
        status: None,
    }
}

/// Creates a Job, whoever is dead at the moment.
async fn submit(client: &Client, number: usize) {
    loop {
        match client.create(job(number)).await {
            Ok(_) => return,
            // The answer to the first try was lost.
            Err(error) if error.is_already_exists() => return,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Creates all Jobs, whoever is dead meanwhile, not faster than `JOBS_PER_SECOND`.
async fn submit_all(client: Client, count: usize) {
    let mut pace = tokio::time::interval(Duration::from_millis(1000 / JOBS_PER_SECOND));
    let mut submits = futures::stream::iter(0..count).map(|number| submit(&client, number)).buffer_unordered(AT_ONCE);
    while submits.next().await.is_some() {
        pace.tick().await;
    }
}

/// The Pods as of one revision.
#[derive(Default)]
struct Pods {
    /// Those of each Job that have not ended.
    active: BTreeMap<String, BTreeSet<String>>,
    ended: BTreeSet<String>,
}

impl Pods {
    /// Takes over one change and holds the Job to its parallelism.
    fn take(&mut self, heard: Heard<Pod>) {
        let (pod, is_there) = match &heard {
            Heard::Change(Event::Added(pod) | Event::Modified(pod)) => (pod, true),
            Heard::Change(Event::Deleted(pod)) => (pod, false),
            Heard::Change(Event::Bookmark { .. }) => return,
            Heard::Anew => return self.active.clear(),
        };
        let job = &pod.metadata.as_ref().unwrap().labels[JOB_NAME];
        let active = self.active.entry(job.clone()).or_default();
        if is_there && !has_ended(pod) {
            active.insert(pod.name().to_owned());
        } else {
            active.remove(pod.name());
            self.ended.insert(pod.name().to_owned());
        }
        let most = kind_of(job).parallelism as usize;
        assert!(active.len() <= most, "{job} may have {most} Pods at once and has {active:?}");
    }
}

fn has_ended(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| ["Succeeded", "Failed"].contains(&&*status.phase))
}

fn start_agent(members: &Members, name: &str) -> Daemon {
    let servers: Vec<String> = (0..members.count()).map(|index| members.api_url(index)).collect();
    let mut command = Command::new(binary("raftsman"));
    command.args(["agent", "--runtime", "simulated", "--nodes", "3", "--max-pods", "1000", "--node-name", name]);
    command.args(["--server", &servers.join(",")]).arg("--kubeconfig").arg(members.pki().join("admin.kubeconfig"));
    command.arg("--data-dir").arg(members.folder().join(name));
    let mut daemon = Daemon::launch(members.folder(), name, command);
    daemon.wait_ready();
    daemon
}

/// Kills one after the other until all Jobs are created; how often.
fn kill_on(members: &mut Members, agents: &mut [Daemon; 2], submitting: &JoinHandle<()>) -> usize {
    let mut dice = Dice::thrown();
    let mut kills = 0;
    while !submitting.is_finished() {
        std::thread::sleep(dice.millis(200..2000));
        match dice.roll(5) as usize {
            member @ 0..3 => {
                members.kill(member);
                members.restart(member);
            }
            other => {
                let agent = other - 3;
                agents[agent].kill();
                agents[agent] = start_agent(members, AGENTS[agent]);
            }
        }
        kills += 1;
    }
    kills
}

/// Each Job has ended as it must, and has counted each of its Pods once.
fn expect_counted(jobs: &[Job], pods: &[Pod]) {
    let mut ended: BTreeMap<&str, (i32, i32)> = BTreeMap::new();
    for pod in pods {
        let metadata = pod.metadata.as_ref().unwrap();
        assert!(metadata.finalizers.is_empty(), "{} is still held: {:?}", metadata.name, metadata.finalizers);
        let ends = ended.entry(&metadata.labels[JOB_NAME]).or_default();
        match &*pod.status.as_ref().unwrap().phase {
            "Succeeded" => ends.0 += 1,
            "Failed" => ends.1 += 1,
            phase => panic!("{} is {phase}", metadata.name),
        }
    }
    for job in jobs {
        let status = job.status.as_ref().unwrap();
        let (name, must) = (job.name(), kind_of(job.name()).ends);
        assert_eq!((status.succeeded, status.failed), must, "{name}: {status:?}");
        assert_eq!(ended[name], must, "Pods of {name}");
        assert!(status.uncounted_terminated_pods.as_ref().is_none_or(|left| left == &Default::default()), "{name}");
    }
}

#[test]
fn many_jobs_are_each_counted_once_over_kills() {
    scenario(|| {
        let count = rounds("RAFTSMAN_JOBS", 80);
        let mut members = Members::start(Program::Server);
        let mut agents = AGENTS.map(|name| start_agent(&members, name));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let client = runtime.block_on(connect(&members));
        let must_end: usize =
            (0..count).map(|number| KINDS[number % KINDS.len()].ends).map(|ends| (ends.0 + ends.1) as usize).sum();
        let pods = Arc::new(Mutex::new(Pods::default()));
        let heard = pods.clone();
        runtime.spawn(hear(client.clone(), move |change| heard.lock().unwrap().take(change)));
        let submitting = runtime.spawn(submit_all(client.clone(), count));
        let kills = kill_on(&mut members, &mut agents, &submitting);
        runtime.block_on(submitting).unwrap();

        let jobs = eventually(seconds(120), || {
            let listed = runtime.block_on(client.list::<Job>(ListOptions::default()));
            let jobs = listed.map_err(|error| error.to_string())?.items;
            let open = jobs.iter().filter(|job| !JobState::of(job).is_finished()).count();
            if open == 0 { Ok(jobs) } else { Err(format!("{open} of {} Jobs go on", jobs.len())) }
        });
        assert_eq!(jobs.len(), count);
        eventually(seconds(60), || match pods.lock().expect("no Job had too many Pods").ended.len() {
            ended if ended < must_end => Err(format!("heard of {ended} of {must_end} ended Pods")),
            _ => Ok(()),
        });
        let there = runtime.block_on(client.list::<Pod>(ListOptions::default())).unwrap().items;
        expect_counted(&jobs, &there);
        println!("{count} Jobs, {} Pods, {kills} kills", there.len());
    });
}
