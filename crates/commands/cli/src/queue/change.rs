//! The commands that change or delete an existing queue.

use std::path::PathBuf;

use api::meta::Object;
use api::queue::{DEFAULT_QUEUE, REQUIRE_QUEUE, StopPolicy};
use client::{ListOptions, Resource};
use exit_code::Failure;
use proto::batch_v1::Job;
use proto::core_v1::Namespace;
use proto::kueue_v1beta2::{ClusterQueue, LocalQueue};

use super::create;
use super::errors::no_such_queue;
use super::settings::{self, Settings};
use crate::connection::{Connection, Session};
use crate::name;
use crate::workload::delivery::warn;

#[derive(Debug, clap::Args)]
pub struct Target {
    /// A LocalQueue of the namespace, which also stands for its ClusterQueue; or else a ClusterQueue
    #[arg(value_parser = name::parse::<LocalQueue>)]
    name: String,
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct UpdateArgs {
    #[command(flatten)]
    settings: Settings,
    /// Remove the quota of a resource: jobs, pods, cpu, memory, gpu or any other. Repeatable
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',')]
    unlimited: Vec<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct HoldArgs {
    /// Also stop the running Jobs. They keep their place and their retries, and run again after `queue resume`
    #[arg(long)]
    drain: bool,
    /// Hold only this namespace's Jobs, and not those of other namespaces that share the ClusterQueue
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    /// End only a hold of this namespace's Jobs
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct RequireArgs {
    /// Accept Jobs and Pods without a queue again
    #[arg(long)]
    off: bool,
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// What a name stands for. At least one of the queues exists.
struct Found {
    session: Session,
    local: Option<LocalQueue>,
    cluster_name: String,
    cluster: Option<ClusterQueue>,
}

async fn get<K: Resource>(session: &Session, namespace: &str, name: &str) -> Result<Option<K>, Failure> {
    match session.client.get(namespace, name).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn cluster_name(local: &LocalQueue) -> &str {
    local.spec.as_ref().map_or("", |spec| &spec.cluster_queue)
}

impl Target {
    async fn find(&self) -> Result<Found, Failure> {
        let session = self.connection.with_data_dir(self.data_dir.as_deref()).open()?;
        let local: Option<LocalQueue> = get(&session, &session.namespace, &self.name).await?;
        let cluster_name = local.as_ref().map_or(self.name.as_str(), cluster_name).to_owned();
        let cluster = if cluster_name.is_empty() { None } else { get(&session, "", &cluster_name).await? };
        if local.is_none() && cluster.is_none() {
            return Err(no_such_queue(&self.name, &session.namespace));
        }
        Ok(Found { session, local, cluster_name, cluster })
    }
}

impl Found {
    fn cluster(&self) -> Result<&ClusterQueue, Failure> {
        self.cluster.as_ref().ok_or_else(|| {
            Failure::Failed(format!(
                "the queue refers to the ClusterQueue {:?}, which does not exist",
                self.cluster_name
            ))
        })
    }

    fn local(&self) -> Result<&LocalQueue, Failure> {
        self.local.as_ref().ok_or_else(|| no_such_queue(&self.cluster_name, &self.session.namespace))
    }

    /// Each of these two returns whether it changed anything.
    async fn stop_cluster(&self, policy: StopPolicy) -> Result<bool, Failure> {
        let set = |queue: &mut ClusterQueue| set_policy(&mut queue.spec.get_or_insert_default().stop_policy, policy);
        Ok(self.session.in_namespace("").change(self.cluster()?.name(), false, set).await?.1)
    }

    async fn stop_local(&self, policy: StopPolicy) -> Result<bool, Failure> {
        let set = |queue: &mut LocalQueue| set_policy(&mut queue.spec.get_or_insert_default().stop_policy, policy);
        Ok(self.session.change(self.local()?.name(), false, set).await?.1)
    }
}

fn set_policy(field: &mut Option<String>, policy: StopPolicy) -> bool {
    StopPolicy::of(field.replace(policy.as_str().to_owned()).as_deref()) != policy
}

fn report<K: Resource>(name: &str, changed: bool, outcome: &str) {
    println!("{} {}", name::reference::<K>(name), if changed { outcome } else { "unchanged" });
}

pub async fn update(args: UpdateArgs) -> Result<(), Failure> {
    if args.settings == Settings::default() && args.unlimited.is_empty() {
        return Err(Failure::Usage("nothing to change; see `raftsman queue update --help`".to_owned()));
    }
    let found = args.target.find().await?;
    let mut wanted = found.cluster()?.clone();
    args.settings.apply(&mut wanted, &args.unlimited)?;
    if settings::uses_flavor(&wanted) && !create::has_flavor(&found.session).await? {
        match found.session.client.create(create::flavor()).await {
            Err(error) if !error.is_already_exists() => return Err(error.into()),
            _ => {}
        }
    }
    // The controller rewrites the status all the time, so the flags are applied again to each version that is read.
    let problem = std::sync::Mutex::new(None);
    let change = |queue: &mut ClusterQueue| {
        let before = queue.clone();
        let error = args.settings.apply(queue, &args.unlimited).err();
        let changed = error.is_none() && *queue != before;
        *problem.lock().expect("nothing panics while it is locked") = error;
        changed
    };
    let (_, changed) = found.session.in_namespace("").change(&found.cluster_name, false, change).await?;
    problem.into_inner().expect("nothing panics while it is locked").map_or(Ok(()), Err)?;
    report::<ClusterQueue>(&found.cluster_name, changed, "configured");
    Ok(())
}

pub async fn hold(args: HoldArgs) -> Result<(), Failure> {
    let found = args.target.find().await?;
    let (policy, outcome) =
        if args.drain { (StopPolicy::HoldAndDrain, "draining") } else { (StopPolicy::Hold, "held") };
    if args.local {
        report::<LocalQueue>(&args.target.name, found.stop_local(policy).await?, outcome);
    } else {
        report::<ClusterQueue>(&found.cluster_name, found.stop_cluster(policy).await?, outcome);
    }
    Ok(())
}

pub async fn resume(args: ResumeArgs) -> Result<(), Failure> {
    let found = args.target.find().await?;
    if !args.local {
        report::<ClusterQueue>(&found.cluster_name, found.stop_cluster(StopPolicy::None).await?, "resumed");
    }
    if args.local || found.local.is_some() {
        let changed = found.stop_local(StopPolicy::None).await?;
        if changed || args.local {
            report::<LocalQueue>(&args.target.name, changed, "resumed");
        }
    }
    Ok(())
}

/// The ClusterQueue goes with its last LocalQueue, and first, so that the command can be repeated after an error.
pub async fn delete(args: Target) -> Result<(), Failure> {
    let Found { session, local, cluster_name: name, cluster } = args.find().await?;
    let mut others = session.client.list::<LocalQueue>(ListOptions::default()).await?.items;
    others.retain(|other| cluster_name(other) == name && local.as_ref().is_none_or(|local| local.uid() != other.uid()));
    let user = others.first().map(|other| format!("queue {} in namespace {}", other.name(), other.namespace()));
    match (&cluster, user) {
        (Some(_), Some(user)) if local.is_none() => {
            return Err(Failure::Failed(format!(
                "the ClusterQueue {name} is used by {user}; delete that queue instead"
            )));
        }
        (Some(_), Some(user)) => eprintln!("The ClusterQueue {name} is kept, because {user} uses it."),
        (Some(cluster), None) => {
            session.delete(cluster, "Background").await?;
            report::<ClusterQueue>(&name, true, "deleted");
        }
        (None, _) => {}
    }
    let Some(local) = local else { return Ok(()) };
    session.delete(&local, "Background").await?;
    report::<LocalQueue>(local.name(), true, "deleted");
    // The queue's status omits the Jobs that are not ready to run.
    let field_selector = format!("status.queue.name={}", local.name());
    let jobs = session.client.list::<Job>(ListOptions { field_selector, ..ListOptions::namespace(&session.namespace) });
    let jobs =
        jobs.await.map_err(|error| Failure::from(error).and("the queue is deleted, but Jobs may still wait for it"))?;
    if let waiting @ 1.. = jobs.items.iter().filter_map(api::queue::job_waits_in).count() {
        warn(&[format!("Jobs that still wait for this queue: {waiting}; create it again, or cancel them")]);
    }
    Ok(())
}

pub async fn require(args: RequireArgs) -> Result<(), Failure> {
    let session = args.connection.with_data_dir(args.data_dir.as_deref()).open()?;
    let queues = session.client.list::<LocalQueue>(ListOptions::namespace(&session.namespace)).await?;
    let set = |namespace: &mut Namespace| {
        let labels = &mut namespace.metadata.get_or_insert_default().labels;
        if args.off {
            labels.remove(REQUIRE_QUEUE).is_some()
        } else {
            labels.insert(REQUIRE_QUEUE.to_owned(), "true".to_owned()).as_deref() != Some("true")
        }
    };
    let (_, changed) = session.in_namespace("").change(&session.namespace, false, set).await?;
    report::<Namespace>(&session.namespace, changed, if args.off { "requires no queue" } else { "requires a queue" });
    if !args.off && queues.items.is_empty() {
        warn(&[format!("the namespace has no queue, so nothing can start; create one, for example {DEFAULT_QUEUE}")]);
    }
    Ok(())
}
