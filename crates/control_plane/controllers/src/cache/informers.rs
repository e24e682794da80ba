//! The informers that the controllers of a process share: one per kind, each holding only what is needed of it.
//!
//! The kinds that a controller decides about have a field here. Of all others that the API stores only the metadata is
//! followed, for garbage collection and for namespaces that end. So a new kind needs no line here.

use std::collections::BTreeSet;

use api::kind::{self, Kind, KindInfo};
use api::proto::batch_v1::{CronJob, Job};
use api::proto::coordination_v1::Lease;
use api::proto::core_v1::{Endpoints, Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use api::proto::core_v1::{LimitRange, ResourceQuota};
use api::proto::discovery_v1::EndpointSlice;
use api::proto::scheduling_v1::PriorityClass;
use api::proto::storage_v1::StorageClass;
use client::Client;
use client::informer::{Builder, Informer, Progress, Turn};
use client::watch::{Metadata, Watched};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::cache::cluster_version::ClusterVersion;
use crate::cache::job_indices;
use crate::cache::job_view::JobView;
use crate::cache::object_view::{ObjectView, View};
use crate::cache::packed::PackedCronJob;
use crate::cache::pod_view::PodView;
use crate::cache::policies::{self, Policies};
use crate::cache::queue_informers::QueueInformers;
use crate::cache::storage_informers;

/// Index: the objects that name this uid as an owner.
pub const OWNER: &str = "owner";
/// Index, under the empty value: the objects for which [`ObjectView::is_attached`] holds.
pub const ATTACHED: &str = "attached";
/// Index: the objects of this namespace.
pub const NAMESPACE: &str = "namespace";
/// Index: the Pods that are bound to this node.
pub const NODE: &str = "node";
/// Index: the Pods of this node that have ended and wait for its agent to finish their deletion.
pub const UNFINISHED_DELETIONS: &str = "unfinished deletions";
/// Index: the CronJobs whose runs depend on those of the CronJob with this key.
pub const AWAITING: &str = "awaiting";
/// Index: the Pods of this namespace that can be backends of a Service.
pub const ADDRESSED: &str = "addressed";
/// Index: the EndpointSlices of the Service with this key.
pub const SERVICE: &str = "service";

/// Where the Leases of nodes lie.
pub const NODE_LEASES: &str = "kube-node-lease";

pub struct Informers {
    pub pods: Informer<PodView>,
    pub jobs: Informer<JobView>,
    /// There may be many thousands, and most of the time none of them is looked at.
    pub cron_jobs: Informer<PackedCronJob>,
    pub nodes: Informer<Node>,
    pub namespaces: Informer<Namespace>,
    pub leases: Informer<Lease>,
    pub claims: Informer<PersistentVolumeClaim>,
    pub volumes: Informer<PersistentVolume>,
    pub storage_classes: Informer<StorageClass>,
    pub services: Informer<Service>,
    pub endpoints: Informer<Endpoints>,
    pub endpoint_slices: Informer<EndpointSlice>,
    pub policies: Policies,
    pub queues: QueueInformers,
    /// All informers, those above included.
    pub all: Vec<(&'static KindInfo, Box<dyn AnyInformer>)>,
    pub cluster_version: ClusterVersion,
}

impl Informers {
    /// They read what comes only in their `turn`.
    pub fn start(client: &Client, shutdown: &CancellationToken, turn: Turn) -> Self {
        let start = Start { client, shutdown, turn };
        let pods = Builder::<Pod, PodView>::of(|pod| job_indices::compact(PodView::of(pod)))
            .index(NODE, |pod| vec![pod.node.clone()]);
        let pods = pods
            .index(UNFINISHED_DELETIONS, |pod| pod.awaits_removal().then(|| pod.node.clone()).into_iter().collect());
        let pods = pods.index(ADDRESSED, |pod| pod.address.iter().map(|_| pod.namespace.clone()).collect());
        let pods = start.informer(job_indices::indexed_pods(storage_informers::pods(pods)));
        let jobs = start.informer(job_indices::indexed_jobs(Builder::<Job, JobView>::of(JobView::of)));
        let cron_jobs = Builder::of_kind(CronJob::INFO, PackedCronJob::new);
        let cron_jobs = start.informer(cron_jobs.index(AWAITING, |cron_job| cron_job.awaits.to_vec()));
        let nodes = start.informer(Builder::<Node, Node>::whole());
        let namespaces = start.informer(Builder::<Namespace, Namespace>::whole());
        let leases = start.informer(Builder::<Lease, Lease>::whole());
        let services = start.informer(Builder::<Service, Service>::whole());
        let endpoints = start.informer(Builder::<Endpoints, Endpoints>::whole());
        let slices = Builder::<EndpointSlice, EndpointSlice>::whole();
        let endpoint_slices = start
            .informer(slices.index(SERVICE, |slice| Vec::from_iter(api::kinds::endpoint_slice::service_key(slice))));
        let claims = start.informer(storage_informers::claims());
        let volumes = start.informer(storage_informers::volumes());
        let storage_classes = start.informer(Builder::<StorageClass, StorageClass>::whole());
        let mut all: Vec<(&'static KindInfo, Box<dyn AnyInformer>)> = vec![
            (Pod::INFO, Box::new(pods.clone())),
            (Job::INFO, Box::new(jobs.clone())),
            (CronJob::INFO, Box::new(cron_jobs.clone())),
            (Node::INFO, Box::new(nodes.clone())),
            (Namespace::INFO, Box::new(namespaces.clone())),
            (Lease::INFO, Box::new(leases.clone())),
            (PersistentVolumeClaim::INFO, Box::new(claims.clone())),
            (PersistentVolume::INFO, Box::new(volumes.clone())),
            (StorageClass::INFO, Box::new(storage_classes.clone())),
            (Service::INFO, Box::new(services.clone())),
            (Endpoints::INFO, Box::new(endpoints.clone())),
            (EndpointSlice::INFO, Box::new(endpoint_slices.clone())),
        ];
        let (policies, queues) = (start.policies(&namespaces, &mut all), start.queues(&mut all));
        // Events own nothing, are owned by nothing, and go by themselves after an hour.
        for kind in kind::ALL.iter().filter(|kind| **kind != Event::INFO) {
            if all.iter().all(|(followed, _)| followed != kind) {
                let view = |object: Metadata| ObjectView::new(kind, &object.metadata.unwrap_or_default());
                all.push((kind, Box::new(start.informer(Builder::of_kind(kind, view)))));
            }
        }
        Self {
            pods,
            jobs,
            cron_jobs,
            nodes,
            namespaces,
            leases,
            claims,
            volumes,
            storage_classes,
            services,
            endpoints,
            endpoint_slices,
            policies,
            queues,
            all,
            cluster_version: ClusterVersion::follow(client, shutdown),
        }
    }

    /// Waits until all know everything up to `revision`; 1: until all have their first list.
    pub async fn reached(&self, revision: i64) {
        self.cluster_version.confirm(revision).await;
        join_all(self.all.iter().map(|(_, informer)| informer.progress().reached(revision))).await;
    }

    /// The same for a revision in which perhaps only other kinds were written: the server is asked at once.
    pub async fn caught_up(&self, revision: i64) {
        join_all(self.all.iter().map(|(_, informer)| informer.progress().caught_up(revision))).await;
    }

    /// Waits until the informers of these kinds know everything up to `revision`, in which all of them were written.
    pub async fn written(&self, kinds: &BTreeSet<&str>, revision: i64) {
        for (_, informer) in self.all.iter().filter(|(kind, _)| kinds.contains(kind.resource)) {
            informer.progress().reached(revision).await;
        }
    }

    /// The revision up to which all know everything at this moment.
    pub fn known(&self) -> i64 {
        self.all.iter().map(|(_, informer)| informer.progress().revision()).min().unwrap_or_default()
    }

    /// The revision of the latest list of any kind. After a restore, an informer that has not reached it may hold objects
    /// from a history that no longer exists.
    pub fn listed_at(&self) -> i64 {
        self.all.iter().map(|(_, informer)| informer.progress().listed_at()).max().unwrap_or_default()
    }

    /// An object of the kind with this plural name.
    pub fn view(&self, resource: &str, namespace: &str, name: &str) -> Option<ObjectView> {
        let (_, informer) = self.all.iter().find(|(kind, _)| kind.resource == resource)?;
        informer.view(namespace, name)
    }

    /// Up to `max` objects of any kind that the index [`OWNER`] or [`NAMESPACE`] has under `value` and that are `wanted`,
    /// which runs under an informer's lock and must not read informers.
    pub fn views_where(
        &self,
        index: &str,
        value: &str,
        max: usize,
        wanted: impl Fn(&ObjectView) -> bool,
    ) -> Vec<ObjectView> {
        let mut found = Vec::new();
        for (_, informer) in &self.all {
            informer.visit(index, value, &mut |object| {
                if found.len() < max && wanted(object) {
                    found.push(object.clone());
                }
            });
        }
        found
    }

    /// The kind that an owner reference names; None: its objects are not followed here.
    pub fn kind(&self, api_version: &str, kind: &str) -> Option<&'static KindInfo> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let mut kinds = self.all.iter().map(|(followed, _)| *followed);
        kinds.find(|followed| followed.group == group && followed.kind == kind)
    }
}

/// Is told of an object as it was and as it is.
type Follower = Box<dyn Fn(Option<&ObjectView>, Option<&ObjectView>) + Send + Sync>;

/// An informer of any kind, whatever it keeps of its objects.
pub trait AnyInformer: Send + Sync {
    fn progress(&self) -> &Progress;
    fn view(&self, namespace: &str, name: &str) -> Option<ObjectView>;
    /// Calls `each` for the objects that an index has under `value`.
    fn visit(&self, index: &str, value: &str, each: &mut dyn FnMut(&ObjectView));
    /// As [`Informer::on_change`].
    fn follow(&self, follower: Follower);
}

impl<V: View> AnyInformer for Informer<V> {
    fn progress(&self) -> &Progress {
        self.progress()
    }

    fn view(&self, namespace: &str, name: &str) -> Option<ObjectView> {
        self.get(namespace, name).map(|object| object.view().into_owned())
    }

    fn visit(&self, index: &str, value: &str, each: &mut dyn FnMut(&ObjectView)) {
        self.visit_index(index, value, |object| each(&object.view()));
    }

    fn follow(&self, follower: Follower) {
        self.on_change(move |delta| {
            let (old, new) = (delta.old.as_deref().map(View::view), delta.new.as_deref().map(View::view));
            follower(old.as_deref(), new.as_deref());
        });
    }
}

/// What all informers begin with.
struct Start<'a> {
    client: &'a Client,
    shutdown: &'a CancellationToken,
    turn: Turn,
}

