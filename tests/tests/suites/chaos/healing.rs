//! What must hold once the faults have stopped. A node that is still dead stays dead.

use std::fs;

use client::api::job_state::JobState;
use client::api::meta::Object;
use client::api::proto::batch_v1::{CronJob, Job};
use client::api::proto::core_v1::{Namespace, Node, Pod};
use client::api::proto::kueue_v1beta2::ClusterQueue;
use client::api::queue::StopPolicy;
use client::api::{dependency, restore, retry};
use client::{Client, Config, ListOptions};
use serde_json::json;
use tests::patience::{eventually, seconds};
use tests::simulated;
use tests::store_client::block_on;

use super::cluster::Cluster;
use super::script::{ENDLESS, MEMBERS, Step};

/// A Job that is submitted after the faults, and must complete.
const PROBE: &str = "probe";

pub fn verify(cluster: &mut Cluster) {
    cluster.note("the faults have stopped");
    eventually(seconds(150), || {
        let objects = Objects::list(cluster).map_err(|error| error.to_string())?;
        let steps = objects.user_steps();
        steps.iter().for_each(|step| cluster.apply(step));
        let mut stuck = objects.stuck();
        stuck.extend(steps.iter().map(|step| format!("the user has to repeat {step:?}")));
        if stuck.is_empty() { Ok(()) } else { Err(format!("stuck:\n  {}", stuck.join("\n  "))) }
    });
    let findings = cluster.audit.as_ref().unwrap().findings();
    cluster.note(&format!("{} Pods ran in queues", findings.started.len()));
    assert_eq!(findings.violations, Vec::<String>::new());
    cluster.wait_for_voters();
    for member in 0..MEMBERS {
        assert!(cluster.members.runs(member), "member {} has exited", cluster.members.name(member));
        let admin = cluster.members.admin(member, "default");
        eventually(seconds(60), || {
            let (alarms, ready) = (cluster.members.etcdctl([member], &["alarm", "list"]), admin.get_raw("/readyz"));
            let is_well = alarms.code == Some(0) && alarms.stdout.trim().is_empty() && ready.is_ok();
            if is_well { Ok(()) } else { Err(format!("{alarms}\n{ready:?}")) }
        });
    }
    cluster.members.agree();
    assert!(cluster.nodes.iter_mut().flatten().all(|agent| agent.ended().is_none()), "an agent has exited");
    for log in cluster.logs() {
        // A race can make a write invalid once. The controller then sees the new state, and does not repeat it.
        let is_invalid =
            |line: &str| ["code=400 attempts=4", "code=422 attempts=4"].iter().any(|text| line.contains(text));
        let text = fs::read_to_string(&log).unwrap();
        let wrong = text.lines().find(|line| line.contains("panicked") || is_invalid(line));
        assert_eq!(wrong, None, "in {}", log.display());
    }
}

struct Objects {
    cron_jobs: Vec<CronJob>,
    jobs: Vec<Job>,
    pods: Vec<Pod>,
    namespaces: Vec<Namespace>,
    nodes: Vec<Node>,
    queues: Vec<ClusterQueue>,
}

impl Objects {
    fn list(cluster: &Cluster) -> Result<Objects, client::Error> {
        let config = Config::from_kubeconfig(cluster.kubeconfig()).unwrap();
        block_on(async {
            let (client, all) = (Client::connect(&config)?, ListOptions::default);
            Ok(Objects {
                cron_jobs: client.list(all()).await?.items,
                jobs: client.list(all()).await?.items,
                pods: client.list(all()).await?.items,
                namespaces: client.list(all()).await?.items,
                nodes: client.list(all()).await?.items,
                queues: client.list(all()).await?.items,
            })
        })
    }

