//! `raftsman queue create`: writes the flavor and both queues atomically.

use std::path::PathBuf;

use api::meta::Object;
use api::queue::QUOTA_CHECK;
use client::{Group, GroupResult, Write};
use exit_code::{Cause, Failure};
use proto::kueue_v1beta2::{ClusterQueue, ClusterQueueSpec, LocalQueue, LocalQueueSpec, ResourceFlavor};
use proto::meta_v1::{LabelSelector, ObjectMeta};
use serde_json::Value;

use super::settings::{self, FLAVOR, Settings};
use crate::connection::{Connection, Session};
use crate::name;
use crate::workload::delivery::{self, DeliveryArgs, DryRun, Format};

#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// The name that Jobs give to --queue
    #[arg(value_parser = name::parse::<LocalQueue>)]
    name: String,
    #[command(flatten)]
    settings: Settings,
    /// The ClusterQueue's name [default: NAME]. Without quotas or policies, use the existing one and share its quota
    #[arg(long, value_name = "NAME", value_parser = name::parse::<ClusterQueue>)]
    cluster_queue: Option<String>,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// On a server: use the admin kubeconfig in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// The objects to create.
struct Objects {
    flavor: Option<ResourceFlavor>,
    cluster: Option<ClusterQueue>,
    local: LocalQueue,
}

pub async fn run(args: CreateArgs) -> Result<(), Failure> {
    let mut objects = args.objects()?;
    objects.validate()?;
    if args.delivery.dry_run == DryRun::Client {
        return delivery::print(&objects.manifests(), args.delivery.output.unwrap_or(Format::Yaml));
    }
    let session = args.connection.with_data_dir(args.data_dir.as_deref()).open()?;
    objects.local.metadata.get_or_insert_default().namespace.clone_from(&session.namespace);
    if objects.flavor.is_some() && has_flavor(&session).await? {
        objects.flavor = None;
    }
    if let Some(shared) = args.cluster_queue.as_ref().filter(|_| objects.cluster.is_none()) {
        session.client.get::<ClusterQueue>("", shared).await.map_err(|error| {
            if error.is_not_found() {
                Failure::from(error).and("give a quota, such as --jobs 1, to create it")
            } else {
                Failure::from(error)
            }
        })?;
    }
    if args.delivery.dry_run == DryRun::Server {
        objects.dry_run(&session).await.map_err(rejection)?;
        return delivery::print(&objects.manifests(), args.delivery.output.unwrap_or(Format::Yaml));
    }
    // A Commit returns no warnings to its caller, but it does report any error of this dry run.
    let warnings = objects.warnings(&session).await.unwrap_or_default();
    objects.store(&session).await?;
    delivery::warn(&warnings);
    match args.delivery.output {
        Some(format) => delivery::print(&objects.manifests(), format)?,
        None => objects.manifests().iter().for_each(|object| println!("{} created", delivery::reference(object))),
    }
    Ok(())
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta { name: name.to_owned(), ..ObjectMeta::default() }
}

pub fn flavor() -> ResourceFlavor {
    ResourceFlavor { metadata: Some(named(FLAVOR)), ..ResourceFlavor::default() }
}