impl Start<'_> {
    /// Starts the informers of admission policies, and adds them to `all`.
    fn policies(
        &self,
        namespaces: &Informer<Namespace>,
        all: &mut Vec<(&'static KindInfo, Box<dyn AnyInformer>)>,
    ) -> Policies {
        let limit_ranges = self.informer(policies::namespaced::<LimitRange>());
        let quotas = self.informer(policies::namespaced::<ResourceQuota>());
        let priority_classes = self.informer(Builder::<PriorityClass, PriorityClass>::whole());
        all.push((LimitRange::INFO, Box::new(limit_ranges.clone())));
        all.push((ResourceQuota::INFO, Box::new(quotas.clone())));
        all.push((PriorityClass::INFO, Box::new(priority_classes.clone())));
        Policies { limit_ranges, quotas, priority_classes, namespaces: namespaces.clone() }
    }

    /// Starts the informers of the kinds that configure queues, and adds them to `all`.
    fn queues(&self, all: &mut Vec<(&'static KindInfo, Box<dyn AnyInformer>)>) -> QueueInformers {
        QueueInformers {
            cluster_queues: self.whole(all),
            local_queues: self.whole(all),
            flavors: self.whole(all),
            cohorts: self.whole(all),
        }
    }

    fn whole<K: Kind>(&self, all: &mut Vec<(&'static KindInfo, Box<dyn AnyInformer>)>) -> Informer<K> {
        let informer = self.informer(Builder::<K, K>::whole());
        all.push((K::INFO, Box::new(informer.clone())));
        informer
    }

    fn informer<K: Watched, V: View>(&self, builder: Builder<K, V>) -> Informer<V> {
        builder
            .index(OWNER, |object| object.view().owners.iter().map(|owner| owner.uid.clone()).collect())
            .index(NAMESPACE, |object| vec![object.view().namespace.clone()])
            .index(ATTACHED, |object| object.view().is_attached().then(String::new).into_iter().collect())
            .in_turn(self.turn.clone())
            .start(self.client, self.shutdown.clone())
    }
}