    /// What only the user can end: schedules, suspensions, holds, cordons, endless work, and waiting for a Job that is gone.
    fn user_steps(&self) -> Vec<Step> {
        let mut lines = Vec::new();
        for cron_job in &self.cron_jobs {
            let suspend = cron_job.spec.as_ref().unwrap().suspend;
            if restore::is_paused(cron_job.meta(), suspend) {
                lines.push("cron resume --restored".to_owned());
            } else if suspend != Some(true) {
                lines.push(format!("cron pause {} -n {}", cron_job.name(), cron_job.namespace()));
            }
        }
        for job in self.jobs.iter().filter(|job| !JobState::of(job).is_finished() && !job.is_deleting()) {
            let (target, suspend) =
                (format!("{} -n {}", job.name(), job.namespace()), job.spec.as_ref().unwrap().suspend);
            if restore::is_paused(job.meta(), suspend) {
                lines.push("job resume --restored".to_owned());
            } else if suspend == Some(true) {
                lines.push(format!("job resume {target}"));
            } else if job.label(ENDLESS).is_some() || self.waits_for_nothing(job) {
                lines.push(format!("job cancel {target}"));
            }
        }
        for queue in &self.queues {
            if StopPolicy::of(queue.spec.as_ref().unwrap().stop_policy.as_deref()) != StopPolicy::None {
                lines.push(format!("queue resume {}", queue.name()));
            }
        }
        lines.dedup();
        let mut steps: Vec<Step> = lines.into_iter().map(Step::Raftsman).collect();
        // A Job that is deleted with --cascade=orphan leaves its Pods running.
        for pod in self.pods.iter().filter(|pod| pod.controller().is_none() && !pod.is_deleting()) {
            steps.push(Step::Kubectl(format!("delete pod {} -n {} --wait=false", pod.name(), pod.namespace())));
        }
        let cordoned = self.nodes.iter().filter(|node| node.spec.as_ref().is_some_and(|spec| spec.unschedulable));
        steps.extend(cordoned.map(|node| Step::Kubectl(format!("uncordon {}", node.name()))));
        if self.jobs.iter().all(|job| job.name() != PROBE) {
            steps.push(Step::Submit("default".into(), simulated::job(PROBE, "", json!({}))));
        }
        steps
    }

    fn waits_for_nothing(&self, job: &Job) -> bool {
        let exists = |name: &str| {
            let is_meant = |other: &Job| {
                other.name() == name || (retry::known_as(other) == name && !JobState::of(other).is_finished())
            };
            self.jobs.iter().any(|other| other.namespace() == job.namespace() && is_meant(other))
        };
        dependency::awaited(job).iter().any(|name| !exists(name))
    }

    /// One line for each object that is not at rest.
    fn stuck(&self) -> Vec<String> {
        let mut stuck = Vec::new();
        for job in &self.jobs {
            let (state, status) = (JobState::of(job), job.status.clone().unwrap_or_default());
            let spec = job.spec.as_ref().unwrap();
            let problem = match state {
                _ if job.is_deleting() => "is being deleted",
                _ if !state.is_finished() => "has not finished",
                _ if !job.meta().finalizers.is_empty() => "is still held for its dependents",
                _ if spec.ttl_seconds_after_finished.is_some() => "has outlived its TTL",
                JobState::Complete if Some(status.succeeded) < spec.completions => "is Complete with too few successes",
                JobState::Failed if job.name() == PROBE => "has failed",
                _ => continue,
            };
            let (active, terminating, finalizers) = (status.active, status.terminating, &job.meta().finalizers);
            stuck.push(format!(
                "Job {} {problem}: {state:?}, active {active}, terminating {terminating:?}, {finalizers:?}",
                job.key()
            ));
        }
        for pod in &self.pods {
            let (phase, node) = (&pod.status.as_ref().unwrap().phase, &pod.spec.as_ref().unwrap().node_name);
            let has_owner = pod.controller().is_some_and(|owner| self.jobs.iter().any(|job| job.uid() == owner.uid));
            let problem = match phase.as_str() {
                _ if pod.is_deleting() => "is being deleted",
                _ if !has_owner => "has outlived its Job",
                "Succeeded" | "Failed" if pod.meta().finalizers.is_empty() => continue,
                "Succeeded" | "Failed" => "is not counted",
                _ => "has not ended",
            };
            stuck.push(format!("Pod {} {problem}: {phase} on {node:?}, {:?}", pod.key(), pod.meta().finalizers));
        }
        let is_active = |cron_job: &&CronJob| cron_job.status.as_ref().is_some_and(|status| !status.active.is_empty());
        stuck.extend(
            self.cron_jobs
                .iter()
                .filter(is_active)
                .map(|cron_job| format!("CronJob {} lists active Jobs", cron_job.key())),
        );
        for queue in &self.queues {
            let status = queue.status.clone().unwrap_or_default();
            if status.pending_workloads + status.admitted_workloads > 0 {
                stuck.push(format!("queue {} is not empty: {status:?}", queue.name()));
            }
        }
        let terminating = self.namespaces.iter().filter(|namespace| namespace.is_deleting());
        stuck.extend(terminating.map(|namespace| format!("namespace {} is being deleted", namespace.name())));
        stuck
    }
}