/// Warns if somebody has restricted the existing flavor to some nodes.
pub async fn has_flavor(session: &Session) -> Result<bool, Failure> {
    match session.client.get::<ResourceFlavor>("", FLAVOR).await {
        Ok(existing) => {
            if existing.spec.is_some_and(|spec| !spec.node_labels.is_empty() || !spec.node_taints.is_empty()) {
                delivery::warn(&[format!("the node labels and taints of the existing ResourceFlavor {FLAVOR} apply")]);
            }
            Ok(true)
        }
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// A warning is only text, which begins with the path of its field and the object that this refers to.
fn is_about_flavor(warning: &str) -> bool {
    warning.starts_with(&format!("spec.resourceGroups: ResourceFlavor {FLAVOR:?}"))
}

fn rejection(error: client::Error) -> Failure {
    if error.is_already_exists() {
        Failure::from(error).and("change it with `raftsman queue update`, share it with --cluster-queue and no quota, or name a new one with \
             --cluster-queue")
    } else {
        Failure::from(error)
    }
}

impl CreateArgs {
    fn objects(&self) -> Result<Objects, Failure> {
        let cluster_name = self.cluster_queue.as_ref().unwrap_or(&self.name);
        let shares = self.cluster_queue.is_some() && self.settings == Settings::default();
        let cluster = if shares { None } else { Some(self.new_cluster_queue(cluster_name)?) };
        let namespace = self.connection.namespace_flag().unwrap_or_default().to_owned();
        let local = LocalQueue {
            metadata: Some(ObjectMeta { namespace, ..named(&self.name) }),
            spec: Some(LocalQueueSpec { cluster_queue: cluster_name.clone(), ..LocalQueueSpec::default() }),
            status: None,
        };
        Ok(Objects { flavor: cluster.as_ref().is_some_and(settings::uses_flavor).then(flavor), cluster, local })
    }

    fn new_cluster_queue(&self, name: &str) -> Result<ClusterQueue, Failure> {
        let annotations = [(QUOTA_CHECK.to_owned(), "IgnoreUndeclared".to_owned())].into();
        // Any namespace may be given a LocalQueue for it, which only an administrator can do.
        let spec = ClusterQueueSpec { namespace_selector: Some(LabelSelector::default()), ..Default::default() };
        let mut queue =
            ClusterQueue { metadata: Some(ObjectMeta { annotations, ..named(name) }), spec: Some(spec), status: None };
        self.settings.apply(&mut queue, &[])?;
        if queue.spec.as_ref().is_some_and(|spec| spec.resource_groups.is_empty() && spec.cohort_name.is_empty()) {
            delivery::warn(&[
                "the queue has no quota, so it limits nothing; set one with --jobs, --cpu or --gpu".into()
            ]);
        }
        Ok(queue)
    }
}

impl Objects {
    fn validate(&self) -> Result<(), Failure> {
        let mut local = self.local.clone();
        if local.namespace().is_empty() {
            "default".clone_into(&mut local.metadata.get_or_insert_default().namespace);
        }
        let valid = self.cluster.iter().try_for_each(delivery::validate).and_then(|()| delivery::validate(&local));
        valid.map_err(|error| Failure::Usage(error.message().to_owned()))
    }

    fn manifests(&self) -> Vec<Value> {
        let (flavor, cluster) =
            (self.flavor.iter().map(delivery::to_value), self.cluster.iter().map(delivery::to_value));
        let mut manifests: Vec<Value> = flavor.chain(cluster).chain([delivery::to_value(&self.local)]).collect();
        for fields in manifests.iter_mut().filter_map(Value::as_object_mut) {
            fields.remove("status");
        }
        manifests
    }

    /// The server's warnings about the ClusterQueue, except that its flavor is yet to be created.
    async fn warnings(&self, session: &Session) -> Result<Vec<String>, client::Error> {
        let Some(cluster) = &self.cluster else { return Ok(Vec::new()) };
        let (_, warnings) = session.client.create_with_warnings(cluster.clone(), true).await?;
        Ok(warnings.into_iter().filter(|warning| !is_about_flavor(warning)).collect())
    }

    async fn dry_run(&self, session: &Session) -> Result<(), client::Error> {
        if let Some(flavor) = &self.flavor {
            session.client.create_with_warnings(flavor.clone(), true).await?;
        }
        delivery::warn(&self.warnings(session).await?);
        session.client.create_with_warnings(self.local.clone(), true).await.map(drop)
    }

    async fn store(&mut self, session: &Session) -> Result<(), Failure> {
        loop {
            let (flavor, cluster) = (self.flavor.clone().map(Write::create), self.cluster.clone().map(Write::create));
            let writes = flavor.into_iter().chain(cluster).chain([Write::create(self.local.clone())]).collect();
            let group = Group { writes, preconditions: Vec::new(), fence: None };
            match session.client.commit(vec![group]).await?.pop() {
                Some(GroupResult::Committed { .. }) => return Ok(()),
                // Another command may have created the flavor meanwhile.
                Some(refused) if refused.is_conflict() && self.flavor.is_some() && has_flavor(session).await? => {
                    self.flavor = None;
                }
                Some(GroupResult::Refused { status, .. }) => return Err(rejection(client::Error::Api { status })),
                Some(GroupResult::Unknown { error }) => {
                    let hint = "the queue may have been created; see `raftsman queue list`";
                    return Err(Failure::unreachable(&error, Cause::Other, "API server").and(hint));
                }
                None => return Err(Failure::failed("the server did not report a result; see `raftsman queue list`")),
            }
        }
    }
}
